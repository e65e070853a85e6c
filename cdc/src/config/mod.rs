//! The connector's configuration, typed; option names are Debezium's and Kafka's where they have one.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use pillion_client::{SecurityConfig, SecurityError};
use thiserror::Error;

use crate::capture::CaptureOptions;
use crate::catalog::Source;
use crate::postgres::{Lsn, PostgresUrl, TableName, TableNameError};
use crate::router::{OptionError, Router, RouterOptions, TopicRouteError};

mod debezium;
mod deployment;
mod event_size;
mod kafka;
mod kind;
mod memory;
mod recovery;
mod recurring;
mod rows;
mod schedule;
mod source;
mod tables;
#[cfg(test)]
mod tests;
mod timetable;
mod topic_creation;

pub use debezium::{Autocreate, Converters, DebeziumOutbox};
pub use deployment::Deployment;
pub use event_size::{DEFAULT_EVENT_BYTES, EVENT_BYTES_MAX, EVENT_OVERHEAD};
pub use kafka::KafkaOptions;
pub use recovery::RecoveryOptions;
pub use recurring::{RecurringEvent, recurring_settings};
use rows::SETTINGS;
pub use rows::{DEFAULT_BOOTSTRAP, connector_settings};
pub use schedule::ScheduleOptions;
pub use source::{SnapshotMode, SourceMode, SourceOptions};
pub use topic_creation::{TopicCreation, TopicCreationError, TopicSettings};

/// What is promised about a row that was sent when something failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Delivery {
    /// Readers of committed records see it once: records are sent in transactions, with the position they reach.
    #[default]
    ExactlyOnce,
    /// It arrives, perhaps twice.
    AtLeastOnce,
}

/// What happens to a row no record can be made of, or that the broker refuses for good (`on.error`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnError {
    /// The connector waits at an outbox row until it is corrected or given up. What cannot be corrected becomes a dead letter.
    #[default]
    Wait,
    /// The connector also waits at what cannot be corrected.
    Stop,
    /// It is left out, with one warning for each.
    Skip,
    /// It goes to a topic of its own, with the reason and where it stood.
    DeadLetter,
}

impl OnError {
    /// Whether a connector writes dead letters without a person's request.
    pub(crate) fn writes_dead_letters(self) -> bool {
        matches!(self, Self::Wait | Self::DeadLetter)
    }
}

/// What a process does when one of its connectors fails with a fatal error (`on.failure`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnFailure {
    /// The process exits.
    Stop,
    /// The failure is reported and the connector is retried, while the broker and other connectors keep running.
    #[default]
    Pause,
}

