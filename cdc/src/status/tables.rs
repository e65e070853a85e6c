//! The status of captured tables: their topics, change counts and snapshot progress.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Status;
pub use crate::capture::snapshot::{StaleState, Staleness};
use crate::postgres::TableName;

/// The most tables that are listed. Further tables are captured all the same.
const TABLES_MAX: usize = 10_000;

/// The kind of a change event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableOperation {
    /// An inserted row (`c`).
    Create,
    /// An updated row (`u`).
    Update,
    /// A deleted row (`d`).
    Delete,
    /// A truncation (`t`).
    Truncate,
    /// A row read by a snapshot (`r`).
    Read,
}

impl TableOperation {
    /// All operations.
    pub const ALL: &[TableOperation] = &[Self::Create, Self::Update, Self::Delete, Self::Truncate, Self::Read];

    /// The name in metrics and in the console's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Truncate => "truncate",
            Self::Read => "read",
        }
    }
}

/// The state of a table's snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TableSnapshotState {
    /// No snapshot was taken or requested.
    #[default]
    None,
    /// It waits for the snapshots of other tables.
    Pending,
    /// Its rows are being read.
    Running,
    /// It cannot continue for now and is being retried. The log gives the cause.
    Blocked,
    /// All of its rows are published.
    Completed,
    /// It was cancelled on request.
    Stopped,
    /// The table has no key to read it by.
    Skipped,
}

impl TableSnapshotState {
    /// The name in the console's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Blocked => "blocked",
            Self::Completed => "completed",
            Self::Stopped => "stopped",
            Self::Skipped => "skipped",
        }
    }
}

/// The progress of a table's latest snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TableSnapshot {
    /// Its state.
    pub state: TableSnapshotState,
    /// The rows that it has read.
    pub rows_read: u64,
    /// The planner's estimate of the table's rows; `None` if the table was never analyzed.
    pub rows_estimated: Option<u64>,
}

impl TableSnapshot {
    /// Whether its rows are being read.
    pub fn is_running(&self) -> bool {
        self.state == TableSnapshotState::Running
    }

    /// Whether it is running or waits for its turn.
    pub fn is_unfinished(&self) -> bool {
        self.is_running() || self.state == TableSnapshotState::Pending
    }
}

/// The status of one captured table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableStatus {
    /// The name that the table is captured under.
    pub table: TableName,
    /// The topic of its change events.
    pub topic: String,
    /// Its latest snapshot.
    pub snapshot: TableSnapshot,
    /// `None` while its records can be trusted to equal its rows.
    pub stale: Option<Staleness>,
    counts: [u64; TableOperation::ALL.len()],
}

impl TableStatus {
    /// The changes of one kind since the process started. Changes that are read again after a failure count again.
    pub fn count(&self, operation: TableOperation) -> u64 {
        self.counts[operation as usize]
    }
}

/// The counters of one table. The stream keeps them with the table's layout, so counting takes no lookup or lock.
#[derive(Debug, Default)]
pub(crate) struct TableCounters {
    counts: [AtomicU64; TableOperation::ALL.len()],
    snapshot: Mutex<TableSnapshot>,
    stale: Mutex<Option<Staleness>>,
    /// Why the table cannot be captured. It takes precedence over `stale`.
    left_out: Mutex<Option<String>>,
}

impl TableCounters {
    pub(crate) fn add(&self, operation: TableOperation, changes: u64) {
        self.counts[operation as usize].fetch_add(changes, Ordering::Relaxed);
    }

    /// Keeps the row counts, unless they are those of an earlier snapshot.
    pub(crate) fn set_snapshot_state(&self, state: TableSnapshotState) {
        let mut snapshot = self.snapshot.lock();
        let has_ended = matches!(snapshot.state, TableSnapshotState::Completed | TableSnapshotState::Stopped);
        *snapshot = TableSnapshot { state, ..if has_ended { TableSnapshot::default() } else { *snapshot } };
    }

    pub(crate) fn set_snapshot(&self, state: TableSnapshotState, rows_read: u64, rows_estimated: Option<u64>) {
        *self.snapshot.lock() = TableSnapshot { state, rows_read, rows_estimated };
    }

    /// Returns the previous value.
    pub(crate) fn set_stale(&self, stale: Option<Staleness>) -> Option<Staleness> {
        std::mem::replace(&mut self.stale.lock(), stale)
    }

    pub(crate) fn set_left_out(&self, reason: Option<String>) {
        *self.left_out.lock() = reason;
    }

    fn staleness(&self) -> Option<Staleness> {
        let left_out = self.left_out.lock().clone().map(|reason| Staleness { state: StaleState::LeftOut, reason });
        left_out.or_else(|| self.stale.lock().clone())
    }
}

/// The captured tables with their topics.
pub(super) type Tables = Mutex<BTreeMap<TableName, (String, Arc<TableCounters>)>>;

impl Status {
    /// The captured tables in the order of their names, at most 10,000. It is empty for an outbox connector, and until
    /// the first session has read the catalog. Each table is read when the iterator reaches it.
    pub fn tables(&self) -> impl Iterator<Item = TableStatus> {
        let first_from = |start: Bound<&TableName>| {
            let tables = self.shared.tables.lock();
            let (table, (topic, counters)) = tables.range((start, Bound::Unbounded)).next()?;
            Some(TableStatus {
                table: table.clone(),
                topic: topic.clone(),
                snapshot: *counters.snapshot.lock(),
                stale: counters.staleness(),
                counts: counters.counts.each_ref().map(|count| count.load(Ordering::Relaxed)),
            })
        };
        std::iter::successors(first_from(Bound::Unbounded), move |last| first_from(Bound::Excluded(&last.table)))
    }

    /// Lists a table and returns its counters, which outlive sessions.
    pub(crate) fn table(&self, table: &TableName, topic: &str) -> Arc<TableCounters> {
        let mut tables = self.shared.tables.lock();
        if tables.len() >= TABLES_MAX && !tables.contains_key(table) {
            return Arc::default();
        }
        let (listed_topic, counters) = tables.entry(table.clone()).or_default();
        topic.clone_into(listed_topic);
        Arc::clone(counters)
    }

    /// Removes the tables that are no longer captured, except those that are left out.
    pub(crate) fn retain_tables(&self, mut is_captured: impl FnMut(&TableName) -> bool) {
        self.shared
            .tables
            .lock()
            .retain(|table, (_, counters)| is_captured(table) || counters.left_out.lock().is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_outlive_sessions_until_the_table_is_no_longer_captured() {
        let (status, table) = (Status::default(), "customers".parse().unwrap());
        status.table(&table, "shop.public.customers").add(TableOperation::Update, 2);
        let counters = status.table(&table, "shop.public.customers");
        counters.add(TableOperation::Update, 1);
        counters.set_snapshot(TableSnapshotState::Running, 5, Some(9));
        let listed = status.tables().next().unwrap();
        let counts: Vec<u64> = TableOperation::ALL.iter().map(|operation| listed.count(*operation)).collect();
        assert_eq!((counts, listed.snapshot.rows_read), (vec![0, 3, 0, 0, 0], 5));
        for (before, rows) in [(TableSnapshotState::Running, 5), (TableSnapshotState::Completed, 0)] {
            counters.set_snapshot(before, 5, Some(9));
            counters.set_snapshot_state(TableSnapshotState::Blocked);
            assert_eq!(status.tables().next().unwrap().snapshot.rows_read, rows);
        }
        status.retain_tables(|_| false);
        assert_eq!(status.tables().next(), None);
    }
}
