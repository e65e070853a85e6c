//! What a log's owner decides about it: Kafka's topic settings, as far as the log acts on them.

use super::Durability;
use super::topic::TopicConfig;

/// A log's settings; topics share one between their partitions, and replace it when a setting changes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct LogConfig {
    /// Size at which a segment is closed and the next begun, in bytes (`segment.bytes`).
    pub(crate) segment_bytes: u64,
    /// Age at which it is, in milliseconds, by the records' timestamps (`segment.ms`).
    pub(crate) segment_ms: i64,
    /// Up to so much is taken off `segment_ms`, so that not all logs roll at once (`segment.jitter.ms`).
    pub(crate) segment_jitter_ms: i64,
    /// Size of an index at which its segment is closed, in bytes (`segment.index.bytes`).
    pub(crate) segment_index_bytes: u32,
    /// Bytes of batches between index entries (`index.interval.bytes`).
    pub(crate) index_interval_bytes: u32,
    /// How far a busy log's file is grown ahead of its end at most, in bytes; 0 grows it by each append.
    pub(crate) grow_ahead_bytes: u64,
    /// Whether records are acknowledged before they are synced.
    pub(crate) is_async: bool,
    /// Records after which a sync is due even when nobody waits for one (`flush.messages`).
    pub(crate) flush_messages: i64,
    /// Milliseconds after which a sync is due even when nobody waits for one (`flush.ms`).
    pub(crate) flush_ms: i64,
    /// Milliseconds that records are kept; −1 for ever (`retention.ms`).
    pub(crate) retention_ms: i64,
    /// Whether that time begins no earlier than a segment's last append (`log.retention.basis`).
    pub(crate) retains_from_append: bool,
    /// Whether clients are shown only committed records (`transaction.visibility`).
    pub(crate) has_committed_view: bool,
    /// Whether the topic has the settings with which Kafka Streams creates a changelog.
    pub(crate) has_changelog_settings: bool,
    /// Bytes that are kept; −1 for all (`retention.bytes`).
    pub(crate) retention_bytes: i64,
    /// Milliseconds that a deleted segment's files stay under another name (`file.delete.delay.ms`).
    pub(crate) file_delete_delay_ms: i64,
    /// Whether old segments are deleted (`cleanup.policy` holds `delete`).
    pub(crate) delete: bool,
    /// Whether only the latest record of a key is kept (`cleanup.policy` holds `compact`).
    pub(crate) compact: bool,
    /// Milliseconds that a tombstone stays once compaction met it (`delete.retention.ms`).
    pub(crate) delete_retention_ms: i64,
    /// Share of uncompacted bytes that starts a compaction (`min.cleanable.dirty.ratio`).
    pub(crate) min_cleanable_dirty_ratio: f64,
    /// Milliseconds that a record stays uncompacted at least (`min.compaction.lag.ms`).
    pub(crate) min_compaction_lag_ms: i64,
    /// Milliseconds after which it is compacted whatever the ratio (`max.compaction.lag.ms`).
    pub(crate) max_compaction_lag_ms: i64,
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1000;
        Self {
            segment_bytes: 1 << 30,
            segment_ms: WEEK_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            grow_ahead_bytes: 1 << 20,
            is_async: false,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            retention_ms: WEEK_MS,
            retains_from_append: false,
            has_committed_view: false,
            has_changelog_settings: false,
            retention_bytes: -1,
            file_delete_delay_ms: 60_000,
            delete: true,
            compact: false,
            delete_retention_ms: 24 * 60 * 60 * 1000,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
        }
    }
}

/// `retention.bytes` never makes segments smaller than this.
const RETAINED_SEGMENT_BYTES_MIN: u64 = 256 << 10;

/// The size at which a segment is rolled. A partition holds up to `retention.bytes` plus one segment, so on a small volume
/// a default segment is no larger than `retention.bytes`.
fn roll_bytes(topic: &TopicConfig) -> u64 {
    let (bytes, volume) = (topic.segment_bytes(), topic.volume());
    let is_default = bytes == volume.segment_bytes() && !topic.entries().contains_key("segment.bytes");
    match u64::try_from(topic.retention_bytes()) {
        Ok(retained) if volume.is_small() && is_default && topic.cleanup_policy().delete => {
            bytes.min(retained.max(RETAINED_SEGMENT_BYTES_MIN))
        }
        _ => bytes,
    }
}

impl LogConfig {
    /// What the logs of a topic act on.
    pub(crate) fn of(topic: &TopicConfig, durability: Durability) -> Self {
        let cleanup = topic.cleanup_policy();
        // A record must be in a closed segment to be compacted.
        let lag_ms = if cleanup.compact { topic.max_compaction_lag_ms() } else { i64::MAX };
        Self {
            segment_bytes: roll_bytes(topic),
            segment_ms: topic.segment_ms().min(lag_ms.max(1)),
            segment_jitter_ms: topic.segment_jitter_ms(),
            segment_index_bytes: topic.segment_index_bytes(),
            index_interval_bytes: topic.index_interval_bytes(),
            // Where nobody waits for a sync a quicker one is worth nothing, and behind a burst growing a file and cutting
            // it at its roll each waited half a second for the disk.
            grow_ahead_bytes: if durability == Durability::Sync { topic.volume().preallocation_bytes() } else { 0 },
            is_async: durability == Durability::Async,
            flush_messages: topic.flush_messages(),
            flush_ms: topic.flush_ms(),
            retention_ms: topic.retention_ms(),
            retains_from_append: topic.retains_from_append(),
            has_committed_view: topic.has_committed_view(),
            has_changelog_settings: cleanup.compact && topic.entries().contains_key("message.timestamp.type"),
            retention_bytes: topic.retention_bytes(),
            file_delete_delay_ms: topic.file_delete_delay_ms(),
            delete: cleanup.delete,
            compact: cleanup.compact,
            delete_retention_ms: topic.delete_retention_ms(),
            min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio(),
            min_compaction_lag_ms: topic.min_compaction_lag_ms(),
            max_compaction_lag_ms: topic.max_compaction_lag_ms(),
        }
    }
}
