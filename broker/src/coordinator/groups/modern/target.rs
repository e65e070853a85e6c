//! The group epoch, and the target assignment that follows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::super::limits::GroupLimits;
use super::super::moment::Moment;
use super::assignor::{self, Candidate, Input};
use super::cluster::TopicShape;
use super::record::{Kind, ModernRecord, Subscription, sorted};
use super::{Change, ModernGroup, TOPIC_BYTES};
use crate::config::consumer_groups::Assignor;
use crate::coordinator::runtime::Growth;

/// An assignment visits every member and partition. After it, a group waits a millisecond for this many of them, so
/// that a burst of joins costs linear time, and a small group does not wait at all.
const ENTRIES_PER_MILLISECOND: usize = 10;
/// The number of members and partitions up to which every change is assigned at once.
const ENTRIES_WITHOUT_DELAY: usize = 200;

impl ModernGroup {
    /// The names that a subscription lists or matches. A name can occur twice.
    pub(super) fn names_of<'a>(&'a self, subscription: &'a Subscription) -> impl Iterator<Item = &'a Arc<str>> {
        let matched = subscription.regex.as_ref().and_then(|pattern| self.regexes.get(pattern));
        subscription.topics.iter().chain(matched.into_iter().flat_map(|resolution| &resolution.topics))
    }

    /// The subscribed topics as they are in the cluster now.
    pub(super) fn subscribed_topics(&self, limits: &GroupLimits) -> BTreeMap<Arc<str>, TopicShape> {
        let names = sorted(self.members.subscriptions().flat_map(|subscription| self.names_of(subscription)));
        names.into_iter().filter_map(|name| Some((Arc::clone(name), limits.cluster.topic(name)?))).collect()
    }

    /// Reads the subscribed topics again if they may have changed. Without memory for more partitions, the group keeps
    /// those that it has, and tries again in the next heartbeat.
    pub(super) fn refresh_topics(&mut self, limits: &GroupLimits) -> Option<i64> {
        let version = Some(limits.cluster.topics_version());
        if self.topics_version == version {
            return None;
        }
        let mut topics = self.subscribed_topics(limits);
        let is_complete = self.fit_share_partitions(&mut topics, limits);
        let partitions = topics.values().map(|topic| topic.partitions).sum();
        let added = topics.keys().filter(|name| !self.topics.contains_key(*name)).map(|name| TOPIC_BYTES + name.len());
        let growth = self.partition_bytes(partitions).saturating_sub(self.partition_bytes(self.partition_count));
        if limits.memory.admits(Growth::Replacement, growth + added.sum::<usize>(), "more partitions for a group") {
            self.topics_version = version.filter(|_| is_complete);
        } else {
            topics.retain(|name, topic| {
                let known = self.topics.get(name).filter(|known| known.id == topic.id);
                known.inspect(|known| *topic = **known).is_some()
            });
        }
        self.topics = topics;
        self.measure_tables();
        Some(metadata_hash(&self.topics))
    }

    /// Raises the group epoch if members or subscriptions have changed, or if the subscribed topics have.
    pub(super) fn update_epoch(&mut self, has_changed: bool, change: &mut Change<'_>) {
        if self.topics_version.is_none() {
            self.remove_unused_regexes(change);
        }
        let hash = self.refresh_topics(change.limits).unwrap_or(self.metadata_hash);
        if !has_changed && hash == self.metadata_hash {
            return;
        }
        // Members compare epochs only for equality with the assignment's, so they follow a wrap-around.
        let epoch = self.epoch.checked_add(1).unwrap_or(super::INITIAL_EPOCH).max(super::INITIAL_EPOCH);
        self.write(ModernRecord::Epoch(Some((epoch, hash))), change);
        if self.members.is_empty() {
            // The timestamp records when the group became empty, for the retention of its offsets.
            self.write(ModernRecord::AssignmentEpoch(Some((epoch, change.now.wall_ms))), change);
            self.next_assignment_at = change.now.monotonic;
        }
    }

