//! Each topic, its partitions added up.

use pillion_broker::{BrokerSnapshot, TopicSnapshot};

use super::declared;
use crate::exposition::Exposition;

/// Writes the topics' numbers.
pub(super) fn write(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    let mut each = |metric, value: fn(&TopicSnapshot) -> u64| {
        let mut family = exposition.family(metric);
        for topic in &seen.topics {
            family.series(&[("topic", &topic.name)], value(topic));
        }
    };
    each(declared::TOPIC_PARTITIONS, |topic| topic.partitions as u64);
    each(declared::TOPIC_SIZE_BYTES, |topic| topic.log_bytes);
    each(declared::TOPIC_LOG_START_OFFSET, |topic| topic.log_start_offsets.unsigned_abs());
    each(declared::TOPIC_HIGH_WATERMARK, |topic| topic.high_watermarks.unsigned_abs());
    each(declared::TOPIC_APPENDED_RECORDS_TOTAL, |topic| topic.appended_records);
    each(declared::TOPIC_APPENDED_BYTES_TOTAL, |topic| topic.appended_bytes);
    each(declared::TOPIC_FETCHED_BYTES_TOTAL, |topic| topic.fetched_bytes);
    exposition.single(declared::TOPICS_WITHOUT_SERIES, seen.topic_count.saturating_sub(seen.topics.len()));
}
