//! The table of group configs: Kafka 4.4's keys, their defaults and their ranges.
//!
//! The keys of streams groups and of assignor tuning are validated and stored, but have no effect.

use super::OffsetReset;
use crate::config::topic::ConfigKind;
use crate::config::{BrokerConfig, setting};

pub(crate) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// The longest value, in bytes.
const VALUE_BYTES_MAX: usize = 256;

/// A key that a group may set.
pub(crate) struct GroupConfigKey {
    pub(crate) name: &'static str,
    pub(crate) kind: ConfigKind,
    pub(crate) documentation: &'static str,
    /// Kafka's default, which applies unless the broker has the setting `group.NAME`.
    built_in: &'static str,
    values: Values,
}

enum Values {
    /// A number of at least `floor`. Its range is `min..=max` unless the broker has settings for the bounds.
    Number { floor: i64, min: i64, max: i64 },
    /// A text that passes a check, and the description of such texts.
    Text(fn(&str) -> bool, &'static str),
}

const fn number(
    name: &'static str,
    built_in: &'static str,
    [floor, min, max]: [i64; 3],
    documentation: &'static str,
) -> GroupConfigKey {
    let kind = if max > INT_MAX { ConfigKind::Long } else { ConfigKind::Int };
    GroupConfigKey { name, kind, documentation, built_in, values: Values::Number { floor, min, max } }
}

const fn boolean(name: &'static str, built_in: &'static str, documentation: &'static str) -> GroupConfigKey {
    let values = Values::Text(|text| matches!(text, "true" | "false"), "true or false");
    GroupConfigKey { name, kind: ConfigKind::Boolean, documentation, built_in, values }
}

const fn text(
    name: &'static str,
    built_in: &'static str,
    values: Values,
    documentation: &'static str,
) -> GroupConfigKey {
    GroupConfigKey { name, kind: ConfigKind::Text, documentation, built_in, values }
}

const INT_MAX: i64 = i32::MAX as i64;
const SESSION: [i64; 3] = [1, 45_000, 60_000];
const HEARTBEAT: [i64; 3] = [1, 5_000, 15_000];
const ASSIGNMENT: [i64; 3] = [0, 0, 15_000];
const ANY_TEXT: Values = Values::Text(|_| true, "at most 256 bytes");
const BATCHING: &str = "the longest time for which a large group batches changes before it computes an assignment";
const NO_TUNING: &str = "no effect: it tunes Apache Kafka's assignors";
const NO_STREAMS: &str = "no effect: streams groups are not supported";

pub(crate) const GROUP_CONFIG_KEYS: &[GroupConfigKey] = &[
    number(
        "consumer.session.timeout.ms",
        "45000",
        SESSION,
        "the time without a heartbeat after which a member of a consumer group is removed",
    ),
    number("consumer.heartbeat.interval.ms", "5000", HEARTBEAT, "the heartbeat interval of a consumer group's members"),
    number("consumer.assignment.interval.ms", "1000", ASSIGNMENT, BATCHING),
    boolean("consumer.assignor.offload.enable", "true", NO_TUNING),
    number(
        "share.session.timeout.ms",
        "45000",
        SESSION,
        "the time without a heartbeat after which a member of a share group is removed",
    ),
    number("share.heartbeat.interval.ms", "5000", HEARTBEAT, "the heartbeat interval of a share group's members"),
    number(
        "share.record.lock.duration.ms",
        "30000",
        [1_000, 15_000, 60_000],
        "the time that a share consumer has to acknowledge a record",
    ),
    number(
        "share.delivery.count.limit",
        "5",
        [2, 2, 10],
        "the number of times that a record is delivered before it is archived",
    ),
    number(
        "share.partition.max.record.locks",
        "2000",
        [100, 100, 4_000],
        "the number of records that may be in flight in one partition",
    ),
    text(
        "share.auto.offset.reset",
        "latest",
        Values::Text(
            |text| OffsetReset::parse(text).is_some(),
            "earliest, latest, or by_duration: and an ISO 8601 duration such as PT1H",
        ),
        "the offset at which the group starts in a partition that it has not read before",
    ),
    text(
        "share.isolation.level",
        "read_uncommitted",
        Values::Text(
            |text| matches!(text, "read_committed" | "read_uncommitted"),
            "read_committed or read_uncommitted",
        ),
        "whether the records of open and aborted transactions are delivered",
    ),
    boolean("share.renew.acknowledge.enable", "true", "whether share consumers may renew their locks"),
    number("share.assignment.interval.ms", "1000", ASSIGNMENT, BATCHING),
    boolean("share.assignor.offload.enable", "true", NO_TUNING),
    text(
        DEAD_LETTER_TOPIC,
        "",
        Values::Text(|text| !text.starts_with("__"), "a topic name that does not start with __"),
        "the topic for records that are rejected or run out of delivery attempts; empty for none",
    ),
    boolean(
        "errors.deadletterqueue.copy.record.enable",
        "false",
        "whether a dead letter contains the original record, or only headers that identify it",
    ),
    number("streams.session.timeout.ms", "45000", SESSION, NO_STREAMS),
    number("streams.heartbeat.interval.ms", "5000", HEARTBEAT, NO_STREAMS),
    number("streams.num.standby.replicas", "0", [0, 0, 2], NO_STREAMS),
    number("streams.initial.rebalance.delay.ms", "3000", [0, 0, INT_MAX], NO_STREAMS),
    number("streams.assignment.interval.ms", "1000", ASSIGNMENT, NO_STREAMS),
    boolean("streams.assignor.offload.enable", "true", NO_STREAMS),
    number("streams.task.offset.interval.ms", "60000", [1, 15_000, INT_MAX], NO_STREAMS),
    number("streams.num.warmup.replicas", "2", [0, 0, 20], NO_STREAMS),
    GroupConfigKey { kind: ConfigKind::List, ..text("streams.rack.aware.assignment.tags", "", ANY_TEXT, NO_STREAMS) },
    number("streams.acceptable.recovery.lag", "10000", [0, 0, i64::MAX], NO_STREAMS),
    text("streams.assignor.name", "", ANY_TEXT, NO_STREAMS),
];

impl GroupConfigKey {
    pub(super) fn find(name: &str) -> Option<&'static Self> {
        GROUP_CONFIG_KEYS.iter().find(|key| key.name == name)
    }

