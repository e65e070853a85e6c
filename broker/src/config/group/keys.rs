//! The table of group configs: Kafka 4.4's keys, their defaults and their ranges.
//!
//! The keys of streams groups and of assignor tuning are validated and stored, but have no effect.

use std::ops::Deref;
use std::sync::LazyLock;

use pillion_settings::{Description, Kind, Parser, Setting, at_least, boolean, choice, number, text};
use regex_lite::{Regex, RegexBuilder};

use super::OffsetReset;
use crate::config::rows::INT_MAX;
use crate::config::{BrokerConfig, setting};

pub(crate) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

pub(crate) const RETAINED_TOPICS: &str = "retained.topics.pattern";

/// The longest value of any other key, in bytes.
const VALUE_BYTES_MAX: usize = 256;
/// The longest value of [`RETAINED_TOPICS`], which fits into a string of the protocol.
const PATTERN_BYTES_MAX: usize = 32_000;
/// The most memory of a compiled pattern.
const COMPILED_PATTERN_BYTES_MAX: usize = 2 << 20;

/// Compiles a value of [`RETAINED_TOPICS`], which must match a whole name.
pub(super) fn compile_pattern(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(COMPILED_PATTERN_BYTES_MAX).build().ok()
}

/// A key that a group may set. The broker's `group.NAME`, if it has such a setting, provides the default.
pub(crate) struct GroupConfigKey(Setting<()>);

impl Deref for GroupConfigKey {
    type Target = Description;

    fn deref(&self) -> &Description {
        &self.0
    }
}

fn key<T: 'static>(
    name: &'static str,
    parser: Parser<T>,
    default: &'static str,
    documentation: &'static str,
) -> GroupConfigKey {
    GroupConfigKey(Setting::checked(name, parser, default, documentation))
}

/// A number whose default and bounds are settings of the broker. It is never less than `floor`.
fn bounded(name: &'static str, floor: i128, documentation: &'static str) -> GroupConfigKey {
    key(name, at_least::<i64>(Kind::Int, floor), "", documentation)
}

/// The longest delay before a record is delivered again.
pub(in crate::config) const BACKOFF_MS_MAX: u32 = 3_600_000;

/// The values of `share.auto.offset.reset`.
pub(in crate::config) fn offset_reset() -> Parser<String> {
    text("auto, earliest, latest, or by_duration: and an ISO 8601 duration such as PT1H")
        .matching(|text| OffsetReset::parse(text).is_some())
}

const ANY_TEXT: &str = "at most 256 bytes";
const BATCHING: &str = "the longest time for which a large group batches changes before it computes an assignment";
const NO_TUNING: &str = "no effect: it tunes Apache Kafka's assignors";
const NO_STREAMS: &str = "no effect: streams groups are not supported";

