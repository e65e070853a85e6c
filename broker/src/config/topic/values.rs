//! A topic's settings as values: what was set on it over what the broker says for every topic.
//!
//! Parsed once, when a topic is made, changed or opened; a produce or a roll only reads a field.

use pillion_wire::records::{Compression, TimestampType};

use super::TOPIC_CONFIG_KEYS;
use crate::config::Volume;

/// What happens to old records (`cleanup.policy`). Neither: they stay for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CleanupPolicy {
    /// Segments beyond `retention.ms` or `retention.bytes` go.
    pub(crate) delete: bool,
    /// Of each key the latest record stays.
    pub(crate) compact: bool,
}

/// Every setting that has an effect, with Kafka's defaults.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct TopicValues {
    pub(super) batch_bytes_max: usize,
    pub(super) cleanup_policy: CleanupPolicy,
    /// `None` keeps each batch in its producer's codec.
    pub(super) compression: Option<Compression>,
    pub(super) decompressed_bytes_max: usize,
    pub(super) delete_retention_ms: i64,
    pub(super) file_delete_delay_ms: i64,
    pub(super) flush_messages: i64,
    /// Milliseconds; the broker's own default has a key of its own and may be unset.
    pub(crate) flush_ms: i64,
    pub(super) gzip_level: i32,
    pub(super) index_interval_bytes: u32,
    pub(super) lz4_level: i32,
    pub(super) max_compaction_lag_ms: i64,
    pub(super) min_cleanable_dirty_ratio: f64,
    pub(super) min_compaction_lag_ms: i64,
    pub(crate) min_insync_replicas: i32,
    pub(super) preallocate: bool,
    pub(super) retention_bytes: i64,
    /// Milliseconds, −1 for ever; the broker says it in milliseconds, minutes or hours.
    pub(crate) retention_ms: i64,
    /// `log.retention.basis=append`, which a topic cannot override.
    pub(crate) retains_from_append: bool,
    /// The broker's `transaction.visibility` is `committed`.
    pub(crate) has_committed_view: bool,
    pub(crate) segment_bytes: u64,
    pub(super) segment_index_bytes: u32,
    /// Milliseconds; the broker says it in milliseconds or hours.
    pub(crate) segment_jitter_ms: i64,
    /// Milliseconds; the broker says it in milliseconds or hours.
    pub(crate) segment_ms: i64,
    pub(super) timestamp_after_ms_max: i64,
    pub(super) timestamp_before_ms_max: i64,
    pub(super) timestamp_type: TimestampType,
    pub(crate) unclean_leader_election: bool,
    /// The volume that the logs are on. It is not a setting, but some defaults depend on it.
    pub(crate) volume: Volume,
    pub(super) zstd_level: i32,
}

impl Default for TopicValues {
    fn default() -> Self {
        TOPIC_CONFIG_KEYS.with_defaults(Self {
            batch_bytes_max: 0,
            cleanup_policy: CleanupPolicy { delete: false, compact: false },
            compression: None,
            decompressed_bytes_max: 0,
            delete_retention_ms: 0,
            file_delete_delay_ms: 0,
            flush_messages: 0,
            flush_ms: 0,
            gzip_level: 0,
            index_interval_bytes: 0,
            lz4_level: 0,
            max_compaction_lag_ms: 0,
            min_cleanable_dirty_ratio: 0.0,
            min_compaction_lag_ms: 0,
            min_insync_replicas: 0,
            preallocate: false,
            retention_bytes: 0,
            retention_ms: 0,
            retains_from_append: false,
            has_committed_view: false,
            segment_bytes: 0,
            segment_index_bytes: 0,
            segment_jitter_ms: 0,
            segment_ms: 0,
            timestamp_after_ms_max: 0,
            timestamp_before_ms_max: 0,
            timestamp_type: TimestampType::CreateTime,
            unclean_leader_election: false,
            volume: Volume::default(),
            zstd_level: 0,
        })
    }
}

impl TopicValues {
    /// The level of the codec set; `None` where it has none or its own default is meant.
    pub(super) fn compression_level(&self) -> Option<i32> {
        match self.compression? {
            Compression::Gzip => Some(self.gzip_level).filter(|level| *level != -1),
            Compression::Lz4 => Some(self.lz4_level),
            Compression::Zstd => Some(self.zstd_level),
            Compression::None | Compression::Snappy => None,
        }
    }
}
