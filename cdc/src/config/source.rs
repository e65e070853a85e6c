//! How rows are got out of the database: options beside those of Debezium's connector, which only replicates.

use std::time::Duration;

use pillion_settings::{Parser, Setting, Table, choice, field};

use super::rows::{identifier, within};
use super::{ConfigError, Delivery};

/// `source.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SourceMode {
    /// From the write-ahead log, through a replication slot.
    #[default]
    Replication,
    /// By SELECT, for databases without logical replication.
    Polling,
}

/// `snapshot`: what happens to rows that are in the tables already at the very first start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SnapshotMode {
    /// They count as published.
    #[default]
    Never,
    /// They are published first, once.
    Initial,
}

/// Options of the source. Fields say the option's name, its unit and its default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceOptions {
    /// `source.mode`: `replication` (default) or `polling`.
    pub mode: SourceMode,
    /// `snapshot`: `never` (default) or `initial`.
    pub snapshot: SnapshotMode,
    /// `poll.interval.ms` (Debezium's name and default): time between two looks at the tables, 1 ms to an hour; 500 ms.
    /// An event waits half of it on average. A look costs a round trip while nothing is committed, else it reads each
    /// table from end to end unless `polling.transaction.column` is set.
    pub poll_interval: Duration,
    /// `polling.column`: orders rows that are found together, and so must be assigned when a row is inserted. Default:
    /// `table.field.event.timestamp` if that is set, else the event's id if it is an integer, else an identity column
    /// named `seq`, else the order of the transactions' ids.
    pub polling_column: Option<String>,
    /// `polling.transaction.column`: a column of type `xid8` with the default `pg_current_xact_id()`. With an index on
    /// it, a look reads new rows only. Default: none.
    pub polling_transaction_column: Option<String>,
}

type Row = Setting<SourceOptions, ConfigError>;

#[rustfmt::skip]
pub(super) static MODES: Table<SourceOptions, ConfigError> = Table::new(|| vec![
    Row::new("source.mode", choice(&[("replication", SourceMode::Replication), ("polling", SourceMode::Polling)]),
        "replication", field!(mode),
        "the way rows are read: from the WAL by logical replication, or by polling with SELECT"),
    Row::new("snapshot", choice(&[("never", SnapshotMode::Never), ("initial", SnapshotMode::Initial)]),
        "never", field!(snapshot), "whether to publish the outbox rows that already exist at the first start"),
]);

#[rustfmt::skip]
pub(super) static POLLING: Table<SourceOptions, ConfigError> = Table::new(|| vec![
    Row::new("poll.interval.ms", within::<u64>(1, 3_600_000).duration(1), "500", field!(poll_interval),
        "the time between two polls with source.mode=polling"),
    Row::new("polling.column", column(), "", field!(polling_column),
        "the column that orders the rows found by one poll; default: the event's timestamp, an integer id or the identity column seq"),
    Row::new("polling.transaction.column", column(), "", field!(polling_transaction_column),
        "an indexed xid8 column that lets a poll read only new rows"),
]);

fn column() -> Parser<Option<String>> {
    identifier("a column name").reporting("a column name of 1 to 63 bytes").optional()
}

impl Default for SourceOptions {
    fn default() -> SourceOptions {
        MODES.with_defaults(POLLING.with_defaults(SourceOptions {
            mode: SourceMode::default(),
            snapshot: SnapshotMode::default(),
            poll_interval: Duration::ZERO,
            polling_column: None,
            polling_transaction_column: None,
        }))
    }
}

impl SourceOptions {
    /// The conflict between `delivery` and a mode that needs the progress record.
    pub(super) fn problem(&self, delivery: Delivery) -> Option<ConfigError> {
        let mode = match (self.mode, self.snapshot) {
            (SourceMode::Polling, _) => "source.mode=polling",
            (_, SnapshotMode::Initial) => "snapshot=initial",
            _ => return None,
        };
        let reason = format!("{mode} needs the progress record, which only delivery=exactly-once writes");
        let problem = ConfigError::Value { name: "delivery", value: "at-least-once".to_owned(), reason };
        (delivery != Delivery::ExactlyOnce).then_some(problem)
    }
}
