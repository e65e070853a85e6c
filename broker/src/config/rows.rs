//! The broker's general settings. Those of logs, groups, the authorizer and replica sets have their own tables.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use pillion_settings::Change::AtRunTime;
use pillion_settings::Kind::{self, Int, Long, Text};
use pillion_settings::{Parser, Table, boolean, choice, field, number};

use super::{BrokerConfig, BrokerSpanMode, BudgetSetting, Durability, MemoryBudget, Setting};

pub(super) const INT_MAX: i128 = i32::MAX as i128;

#[rustfmt::skip]
pub(super) static SETTINGS: Table<BrokerConfig> = Table::new(|| vec![
    Setting::new("node.id", number(0..=INT_MAX), "1", field!(node_id), "the node id of the broker"),
    Setting::new("log.durability", choice(&[("sync", Durability::Sync), ("async", Durability::Async)]),
        "sync", field!(durability),
        "when a write is acknowledged: once it is on disk (sync), or once it is in the page cache (async)"),
    Setting::new("auto.create.topics.enable", boolean(), "true", field!(auto_create_topics),
        "whether a missing topic is created when a client requests it and allows auto-creation"),
    Setting::new("declared.topics", super::declared_topics::parser(), "", field!(declared_topics),
        "the topics that the broker creates at its start, or to which it adds partitions; none is ever shrunk or deleted"),
    Setting::new("delete.topic.enable", boolean(), "true", field!(delete_topics), "whether clients may delete topics"),
    Setting::new(MemoryBudget::KEY, budget(), "auto", field!(memory_budget),
        "the memory that the broker may use for clients, stored data and the web console"),
    Setting::new("max.partitions", or_minus_1(0..=INT_MAX, "as many as fit in memory.budget.bytes"),
        "-1", field!(partitions_max),
        "the maximum number of partitions across all topics, not counting internal topics"),
    Setting::new("num.partitions", number(1..=10_000), "1", field!(default_partitions),
        "the default number of partitions of a new topic"),
    Setting::new("socket.request.max.bytes", number(1024..=1 << 30), "104857600", field!(request_bytes_max),
        "the size in bytes of the largest request that the broker accepts"),
    Setting::new("queued.max.request.bytes", or_minus_1(1..=1 << 40, "no limit"),
        "33554432", field!(queued_request_bytes_max),
        "the total bytes that requests larger than 4 KiB may use while they are received and processed"),
    Setting::new("socket.send.buffer.bytes", or_minus_1(1..=1 << 30, "the operating system's default"),
        "102400", field!(send_buffer_bytes), "the size in bytes of the socket send buffer of each connection"),
    Setting::new("max.connections", number(1..=INT_MAX), "20000", field!(connections_max),
        "the maximum number of open connections").applied(AtRunTime),
    Setting::new("max.connections.per.ip", number(1..=INT_MAX), "20000", field!(connections_per_address_max),
        "the maximum number of open connections from one IP address").applied(AtRunTime),
    Setting::new("connections.max.idle.ms", time(Long, 1), "600000", field!(connection_idle_max),
        "how long a connection may be idle before it is closed"),
    Setting::new("socket.frame.timeout.ms", time(Long, 1), "30000", field!(frame_timeout),
        "how long a request may take to arrive after its first byte"),
    Setting::new("log.min.free.bytes", or_minus_1(0..=u64::MAX.into(), "an eighth of a disk smaller than 8 GiB, otherwise 5% of the disk, at least 1 GiB and at most 5 GiB"),
        "-1", field!(free_bytes_min), "the free disk space in bytes below which produce requests are rejected"),
    Setting::new("log.max.unsynced.bytes", or_minus_1(1_048_576..=1 << 40, "64 MiB"), "-1", field!(unsynced_bytes_max),
        "the total unsynced bytes of all partitions above which producers are slowed down"),
    Setting::new("log.journal.bytes", or_minus_1(0..=67_108_864, "4 MiB, or less on a small volume").kind(Long),
        "-1", field!(journal_bytes),
        "the size of the journal that lets small writes to several partitions share one sync; 0 turns it off"),
    // Kafka waits 3 s for more members, but a sidecar's services start one by one and should not wait.
    Setting::new("group.initial.rebalance.delay.ms", time(Int, 1), "0", field!(group_initial_rebalance_delay),
        "how long a group's first rebalance waits for more members"),
    Setting::new("group.min.session.timeout.ms", time(Int, 1), "6000", field!(group_session_timeout_min),
        "the shortest session timeout that a group member may request"),
    Setting::new("group.max.session.timeout.ms", time(Int, 1), "1800000", field!(group_session_timeout_max),
        "the longest session timeout that a group member may request"),
    Setting::new("group.max.size", number(1..=INT_MAX), "2147483647", field!(group_size_max),
        "the maximum number of members in a consumer group"),
    Setting::new("offsets.topic.num.partitions", number(1..=1000), "50", field!(offsets_partitions),
        "the number of partitions of __consumer_offsets"),
    Setting::new("offset.metadata.max.bytes", number(0..=1_048_576), "4096", field!(offset_metadata_bytes_max),
        "the maximum size in bytes of the metadata of a committed offset"),
    Setting::new("offsets.retention.minutes", time(Int, 60_000), "43200", field!(offsets_retention),
        "how long the committed offsets of an empty group are kept"),
    Setting::new("transaction.state.log.num.partitions", number(1..=1000), "50", field!(transactions_partitions),
        "the number of partitions of __transaction_state"),
    Setting::new("transaction.max.timeout.ms", time(Int, 1), "900000", field!(transaction_timeout_max),
        "the longest transaction timeout that a producer may request"),
    Setting::new("transactional.id.expiration.ms", time(Int, 1), "604800000", field!(transactional_id_expiration),
        "how long an unused transactional id is kept"),
    Setting::new("fetch.max.bytes", number(1024..=INT_MAX), "57671680", field!(fetch_bytes_max),
        "the maximum size in bytes of a fetch response; a single larger batch is still returned"),
    Setting::new("max.incremental.fetch.session.cache.slots", number(0..=1_000_000), "1000", field!(fetch_sessions_max),
        "the maximum number of incremental fetch sessions; 0 disables them"),
    Setting::new("min.incremental.fetch.session.eviction.ms", time(Int, 1), "120000", field!(fetch_session_safe_for),
        "how long a fetch session is protected from eviction"),
    Setting::new("telemetry.broker.spans", choice(&[("off", BrokerSpanMode::Off), ("sampled", BrokerSpanMode::Sampled), ("slow", BrokerSpanMode::Slow)]),
        "off", field!(span_mode),
        "the produced batches that get spans: none (off), those with a sampled record (sampled), or slow ones (slow)").applied(AtRunTime),
    Setting::new("telemetry.broker.slow.ms", time(Long, 1), "100", field!(span_slow),
        "how long a batch must take to become durable to get a span with telemetry.broker.spans=slow").applied(AtRunTime),
]);

/// Any time, in units of `unit_ms` milliseconds.
pub(super) fn time(kind: Kind, unit_ms: u64) -> Parser<Duration> {
    number::<u64>(0..=u64::MAX.into()).kind(kind).expecting("a number of at least 0").duration(unit_ms)
}

/// A number, or -1 for `None`, which has the given meaning.
fn or_minus_1<T: FromStr + Display + 'static>(range: RangeInclusive<i128>, meaning: &str) -> Parser<Option<T>> {
    let expected = format!("a whole number from {} to {}, or -1 for {meaning}", range.start(), range.end());
    number(range).expecting(&expected).or_none("-1")
}

fn budget() -> Parser<BudgetSetting> {
    let expected = "a number of at least 8388608, auto for a share of the cgroup's memory limit, or -1 for no budget";
    Parser::new(Text, expected, BudgetSetting::parse).shown(|budget| budget.to_text())
}
