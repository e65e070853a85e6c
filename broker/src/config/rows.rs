//! The broker's settings of everything but logs, each with its kind, its range, and what it does.
//!
//! A row says whether its value can be changed while the broker runs: those that Kafka lets change and that are looked
//! at anew each time they are needed.

use std::time::Duration;

use super::{BrokerConfig, BrokerSpanMode, BudgetSetting, ConfigError, Durability, MemoryBudget};
use crate::config::topic::ConfigKind;

/// When a change of a setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TakesEffect {
    /// With the next start: it is not changed while the broker runs.
    AtStart,
    /// At once.
    AtRunTime,
    /// Never: Kafka's setting of something that is not here.
    Never,
}

/// One row of the table of settings.
pub(crate) struct Setting {
    /// Its name.
    pub(crate) key: &'static str,
    /// What its values are.
    pub(crate) kind: ConfigKind,
    /// What values it takes, for a person.
    pub(super) expected: &'static str,
    /// What it does, for a person.
    pub(crate) documentation: &'static str,
    /// When a change of it takes effect.
    pub(crate) takes_effect: TakesEffect,
    pub(super) apply: fn(&mut BrokerConfig, &str) -> Option<()>,
    /// The value as text; empty when there is none.
    pub(crate) show: fn(&BrokerConfig) -> String,
}

impl Setting {
    /// Whether it can be changed while the broker runs.
    pub(crate) fn is_dynamic(&self) -> bool {
        self.takes_effect != TakesEffect::AtStart
    }

    /// Takes a text as the value.
    ///
    /// # Errors
    /// [`ConfigError::InvalidValue`] when it is none; nothing is changed then.
    pub(super) fn take(&self, config: &mut BrokerConfig, value: &str) -> Result<(), ConfigError> {
        (self.apply)(config, value).ok_or_else(|| ConfigError::InvalidValue {
            key: self.key,
            value: value.to_owned(),
            expected: self.expected,
        })
    }
}

/// A setting that is one number, within a range.
macro_rules! number {
    ($key:literal, $($field:ident).+, $type:ty, $first:literal..=$last:literal, $documentation:literal) => {
        Setting {
            key: $key,
            kind: if *($first..=$last).end() as i128 <= i32::MAX as i128 { ConfigKind::Int } else { ConfigKind::Long },
            expected: concat!("a whole number from ", $first, " to ", $last),
            documentation: $documentation,
            takes_effect: TakesEffect::AtStart,
            apply: |config, value| {
                config.$($field).+ =
                    value.trim().parse::<$type>().ok().filter(|number| ($first..=$last).contains(number))?;
                Some(())
            },
            show: |config| config.$($field).+.to_string(),
        }
    };
}

/// A setting that is a number of bytes within a range, or -1 for what `otherwise` says.
macro_rules! optional {
    ($key:literal, $($field:ident).+, $kind:ident, $type:ty, $first:literal..=$last:literal, $otherwise:literal, $documentation:literal) => {
        Setting {
            key: $key,
            kind: ConfigKind::$kind,
            expected: concat!("a whole number from ", $first, " to ", $last, ", or -1 for ", $otherwise),
            documentation: $documentation,
            takes_effect: TakesEffect::AtStart,
            apply: |config, value| {
                config.$($field).+ = match value.trim() {
                    "-1" => None,
                    value => Some(value.parse::<$type>().ok().filter(|number| ($first..=$last).contains(number))?),
                };
                Some(())
            },
            show: |config| config.$($field).+.map_or_else(|| "-1".to_owned(), |bytes| bytes.to_string()),
        }
    };
}

/// A setting that is a time in a unit of so many milliseconds.
macro_rules! duration {
    ($key:literal, $($field:ident).+, $unit_ms:literal, $kind:ident, $documentation:literal) => {
        Setting {
            key: $key,
            kind: ConfigKind::$kind,
            expected: "a number of at least 0",
            documentation: $documentation,
            takes_effect: TakesEffect::AtStart,
            apply: |config, value| {
                config.$($field).+ = Duration::from_millis(value.trim().parse::<u64>().ok()?.checked_mul($unit_ms)?);
                Some(())
            },
            show: |config| (config.$($field).+.as_millis() / $unit_ms).to_string(),
        }
    };
}

