//! The table of a topic's settings: Kafka 4.4's keys, ranges and the broker settings they fall back to.
//!
//! One table is the source for what is accepted, described and inherited. `segment.bytes` goes below Kafka's 1 MiB on
//! purpose: people learn and test with small segments. Kafka's keys without a meaning on one node are checked and kept,
//! so that tools and adopted topics keep working.

use pillion_settings::Kind::{Boolean, Double, Int, List, Long};
use pillion_settings::{Parser, Setting, Table, at_least, boolean, choice, choice_in_any_case, field, number};
use pillion_wire::records::{Compression, TimestampType};

use super::text;
use super::values::TopicValues;

/// A key that a topic may have. Its fallbacks are settings of the broker.
pub(crate) type TopicConfigKey = Setting<TopicValues>;
type Row = TopicConfigKey;

/// Every key, in the order of the names.
#[rustfmt::skip]
pub(crate) static TOPIC_CONFIG_KEYS: Table<TopicValues> = Table::new(|| vec![
    Row::new("cleanup.policy", Parser::new(List, "a comma-separated list of delete and compact", text::cleanup_policy).shown(text::show_cleanup_policy),
        "delete", field!(cleanup_policy),
        "whether old segments are deleted (delete), compacted by key (compact) or both; an empty list keeps everything").or_else(&["log.cleanup.policy"]),
    Row::new("compression.gzip.level", number(-1..=9).matching(|level| level.parse() != Ok(0_i32)).expecting("a whole number from 1 to 9, or -1"),
        "-1", field!(gzip_level),
        "the compression level for compression.type=gzip; -1 for gzip's default").or_else(&["compression.gzip.level"]),
    Row::new("compression.lz4.level", number(1..=17), "9", field!(lz4_level),
        "the compression level for compression.type=lz4").or_else(&["compression.lz4.level"]),
    Row::new("compression.type", choice(&CODECS), "producer", field!(compression),
        "the codec of stored batches; producer keeps the producer's codec, and any other value recompresses batches").or_else(&["compression.type"]),
    Row::new("compression.zstd.level", number(-131_072..=22), "3", field!(zstd_level),
        "the compression level for compression.type=zstd").or_else(&["compression.zstd.level"]),
    Row::new("delete.retention.ms", at_least(Long, 0), "86400000", field!(delete_retention_ms),
        "how long compaction keeps tombstones").or_else(&["log.cleaner.delete.retention.ms"]),
    Row::checked("errors.deadletterqueue.group.enable", boolean(), "false",
        "whether share groups may write their dead letters to the topic"),
    Row::new("file.delete.delay.ms", at_least(Long, 0), "60000", field!(file_delete_delay_ms),
        "how long the files of a deleted segment stay on disk").or_else(&["log.segment.delete.delay.ms"]),
    Row::new("flush.messages", at_least(Long, 1), "9223372036854775807", field!(flush_messages),
        "the number of records after which a log is synced; acknowledged records are always synced unless log.durability=async").or_else(&["log.flush.interval.messages"]),
    Row::new("flush.ms", at_least(Long, 0), "9223372036854775807", field!(flush_ms),
        "the time after which a log is synced; acknowledged records are always synced unless log.durability=async").or_else(&["log.flush.interval.ms"]),
    Row::checked("follower.replication.throttled.replicas", replicas(), "", "no effect: replication is not supported"),
    Row::new("index.interval.bytes", at_least(Int, 0), "4096", field!(index_interval_bytes),
        "the number of log bytes between offset index entries").or_else(&["log.index.interval.bytes"]),
    Row::checked("leader.replication.throttled.replicas", replicas(), "", "no effect: replication is not supported"),
    Row::checked("local.retention.bytes", at_least::<i64>(Long, -2), "-2",
        "no effect: tiered storage is not supported"),
    Row::checked("local.retention.ms", at_least::<i64>(Long, -2), "-2", "no effect: tiered storage is not supported"),
    Row::new("max.compaction.lag.ms", at_least(Long, 1), "9223372036854775807", field!(max_compaction_lag_ms),
        "the maximum time that a record stays ineligible for compaction").or_else(&["log.cleaner.max.compaction.lag.ms"]),
    Row::new("max.decompressed.message.bytes", number(1..=2_147_483_639), "2147483639", field!(decompressed_bytes_max),
        "the maximum size in bytes of a record batch after decompression").or_else(&["max.decompressed.message.bytes"]),
    Row::new("max.message.bytes", at_least(Int, 0), "1048588", field!(batch_bytes_max),
        "the maximum size in bytes of a record batch").or_else(&["message.max.bytes"]),
    Row::new("message.timestamp.after.max.ms", at_least(Long, 0), "3600000", field!(timestamp_after_ms_max),
        "how much later than the broker's clock a record's timestamp may be").or_else(&["log.message.timestamp.after.max.ms"]),
    Row::new("message.timestamp.before.max.ms", at_least(Long, 0),
        "9223372036854775807", field!(timestamp_before_ms_max),
        "how much earlier than the broker's clock a record's timestamp may be").or_else(&["log.message.timestamp.before.max.ms"]),
    Row::new("message.timestamp.type", choice(&TIMESTAMP_TYPES), "CreateTime", field!(timestamp_type),
        "the source of record timestamps: the producer (CreateTime) or the broker (LogAppendTime)").or_else(&["log.message.timestamp.type"]),
    Row::new("min.cleanable.dirty.ratio", fraction(), "0.5", field!(min_cleanable_dirty_ratio),
        "the ratio of uncompacted bytes at which a log is compacted").or_else(&["log.cleaner.min.cleanable.ratio"]),
    Row::new("min.compaction.lag.ms", at_least(Long, 0), "0", field!(min_compaction_lag_ms),
        "the minimum time that a record stays uncompacted").or_else(&["log.cleaner.min.compaction.lag.ms"]),
    Row::new("min.insync.replicas", at_least(Int, 1), "1", field!(min_insync_replicas),
        "the number of in-sync replicas that a write with acks=all needs in a replica set, where it defaults to cluster.size minus 1; no effect on a single node").or_else(&["min.insync.replicas"]),
    Row::new("preallocate", boolean(), "false", field!(preallocate),
        "whether segment files are created at full size; the broker always allocates space ahead of writes").or_else(&["log.preallocate"]),
    Row::checked("remote.copy.lag.bytes", at_least::<i64>(Long, -1), "-1",
        "no effect: tiered storage is not supported"),
    Row::checked("remote.copy.lag.ms", at_least::<i64>(Long, -1), "0", "no effect: tiered storage is not supported"),
    Row::checked("remote.log.copy.disable", boolean(), "false", "no effect: tiered storage is not supported"),
    Row::checked("remote.log.delete.on.disable", boolean(), "false", "no effect: tiered storage is not supported"),
    Row::checked("remote.storage.enable", choice_in_any_case(&[("false", false)]).kind(Boolean).expecting("false, because tiered storage is not supported"),
        "false", "whether tiered storage is enabled; only false is accepted"),
    Row::new("retention.bytes", at_least(Long, i64::MIN.into()).expecting("a whole number; a negative value means no limit"),
        "-1", field!(retention_bytes),
        "the size in bytes above which a partition's old segments are deleted; -1 for no limit").or_else(&["log.retention.bytes"]),
    Row::new("retention.ms", at_least(Long, -1), "604800000", field!(retention_ms),
        "the retention time in milliseconds; -1 for no limit").or_else(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]),
    Row::new("segment.bytes", at_least(Int, 14), "1073741824", field!(segment_bytes),
        "the size in bytes at which a new segment is rolled").or_else(&["log.segment.bytes"]),
    Row::new("segment.index.bytes", at_least(Int, 4), "10485760", field!(segment_index_bytes),
        "the index size in bytes at which a new segment is rolled").or_else(&["log.index.size.max.bytes"]),
    Row::new("segment.jitter.ms", at_least(Long, 0), "0", field!(segment_jitter_ms),
        "the maximum jitter subtracted from segment.ms, so that segments do not all roll at once").or_else(&["log.roll.jitter.ms", "log.roll.jitter.hours"]),
    Row::new("segment.ms", at_least(Long, 1), "604800000", field!(segment_ms),
        "the age in milliseconds at which a new segment is rolled").or_else(&["log.roll.ms", "log.roll.hours"]),
    Row::new("unclean.leader.election.enable", boolean(), "false", field!(unclean_leader_election),
        "whether an out-of-sync member of a replica set may become the leader, which loses records; only the broker's setting has an effect").or_else(&["unclean.leader.election.enable"]),
]);