#[rustfmt::skip]
pub(crate) static GROUP_CONFIG_KEYS: LazyLock<Vec<GroupConfigKey>> = LazyLock::new(|| vec![
    bounded("consumer.session.timeout.ms", 1,
        "the time without a heartbeat after which a member of a consumer group is removed"),
    bounded("consumer.heartbeat.interval.ms", 1, "the heartbeat interval of a consumer group's members"),
    bounded("consumer.assignment.interval.ms", 0, BATCHING),
    key("consumer.assignor.offload.enable", boolean(), "true", NO_TUNING),
    key(RETAINED_TOPICS, text("a regular expression of at most 32000 bytes").matching(|pattern| compile_pattern(pattern).is_some()), "",
        "the topics whose unread records are kept until the group is deleted; pillion sets it for subscriptions and services"),
    bounded("share.session.timeout.ms", 1,
        "the time without a heartbeat after which a member of a share group is removed"),
    bounded("share.heartbeat.interval.ms", 1, "the heartbeat interval of a share group's members"),
    bounded("share.record.lock.duration.ms", 1_000, "the time that a share consumer has to acknowledge a record"),
    bounded("share.delivery.count.limit", 2, "the number of times that a record is delivered before it is archived; it applies if it is set, or with a dead-letter topic"),
    key("share.redelivery.backoff.ms", number::<i64>(0..=BACKOFF_MS_MAX.into()), "1000",
        "the delay before a released record is delivered again; it doubles with each delivery, up to 256 times as long or an hour"),
    bounded("share.partition.max.record.locks", 100, "the number of records that may be in flight in one partition"),
    key("share.auto.offset.reset", offset_reset(), "auto",
        "the offset at which the group starts in a partition that it has not read before"),
    key("share.isolation.level", choice(&[("read_committed", true), ("read_uncommitted", false)]), "read_uncommitted",
        "whether the records of open and aborted transactions are delivered"),
    key("share.renew.acknowledge.enable", boolean(), "true", "whether share consumers may renew their locks"),
    bounded("share.assignment.interval.ms", 0, BATCHING),
    key("share.assignor.offload.enable", boolean(), "true", NO_TUNING),
    key(DEAD_LETTER_TOPIC, text("a topic name that does not start with __").matching(|name| !name.starts_with("__")), "",
        "the topic for records that are rejected or run out of delivery attempts; empty for none"),
    key("errors.deadletterqueue.copy.record.enable", boolean(), "false",
        "whether a dead letter contains the original record, or only headers that identify it"),
    key("streams.session.timeout.ms", number::<i64>(45_000..=60_000), "45000", NO_STREAMS),
    key("streams.heartbeat.interval.ms", number::<i64>(5_000..=15_000), "5000", NO_STREAMS),
    key("streams.num.standby.replicas", number::<i64>(0..=2), "0", NO_STREAMS),
    key("streams.initial.rebalance.delay.ms", number::<i64>(0..=INT_MAX), "3000", NO_STREAMS),
    key("streams.assignment.interval.ms", number::<i64>(0..=15_000), "1000", NO_STREAMS),
    key("streams.assignor.offload.enable", boolean(), "true", NO_STREAMS),
    key("streams.task.offset.interval.ms", number::<i64>(15_000..=INT_MAX), "60000", NO_STREAMS),
    key("streams.num.warmup.replicas", number::<i64>(0..=20), "2", NO_STREAMS),
    key("streams.rack.aware.assignment.tags", text(ANY_TEXT).kind(Kind::List), "", NO_STREAMS),
    key("streams.acceptable.recovery.lag", number::<i64>(0..=i64::MAX.into()), "10000", NO_STREAMS),
    key("streams.assignor.name", text(ANY_TEXT), "", NO_STREAMS),
]);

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
        setting(&self.broker_key()).map_or_else(|| self.default.to_owned(), |row| row.show(broker))
    }

    /// The values that the broker allows, for a key that is a number.
    pub(super) fn range(&self, broker: &BrokerConfig) -> Option<(i64, i64)> {
        let range = self.0.range.as_ref()?;
        let (min, max) = (i64::try_from(*range.start()).ok()?, i64::try_from(*range.end()).ok()?);
        let (protocol, rest) = self.name.split_once('.')?;
        let bound = |side: &str| setting(&format!("group.{protocol}.{side}.{rest}"))?.show(broker).parse().ok();
        Some((bound("min").unwrap_or(min).max(min), bound("max").unwrap_or(max)))
    }

    /// Checks a value and returns it in its stored form.
    ///
    /// # Errors
    /// A description of the values that the key takes.
    pub(super) fn normalize(&self, value: &str, broker: &BrokerConfig) -> Result<String, String> {
        let value = value.trim();
        let Some((min, max)) = self.range(broker) else {
            let bytes_max = if self.name == RETAINED_TOPICS { PATTERN_BYTES_MAX } else { VALUE_BYTES_MAX };
            let written = (value.len() <= bytes_max).then(|| self.0.set(&mut (), value).ok()).flatten();
            return written.ok_or_else(|| self.expected.clone());
        };
        let number = value.parse().ok().filter(|number| (min..=max).contains(number));
        number.map(|number: i64| number.to_string()).ok_or_else(|| format!("a whole number from {min} to {max}"))
    }
}
