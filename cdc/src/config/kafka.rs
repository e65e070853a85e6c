//! The settings of the connection to Kafka, and of the topics there.

use std::time::Duration;

use pillion_client::Compression;
use pillion_settings::Kind::{Int, Long};
use pillion_settings::{Parser, Setting, Table, choice, choice_in_any_case, field, text};

use super::ConfigError;
use super::rows::{bytes, within};
use crate::progress::SourceName;
use crate::router::is_topic_name;

/// The settings of the connection to Kafka, and of the topics there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaOptions {
    /// `progress.topic.prefix`: the progress topic is named `<prefix><system id>-<slot>`. Default
    /// `__pillion-progress-`. When it changes, the connector moves its progress to the new topic.
    pub progress_topic_prefix: String,
    /// `max.request.size`: the largest Produce request in bytes; `on.error` decides about a row that does not fit. By
    /// default a request holds up to 8 MiB, or one larger row.
    pub max_request_size: Option<usize>,
    /// `transaction.timeout.ms`: the broker aborts a transaction that is open for longer, so a connector that dies
    /// blocks `read_committed` consumers for about this long. Default 10 s.
    pub transaction_timeout: Duration,
    /// `producer.connections.max.idle.ms`: an unused connection is closed after this time. Default 3 minutes; `None`
    /// (0 or -1) keeps it open.
    pub connections_max_idle: Option<Duration>,
    pub(crate) compression: Compression,
    /// `topic.key.partitions=original`.
    pub(crate) keeps_original_partitions: bool,
    /// The broker's `declared.topics`, with their partitions.
    pub declared_topics: std::collections::BTreeMap<String, Option<i32>>,
    /// `max.routed.partitions`.
    pub(crate) routed_partitions_max: Option<usize>,
}

type Row = Setting<KafkaOptions, ConfigError>;

#[rustfmt::skip]
pub(super) static SETTINGS: Table<KafkaOptions, ConfigError> = Table::new(|| vec![
    Row::new("progress.topic.prefix", progress_prefix(), "__pillion-progress-", field!(progress_topic_prefix),
        "the prefix of the progress topic's name; stored progress is moved when it changes"),
    Row::new("max.request.size", bytes().kind(Int).optional(), "", field!(max_request_size),
        "the maximum size of a Produce request in bytes; on.error applies to a larger row; default: 8 MiB, or one larger row"),
    Row::new("transaction.timeout.ms", transaction_timeout(), "10000", field!(transaction_timeout),
        "the time after which the cluster aborts an open transaction"),
    // The name is Kafka Connect's, because `connections.max.idle.ms` without a prefix is the broker's setting.
    Row::new("producer.connections.max.idle.ms", idle_time(), "180000", field!(connections_max_idle),
        "the time after which the connector closes an unused connection to the cluster"),
    Row::new("producer.compression.type", codec(), "none", field!(compression),
        "the codec with which the connector compresses its batches"),
    Row::new("topic.key.partitions", choice(&[("current", false), ("original", true)]), "original", field!(keeps_original_partitions),
        "the partitions for an outbox's keys: those that the topic had at first, or all current ones from a start at which its groups have caught up"),
    Row::new("max.routed.partitions", routed_partitions(), "800", field!(routed_partitions_max),
        "the number of partitions in the topics of route.topic.replacement at which outbox rows stop creating topics; the connector then waits at such a row, unless on.error is dead-letter"),
]);

/// The length leaves room in a topic's 249 characters for a system id, a database OID and a slot name. A final digit
/// could not be distinguished from the system id that follows.
fn progress_prefix() -> Parser<String> {
    text("1 to 150 characters from a-z A-Z 0-9 . _ -, not ending in a digit")
        .reporting("1 to 150 characters from a-z A-Z 0-9 . _ -, not ending in a digit, such as pillion-progress-")
        .matching(|prefix| {
            is_topic_name(prefix) && prefix.len() <= 150 && !prefix.ends_with(|c: char| c.is_ascii_digit())
        })
        .deferred()
}

fn codec() -> Parser<Compression> {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    choice_in_any_case(&[("none", Compression::None), ("gzip", Gzip), ("snappy", Snappy), ("lz4", Lz4), ("zstd", Zstd)])
}

fn transaction_timeout() -> Parser<Duration> {
    within::<u64>(1000, i32::MAX.into()).kind(Int).expecting("1000 or more").reporting("1000 to 2147483647").duration(1)
}

fn routed_partitions() -> Parser<Option<usize>> {
    pillion_settings::number(0..=i32::MAX.into()).expecting("a number of partitions, or -1 for no limit").or_none("-1")
}

/// Java clients disable the timeout with -1, and librdkafka with 0.
fn idle_time() -> Parser<Option<Duration>> {
    Parser::new(Long, "milliseconds, or -1 for never", |text| if text == "-1" { Some(0) } else { text.parse().ok() })
        .map(|millis: u64| (millis > 0).then(|| Duration::from_millis(millis)))
}

impl Default for KafkaOptions {
    fn default() -> KafkaOptions {
        SETTINGS.with_defaults(KafkaOptions {
            progress_topic_prefix: String::new(),
            max_request_size: None,
            transaction_timeout: Duration::ZERO,
            connections_max_idle: None,
            compression: Compression::None,
            keeps_original_partitions: false,
            declared_topics: Default::default(),
            routed_partitions_max: None,
        })
    }
}

impl KafkaOptions {
    /// The topic that holds the progress of `source`.
    pub(crate) fn progress_topic(&self, source: &SourceName) -> String {
        format!("{}{}-{}", self.progress_topic_prefix, source.system_id, source.slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_prefix_names_the_topic_of_earlier_releases() {
        let source = SourceName { system_id: "7".to_owned(), slot: "pillion".to_owned() };
        assert_eq!(KafkaOptions::default().progress_topic(&source), source.progress_topic());
    }
}
