//! The list of a share group's partitions that have state in the share coordinator.
//!
//! A partition that is missing from a listed topic is new to the group, and is read from its start. Kafka reads the list in
//! the same way, and cannot read a listed partition that has no state.
//!
//! The first fetch creates the state. The group reserves its memory before it assigns the partition, because a start
//! offset that could not be stored would skip the records that arrive in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;
use uuid::Uuid;

use super::super::limits::GroupLimits;
use super::cluster::TopicShape;
use super::record::{Kind, ModernRecord, ShareTopic, sorted};
use super::{Change, ModernGroup};
use crate::coordinator::runtime::{Growth, share_partition_bytes};

/// Each change rewrites the whole list. Above this size, partitions that fetches add to listed topics are collected for [`WRITE_DELAY`].
const IMMEDIATE_BYTES_MAX: usize = 1_024;
const WRITE_DELAY: Duration = Duration::from_millis(100);

/// A change to the list. Topics are given as id, name and partitions.
#[derive(Clone, Debug)]
pub(crate) enum ShareTopicsChange {
    /// An administrator sets offsets. The group must be empty, and is created if it is missing.
    Add(Vec<(Uuid, String, Vec<i32>)>),
    /// An administrator deletes offsets. The group must be empty.
    Remove(Vec<Uuid>),
    /// A fetch has created or loaded the state of these partitions.
    Initialized(Vec<(Uuid, String, Vec<i32>)>),
}

/// A share group's view of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShareTopicStatus {
    /// The listed partitions, sorted; `None` if the topic is not listed.
    pub(crate) listed: Option<Vec<i32>>,
    /// The partitions below this index have state, or memory reserved for it.
    pub(crate) reserved: usize,
}

impl ModernGroup {
    pub(in super::super) fn share_topic(&self, id: Uuid, name: &str) -> ShareTopicStatus {
        ShareTopicStatus { listed: self.listed(id).map(<[i32]>::to_vec), reserved: self.reserved_partitions(id, name) }
    }

    fn listed(&self, id: Uuid) -> Option<&[i32]> {
        let index = self.share_topics.binary_search_by_key(&id, |topic| topic.id).ok()?;
        Some(&self.share_topics[index].partitions)
    }

    fn reserved_partitions(&self, id: Uuid, name: &str) -> usize {
        self.topics.get(name).filter(|known| known.id == id).map_or(0, |known| known.partitions)
    }

    /// The memory of the state that a share group does not have yet for these topics.
    pub(super) fn missing_state_bytes<'a>(&self, topics: impl Iterator<Item = &'a TopicShape>) -> usize {
        if self.kind != Kind::Share {
            return 0;
        }
        let missing =
            |topic: &TopicShape| topic.partitions.saturating_sub(self.listed(topic.id).map_or(0, <[i32]>::len));
        topics.map(missing).sum::<usize>() * share_partition_bytes(&self.id)
    }

    /// Whether there is memory for the state of those topics that the group does not know yet.
    pub(super) fn admits_share_topics(&self, names: &[Arc<str>], limits: &GroupLimits) -> bool {
        let topics =
            names.iter().filter(|name| !self.topics.contains_key(*name)).filter_map(|name| limits.cluster.topic(name));
        let new: Vec<_> = topics.filter(|topic| self.listed(topic.id).is_none()).collect();
        limits.memory.admits(Growth::New, self.missing_state_bytes(new.iter()), "a share group's new topics")
    }

    /// Removes the partitions whose state does not fit, which stay unassigned until it does. Returns whether all fit.
    pub(super) fn fit_share_partitions(
        &self,
        topics: &mut BTreeMap<Arc<str>, TopicShape>,
        limits: &GroupLimits,
    ) -> bool {
        let growth = self.missing_state_bytes(topics.values()).saturating_sub(self.reserved_bytes);
        if limits.memory.admits(Growth::Addition, growth, "to assign a share group's new partitions") {
            return true;
        }
        topics.retain(|name, topic| {
            let listed =
                self.listed(topic.id).and_then(<[i32]>::last).map_or(0, |last| last.unsigned_abs() as usize + 1);
            topic.partitions = topic.partitions.min(listed.max(self.reserved_partitions(topic.id, name)));
            topic.partitions > 0
        });
        false
    }

    /// Lists the topics that were created after a member had subscribed to them, so that none of their records is skipped.
    pub(super) fn list_new_topics(&mut self, change: &mut Change<'_>) {
        if self.kind != Kind::Share || self.topics_version == Some(change.limits.cluster.topics_version()) {
            return;
        }
        let subscribed = self.subscribed_topics(change.limits).into_iter();
        let new = subscribed
            .filter(|(name, topic)| self.reserved_partitions(topic.id, name) == 0 && self.listed(topic.id).is_none());
        let new: Vec<_> = new.map(|(name, topic)| (topic.id, name.to_string(), Vec::new())).collect();
        if !new.is_empty() {
            // Only an administrator's changes are refused.
            let _ = self.change_share_topics(ShareTopicsChange::Initialized(new), change);
        }
    }

    /// Applies a change, drops deleted topics, and returns the group epoch.
    pub(in super::super) fn change_share_topics(
        &mut self,
        request: ShareTopicsChange,
        change: &mut Change<'_>,
    ) -> Result<i32, ErrorCode> {
        let is_fetch = matches!(request, ShareTopicsChange::Initialized(_));
        if !self.members.is_empty() && !is_fetch {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let mut topics: BTreeMap<_, _> = self.share_topics.iter().map(|topic| (topic.id, topic.clone())).collect();
        match request {
            ShareTopicsChange::Remove(ids) => ids.iter().for_each(|id| drop(topics.remove(id))),
            ShareTopicsChange::Add(added) | ShareTopicsChange::Initialized(added) => {
                for (id, name, partitions) in added {
                    let topic = topics.entry(id).or_insert(ShareTopic { id, name, partitions: Vec::new() });
                    topic.partitions = sorted(partitions.into_iter().chain(topic.partitions.iter().copied()));
                }
            }
        }
        let topics: Vec<_> =
            topics.into_values().filter(|topic| change.limits.cluster.topic_name(topic.id).is_some()).collect();
        if topics == self.share_topics {
            return Ok(self.epoch);
        }
        let has_new_topic = topics.iter().any(|topic| self.listed(topic.id).is_none());
        if is_fetch && !has_new_topic && topics.iter().map(ShareTopic::bytes).sum::<usize>() > IMMEDIATE_BYTES_MAX {
            self.apply(ModernRecord::ShareTopics(Some(topics)));
            self.has_unwritten_share_topics = true;
            self.wake_by(change.now.monotonic.after(WRITE_DELAY));
        } else {
            self.write(ModernRecord::ShareTopics(Some(topics)), change);
        }
        Ok(self.epoch)
    }

    /// Writes the records of a group that starts without members.
    pub(in super::super) fn write_empty(&mut self, change: &mut Change<'_>) {
        self.write(ModernRecord::Epoch(Some((self.epoch, self.metadata_hash))), change);
    }

    /// Keeps members out while the share coordinator deletes the group's state.
    pub(in super::super) fn begin_share_deletion(&mut self, change: &mut Change<'_>) {
        self.lifecycle = super::Lifecycle::DeletingShareState;
        self.write(ModernRecord::ShareTopics(None), change);
    }
}