pub(super) use {duration, number};

/// The rows.
pub(super) const SETTINGS: &[Setting] = &[
    number!("node.id", node_id, i32, 0..=2_147_483_647, "the node id of the broker"),
    Setting {
        key: "log.durability",
        kind: ConfigKind::Text,
        expected: "sync or async",
        documentation: "when a write is acknowledged: once it is on disk (sync), or once it is in the page cache (async)",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.durability = match value.trim() {
                "sync" => Durability::Sync,
                "async" => Durability::Async,
                _ => return None,
            };
            Some(())
        },
        show: |config| match config.durability {
            Durability::Sync => "sync".to_owned(),
            Durability::Async => "async".to_owned(),
        },
    },
    Setting {
        key: "auto.create.topics.enable",
        kind: ConfigKind::Boolean,
        expected: "true or false",
        documentation: "whether a missing topic is created when a client requests it and allows auto-creation",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.auto_create_topics = value.trim().to_ascii_lowercase().parse().ok()?;
            Some(())
        },
        show: |config| config.auto_create_topics.to_string(),
    },
    Setting {
        key: "delete.topic.enable",
        kind: ConfigKind::Boolean,
        expected: "true or false",
        documentation: "whether clients may delete topics",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.delete_topics = value.trim().to_ascii_lowercase().parse().ok()?;
            Some(())
        },
        show: |config| config.delete_topics.to_string(),
    },
    Setting {
        key: MemoryBudget::KEY,
        kind: ConfigKind::Text,
        expected: "a number of at least 8388608, auto for a share of the cgroup's memory limit, or -1 for no budget",
        documentation: "the memory that the broker may use for clients, stored data and the web console",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.memory_budget = BudgetSetting::parse(value)?;
            Some(())
        },
        show: |config| config.memory_budget.to_text(),
    },
    optional!(
        "max.partitions",
        partitions_max,
        Int,
        usize,
        0..=2_147_483_647,
        "as many as fit in memory.budget.bytes",
        "the maximum number of partitions across all topics, not counting internal topics"
    ),
    number!("num.partitions", default_partitions, i32, 1..=10_000, "the default number of partitions of a new topic"),
    number!(
        "socket.request.max.bytes",
        request_bytes_max,
        usize,
        1_024..=1_073_741_824,
        "the size in bytes of the largest request that the broker accepts"
    ),
    optional!(
        "queued.max.request.bytes",
        queued_request_bytes_max,
        Long,
        usize,
        1..=1_099_511_627_776,
        "no limit",
        "the total bytes that requests larger than 4 KiB may use while they are received and processed"
    ),
    optional!(
        "socket.send.buffer.bytes",
        send_buffer_bytes,
        Int,
        usize,
        1..=1_073_741_824,
        "the operating system's default",
        "the size in bytes of the socket send buffer of each connection"
    ),
    Setting {
        takes_effect: TakesEffect::AtRunTime,
        ..number!(
            "max.connections",
            connections_max,
            usize,
            1..=2_147_483_647,
            "the maximum number of open connections"
        )
    },
    Setting {
        takes_effect: TakesEffect::AtRunTime,
        ..number!(
            "max.connections.per.ip",
            connections_per_address_max,
            usize,
            1..=2_147_483_647,
            "the maximum number of open connections from one IP address"
        )
    },
    duration!(
        "connections.max.idle.ms",
        connection_idle_max,
        1,
        Long,
        "how long a connection may be idle before it is closed"
    ),
    duration!(
        "socket.frame.timeout.ms",
        frame_timeout,
        1,
        Long,
        "how long a request may take to arrive after its first byte"
    ),
    optional!(
        "log.min.free.bytes",
        free_bytes_min,
        Long,
        u64,
        0..=18_446_744_073_709_551_615,
        "an eighth of a disk smaller than 8 GiB, otherwise 5% of the disk, at least 1 GiB and at most 5 GiB",
        "the free disk space in bytes below which produce requests are rejected"
    ),
    optional!(
        "log.max.unsynced.bytes",
        unsynced_bytes_max,
        Long,
        u64,
        1_048_576..=1_099_511_627_776,
        "64 MiB",
        "the total unsynced bytes of all partitions above which producers are slowed down"
    ),
    optional!(
        "log.journal.bytes",
        journal_bytes,
        Long,
        u64,
        0..=67_108_864,
        "4 MiB, or less on a small volume",
        "the size of the journal that lets small writes to several partitions share one sync; 0 turns it off"
    ),
    duration!(
        "group.initial.rebalance.delay.ms",
        group_initial_rebalance_delay,
        1,
        Int,
        "how long a group's first rebalance waits for more members"
    ),
    duration!(
        "group.min.session.timeout.ms",
        group_session_timeout_min,
        1,
        Int,
        "the shortest session timeout that a group member may request"
    ),
    duration!(
        "group.max.session.timeout.ms",
        group_session_timeout_max,
        1,
        Int,
        "the longest session timeout that a group member may request"
    ),
    number!(
        "group.max.size",
        group_size_max,
        usize,
        1..=2_147_483_647,
        "the maximum number of members in a consumer group"
    ),
    number!(
        "offsets.topic.num.partitions",
        offsets_partitions,
        i32,
        1..=1_000,
        "the number of partitions of __consumer_offsets"
    ),
    number!(
        "offset.metadata.max.bytes",
        offset_metadata_bytes_max,
        usize,
        0..=1_048_576,
        "the maximum size in bytes of the metadata of a committed offset"
    ),
    duration!(
        "offsets.retention.minutes",
        offsets_retention,
        60_000,
        Int,
        "how long the committed offsets of an empty group are kept"
    ),
    number!(
        "transaction.state.log.num.partitions",
        transactions_partitions,
        i32,
        1..=1_000,
        "the number of partitions of __transaction_state"
    ),
    duration!(
        "transaction.max.timeout.ms",
        transaction_timeout_max,
        1,
        Int,
        "the longest transaction timeout that a producer may request"
    ),
    duration!(
        "transactional.id.expiration.ms",
        transactional_id_expiration,
        1,
        Int,
        "how long an unused transactional id is kept"
    ),
    number!(
        "fetch.max.bytes",
        fetch_bytes_max,
        usize,
        1_024..=2_147_483_647,
        "the maximum size in bytes of a fetch response; a single larger batch is still returned"
    ),
    number!(
        "max.incremental.fetch.session.cache.slots",
        fetch_sessions_max,
        usize,
        0..=1_000_000,
        "the maximum number of incremental fetch sessions; 0 disables them"
    ),
    duration!(
        "min.incremental.fetch.session.eviction.ms",
        fetch_session_safe_for,
        1,
        Int,
        "how long a fetch session is protected from eviction"
    ),
    Setting {
        key: "telemetry.broker.spans",
        kind: ConfigKind::Text,
        expected: "off, sampled or slow",
        documentation: "the produced batches that get spans: none (off), those with a sampled record (sampled), or slow ones (slow)",
        takes_effect: TakesEffect::AtRunTime,
        apply: |config, value| {
            config.span_mode = match value.trim() {
                "off" => BrokerSpanMode::Off,
                "sampled" => BrokerSpanMode::Sampled,
                "slow" => BrokerSpanMode::Slow,
                _ => return None,
            };
            Some(())
        },
        show: |config| match config.span_mode {
            BrokerSpanMode::Off => "off".to_owned(),
            BrokerSpanMode::Sampled => "sampled".to_owned(),
            BrokerSpanMode::Slow => "slow".to_owned(),
        },
    },
    Setting {
        takes_effect: TakesEffect::AtRunTime,
        ..duration!(
            "telemetry.broker.slow.ms",
            span_slow,
            1,
            Long,
            "how long a batch must take to become durable to get a span with telemetry.broker.spans=slow"
        )
    },
];
