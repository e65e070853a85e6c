//! The parts of the JSON API that `pillion status` reads and prints again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A table that a connector captures.
#[derive(Debug, Clone, Deserialize, Serialize)]
pub struct CapturedTable {
    /// The connector's name.
    pub connector: String,
    /// The table's qualified name.
    pub table: String,
    /// The topic of its changes.
    pub topic: String,
    /// Counts by operation.
    pub changes: BTreeMap<String, u64>,
    /// Its latest snapshot.
    pub snapshot: TableSnapshot,
    /// `None` while its records can be trusted to equal its rows.
    pub stale: Option<Staleness>,
}

/// The reason why a table's records may differ from its rows.
#[derive(Debug, Clone, Deserialize, Serialize)]
pub struct Staleness {
    /// The name of a [`pillion_cdc::StaleState`].
    pub state: String,
    /// The cause, and the fix if an operator has to act.
    pub reason: String,
}

/// The progress of a table's snapshot.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TableSnapshot {
    /// The name of a [`pillion_cdc::TableSnapshotState`].
    pub state: String,
    /// The rows read so far.
    pub rows_read: u64,
    /// PostgreSQL's estimate of the table's rows.
    pub rows_estimated: Option<u64>,
}

/// The failure that has paused a connector.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pause {
    /// The error, without credentials.
    pub reason: String,
    /// The time of the first failure, in milliseconds since 1970.
    pub since_ms: i64,
    /// The failed attempts, including the first.
    pub attempts: u64,
}

/// A subscription. The numbers of its table are `None` if that cannot be read, and on a replica set's follower.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Subscription {
    /// The name of its section.
    pub name: String,
    /// The name of its state.
    pub state: String,
    /// The reason why it is on standby.
    pub standby_reason: Option<String>,
    /// The state of its workers.
    pub workers: Option<pillion_cdc::subscription::Workers>,
    /// The time for which its database has not responded, if the numbers of its table are therefore stale.
    pub stale_for_ms: Option<u64>,
    /// Its database, without the password.
    pub database: String,
    /// The table of events.
    pub table: String,
    /// The consumer group that shows its lag.
    pub group: String,
    /// The events that this process has inserted.
    pub delivered: u64,
    /// The duplicates that this process has skipped.
    pub duplicates: u64,
    /// The events in the table.
    pub pending: Option<u64>,
    /// `max.pending`.
    pub pending_max: u64,
    /// The events whose handler has failed.
    pub failing: Option<u64>,
    /// The events that their handler has postponed.
    pub postponed: Option<u64>,
    /// The discarded events that it remembers.
    pub discarded: Option<u64>,
    /// The backlog that is not in the table yet, as [`pillion_cdc::subscription::backlog_in_topics`] defines it.
    pub in_topics: Option<u64>,
    /// The age of the oldest unhandled event.
    pub oldest_age_ms: Option<u64>,
    /// Its event types, if the user may see them. Those with a handler come first.
    pub types: Vec<pillion_cdc::subscription::EventType>,
    /// Whether a limit has left out some of the types.
    pub has_more_types: bool,
    /// Messages for an operator.
    pub problems: Vec<String>,
}

/// A connector's scheduled events.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Schedule {
    /// `schedule.table`.
    pub table: String,
    /// The events that this process has moved into the outbox.
    pub released: u64,
    /// The events that have not failed; an estimate from 1,000.
    pub waiting: u64,
    /// The events that the outbox has rejected.
    pub failed: u64,
    /// The delay of the oldest due event, or 0.
    pub overdue_seconds: f64,
    /// Whether the table cannot be read, so that the numbers of its events are the last known ones.
    pub is_stale: bool,
    /// Whether an error prevents all releases although the connector streams.
    pub is_blocked: bool,
    /// Messages for an operator.
    pub problems: Vec<String>,
    /// The connector's recurring events.
    pub recurring: Vec<Recurring>,
}

/// A recurring event.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Recurring {
    /// The name of its section.
    pub name: String,
    /// The event's type.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The cron expression.
    pub cron: String,
    /// The name of its time zone.
    pub time_zone: String,
    /// The time of the first run that has not been sent, in milliseconds since 1970. `None` until the connector has started.
    pub next_run_ms: Option<i64>,
    /// The reason why its runs are not being sent.
    pub error: Option<String>,
}

/// The broker's backups.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// `backup.url` without its parameters.
    pub destination: Option<String>,
    /// `backup.interval.ms`.
    pub interval_ms: u64,
    /// The time of the newest backup at the destination, in milliseconds since 1970.
    pub newest_ms: Option<i64>,
    /// By slot, a time after which none of its events was committed. It is much earlier if the connector was behind.
    pub published_ms: BTreeMap<String, i64>,
    /// The size of its logs.
    pub bytes: Option<u64>,
    /// The bytes that this process's backups have uploaded.
    pub uploaded_bytes: u64,
    /// This process's failed attempts.
    pub failures: u64,
    /// By connector.
    pub wal: BTreeMap<String, BackupWal>,
    /// Whether the directory was restored, and waits for `--resume-after-restore`.
    pub awaits_resume: bool,
    /// Whether that keeps a connector or a subscription from starting.
    #[serde(skip)]
    pub stops_connectors: bool,
    /// Whether other backups at the destination prevent this broker's, or their automatic restore.
    #[serde(skip)]
    pub has_conflict: bool,
    /// Messages for an operator.
    pub problems: Vec<String>,
}

/// The WAL that the copies of a connector's slot retain.
#[derive(Debug, Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupWal {
    /// Its size.
    pub bytes: u64,
    /// Whether it reaches back to the newest backup.
    pub covers_newest: bool,
}
