//! All settings of the broker and its topics, with Kafka's names and defaults where Kafka has them.

pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod cluster;
pub(crate) mod consumer_groups;
pub(crate) mod declared_topics;
mod dynamic;
pub(crate) mod group;
mod kept;
mod limits;
mod log_config;
mod log_settings;
mod memory;
mod rows;
pub(crate) mod share_groups;
#[cfg(test)]
mod tests;
pub(crate) mod topic;
mod volume;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use pillion_settings::{Description, Table};
use thiserror::Error;

pub use authentication::SecurityProtocol;
pub(crate) use dynamic::{DynamicConfigError, Layer, Scope, Settings, SettingsInForce};
pub(crate) use limits::{FULL_BATCH_BYTES, Limits, PARTITION_BYTES, RequestLimits};
pub(crate) use log_config::LogConfig;
pub(crate) use log_settings::LogSettings;
pub use memory::{MemoryBudget, MemoryPool};
pub(crate) use volume::Volume;

use crate::config::topic::TopicValues;
use memory::BudgetSetting;

/// What an acknowledgement promises.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Acknowledged and readable means synced to disk.
    Sync,
    /// Acknowledged and readable means written to the page cache, as a single Apache Kafka node does.
    Async,
}

/// Which produced batches get spans of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum BrokerSpanMode {
    /// None.
    Off,
    /// Those with a record of a sampled trace.
    Sampled,
    /// Those that took long.
    Slow,
}

/// A listener: where it binds, and what its clients are told to connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfig {
    /// Its name, as `PLAINTEXT` or `DOCKER`.
    pub name: String,
    /// Host and port to bind; port 0 picks one. `localhost` binds every address it has.
    pub bind: String,
    /// Host, and port unless it is the bound one, that metadata names; derived from `bind` when missing.
    pub advertised: Option<String>,
}

/// Everything a broker can be told.
///
/// A new option is a private field of this struct, with a key for [`BrokerConfig::set`].
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// Where logs and the catalogue are kept.
    pub data_directory: PathBuf,
    /// Listeners; the first one's address is the broker's own.
    pub listeners: Vec<ListenerConfig>,
    /// Whether the internal listener exists although no listener is secured, so that the console can have a login.
    pub needs_internal_listener: bool,
    /// `node.id`.
    pub node_id: i32,
    /// `log.durability`: `sync` or `async`.
    pub durability: Durability,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `num.partitions`: of topics made without a number.
    pub default_partitions: i32,
    /// What holds for every topic that does not say otherwise, and how the logs are kept.
    pub(crate) log: LogSettings,
    /// `socket.request.max.bytes`: the largest request.
    pub request_bytes_max: usize,
    /// `queued.max.request.bytes`: what requests above 4 KiB may take while they arrive and are worked on, over all
    /// connections; producers beyond are not read from. `None` (-1) for no bound, which is Kafka's default. Ours is
    /// 32 MiB: a sidecar shares its memory with a service, and dozens of full batches at once keep any disk busy. A
    /// larger request goes through alone, and may then take more.
    pub queued_request_bytes_max: Option<usize>,
    /// `socket.send.buffer.bytes`: what the kernel keeps of answers a client has not taken; `None` (-1) lets it choose.
    /// Kafka's default, 100 KiB: sent bytes are still in the processor's cache when they are read. Raise it, with
    /// the client's receive buffer, for clients that are fast and far away.
    pub send_buffer_bytes: Option<usize>,
    /// `max.connections`.
    pub connections_max: usize,
    /// `max.connections.per.ip`.
    pub connections_per_address_max: usize,
    /// `connections.max.idle.ms`: a connection that is silent for so long is closed.
    pub connection_idle_max: Duration,
    /// `socket.frame.timeout.ms`: how long a begun request may take to arrive.
    pub frame_timeout: Duration,
    /// `log.min.free.bytes`: producers are refused below; `None` for a share of the disk that depends on its size.
    pub free_bytes_min: Option<u64>,
    /// `log.max.unsynced.bytes`: producers are slowed above; `None` for 64 MiB.
    pub unsynced_bytes_max: Option<u64>,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`.
    pub group_session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`.
    pub group_session_timeout_max: Duration,
    /// `group.max.size`: members of one group.
    pub group_size_max: usize,
    /// `offsets.topic.num.partitions`.
    pub offsets_partitions: i32,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `transaction.state.log.num.partitions`.
    pub transactions_partitions: i32,
    /// `transaction.max.timeout.ms`: the longest time a producer may ask for its transactions.
    pub transaction_timeout_max: Duration,
    /// `transactional.id.expiration.ms`: how long a transactional id that is not used is remembered.
    pub transactional_id_expiration: Duration,
    /// `fetch.max.bytes`: the largest answer to a fetch, but for a batch that is larger.
    pub fetch_bytes_max: usize,
    /// `max.incremental.fetch.session.cache.slots`: fetch sessions; 0 for none.
    pub fetch_sessions_max: usize,
    /// `min.incremental.fetch.session.eviction.ms`: how long a fetch session is safe from others.
    pub fetch_session_safe_for: Duration,
    /// `telemetry.broker.spans`: `off`, `sampled` or `slow`.
    pub span_mode: BrokerSpanMode,
    /// `telemetry.broker.slow.ms`: from the request until the batch is durable.
    pub span_slow: Duration,
    /// `memory.budget.bytes`; see [`BrokerConfig::memory_budget`].
    pub(crate) memory_budget: BudgetSetting,
    /// The part of the budget that backups take.
    pub(crate) reserved_memory_bytes: u64,
    /// Set while a restored directory is on hold.
    pub(crate) deletes_nothing: bool,
    /// Set if clients of the original may still be running.
    pub(crate) follows_restore: bool,
    /// `max.partitions`; `None` (-1) derives it from the memory budget.
    pub(crate) partitions_max: Option<usize>,
    /// `log.journal.bytes`; `None` (-1) derives it from the volume's size.
    pub(crate) journal_bytes: Option<u64>,
    /// `delete.topic.enable`.
    pub(crate) delete_topics: bool,
    /// `declared.topics`.
    pub(crate) declared_topics: Vec<declared_topics::DeclaredTopic>,
    /// The listeners' security protocols, with their TLS and SASL settings.
    pub(crate) authentication: authentication::AuthenticationSettings,
    /// The authorizer's and the quotas' settings.
    pub(crate) authorization: authorization::AuthorizationSettings,
    /// The settings of the consumer group protocol (KIP-848).
    pub(crate) consumer_groups: consumer_groups::ConsumerGroupSettings,
    /// The settings of share groups (KIP-932).
    pub(crate) share_groups: share_groups::ShareGroupSettings,
    /// The settings of a replica set.
    pub(crate) cluster: cluster::ClusterSettings,
    /// The keys somebody gave a value to, be it the default.
    pub(crate) given: BTreeSet<&'static str>,
}

