//! The settings of share partitions and their dead letters (KIP-932, KIP-1191).

use super::rows::number;
use super::topic::ConfigKind;
use super::{Setting, TakesEffect};

#[derive(Debug, Clone)]
pub(crate) struct ShareGroupSettings {
    delivery_limit: Bounded,
    lock_duration_ms: Bounded,
    record_locks: Bounded,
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
#[derive(Debug, Clone)]
struct Bounded {
    default: i32,
    min: i32,
    max: i32,
}

impl Default for ShareGroupSettings {
    fn default() -> Self {
        Self {
            delivery_limit: Bounded { default: 5, min: 2, max: 10 },
            lock_duration_ms: Bounded { default: 30_000, min: 15_000, max: 60_000 },
            record_locks: Bounded { default: 2_000, min: 100, max: 4_000 },
            sessions_max: 2_000,
            state_partitions: 50,
            updates_per_snapshot: 500,
            create_dead_letter_topics: false,
            dead_letter_prefix: "dlq.".to_owned(),
        }
    }
}

pub(super) const SETTINGS: &[Setting] = &[
    number!(
        "group.share.delivery.count.limit",
        share_groups.delivery_limit.default,
        i32,
        2..=10,
        "the default number of times that a share group is given a record"
    ),
    number!(
        "group.share.min.delivery.count.limit",
        share_groups.delivery_limit.min,
        i32,
        2..=5,
        "the lowest share.delivery.count.limit that a group may set"
    ),
    number!(
        "group.share.max.delivery.count.limit",
        share_groups.delivery_limit.max,
        i32,
        5..=25,
        "the highest share.delivery.count.limit that a group may set"
    ),
    number!(
        "group.share.record.lock.duration.ms",
        share_groups.lock_duration_ms.default,
        i32,
        1_000..=3_600_000,
        "the default time that a share consumer has to acknowledge a record"
    ),
    number!(
        "group.share.min.record.lock.duration.ms",
        share_groups.lock_duration_ms.min,
        i32,
        1_000..=30_000,
        "the lowest share.record.lock.duration.ms that a group may set"
    ),
    number!(
        "group.share.max.record.lock.duration.ms",
        share_groups.lock_duration_ms.max,
        i32,
        30_000..=3_600_000,
        "the highest share.record.lock.duration.ms that a group may set"
    ),
    number!(
        "group.share.partition.max.record.locks",
        share_groups.record_locks.default,
        i32,
        100..=10_000,
        "the default number of records that a share group may have in flight in one partition"
    ),
    number!(
        "group.share.min.partition.max.record.locks",
        share_groups.record_locks.min,
        i32,
        100..=2_000,
        "the lowest share.partition.max.record.locks that a group may set"
    ),
    number!(
        "group.share.max.partition.max.record.locks",
        share_groups.record_locks.max,
        i32,
        2_000..=10_000,
        "the highest share.partition.max.record.locks that a group may set"
    ),
    number!(
        "group.share.max.share.sessions",
        share_groups.sessions_max,
        usize,
        1..=2_147_483_647,
        "the maximum number of share sessions; each share consumer has one"
    ),
    number!(
        "share.coordinator.state.topic.num.partitions",
        share_groups.state_partitions,
        i32,
        1..=10_000,
        "the number of partitions of __share_group_state when it is created"
    ),
    number!(
        "share.coordinator.snapshot.update.records.per.snapshot",
        share_groups.updates_per_snapshot,
        u32,
        0..=500,
        "the number of updates to a share partition's state between two snapshots of it"
    ),
    Setting {
        key: "errors.deadletterqueue.auto.create.topics.enable",
        kind: ConfigKind::Boolean,
        expected: "true or false",
        documentation: "whether a share group's dead-letter topic is created if it is missing",
        takes_effect: TakesEffect::AtRunTime,
        apply: |config, value| {
            config.share_groups.create_dead_letter_topics = value.trim().to_ascii_lowercase().parse().ok()?;
            Some(())
        },
        show: |config| config.share_groups.create_dead_letter_topics.to_string(),
    },
    Setting {
        key: "errors.deadletterqueue.topic.name.prefix",
        kind: ConfigKind::Text,
        expected: "the start of a topic name, or nothing to allow any name",
        documentation: "the prefix that the name of a share group's dead-letter topic must have",
        takes_effect: TakesEffect::AtRunTime,
        apply: |config, value| {
            config.share_groups.dead_letter_prefix =
                Some(value.trim()).filter(|prefix| prefix.len() <= 249)?.to_owned();
            Some(())
        },
        show: |config| config.share_groups.dead_letter_prefix.clone(),
    },
];
