//! The connector's configuration, typed; option names are Debezium's and Kafka's where they have one.

use std::num::ParseIntError;
use std::time::Duration;

use pillion_client::{SecurityConfig, SecurityError};
use thiserror::Error;

use crate::capture::CaptureOptions;
use crate::catalog::Source;
use crate::postgres::quoting::{IDENTIFIER_LENGTH_MAX, is_slot_name};
use crate::postgres::{Lsn, PostgresUrl, TableName, TableNameError};
use crate::router::{OptionError, Router, RouterOptions, TopicRouteError, is_topic_name};
use crate::status::Status;

mod kafka;
mod kind;
mod source;
mod tables;
#[cfg(test)]
mod tests;
mod topic_creation;

pub use kafka::KafkaOptions;
pub use source::{SnapshotMode, SourceMode, SourceOptions};
pub use topic_creation::{TopicCreation, TopicCreationError, TopicSettings};

/// Least bytes in flight that let one usual record through at a time.
const BYTES_IN_FLIGHT_MIN: usize = 64 * 1024;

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
    /// The connector stops with reason, position and id. Rows before it are published, none after.
    #[default]
    Stop,
    /// It is left out, with one warning for each.
    Skip,
    /// It goes to a topic of its own, with the reason and where it stood.
    DeadLetter,
}

/// What a process does when one of its connectors fails with a fatal error (`on.failure`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnFailure {
    /// The process exits.
    #[default]
    Stop,
    /// The failure is reported and the connector is retried, while the broker and other connectors keep running.
    Pause,
}