impl BrokerConfig {
    /// The defaults, for a data directory and one listener.
    #[must_use]
    pub fn new(data_directory: impl Into<PathBuf>, listen: impl Into<String>) -> Self {
        let blank = Self {
            data_directory: data_directory.into(),
            listeners: vec![ListenerConfig { name: "PLAINTEXT".to_owned(), bind: listen.into(), advertised: None }],
            needs_internal_listener: false,
            node_id: 0,
            durability: Durability::Sync,
            auto_create_topics: false,
            default_partitions: 0,
            log: LogSettings::default(),
            request_bytes_max: 0,
            queued_request_bytes_max: None,
            send_buffer_bytes: None,
            connections_max: 0,
            connections_per_address_max: 0,
            connection_idle_max: Duration::ZERO,
            frame_timeout: Duration::ZERO,
            free_bytes_min: None,
            unsynced_bytes_max: None,
            group_initial_rebalance_delay: Duration::ZERO,
            group_session_timeout_min: Duration::ZERO,
            group_session_timeout_max: Duration::ZERO,
            group_size_max: 0,
            offsets_partitions: 0,
            offset_metadata_bytes_max: 0,
            offsets_retention: Duration::ZERO,
            transactions_partitions: 0,
            transaction_timeout_max: Duration::ZERO,
            transactional_id_expiration: Duration::ZERO,
            fetch_bytes_max: 0,
            fetch_sessions_max: 0,
            fetch_session_safe_for: Duration::ZERO,
            span_mode: BrokerSpanMode::Off,
            span_slow: Duration::ZERO,
            memory_budget: BudgetSetting::Auto,
            reserved_memory_bytes: 0,
            deletes_nothing: false,
            follows_restore: false,
            partitions_max: None,
            journal_bytes: None,
            delete_topics: false,
            declared_topics: Vec::new(),
            authentication: Default::default(),
            authorization: Default::default(),
            consumer_groups: Default::default(),
            share_groups: Default::default(),
            cluster: Default::default(),
            given: BTreeSet::new(),
        };
        TABLES.iter().fold(blank, |config, table| table.with_defaults(config))
    }

    /// Sets a value by its key.
    ///
    /// # Errors
    /// [`ConfigError`] when the key is not known or the value not of its kind.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        if let Some(outcome) = self.authentication.set(key, value) {
            return outcome;
        }
        let known = table().find(|setting| setting.name == key);
        let setting = known.ok_or_else(|| ConfigError::UnknownKey { key: key.to_owned(), nearest: nearest(key) })?;
        apply(setting, self, value)?;
        self.given.insert(setting.name);
        Ok(())
    }

    /// Every key with its value, in the table's order. A value nobody set and that has no default is empty.
    #[must_use]
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        table().map(|setting| (setting.name, setting.show(self))).collect()
    }

    /// Every key with what it takes, what it falls back to and what it does, in the table's order.
    #[must_use]
    pub fn described() -> Vec<SettingDescription> {
        broker_settings().map(described).collect()
    }

    /// The memory budget: `memory.budget.bytes`, or by default a share of the cgroup's memory limit.
    #[must_use]
    pub fn memory_budget(&self) -> MemoryBudget {
        self.memory_budget.resolve().without(self.reserved_memory_bytes).with_security(self)
    }

    /// What holds for a topic that does not say otherwise.
    pub(crate) fn topic_defaults(&self) -> TopicValues {
        self.log.topic_defaults()
    }
}

