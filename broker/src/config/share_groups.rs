//! The settings of share partitions and their dead letters (KIP-932, KIP-1191).

use pillion_settings::Change::AtRunTime;
use pillion_settings::{Table, boolean, field, number, text};

use super::group::{BACKOFF_MS_MAX, offset_reset};
use super::rows::INT_MAX;
use super::{BrokerConfig, Setting};

/// `Default` is a blank value, which `BrokerConfig::new` fills from [`SETTINGS`].
#[derive(Debug, Clone, Default)]
pub(crate) struct ShareGroupSettings {
    delivery_limit: Bounded,
    lock_duration_ms: Bounded,
    record_locks: Bounded,
    /// The defaults of `share.auto.offset.reset` and `share.redelivery.backoff.ms`.
    offset_reset: String,
    backoff_ms: u32,
    /// `group.share.max.share.sessions`.
    pub(crate) sessions_max: usize,
    /// `share.coordinator.state.topic.num.partitions`.
    pub(crate) state_partitions: i32,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub(crate) updates_per_snapshot: u32,
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub(crate) create_dead_letter_topics: bool,
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub(crate) dead_letter_prefix: String,
}

/// The default of a group config, and the range in which a group may set its own value.
#[derive(Debug, Clone, Default)]
struct Bounded {
    default: i32,
    min: i32,
    max: i32,
}

#[rustfmt::skip]
pub(super) static SETTINGS: Table<BrokerConfig> = Table::new(|| vec![
    Setting::new("group.share.auto.offset.reset", offset_reset(), "auto", field!(share_groups.offset_reset),
        "the default start of a share group; with auto, a topic's first share group starts at its beginning, and later ones at its end"),
    Setting::new("group.share.redelivery.backoff.ms", number(0..=BACKOFF_MS_MAX.into()), "1000", field!(share_groups.backoff_ms),
        "the default delay before a released record is delivered again; it doubles with each delivery"),
    Setting::new("group.share.delivery.count.limit", number(2..=10), "5", field!(share_groups.delivery_limit.default),
        "the default number of times that a share group is given a record; unless it is set, only groups with a dead-letter topic have a limit"),
    Setting::new("group.share.min.delivery.count.limit", number(2..=5), "2", field!(share_groups.delivery_limit.min),
        "the lowest share.delivery.count.limit that a group may set"),
    Setting::new("group.share.max.delivery.count.limit", number(5..=25), "10", field!(share_groups.delivery_limit.max),
        "the highest share.delivery.count.limit that a group may set"),
    Setting::new("group.share.record.lock.duration.ms", number(1000..=3_600_000),
        "30000", field!(share_groups.lock_duration_ms.default),
        "the default time that a share consumer has to acknowledge a record"),
    Setting::new("group.share.min.record.lock.duration.ms", number(1000..=30_000),
        "15000", field!(share_groups.lock_duration_ms.min),
        "the lowest share.record.lock.duration.ms that a group may set"),
    Setting::new("group.share.max.record.lock.duration.ms", number(30_000..=3_600_000),
        "60000", field!(share_groups.lock_duration_ms.max),
        "the highest share.record.lock.duration.ms that a group may set"),
    Setting::new("group.share.partition.max.record.locks", number(100..=10_000),
        "2000", field!(share_groups.record_locks.default),
        "the default number of records that a share group may have in flight in one partition"),
    Setting::new("group.share.min.partition.max.record.locks", number(100..=2000),
        "100", field!(share_groups.record_locks.min),
        "the lowest share.partition.max.record.locks that a group may set"),
    Setting::new("group.share.max.partition.max.record.locks", number(2000..=10_000),
        "4000", field!(share_groups.record_locks.max),
        "the highest share.partition.max.record.locks that a group may set"),
    Setting::new("group.share.max.share.sessions", number(1..=INT_MAX), "2000", field!(share_groups.sessions_max),
        "the maximum number of share sessions; each share consumer has one"),
    Setting::new("share.coordinator.state.topic.num.partitions", number(1..=10_000),
        "50", field!(share_groups.state_partitions),
        "the number of partitions of __share_group_state when it is created"),
    Setting::new("share.coordinator.snapshot.update.records.per.snapshot", number(0..=500),
        "500", field!(share_groups.updates_per_snapshot),
        "the number of updates to a share partition's state between two snapshots of it"),
    Setting::new("errors.deadletterqueue.auto.create.topics.enable", boolean(),
        "false", field!(share_groups.create_dead_letter_topics),
        "whether a share group's dead-letter topic is created if it is missing").applied(AtRunTime),
    Setting::new("errors.deadletterqueue.topic.name.prefix", text("the start of a topic name, or nothing to allow any name").matching(|prefix| prefix.len() <= 249),
        "dlq.", field!(share_groups.dead_letter_prefix),
        "the prefix that the name of a share group's dead-letter topic must have").applied(AtRunTime),
]);
