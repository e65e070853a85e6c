//! Takes a slot from the connector of a replica set's deposed leader.
//!
//! PostgreSQL keeps the session of a frozen or unreachable leader until a timeout. Each session therefore announces its
//! leader epoch in an advisory lock, and a leader terminates the sessions of earlier epochs. A deposed leader cannot
//! terminate its successor's session, and other programs' sessions are left alone. Exactly-once delivery does not depend
//! on any of this, but on fencing in the cluster.

use pillion_trace_context::causes;

use super::quoting::literal;
use super::{Control, SlotControl};

/// One epoch in which a connector's process leads its replica set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// The lock's first number, as SQL. The second is the epoch.
    key: String,
    epoch: i32,
}

impl Leadership {
    pub(crate) fn new(replica_set: &str, slot: &str, epoch: i32) -> Leadership {
        Leadership { key: format!("hashtext({})", literal(&format!("pillion leader {replica_set} {slot}"))), epoch }
    }

    /// An SQL expression that announces the epoch until the session ends.
    pub(crate) fn session_lock(&self) -> String {
        format!("pg_try_advisory_lock_shared({}, {})", self.key, self.epoch)
    }

    /// An SQL expression that announces the epoch until the transaction ends.
    pub(crate) fn transaction_lock(&self) -> String {
        format!("pg_try_advisory_xact_lock_shared({}, {})", self.key, self.epoch)
    }

    /// Terminates the sessions of earlier epochs, and waits up to a second for each to end. A role may do that to its own
    /// sessions. After a failure, the connector waits for the slot as a standby.
    pub(crate) async fn evict_predecessors(&self, control: &Control) {
        let query = format!(
            "SELECT pg_terminate_backend(pid, 1000) FROM pg_locks JOIN pg_stat_activity USING (pid)
             WHERE locktype = 'advisory' AND objsubid = 2 AND classid = {}::oid AND objid::int8 < {}
               AND datname = current_database() AND pg_has_role(usesysid, 'USAGE')",
            self.key, self.epoch
        );
        let mut logins = vec![Ok(SlotControl::Shared(control))];
        if control.url().replication_user().is_some() {
            logins.push(control.slots().await);
        }
        for login in logins {
            match async { login?.query(&query).await }.await {
                Ok(sessions) if sessions.is_empty() => {}
                Ok(_) => tracing::info!("terminated the previous leader's PostgreSQL session"),
                Err(error) => {
                    tracing::debug!(reason = causes::text(&error), "cannot terminate the previous leader's session");
                }
            }
        }
    }
}
