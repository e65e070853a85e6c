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
//! - [`outbox`] sets a database up, [`checks`] says what is missing and how to mend it.
//! - [`publish`] is the seam to the cluster; the only one outside of tests is our own Kafka client.
//!
//! Delivery is exactly once for readers of committed records: nothing committed is lost or repeated, nothing
//! uncommitted is published, one key stays in order. On request it is at least once: then the rows that were not
//! confirmed come again after a crash, recognisable by their header `id`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
mod backoff;
mod backup;
mod capture;
mod catalog;
pub mod checks;
mod config;
mod connector;
mod inventory;
mod memory;
pub mod outbox;
mod ownership;
mod postgres;
mod preflight;
mod progress;
pub mod publish;
mod readback;
mod registry;
mod removal;
pub mod router;
mod schedule;
mod service_start;
mod setup;
mod source;
mod status;
mod subscription;
mod terms;
mod trace_default;
mod undone;

pub use admin::snapshot::{SnapshotRequest, SnapshotRequestError, SnapshotRequested, request_snapshot};
pub use capture::CaptureOptions;
pub use config::{
    ConfigError, ConnectorConfig, Delivery, KafkaOptions, OnError, OnFailure, OnPartitionsChanged, SnapshotMode,
    SourceMode, SourceOptions, TopicCreation, TopicCreationError, TopicSettings,
};
pub use connector::{Connector, ConnectorError, RowPosition};
#[doc(inline)]
pub use postgres::pgoutput;
pub use postgres::{
    ControlError, Lsn, ParseLsnError, PostgresUrl, PostgresUrlError, ReplicaSetRow, ReplicaSetTable,
    ReplicaSetTableError, ServerHistory, TableName, TableNameError,
};
pub use progress::{Divergence, Progress, SourceName, StartError};
pub use status::{
    Pause, Snapshot, StaleState, Staleness, State, Status, TableOperation, TableSnapshot, TableSnapshotState,
    TableStatus,
};

/// Unstable items for pillion's other crates.
pub mod internal {
    pub use crate::admin::audit::tables::{Keys, TableAudit, audit_tables, until_resynchronized};
    pub use crate::admin::capacity::ServerUsers;
    pub use crate::admin::doctor::activity::{Activity, activity, blocking_row};
    pub use crate::admin::offline::foreseen_failures;
    pub use crate::admin::prune::retention::{PruneReport, outbox_retention, prune_expired, prune_on_request};
    pub use crate::admin::republish::{republish_row, republishes_older};
    pub use crate::admin::skipped_rows::{joining_tables_with_rows, skipped_rows};
    pub use crate::admin::snapshot::request_resync;
    pub use crate::backoff::Backoff;
    pub use crate::capture::{TransformOptions, capture_settings, check_transform, is_envelope_field, is_mask};
    pub use crate::config::{Autocreate, DebeziumOutbox, is_from_debezium, unknown_converters};
    pub use crate::config::{DEFAULT_BOOTSTRAP, connector_settings, schedule_table, tolerate_migrations};
    pub use crate::config::{
        allow_fewer_replicas, declare_topic, set_autocreate, set_connector_name, share_publication, topic_configs,
    };
    pub use crate::connector::renaming::{former_connector, introduce, mark_slot_as_named};
    pub use crate::postgres::log_url_warnings;
    pub use crate::postgres::quoting::shell_word;
    pub use crate::progress::gap::{Gap, GapCause};
    pub use crate::schedule::{Timer, inspect_schedule, is_awaited_by_timers, timers};
    pub use crate::setup::notes::{has_notes, notes_statements};
    pub use crate::setup::scheduled::{ScheduleError, apply_schedule, schedule_statements};
    pub use crate::setup::sending::missing_sending_functions;
    pub use crate::setup::service::{Readiness, apply_outbox, outbox_statements, readiness, sending_statements};
    pub use crate::setup::split_at_slot;
    pub use crate::status::contexts::{UnreadableContexts, unreadable_contexts};
    pub use crate::status::moved_keys::{MovedKeys, moved_keys};
    pub use crate::status::published_lsn;
    pub use crate::status::untraced::lacks_trace_context;
    pub use crate::status::{Flow, Obstacle, accepted_gap, dismiss_gap, flow, keyless_table};
    pub use crate::status::{
        ScheduleStatus, await_connector, clear_pause, prune_error, schedule_status, schedule_tables, set_prune_error,
    };
    pub use crate::terms::Terms;
    pub use crate::trace_default::trace_default_statement;
    pub use crate::undone::{TOPIC as UNDONE_TOPIC, UndoneError, record_restore};

    /// The topics and records that a connector has written.
    pub mod authorship {
        pub use crate::admin::destinations::recall_destinations;
        pub use crate::publish::authorship::own_producer_ids;
        pub use crate::status::destinations::{claim_recall, destinations, sends_to};
    }

    /// Copies of a connector's slot, for backups of the broker.
    pub mod backup {
        pub use crate::backup::*;
    }

    /// The further privileges of `pillion setup`.
    pub mod grants {
        pub use crate::admin::grants::*;
    }

    /// Pillion's slots and tables in a database.
    pub mod inventory {
        pub use crate::inventory::*;
    }

    /// Dead letters of connectors and share groups, and their states.
    pub mod letters {
        pub use crate::admin::letters::*;
    }

    /// The rows and schemas that a timeline or a search needs.
    pub mod lookup {
        pub use crate::admin::lookup::{Row, Term, outbox_rows, scheduled_rows};
        pub use crate::registry::{fetch_schema, writes_avro_to};
    }

    /// The memory that the connectors and subscriptions of a process share.
    pub mod memory {
        pub use crate::memory::{needed_bytes, share};
    }

    /// The rights of a database's owner over pillion's objects.
    pub mod ownership {
        pub use crate::ownership::*;
        pub use crate::setup::service::{MANAGED_SCHEMA, is_managed_schema, is_service_schema, service_schema};
    }

    /// Removing the objects of a former connector or subscription from its database.
    pub mod removal {
        pub use crate::removal::*;
    }

    /// Filling a gap from the outbox table.
    pub mod recovery {
        pub use crate::connector::recovery::{Doubt, Plan, RecoveryError, keep_undone, plan, recover, undo_since};
    }

    /// The checks that decide whether a service may start.
    pub mod service_start {
        pub use crate::service_start::*;
    }

    /// Delivery of topics into a PostgreSQL table.
    pub mod subscription {
        pub use crate::subscription::*;
    }
}
