//! Compares a server's limits with the needs of all connectors and subscriptions that use it.
//!
//! Raising a limit takes a restart of PostgreSQL, so the setup reports a shortage before a recovery meets it.

use crate::backup::{is_copy_of, uses_slot};
use crate::config::ConnectorConfig;
use crate::postgres::{Control, ControlError, PostgresUrl};

/// The watchdog, the scheduled events, and one for pruning, a backup or a recovery. A walsender does not count as one.
const CONNECTOR_CONNECTIONS: i64 = 3;
/// One delivers, and one maintains the tables.
const SUBSCRIPTION_CONNECTIONS: i64 = 2;

const LIMITS: &str = "select current_setting('max_replication_slots')::int8, current_setting('max_wal_senders')::int8,
    current_setting('max_connections')::int8 - current_setting('superuser_reserved_connections')::int8
        - coalesce(current_setting('reserved_connections', true)::int8, 0),
    (select count(*) from pg_stat_replication where application_name not like 'pillion%'),
    (select count(*) from pg_stat_activity where datid is not null and usesysid is not null and pid <> pg_backend_pid()
        and application_name not like 'pillion%' and pid not in (select pid from pg_stat_replication)),
    (select rolconnlimit::int8 from pg_roles where rolname = $1 and rolconnlimit >= 0)";

/// The parts of a configuration that use one server.
#[derive(Debug, Default)]
pub struct ServerUsers<'a> {
    /// The connectors.
    pub connectors: Vec<&'a ConnectorConfig>,
    /// The number of them whose slots the backups copy.
    pub copied_slots: usize,
    /// The number of subscriptions.
    pub subscriptions: usize,
}

impl ServerUsers<'_> {
    /// Describes each limit that is too low, with its fix. `role` is the one with which pillion will connect.
    ///
    /// # Errors
    /// The database cannot be queried.
    pub async fn shortages(&self, url: &PostgresUrl, role: &str) -> Result<Vec<String>, ControlError> {
        let control = Control::connect(url).await?;
        let limits = control.client().query_one(LIMITS, &[&role]).await?;
        let mut other_slots = 0;
        for row in
            control.client().query("select slot_name::text from pg_replication_slots where not temporary", &[]).await?
        {
            let name: &str = row.try_get(0)?;
            other_slots += i64::from(!self.connectors.iter().any(|it| it.slot == name || is_copy_of(&it.slot, name)));
        }
        let streams = self.connectors.iter().filter(|it| uses_slot(it)).count() as i64;
        let spare = streams.min(1);
        // A backup creates each new copy before it drops the old one, and a recovery can use that room.
        let slots = streams + spare.max(2 * self.copied_slots as i64);
        let connections =
            CONNECTOR_CONNECTIONS * self.connectors.len() as i64 + SUBSCRIPTION_CONNECTIONS * self.subscriptions as i64;
        let mut shortages = Vec::new();
        for (setting, things, limit, own, others) in [
            ("max_replication_slots", "replication slots", limits.try_get::<_, i64>(0)?, slots, other_slots),
            ("max_wal_senders", "replication connections", limits.try_get(1)?, streams + spare, limits.try_get(3)?),
            ("max_connections", "connections", limits.try_get(2)?, connections, limits.try_get(4)?),
        ] {
            if own > 0 && own + others > limit {
                shortages.push(format!(
                    "pillion needs {own} {things}, including those for backups and recoveries, but the server allows {limit} \
                     and others use {others}. Raise {setting} by at least {}, and restart PostgreSQL",
                    own + others - limit
                ));
            }
        }
        let of_role = connections + streams + spare;
        if let Some(limit) = limits.try_get::<_, Option<i64>>(5)?.filter(|limit| *limit < of_role) {
            shortages.push(format!(
                "pillion needs {of_role} connections, but role {role} may open {limit}. Raise its CONNECTION LIMIT"
            ));
        }
        Ok(shortages)
    }
}