/// Everything a connector needs to know. Fields say the option's name, its unit and its default.
#[derive(Debug, Clone)]
pub struct ConnectorConfig {
    /// The database.
    pub postgres: PostgresUrl,
    /// `capture`, which chooses between an outbox (default) and ordinary tables, and the options for the latter. Set
    /// them with [`ConnectorConfig::set`], which also applies the defaults of `capture=tables`.
    pub capture: CaptureOptions,
    /// `slot.name`: the replication slot. Default `pillion`, or `pillion_tables` with `capture=tables`.
    pub slot: String,
    /// `publication.name`. Default `pillion_outbox`, or `pillion_tables` with `capture=tables`.
    pub publication: String,
    /// How rows are got out of the database.
    pub source_options: SourceOptions,
    /// `table.include.list`: the outbox tables, with their partitions and inheritance children. An entry that names no
    /// table exactly is a case-insensitive regular expression. Rows of other tables in the publication are ignored.
    /// Default `public.outbox`. With `capture=tables` these are the captured tables, and there is no default.
    pub tables: Vec<TableName>,
    /// `message.prefix`: the prefix under which `pg_logical_emit_message` stands for a row; `none` turns messages off.
    /// Default `none`.
    pub message_prefix: String,
    /// `bootstrap.servers`: `host:port` of one broker or more.
    pub bootstrap_servers: Vec<String>,
    /// TLS and SASL towards them: `security.protocol` and the other keys of [`SecurityConfig::keys`]. Default none.
    pub security: SecurityConfig,
    /// `client.id`, by which the broker's logs and spans know the connector. Default `pillion-cdc`.
    pub client_id: String,
    /// Request size, timeouts and the prefix of the progress topic.
    pub kafka: KafkaOptions,
    /// Scheduled events.
    pub schedule: ScheduleOptions,
    /// `outbox.retention.ms`: the time after their publication at which rows are deleted. `None` keeps them.
    pub outbox_retention: Option<Duration>,
    /// The recovery from a lost slot or a replaced server.
    pub recovery: RecoveryOptions,
    /// The connector's place among the others of its configuration.
    pub deployment: Deployment,
    /// The facts of an outbox connector's Debezium file, if it has one.
    pub debezium: Option<DebeziumOutbox>,
    /// `publication.autocreate.mode` in the Debezium file of a table connector.
    pub table_autocreate: Option<Autocreate>,
    /// Whether `on.error` applies to a row that lacks a column, as in `pillion dev`. In production a wrong setting must not
    /// divert every row.
    pub tolerates_missing_columns: bool,
    /// `key.converter` and `value.converter`.
    pub converters: Converters,
    /// The keys that were set.
    pub given: GivenKeys,
    /// The router's options.
    pub router: RouterOptions,
    /// `topic.creation.*`: how topics are made that are missing. Default: as the broker makes them.
    pub topic_creation: TopicCreation,
    /// `delivery`: `exactly-once` (default) or `at-least-once`.
    pub delivery: Delivery,
    /// `on.error`: `stop` (default), `skip` or `dead-letter`.
    pub on_error: OnError,
    /// `on.failure`: `stop` or `pause` (default). Only [`Connector::run_on_thread`](crate::Connector::run_on_thread)
    /// applies it.
    pub on_failure: OnFailure,
    /// `dead.letter.topic`: where `on.error=dead-letter` sends rows to. Default `outbox.dead-letter`, or
    /// `<topic.prefix>.dead-letter` with `capture=tables`.
    pub dead_letter_topic: String,
    /// `adopt.slot`: take the slot's position for the truth where no progress record says what was published before
    /// it, or where the slot was made anew. Default no.
    pub adopt_slot: bool,
    /// `slot.start.lsn`: the row at this position and those before it in the stream count as published, where no
    /// progress record says what is; the rest as with `adopt.slot`. It is the `lsn` of Debezium's last offset, as a
    /// number or as `0/DA6B708`. Exactly once only. Default none.
    pub slot_start_lsn: Option<Lsn>,
    /// `accept.timeline`: go on although the server is on another timeline, behind what was published from it, or
    /// another one. Default no.
    pub accept_timeline: bool,
    /// Makes tables, publication and slot if they are missing, before each session. Default no: in production they
    /// are made on purpose.
    pub auto_init: bool,
    /// `max.bytes.in.flight`: records sent and not yet acknowledged, in bytes. Default 8 MiB: a few round trips'
    /// worth at full speed, within a sidecar's memory.
    pub bytes_in_flight_max: usize,
    /// `commit.interval.ms`: the minimum time from one Kafka transaction's commit to the next, from 0 to 1 s. A commit
    /// costs pillion's broker at least one sync, on a disk that PostgreSQL may share.
    pub commit_interval: Duration,
    /// `max.row.bytes`: bytes kept of a row; a larger one is poison. Default 16 MiB; brokers refuse much smaller ones
    /// unless told otherwise.
    pub row_bytes_max: usize,
    /// `max.event.bytes`: the largest event that pillion's own tables accept.
    pub event_bytes_max: usize,
}

/// The names of all options that were set on the connector, without salts. They distinguish a given value from a default.
#[derive(Clone, Default)]
pub struct GivenKeys(BTreeSet<String>);