const CODECS: [(&str, Option<Compression>); 6] = [
    ("producer", None),
    ("uncompressed", Some(Compression::None)),
    ("gzip", Some(Compression::Gzip)),
    ("snappy", Some(Compression::Snappy)),
    ("lz4", Some(Compression::Lz4)),
    ("zstd", Some(Compression::Zstd)),
];

const TIMESTAMP_TYPES: [(&str, TimestampType); 2] =
    [("CreateTime", TimestampType::CreateTime), ("LogAppendTime", TimestampType::LogAppendTime)];

/// A ratio, which is shown as Java writes it: always with a point.
pub(in crate::config) fn fraction() -> Parser<f64> {
    let parse = |text: &str| text.parse::<f64>().ok().filter(|number| (0.0..=1.0).contains(number));
    Parser::new(Double, "a number from 0 to 1", parse).shown(|number| format!("{number:?}"))
}

fn replicas() -> Parser<String> {
    Parser::new(List, "comma-separated partition:broker pairs, or *", text::throttled_replicas)
}

/// Stores a value, and returns it as Kafka writes it back: a list keeps its order. Returns `None` if it is not valid.
pub(crate) fn take(key: &TopicConfigKey, values: &mut TopicValues, value: &str) -> Option<String> {
    let written = key.set(values, value).ok()?;
    if key.kind == List { text::list(value).map(|parts| parts.join(",")) } else { Some(written) }
}