/// What happens when a topic has another number of partitions than when the connector began to publish to it, which
/// moves keys to other partitions (`on.partitions.changed`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnPartitionsChanged {
    /// The connector stops before the first record that would go by the new number: who reads must be through with the
    /// old partitions first, or it sees a key's events out of order.
    #[default]
    Stop,
    /// Keys go where the new number puts them.
    Allow,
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
    /// Default `outbox`.
    pub message_prefix: String,
    /// `bootstrap.servers`: `host:port` of one broker or more.
    pub bootstrap_servers: Vec<String>,
    /// TLS and SASL towards them: `security.protocol` and the other keys of [`SecurityConfig::keys`]. Default none.
    pub security: SecurityConfig,
    /// `client.id`, by which the broker's logs and spans know the connector. Default `pillion-cdc`.
    pub client_id: String,
    /// Request size, timeouts and the prefix of the progress topic.
    pub kafka: KafkaOptions,
    /// The router's options.
    pub router: RouterOptions,
    /// `topic.creation.*`: how topics are made that are missing. Default: as the broker makes them.
    pub topic_creation: TopicCreation,
    /// `on.partitions.changed`: `stop` (default) or `allow`.
    pub on_partitions_changed: OnPartitionsChanged,
    /// `delivery`: `exactly-once` (default) or `at-least-once`.
    pub delivery: Delivery,
    /// `on.error`: `stop` (default), `skip` or `dead-letter`.
    pub on_error: OnError,
    /// `on.failure`: `stop` (default) or `pause`. Only [`Connector::run_on_thread`](crate::Connector::run_on_thread)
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
    /// `commit.interval.ms`: least time from one Kafka transaction's commit to the next, 0 to 10 ms; 2 ms. A row on a quiet
    /// stream does not wait. A commit is six syncs at pillion's broker, on a disk that Postgres may share.
    pub commit_interval: Duration,
    /// `max.row.bytes`: bytes kept of a row; a larger one is poison. Default 16 MiB; brokers refuse much smaller ones
    /// unless told otherwise.
    pub row_bytes_max: usize,
    /// Where the connector shows how it is doing; keep a clone.
    pub status: Status,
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
        let capture = CaptureOptions::default();
        let kind::Defaults { slot, publication, tables, dead_letter_topic } = kind::Defaults::of(&capture);
        ConnectorConfig {
            postgres,
            capture,
            slot,
            publication,
            source_options: SourceOptions::default(),
            tables,
            message_prefix: "outbox".to_owned(),
            bootstrap_servers,
            security: SecurityConfig::default(),
            client_id: "pillion-cdc".to_owned(),
            kafka: KafkaOptions::default(),
            router: RouterOptions::default(),
            topic_creation: TopicCreation::default(),
            on_partitions_changed: OnPartitionsChanged::Stop,
            delivery: Delivery::ExactlyOnce,
            on_error: OnError::Stop,
            on_failure: OnFailure::Stop,
            dead_letter_topic,
            adopt_slot: false,
            slot_start_lsn: None,
            accept_timeline: false,
            auto_init: false,
            bytes_in_flight_max: 8 * 1024 * 1024,
            commit_interval: Duration::from_millis(2),
            row_bytes_max: 16 * 1024 * 1024,
            status: Status::default(),
        }
    }

    /// Sets one option by its dotted name; the router's are those of [`RouterOptions::set`]. The order of the calls
    /// does not matter: [`validate`](Self::validate) refuses the options of the other kind of connector.
    ///
    /// # Errors
    /// [`ConfigError`] when the name is unknown or the value impossible.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        self.set_option(name, value)?;
        self.capture.given.0.insert(CaptureOptions::redacted_key(name).into_owned());
        Ok(())
    }

    fn set_option(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        match name {
            "slot.name" => self.slot = value.to_owned(),
            "publication.name" => self.publication = value.to_owned(),
            "table.include.list" => self.tables = tables::parse_list(value)?,
            "message.prefix" => self.message_prefix = value.to_owned(),
            "bootstrap.servers" => self.bootstrap_servers = value.split(',').map(|one| one.trim().to_owned()).collect(),
            "client.id" => self.client_id = value.to_owned(),
            "on.partitions.changed" => self.on_partitions_changed = on_partitions_changed(value)?,
            "delivery" => self.delivery = delivery(value)?,
            "on.error" => self.on_error = on_error(value)?,
            "on.failure" => self.on_failure = on_failure(value)?,
            "dead.letter.topic" => self.dead_letter_topic = value.to_owned(),
            "adopt.slot" => self.adopt_slot = switch("adopt.slot", value)?,
            "slot.start.lsn" => self.slot_start_lsn = Some(position("slot.start.lsn", value)?),
            "accept.timeline" => self.accept_timeline = switch("accept.timeline", value)?,
            "commit.interval.ms" => self.commit_interval = Duration::from_millis(number("commit.interval.ms", value)?),
            "max.bytes.in.flight" => self.bytes_in_flight_max = number("max.bytes.in.flight", value)?,
            "max.row.bytes" => self.row_bytes_max = number("max.row.bytes", value)?,
            _ if TopicCreation::is_key(name) => self.topic_creation.set(name, value)?,
            _ if SecurityConfig::is_key(name) => self.security.set(name, value)?,
            _ => {
                let outcome = self.source_options.set(name, value).or_else(|| self.kafka.set(name, value));
                if let Some(outcome) = outcome.or_else(|| self.set_capture_option(name, value)) {
                    return outcome;
                }
                return self.router.set(name, value).map_err(|error| match error {
                    OptionError::Unknown(name) => {
                        ConfigError::Unknown(CaptureOptions::redacted_key(&name).into_owned())
                    }
                    other => ConfigError::Router(other),
                });
            }
        }
        Ok(())
    }

    /// The prefix of the logical decoding messages that this connector publishes; `None` if it publishes none.
    pub fn published_message_prefix(&self) -> Option<&str> {
        let is_replicated = self.source_options.mode == SourceMode::Replication;
        (is_replicated && !self.capture.is_enabled() && self.message_prefix != "none").then_some(&self.message_prefix)
    }

    /// What [`crate::outbox`] and [`crate::checks`] need to know.
    pub fn source(&self) -> Source {
        Source { tables: self.tables.clone(), publication: self.publication.clone(), slot: self.slot.clone() }
    }

    /// Checks everything that can be checked without a connection.
    ///
    /// # Errors
    /// Every problem there is, not only the first.
    pub fn validate(&self) -> Result<(), Vec<ConfigError>> {
        let mut errors = Vec::new();
        let mut require = |holds: bool, name, value: &dyn ToString, reason: &str| {
            if !holds {
                errors.push(ConfigError::Value { name, value: value.to_string(), reason: reason.to_owned() });
            }
        };
        require(is_slot_name(&self.slot), "slot.name", &self.slot, "expected 1 to 63 characters from a-z 0-9 _");
        let publication = &self.publication;
        let is_name = (1..=IDENTIFIER_LENGTH_MAX).contains(&publication.len()) && !publication.contains('\0');
        require(is_name, "publication.name", publication, "expected 1 to 63 bytes");
        let expected = match self.capture.is_enabled() {
            true => "capture=tables has no default; name the tables with --table or table.include.list",
            false => "expected at least one outbox table",
        };
        require(!self.tables.is_empty(), "table.include.list", &"", expected);
        let servers = &self.bootstrap_servers;
        let are_named = !servers.is_empty() && servers.iter().all(|server| !server.is_empty());
        require(are_named, "bootstrap.servers", &servers.join(","), "expected a comma-separated list of host:port");
        require(
            is_topic_name(&self.dead_letter_topic),
            "dead.letter.topic",
            &self.dead_letter_topic,
            "expected 1 to 249 characters from a-z A-Z 0-9 . _ -",
        );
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
        let interval = self.commit_interval.as_millis();
        require(interval <= 10, "commit.interval.ms", &interval.to_string(), "expected 0 to 10");
        let in_flight = self.bytes_in_flight_max;
        require(in_flight >= BYTES_IN_FLIGHT_MIN, "max.bytes.in.flight", &in_flight, "expected 65536 or more");
        let row = self.row_bytes_max;
        require((1024..=1 << 30).contains(&row), "max.row.bytes", &row, "expected 1024 to 1073741824");
        errors.extend(self.topic_creation.validate().err().into_iter().flatten().map(ConfigError::from));
        errors.extend(self.security.validate().err().into_iter().flatten().map(ConfigError::from));
        errors.extend(self.source_options.problems(self.delivery));
        errors.extend(self.kafka.problems());
        errors.extend(self.kind_problems());
        if let Err(error) = Router::new(self.router.clone()) {
            errors.push(error.into());
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }
}

