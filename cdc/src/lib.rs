//! The outbox connector: rows committed to an outbox table in Postgres become records in Kafka topics.
//!
//! ```text
//!  Postgres WAL ─▶  pgoutput   ─▶  source  ─▶ router ─▶ connector ─▶ publish ─▶ any Kafka cluster
//!                      ▲                                   │
//!                      └────── confirmed position ◀────────┘   after the broker's acknowledgement
//! ```
//!
//! - [`pgoutput`] decodes and [`router`] routes: pure, no I/O, no clock.
//! - [`Connector::run`] streams until cancelled; [`Status`] shows how it is doing.
//! - [`setup`] prepares a database, [`preflight`] checks it, and [`admin`] has the operations of the commands.
//! - [`publish`] is the seam to the cluster; the only one outside of tests is our own Kafka client.
//!
//! Delivery is exactly once for readers of committed records: nothing committed is lost or repeated, nothing
//! uncommitted is published, one key stays in order. On request it is at least once: then the rows that were not
//! confirmed come again after a crash, recognisable by their header `id`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod admin;
mod backoff;
pub mod backup;
mod capture;
mod catalog;
mod config;
mod connector;
mod handle;
pub mod inventory;
pub mod memory;
pub mod paging;
mod postgres;
pub mod preflight;
mod progress;
pub mod publish;
mod readback;
pub mod registry;
pub mod removal;
pub mod router;
pub mod schedule;
pub mod service_start;
pub mod setup;
mod shortened;
mod source;
mod status;
pub mod subscription;
mod terms;
mod trace_default;
pub mod undone;

pub use backoff::Backoff;
pub use capture::{CaptureOptions, TransformOptions, capture_settings, check_transform, is_envelope_field, is_mask};
pub use catalog::Source;
pub use config::{
    Autocreate, ConfigError, ConnectorConfig, Converters, DEFAULT_BOOTSTRAP, DEFAULT_EVENT_BYTES, DebeziumOutbox,
    Delivery, Deployment, EVENT_BYTES_MAX, EVENT_OVERHEAD, GivenKeys, KafkaOptions, OnError, OnFailure,
    RecoveryOptions, RecurringEvent, ScheduleOptions, SnapshotMode, SourceMode, SourceOptions, TopicCreation,
    TopicCreationError, TopicSettings, connector_settings, recurring_settings,
};
pub use connector::renaming::{former_connector, introduce};
pub use connector::{ConnectorError, RowPosition, recovery};
pub use handle::Connector;
pub use postgres::log_url_warnings;
#[doc(inline)]
pub use postgres::pgoutput;
pub use postgres::quoting::{shell_quoted, shell_word};
pub use postgres::{
    ControlError, Lsn, ParseLsnError, PostgresUrl, PostgresUrlError, ReplicaSetRow, ReplicaSetTable,
    ReplicaSetTableError, ServerHistory, TableName, TableNameError,
};
pub use progress::gap::Gap;
pub use progress::gap::GapCause;
pub use progress::{Divergence, Progress, SourceName, StartError};
pub use source::stored::NoRowTime;
pub use status::Flow;
pub use status::Obstacle;
pub use status::contexts::UnreadableContexts;
pub use status::unused_partitions::UnusedPartitions;
pub use status::{
    Pause, Snapshot, StaleState, Staleness, State, Status, TableOperation, TableSnapshot, TableSnapshotState,
    TableStatus,
};
pub use status::{RecurringStatus, ScheduleStatus};
pub use terms::Terms;
pub use trace_default::trace_default_statement;