    /// The name of the broker setting that provides the default.
    pub(crate) fn broker_key(&self) -> String {
        format!("group.{}", self.name)
    }

    /// The value for a group that does not set the key.
    pub(crate) fn default_value(&self, broker: &BrokerConfig) -> String {
        setting(&self.broker_key()).map_or_else(|| self.built_in.to_owned(), |row| (row.show)(broker))
    }

    /// The values that the broker allows, for a key that is a number.
    pub(super) fn range(&self, broker: &BrokerConfig) -> Option<(i64, i64)> {
        let Values::Number { floor, min, max } = self.values else { return None };
        let (protocol, rest) = self.name.split_once('.')?;
        let bound = |side: &str| (setting(&format!("group.{protocol}.{side}.{rest}"))?.show)(broker).parse().ok();
        Some((bound("min").unwrap_or(min).max(floor), bound("max").unwrap_or(max)))
    }

    /// Checks a value and returns it in its stored form.
    ///
    /// # Errors
    /// A description of the values that the key takes.
    pub(super) fn normalize(&self, value: &str, broker: &BrokerConfig) -> Result<String, String> {
        let value = value.trim();
        if let Values::Text(is_valid, expected) = self.values {
            let value = if self.kind == ConfigKind::Boolean { value.to_ascii_lowercase() } else { value.to_owned() };
            return if value.len() <= VALUE_BYTES_MAX && is_valid(&value) {
                Ok(value)
            } else {
                Err(expected.to_owned())
            };
        }
        let (min, max) = self.range(broker).unwrap_or_default();
        let number = value.parse().ok().filter(|number| (min..=max).contains(number));
        number.map(|number: i64| number.to_string()).ok_or_else(|| format!("a whole number from {min} to {max}"))
    }
}