fn number<N: std::str::FromStr<Err = ParseIntError>>(name: &'static str, value: &str) -> Result<N, ConfigError> {
    value.trim().parse().map_err(|error: ParseIntError| ConfigError::Value {
        name,
        value: value.to_owned(),
        reason: error.to_string(),
    })
}

fn switch(name: &'static str, value: &str) -> Result<bool, ConfigError> {
    value.trim().parse().map_err(|_| ConfigError::Value {
        name,
        value: value.to_owned(),
        reason: "expected true or false".to_owned(),
    })
}

/// As Postgres prints it, or as the number of bytes that Debezium writes.
fn position(name: &'static str, value: &str) -> Result<Lsn, ConfigError> {
    let value = value.trim();
    let parsed = value.parse().map(Lsn::new).ok().or_else(|| value.parse().ok());
    parsed.ok_or_else(|| ConfigError::Value {
        name,
        value: value.to_owned(),
        reason: "expected a WAL position, such as 0/DA6B708 or 229029640".to_owned(),
    })
}

fn delivery(value: &str) -> Result<Delivery, ConfigError> {
    match value {
        "at-least-once" => Ok(Delivery::AtLeastOnce),
        "exactly-once" => Ok(Delivery::ExactlyOnce),
        _ => Err(ConfigError::Value {
            name: "delivery",
            value: value.to_owned(),
            reason: "expected exactly-once or at-least-once".to_owned(),
        }),
    }
}

fn on_partitions_changed(value: &str) -> Result<OnPartitionsChanged, ConfigError> {
    match value {
        "stop" => Ok(OnPartitionsChanged::Stop),
        "allow" => Ok(OnPartitionsChanged::Allow),
        _ => Err(ConfigError::Value {
            name: "on.partitions.changed",
            value: value.to_owned(),
            reason: "expected stop or allow".to_owned(),
        }),
    }
}

fn on_error(value: &str) -> Result<OnError, ConfigError> {
    match value {
        "stop" => Ok(OnError::Stop),
        "skip" => Ok(OnError::Skip),
        "dead-letter" => Ok(OnError::DeadLetter),
        _ => Err(ConfigError::Value {
            name: "on.error",
            value: value.to_owned(),
            reason: "expected stop, skip or dead-letter".to_owned(),
        }),
    }
}

fn on_failure(value: &str) -> Result<OnFailure, ConfigError> {
    match value {
        "stop" => Ok(OnFailure::Stop),
        "pause" => Ok(OnFailure::Pause),
        _ => Err(ConfigError::Value {
            name: "on.failure",
            value: value.to_owned(),
            reason: "expected stop or pause".to_owned(),
        }),
    }
}
