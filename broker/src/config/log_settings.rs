//! The broker's settings of logs: what every topic falls back to, and how the logs are kept in order.
//!
//! Kafka's names, defaults and precedence: `log.retention.ms` over `.minutes` over `.hours`, and likewise for rolling.
//! Rows that a topic inherits take their values, kinds and ranges from the topic settings' own table.

use std::time::Duration;

use pillion_settings::Change::AtRunTime;
use pillion_settings::Kind::{self, Int, Long};
use pillion_settings::{Parser, Table, at_least, boolean, choice, field, number};

use super::topic::{TOPIC_CONFIG_KEYS, TopicConfigKey, TopicValues};
use super::{BrokerConfig, Setting, Volume};

const HOUR_MS: i64 = 60 * 60 * 1000;

/// What concerns logs.
/// `Default` is a blank value, which `BrokerConfig::new` fills from [`SETTINGS`].
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct LogSettings {
    /// What topics inherit, but for the times below, which have several keys.
    topics: TopicValues,
    retention_ms: Option<i64>,
    retention_minutes: Option<i64>,
    retention_hours: i64,
    roll_ms: Option<i64>,
    roll_hours: i64,
    roll_jitter_ms: Option<i64>,
    roll_jitter_hours: i64,
    flush_interval_ms: Option<i64>,
    /// `log.cleaner.enable`: whether topics are compacted at all.
    pub(crate) cleaner_enabled: bool,
    /// `log.cleaner.dedupe.buffer.size`: bytes of keys that compaction holds at once.
    pub(crate) cleaner_dedupe_buffer_bytes: usize,
    /// `log.cleaner.backoff.ms`: how long compaction rests when there is nothing to do.
    pub(crate) cleaner_backoff: Duration,
    /// `log.retention.readers=wait`: whether retention and compaction keep the records that a group has yet to read.
    pub(crate) waits_for_readers: bool,
    /// `log.retention.check.interval.ms`: how often old segments are looked for.
    pub(crate) retention_check_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`: how often recovery points are written down.
    pub(crate) offset_checkpoint_interval: Duration,
    /// `num.recovery.threads.per.data.dir`: logs opened at once.
    pub(crate) recovery_threads: usize,
    /// `producer.id.expiration.ms`: how long an idle producer is remembered.
    pub(crate) producer_id_expiration: Duration,
}

impl LogSettings {
    /// What topics inherit.
    pub(super) fn topic_defaults(&self) -> TopicValues {
        let retention = self.retention_ms.or(self.retention_minutes.map(|minutes| minutes * 60 * 1000));
        let mut topics = self.topics;
        topics.retention_ms = retention.unwrap_or(self.retention_hours * HOUR_MS).max(-1);
        topics.segment_ms = self.roll_ms.unwrap_or(self.roll_hours * HOUR_MS);
        topics.segment_jitter_ms = self.roll_jitter_ms.unwrap_or(self.roll_jitter_hours * HOUR_MS);
        topics.flush_ms = self.flush_interval_ms.unwrap_or(topics.flush_ms);
        topics
    }

    pub(super) fn set_min_insync_replicas(&mut self, replicas: i32) {
        self.topics.min_insync_replicas = replicas;
    }
}

impl BrokerConfig {
    /// Whether `transaction.visibility` is `committed`.
    pub(crate) fn has_committed_view(&self) -> bool {
        self.log.topics.has_committed_view
    }

    /// Adapts the settings that were not given explicitly to the data directory's volume.
    pub(crate) fn fit_to_volume(&mut self, volume: Volume) {
        self.log.topics.volume = volume;
        self.free_bytes_min.get_or_insert(volume.free_bytes_min());
        if !self.given.contains("log.segment.bytes") {
            self.log.topics.segment_bytes = volume.segment_bytes();
        }
    }
}

/// A number of hours, minutes or milliseconds.
fn count(kind: Kind, unit: &str, min: i128) -> Parser<i64> {
    at_least(kind, min).expecting(&format!("a number of {unit} of at least {min}"))
}

fn millis(kind: Kind, min: i128) -> Parser<i64> {
    count(kind, "milliseconds", min)
}

/// Kafka refuses 0, which would delete everything at once.
fn retention(kind: Kind, unit: &str) -> Parser<i64> {
    let parser = at_least(kind, -1).matching(|text| text.parse() != Ok(0_i64));
    parser.expecting(&format!("a number of {unit} of at least 1, or -1 for no limit"))
}

/// The rows in the order of their names. A topic's setting also provides the row of its fallback, if that has none.
pub(super) static SETTINGS: Table<BrokerConfig> = Table::new(|| {
    let mut rows = own_rows();
    let inherited = |key: &'static TopicConfigKey| {
        let name = key.fallbacks.first().filter(|name| rows.iter().all(|row| row.name != **name))?;
        Some(key.nested::<BrokerConfig>(&field!(log.topics)).renamed(name).applied(AtRunTime))
    };
    let inherited: Vec<_> = TOPIC_CONFIG_KEYS.rows().filter_map(inherited).collect();
    rows.extend(inherited);
    rows.sort_by_key(|row| row.name);
    rows
});

#[rustfmt::skip]
fn own_rows() -> Vec<Setting> { vec![
    Setting::new("log.cleaner.backoff.ms", millis(Long, 0).duration(1), "15000", field!(log.cleaner_backoff),
        "how long the log cleaner waits when there is nothing to compact").applied(AtRunTime),
    // Kafka's default is 128 MiB. This one holds 236,000 keys, and more keys take more passes.
    Setting::new("log.cleaner.dedupe.buffer.size", number(1 << 20..=i128::MAX).expecting("a number of bytes of at least 1048576"),
        "8388608", field!(log.cleaner_dedupe_buffer_bytes),
        "the memory in bytes for deduplicating keys during compaction; at least 1 MiB").applied(AtRunTime),
    Setting::new("log.cleaner.enable", boolean(), "true", field!(log.cleaner_enabled),
        "whether log compaction is enabled"),
    Setting::new("log.flush.interval.ms", millis(Long, 0).optional(), "", field!(log.flush_interval_ms),
        "the time in milliseconds after which a log is synced to disk").applied(AtRunTime),
    Setting::new("log.flush.offset.checkpoint.interval.ms", millis(Int, 0).duration(1),
        "60000", field!(log.offset_checkpoint_interval), "how often the checkpoint files are written"),
    Setting::new("log.retention.basis", choice(&[("timestamp", false), ("append", true)]), "append", field!(log.topics.retains_from_append),
        "the start of a record's retention time: its timestamp, as in Kafka, or its append if that is later"),
    Setting::new("log.retention.check.interval.ms", millis(Long, 1).duration(1),
        "300000", field!(log.retention_check_interval),
        "how often the broker checks for segments that retention allows it to delete"),
    Setting::new("log.retention.readers", choice(&[("wait", true), ("ignore", false)]), "wait", field!(log.waits_for_readers),
        "whether retention and compaction wait for the groups that have not read a record; with Kafka's file or variables, the default is ignore"),
    Setting::new("log.retention.hours", retention(Int, "hours"), "168", field!(log.retention_hours),
        "the retention time in hours; -1 for no limit"),
    Setting::new("log.retention.minutes", retention(Int, "minutes").optional(), "", field!(log.retention_minutes),
        "the retention time in minutes; -1 for no limit").or_else(&["log.retention.hours"]),
    Setting::new("log.retention.ms", retention(Long, "milliseconds").optional(), "", field!(log.retention_ms),
        "the retention time in milliseconds; -1 for no limit").applied(AtRunTime).or_else(&["log.retention.minutes", "log.retention.hours"]),
    Setting::new("log.roll.hours", count(Int, "hours", 1), "168", field!(log.roll_hours),
        "the age in hours at which a new segment is rolled"),
    Setting::new("log.roll.jitter.hours", count(Int, "hours", 0), "0", field!(log.roll_jitter_hours),
        "the maximum jitter subtracted from log.roll.hours"),
    Setting::new("log.roll.jitter.ms", millis(Long, 0).optional(), "", field!(log.roll_jitter_ms),
        "the maximum jitter subtracted from log.roll.ms").applied(AtRunTime).or_else(&["log.roll.jitter.hours"]),
    Setting::new("log.roll.ms", millis(Long, 1).optional(), "", field!(log.roll_ms),
        "the age in milliseconds at which a new segment is rolled").applied(AtRunTime).or_else(&["log.roll.hours"]),
    Setting::new("num.recovery.threads.per.data.dir", number(1..=256).expecting("a number from 1 to 256"),
        "2", field!(log.recovery_threads),
        "the number of logs that are opened in parallel at startup").applied(AtRunTime),
    Setting::new("producer.id.expiration.ms", millis(Int, 1).duration(1),
        "86400000", field!(log.producer_id_expiration),
        "how long the broker keeps the state of an idle producer").applied(AtRunTime),
    Setting::new("transaction.visibility", choice(&[("all", false), ("committed", true)]), "committed", field!(log.topics.has_committed_view),
        "the batches that consumers are sent: all, as in Kafka, or only committed records, whatever their isolation level"),
] }