/// The reason why a broker with these settings would refuse to create a topic with these configs.
pub fn topic_config_error(
    config: &BrokerConfig,
    entries: &std::collections::BTreeMap<String, String>,
) -> Option<String> {
    topic::TopicConfig::new(entries, &config.topic_defaults()).err().map(|error| error.to_string())
}

/// A setting in words, for documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingDescription {
    /// Its name.
    pub key: &'static str,
    /// What its values are: boolean, text, int, short, long, double, list, password.
    pub kind: &'static str,
    /// What values it takes, for a person.
    pub expected: &'static str,
    /// What holds when nobody sets it; empty for nothing.
    pub default: String,
    /// What it does, for a person.
    pub documentation: &'static str,
    /// Whether it can be changed while the broker runs.
    pub is_dynamic: bool,
}

/// A setting that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// No such key.
    #[error("unknown setting {key}; did you mean {nearest}?")]
    UnknownKey {
        /// What was asked for.
        key: String,
        /// The known key most like it.
        nearest: &'static str,
    },
    /// A value of the wrong kind or out of range.
    #[error("{key}={value} is not valid: expected {expected}")]
    InvalidValue {
        /// The key.
        key: &'static str,
        /// The value.
        value: String,
        /// What the key takes.
        expected: &'static str,
    },
}

/// One row of the broker's tables.
pub(crate) type Setting = pillion_settings::Setting<BrokerConfig>;

static TABLES: [&Table<BrokerConfig>; 6] = [
    &rows::SETTINGS,
    &log_settings::SETTINGS,
    &consumer_groups::SETTINGS,
    &share_groups::SETTINGS,
    &authorization::SETTINGS,
    &cluster::SETTINGS,
];

/// Every row, in the order of the manual.
pub(crate) fn table() -> impl Iterator<Item = &'static Setting> {
    TABLES.iter().flat_map(|table| table.rows())
}

/// The broker's settings, except those of TLS and SASL.
pub fn broker_settings() -> impl Iterator<Item = &'static Description> {
    table().map(|setting| &**setting)
}

/// The settings of a topic.
pub fn topic_settings() -> impl Iterator<Item = &'static Description> {
    topic::TOPIC_CONFIG_KEYS.descriptions()
}

/// The settings of a group.
pub fn group_settings() -> impl Iterator<Item = &'static Description> {
    group::GROUP_CONFIG_KEYS.iter().map(|key| -> &Description { key })
}

/// The row of a key, be it one that is only kept.
pub(crate) fn setting(key: &str) -> Option<&'static Setting> {
    table().chain(kept()).find(|setting| setting.name == key)
}

/// Kafka's settings of things that are not here: kept when somebody sets them at run time.
pub(crate) fn kept() -> impl Iterator<Item = &'static Setting> {
    kept::KEPT.rows()
}

/// Parses and stores a value. An invalid one changes nothing.
fn apply(setting: &'static Setting, config: &mut BrokerConfig, value: &str) -> Result<(), ConfigError> {
    let invalid =
        |_| ConfigError::InvalidValue { key: setting.name, value: value.to_owned(), expected: setting.reported() };
    setting.set(config, value).map(drop).map_err(invalid)
}

fn described(setting: &'static Description) -> SettingDescription {
    SettingDescription {
        key: setting.name,
        kind: setting.kind.name(),
        expected: &setting.expected,
        default: setting.default.to_owned(),
        documentation: setting.documentation,
        is_dynamic: setting.is_dynamic(),
    }
}

/// Settings that have no row of their own, for they are told apart before or follow from another one.
pub(crate) const FIXED_KEYS: [&str; 6] = [
    "advertised.listeners",
    "broker.id",
    "default.replication.factor",
    "listeners",
    "log.dirs",
    "offsets.topic.replication.factor",
];

/// The known key that shares most with `key`: longest common prefix and suffix together.
fn nearest(key: &str) -> &'static str {
    let common = |known: &str| {
        let front = known.bytes().zip(key.bytes()).take_while(|(left, right)| left == right).count();
        let back = known.bytes().rev().zip(key.bytes().rev()).take_while(|(left, right)| left == right).count();
        front + back
    };
    table().map(|setting| setting.name).max_by_key(|known| common(known)).unwrap_or("node.id")
}
