//! The named profiles of pillion's transactions: their timeouts and other settings.
//!
//! A profile is displayed as the statements that apply it. They are local to the transaction, so that nothing remains in
//! a pooler's connection.

use std::fmt;
use std::time::Duration;

use super::sql::NO_TRANSACTION_TIMEOUT;

/// The timeouts are in milliseconds. 0 turns one off, and `None` keeps the role's own.
pub(crate) struct Profile {
    lock: Option<u64>,
    statement: Option<u64>,
    /// Turning it off also lifts `transaction_timeout`.
    idle: Option<u64>,
    /// The client's limit for a silent connection. The server gives up first, so that statements do not pile up.
    pub(crate) deadline: Duration,
    is_read_committed: bool,
    settings: &'static [&'static str],
}

/// A row security policy causes an error instead of hiding rows.
const ALL_ROWS: &str = "row_security = off";
const NO_JIT: &str = "jit = off";
const BASE: Profile = Profile {
    lock: None,
    statement: None,
    idle: None,
    deadline: Duration::MAX,
    is_read_committed: false,
    settings: &[],
};

pub(crate) const SUBSCRIPTION: Profile = Profile {
    lock: Some(10_000),
    statement: Some(50_000),
    deadline: Duration::from_secs(60),
    is_read_committed: true,
    settings: &[ALL_ROWS, NO_JIT],
    ..BASE
};
/// A redelivery or a reset acts on any number of events in one transaction.
pub(crate) const SUBSCRIPTION_BULK: Profile =
    Profile { statement: Some(1_800_000), deadline: Duration::from_secs(3600), ..SUBSCRIPTION };
/// A queue's statistics are often stale, so the planner is left only the indexes. The cost that it gives to a disabled
/// sort would turn on JIT compilation. The lock timeout is below `deadlock_timeout`, to give way to a migration.
pub(crate) const TIMERS: Profile = Profile {
    lock: Some(500),
    statement: Some(15_000),
    deadline: Duration::from_secs(45),
    is_read_committed: true,
    settings: &[ALL_ROWS, NO_JIT, "enable_seqscan = off", "enable_bitmapscan = off", "enable_sort = off"],
    ..BASE
};
pub(crate) const TIMER_PLAN: Profile = Profile { lock: Some(1000), settings: &[NO_JIT], ..BASE };
/// The searched columns may have no index, so the server ends a long scan.
pub(crate) const LOOKUP: Profile = Profile { statement: Some(3000), settings: &[ALL_ROWS, NO_JIT], ..BASE };
pub(crate) const MONITOR: Profile = Profile { lock: Some(100), settings: &[NO_JIT], ..LOOKUP };
pub(crate) const STATUS: Profile = Profile::within(Duration::from_secs(5));
pub(crate) const SLOT_PEEK: Profile = Profile::within(Duration::from_secs(30));
pub(crate) const PRUNE: Profile = Profile { lock: Some(2000), settings: &["timezone='UTC'", "datestyle=ISO"], ..BASE };
/// The service's transactions queue up while such a statement waits for its lock.
pub(crate) const ALTER_TABLE: Profile = Profile { lock: Some(800), ..BASE };
/// A step of the setup gives way as soon, but may have to move many rows.
pub(crate) const MIGRATION: Profile = Profile { statement: Some(1_800_000), ..ALTER_TABLE };
pub(crate) const DROP_PARTITION: Profile = Profile { lock: Some(500), settings: &[ALL_ROWS], ..BASE };
pub(crate) const ALTER_PUBLICATION: Profile = Profile { lock: Some(200), ..BASE };
/// The service's writes wait for this transaction, and each of its statements must see all rows.
pub(crate) const REPUBLISH_TABLE: Profile =
    Profile { statement: Some(10_000), idle: Some(10_000), is_read_committed: true, ..ALTER_TABLE };
/// A lost client must not keep the row locked. The isolation level shows the receipt of a concurrent replay.
pub(crate) const REPLAY: Profile = Profile { lock: Some(10_000), idle: Some(60_000), is_read_committed: true, ..BASE };
/// It bounds how long a lock is awaited or held, also if the client stalls.
pub(crate) const READ_ROWS: Profile = Profile { lock: Some(1000), statement: Some(60_000), idle: Some(60_000), ..BASE };
pub(crate) const HOLD_LOCK: Profile = Profile { idle: Some(0), ..BASE };
pub(crate) const FULL_SCAN: Profile = Profile { statement: Some(0), ..HOLD_LOCK };

impl Profile {
    /// A profile with only a statement timeout.
    pub(crate) const fn within(limit: Duration) -> Self {
        Self { statement: Some(limit.as_millis() as u64), ..BASE }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.is_read_committed { "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;" } else { "" })?;
        self.settings.iter().try_for_each(|setting| write!(out, "SET LOCAL {setting};"))?;
        let timeouts = [("lock", self.lock), ("statement", self.statement), ("idle_in_transaction_session", self.idle)];
        for (name, limit) in timeouts {
            limit.map_or(Ok(()), |limit| write!(out, "SET LOCAL {name}_timeout = {limit};"))?;
        }
        out.write_str(if self.idle == Some(0) { NO_TRANSACTION_TIMEOUT } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_sets_only_what_it_names() {
        assert_eq!(DROP_PARTITION.to_string(), "SET LOCAL row_security = off;SET LOCAL lock_timeout = 500;");
        let unlimited = format!("SET LOCAL idle_in_transaction_session_timeout = 0;{NO_TRANSACTION_TIMEOUT}");
        assert_eq!(HOLD_LOCK.to_string(), unlimited);
    }
}
