//! Each topic, its partitions added up.

use pillion_broker::{BrokerSnapshot, TopicSnapshot};

use crate::exposition::{Exposition, Kind};

/// Writes the topics' numbers.
pub(super) fn write(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    let mut each = |kind, name, help: &str, value: fn(&TopicSnapshot) -> u64| {
        let mut family = exposition.family(kind, name, help);
        for topic in &seen.topics {
            family.series(&[("topic", &topic.name)], value(topic));
        }
    };
    each(Kind::Gauge, "pillion_topic_partitions", "Number of partitions in the topic.", |topic| {
        topic.partitions as u64
    });
    each(Kind::Gauge, "pillion_topic_size_bytes", "Size of the topic's partition logs.", |topic| topic.log_bytes);
    each(
        Kind::Gauge,
        "pillion_topic_log_start_offset",
        "Log start offset, summed over the topic's partitions.",
        |topic| topic.log_start_offsets.unsigned_abs(),
    );
    each(
        Kind::Gauge,
        "pillion_topic_high_watermark",
        "High watermark, summed over the topic's partitions. Transaction markers take up offsets too.",
        |topic| topic.high_watermarks.unsigned_abs(),
    );
    each(
        Kind::Counter,
        "pillion_topic_appended_records_total",
        "Records appended to the topic. Transaction markers are not counted.",
        |topic| topic.appended_records,
    );
    each(
        Kind::Counter,
        "pillion_topic_appended_bytes_total",
        "Bytes of record batches appended to the topic, as stored.",
        |topic| topic.appended_bytes,
    );
    each(
        Kind::Counter,
        "pillion_topic_fetched_bytes_total",
        "Bytes of the topic's record batches sent to consumers.",
        |topic| topic.fetched_bytes,
    );
    exposition.gauge(
        "pillion_topics_without_series",
        "Number of topics omitted from the per-topic metrics because of the series limit.",
        seen.topic_count.saturating_sub(seen.topics.len()),
    );
}
