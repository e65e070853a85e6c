//! The topics that a group actively reads, and its positions in them.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::super::any_group::AnyGroup;
use super::super::group::retention::Retention;
use super::super::modern::record::Kind;
use super::GroupShard;

/// A group stays active for this long after its last member or commit. That covers a consumer which keeps crashing,
/// assigns its own partitions, or runs once a day.
const ACTIVE_MS: i64 = 25 * 60 * 60 * 1000;

/// A group's progress in one topic.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    /// The first unfinished offset, by partition.
    pub(crate) offsets: BTreeMap<i32, i64>,
    /// A time at which the group had subscribed to the whole topic. In a partition without an offset, it may have
    /// skipped the earlier records on purpose.
    pub(crate) subscribed_ms: Option<i64>,
}

impl GroupShard {
    /// The topics that a classic or consumer group actively reads, and in which it has committed.
    pub(crate) fn readings(&self, group_id: &str, now_ms: i64) -> BTreeMap<Arc<str>, Reading> {
        let Some(group) = self.group(group_id) else { return BTreeMap::new() };
        let subscribed = group.protected_topics().ok().flatten();
        let reads_any = subscribed.is_none() || was_left_recently(group, now_ms);
        let mut readings = BTreeMap::new();
        for (topic, partitions) in self.offsets.of_group(group_id) {
            let is_subscribed = reads_any || subscribed.as_ref().is_some_and(|topics| topics.contains(&**topic));
            let commit_times = || partitions.values().map(|it| it.committed.commit_timestamp_ms);
            if is_subscribed || (group.member_count() == 0 && commit_times().any(|time| is_recent(time, now_ms))) {
                let subscribed_ms = if is_subscribed { commit_times().min() } else { None };
                let offsets = partitions.iter().map(|(index, placed)| (*index, placed.committed.offset)).collect();
                readings.insert(Arc::clone(topic), Reading { offsets, subscribed_ms });
            }
        }
        readings
    }

    /// Whether consumers have ever joined a group, and have not only committed to it.
    pub(crate) fn has_had_members(&self, group_id: &str) -> bool {
        self.group(group_id).is_some_and(|group| !group.list().protocol_type.is_empty())
    }

    /// The classic and consumer groups that have committed in a topic, or whose members subscribe to it.
    pub(crate) fn consumers_of(&self, topic: &str) -> Vec<Arc<str>> {
        let consumes = |id: &&Arc<str>| {
            let is_subscribed = self.member_topics(id).is_some_and(|topics| topics.contains(topic));
            let is_share_group = self.group(id).is_some_and(|group| group.modern(Kind::Share).is_some());
            !is_share_group && (is_subscribed || self.offsets.has_topic(id, topic))
        };
        self.groups.keys().filter(consumes).cloned().collect()
    }

    /// The topics that a share group has started, and actively reads.
    pub(crate) fn active_share_topics(&self, group_id: &str, now_ms: i64) -> Vec<Uuid> {
        let mut started = self.share_topic_ids(group_id);
        match self.group(group_id).and_then(|group| group.modern(Kind::Share)).map(|group| group.retention()) {
            Some(Retention::SinceCommitAndEmpty(since_ms)) if !is_recent(since_ms, now_ms) => started.clear(),
            Some(Retention::SinceCommitExcept(subscribed)) => {
                let ids =
                    Vec::from_iter(subscribed.iter().filter_map(|name| Some(self.limits.cluster.topic(name)?.id)));
                started.retain(|id| ids.contains(id));
            }
            _ => {}
        }
        started
    }
}

/// The time at which to judge the groups' activity. No group can be active while the broker is down, so after a start
/// every group counts as active until it has had the usual time to return.
pub(crate) fn activity_time_ms(started_ms: i64, now_ms: i64) -> i64 {
    if is_recent(started_ms, now_ms) { 0 } else { now_ms }
}

fn was_left_recently(group: &AnyGroup, now_ms: i64) -> bool {
    match group.retention() {
        Some(Retention::SinceEmpty(Some(since_ms)) | Retention::SinceCommitAndEmpty(since_ms)) => {
            is_recent(since_ms, now_ms)
        }
        _ => false,
    }
}

fn is_recent(time_ms: i64, now_ms: i64) -> bool {
    now_ms.saturating_sub(time_ms) < ACTIVE_MS
}