    pub(super) fn is_assigning(&self) -> bool {
        self.epoch != self.assignment_epoch
    }

    pub(super) fn is_assignment_due(&self, now: Moment) -> bool {
        self.is_assigning() && now.monotonic >= self.next_assignment_at
    }

    /// The assignor that most members ask for; of equals, the first in `group.consumer.assignors`.
    pub(super) fn assignor(&self, limits: &GroupLimits) -> Assignor {
        let enabled = limits.modern.assignors.iter().rev().copied();
        enabled.max_by_key(|assignor| self.members.votes_for(assignor.name())).unwrap_or(Assignor::Uniform)
    }

    /// Computes the target assignment if one is due, and writes the targets that have changed.
    pub(super) fn update_target(&mut self, change: &mut Change<'_>) {
        if !self.is_assignment_due(change.now) {
            return;
        }
        let input = self.assignor_input();
        let targets = match (self.kind, self.assignor(change.limits)) {
            (Kind::Share, _) => assignor::simple(&input),
            (Kind::Consumer, Assignor::Uniform) => assignor::uniform(&input),
            (Kind::Consumer, Assignor::Range) => assignor::range(&input),
        };
        let subscribed: usize = input.members.iter().map(|member| input.subscriptions[member.subscription].len()).sum();
        let entries = self.members.len() + self.partition_count + subscribed / ENTRIES_PER_MILLISECOND;
        let changed = self.members.iter().zip(targets).filter(|((_, member), target)| *member.target != **target);
        let records: Vec<_> =
            changed.map(|((id, _), target)| ModernRecord::Target(Arc::clone(id), Some(target.into()))).collect();
        tracing::info!(
            group = &*self.id,
            epoch = self.epoch,
            members = self.members.len(),
            changed = records.len(),
            "computed a new target assignment"
        );
        for record in records {
            self.write(record, change);
        }
        self.write(ModernRecord::AssignmentEpoch(Some((self.epoch, change.now.wall_ms))), change);
        let delay = entries.saturating_sub(ENTRIES_WITHOUT_DELAY) / ENTRIES_PER_MILLISECOND;
        let longest = change.limits.timing(&self.id, self.kind).assignment_interval;
        self.next_assignment_at = change.now.monotonic.after(Duration::from_millis(delay as u64).min(longest));
    }

    fn assignor_input(&self) -> Input<'_> {
        let mut topics: Vec<TopicShape> = self.topics.values().copied().collect();
        topics.sort_unstable_by_key(|topic| topic.id);
        // Different subscriptions can come to the same topics, and the assignors treat those as one.
        let mut places: BTreeMap<Vec<usize>, usize> = BTreeMap::new();
        let mut place_of = BTreeMap::new();
        for subscription in self.members.subscriptions() {
            let ids = self.names_of(subscription).filter_map(|name| Some(self.topics.get(name)?.id));
            let indexes = sorted(ids.filter_map(|id| topics.binary_search_by_key(&id, |topic| topic.id).ok()));
            let next = places.len();
            place_of.insert(Arc::as_ptr(subscription), *places.entry(indexes).or_insert(next));
        }
        let mut subscriptions = vec![Vec::new(); places.len()];
        for (indexes, place) in places {
            subscriptions[place] = indexes;
        }
        let members = self.members.iter().map(|(_, member)| Candidate {
            instance_id: member.profile.instance_id.as_deref(),
            subscription: place_of[&Arc::as_ptr(&member.profile.subscription)],
            previous: &member.target,
        });
        Input { members: members.collect(), topics, subscriptions }
    }
}

/// FNV-1a over the ids and partition counts; 0 without topics. Kafka's hash differs, which costs one new epoch after a
/// move in either direction.
pub(super) fn metadata_hash(topics: &BTreeMap<Arc<str>, TopicShape>) -> i64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    let bytes = |topic: &TopicShape| topic.id.into_bytes().into_iter().chain((topic.partitions as u64).to_be_bytes());
    let hash = topics
        .values()
        .flat_map(bytes)
        .fold(BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    (hash ^ BASIS).cast_signed()
}