impl fmt::Debug for GivenKeys {
    /// Omits the names, so that equal settings print equally however they were set.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// Something about the configuration that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// Not an option of the connector.
    #[error("`{0}` is not an option of the connector")]
    Unknown(String),
    /// One of the router's, or of table capture.
    #[error(transparent)]
    Router(OptionError),
    /// The topic rule.
    #[error(transparent)]
    TopicRoute(#[from] TopicRouteError),
    /// TLS or SASL.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// How topics are made.
    #[error(transparent)]
    TopicCreation(#[from] TopicCreationError),
    /// A table's name.
    #[error("table.include.list: {0}")]
    Table(#[from] TableNameError),
    /// A number.
    #[error("{name} = `{value}`: {reason}")]
    Value {
        /// The option.
        name: &'static str,
        /// What was given.
        value: String,
        /// What it may be.
        reason: String,
    },
}

impl ConnectorConfig {
    /// Defaults, for this database and these brokers.
    pub fn new(postgres: PostgresUrl, bootstrap_servers: Vec<String>) -> ConnectorConfig {
        let defaults = SETTINGS.with_defaults(ConnectorConfig {
            postgres,
            capture: CaptureOptions::default(),
            slot: String::new(),
            publication: String::new(),
            source_options: SourceOptions::default(),
            tables: Vec::new(),
            message_prefix: String::new(),
            bootstrap_servers: Vec::new(),
            security: SecurityConfig::default(),
            client_id: String::new(),
            kafka: KafkaOptions::default(),
            schedule: ScheduleOptions::default(),
            outbox_retention: None,
            recovery: RecoveryOptions::default(),
            deployment: Deployment::default(),
            debezium: None,
            table_autocreate: None,
            tolerates_missing_columns: false,
            converters: Converters::default(),
            given: GivenKeys::default(),
            router: RouterOptions::default(),
            topic_creation: TopicCreation::default(),
            delivery: Delivery::default(),
            on_error: OnError::default(),
            on_failure: OnFailure::default(),
            dead_letter_topic: String::new(),
            adopt_slot: false,
            slot_start_lsn: None,
            accept_timeline: false,
            auto_init: false,
            bytes_in_flight_max: 0,
            commit_interval: Duration::ZERO,
            row_bytes_max: 0,
            event_bytes_max: 0,
        });
        ConnectorConfig { bootstrap_servers, ..defaults }
    }

    /// Sets one option by its dotted name; the router's are those of [`RouterOptions::set`]. The order of the calls
    /// does not matter: [`validate`](Self::validate) refuses the options of the other kind of connector.
    ///
    /// # Errors
    /// [`ConfigError`] when the name is unknown or the value impossible.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        self.set_option(name, value)?;
        self.given.0.insert(CaptureOptions::redacted_key(name).into_owned());
        self.make_room_for_events();
        Ok(())
    }

    fn set_option(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        if TopicCreation::is_key(name) {
            return Ok(self.topic_creation.set(name, value)?);
        }
        if SecurityConfig::is_key(name) {
            return Ok(self.security.set(name, value)?);
        }
        if let Some(row) = SETTINGS.find(name) {
            return row.set(self, value).map(drop).map_err(|own| own.unwrap_or_else(|| rows::unparsable(row, value)));
        }
        self.set_capture_option(name, value).unwrap_or_else(|| {
            self.router.set(name, value).map_err(|error| match error {
                OptionError::Unknown(name) => ConfigError::Unknown(CaptureOptions::redacted_key(&name).into_owned()),
                other => ConfigError::Router(other),
            })
        })
    }

    /// The prefix of the logical decoding messages that this connector publishes; `None` if it publishes none.
    pub fn published_message_prefix(&self) -> Option<&str> {
        let is_replicated = self.source_options.mode == SourceMode::Replication;
        (is_replicated && !self.capture.is_enabled() && self.message_prefix != "none").then_some(&self.message_prefix)
    }

    /// Whether logical messages are off only by default.
    pub(crate) fn lacks_message_choice(&self) -> bool {
        self.message_prefix == "none" && !self.capture.is_enabled() && !self.given.0.contains("message.prefix")
    }

    /// Whether a gap is filled without an operator. A recovery needs the progress that only exactly-once delivery stores.
    pub fn recovers(&self) -> bool {
        self.recovery.is_automatic && self.delivery == Delivery::ExactlyOnce
    }

    /// The tables, the publication and the slot that the connector reads.
    pub fn source(&self) -> Source {
        Source { tables: self.tables.clone(), publication: self.publication.clone(), slot: self.slot.clone() }
    }

    /// Checks everything that can be checked without a connection.
    ///
    /// # Errors
    /// Every problem there is, not only the first.
    pub fn validate(&self) -> Result<(), Vec<ConfigError>> {
        let mut errors: Vec<_> = SETTINGS.rows().filter_map(|row| rows::problem(row, self)).collect();
        let mut require = |holds: bool, name, value: &dyn ToString, reason: &str| {
            if !holds {
                errors.push(ConfigError::Value { name, value: value.to_string(), reason: reason.to_owned() });
            }
        };
        let expected = match self.capture.is_enabled() {
            true => "capture=tables has no default; name the tables with --table or table.include.list",
            false => "expected at least one outbox table",
        };
        require(!self.tables.is_empty(), "table.include.list", &"", expected);
        let is_pruned = self.outbox_retention.is_some() && !self.capture.is_enabled();
        let reason = "outbox.retention.ms would delete the skipped rows; use dead-letter";
        require(!is_pruned || self.on_error != OnError::Skip, "on.error", &"skip", reason);
        let reason = "outbox.retention.ms needs the stored progress of exactly-once; schedule `pillion outbox prune --older-than 7d` instead";
        require(!is_pruned || self.delivery == Delivery::ExactlyOnce, "delivery", &"at-least-once", reason);
        let reason = "on.gap=recover needs the stored progress of exactly-once";
        let asks_for_recovery = self.recovery.is_automatic && self.given.0.contains("on.gap");
        require(!asks_for_recovery || self.recovers(), "delivery", &"at-least-once", reason);
        if let Some(unknown) = self.unknown_converters().filter(|_| self.takes_slot_over()) {
            let name = if self.is_given("key.converter") { "value.converter" } else { "key.converter" };
            require(
                false,
                name,
                &"",
                &format!("a takeover needs the Connect worker's converters, but these are {unknown}"),
            );
        }
        if let Some(start) = self.slot_start_lsn {
            // Without a progress record nothing would say that it was needed once only.
            let is_exact = self.delivery == Delivery::ExactlyOnce;
            require(is_exact, "slot.start.lsn", &start, "requires delivery=exactly-once");
            let source = &self.source_options;
            let is_streamed = source.mode == SourceMode::Replication && source.snapshot != SnapshotMode::Initial;
            require(
                is_streamed,
                "slot.start.lsn",
                &start,
                "cannot be combined with source.mode=polling or snapshot=initial",
            );
        }
        errors.extend(self.topic_creation.validate().err().into_iter().flatten().map(ConfigError::from));
        errors.extend(self.security.validate().err().into_iter().flatten().map(ConfigError::from));
        errors.extend(self.source_options.problem(self.delivery));
        errors.extend(self.kind_problems());
        errors.extend(schedule::problem(self));
        if let Err(error) = Router::new(self.router.clone()) {
            errors.push(error.into());
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }
}
