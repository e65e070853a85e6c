//! The list of a share group's partitions that have state in the share coordinator.
//!
//! A partition that is missing from a listed topic is new to the group, and is read from its start. Kafka reads the list in
//! the same way, and cannot read a listed partition that has no state.
//!
//! The group reserves a partition's memory before it assigns the partition, and lists it once it has state. A topic that
//! is created after the group subscribed to or listed its name is listed without partitions, so all of them are new.
//!
//! The memory is reserved first because a start offset that is stored late would skip records.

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
    /// An administrator is about to set offsets. The group must be empty, and is created if it is missing.
    Create,
    /// An administrator deletes offsets. The group must be empty.
    Remove(Vec<Uuid>),
    /// These partitions have state.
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

    /// The listed topics, or those that now have their names.
    pub(in super::super) fn share_topic_ids(&self, limits: &GroupLimits) -> Vec<Uuid> {
        self.share_topics.iter().filter_map(|topic| Some(limits.cluster.topic(&topic.name)?.id)).collect()
    }

    /// The subscribed topics that are not listed.
    pub(in super::super) fn unstarted_share_topics(&self) -> Vec<Uuid> {
        self.topics.values().map(|topic| topic.id).filter(|id| self.listed(*id).is_none()).collect()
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

    /// Whether there is memory for the state of those topics that the group does not know yet. They cannot wait,
    /// because their start offsets could not be stored.
    pub(super) fn admits_share_topics(&self, names: &[Arc<str>], limits: &GroupLimits) -> bool {
        let topics =
            names.iter().filter(|name| !self.topics.contains_key(*name)).filter_map(|name| limits.cluster.topic(name));
        let new: Vec<_> = topics.filter(|topic| self.listed(topic.id).is_none()).collect();
        limits.memory.admits(Growth::Addition, self.missing_state_bytes(new.iter()), "a share group's new topics")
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
            // An unlisted topic was admitted with its subscription. If it waited, it would be taken for a new one.
            let Some(listed) = self.listed(topic.id) else { return true };
            let listed = listed.last().map_or(0, |last| last.unsigned_abs() as usize + 1);
            topic.partitions = topic.partitions.min(listed.max(self.reserved_partitions(topic.id, name)));
            topic.partitions > 0
        });
        false
    }

    /// Lists the topics that were created after the group had subscribed to or listed their names, so that none of their
    /// records is skipped.
    pub(super) fn list_new_topics(&mut self, change: &mut Change<'_>) {
        if self.kind != Kind::Share || self.topics_version == Some(change.limits.cluster.topics_version()) {
            return;
        }
        let subscribed = self.subscribed_topics(change.limits).into_iter();
        let new = subscribed
            .filter(|(name, topic)| self.reserved_partitions(topic.id, name) == 0 && self.listed(topic.id).is_none());
        let new: Vec<_> = new.map(|(name, topic)| (topic.id, name.to_string(), Vec::new())).collect();
        if !new.is_empty() || self.share_topics.iter().any(|topic| successor(topic, change.limits).is_some()) {
            // Only an administrator's changes are refused.
            let _ = self.change_share_topics(ShareTopicsChange::Initialized(new), change);
        }
    }

    /// Applies a change, replaces or drops deleted topics, and returns the group epoch.
    pub(in super::super) fn change_share_topics(
        &mut self,
        request: ShareTopicsChange,
        change: &mut Change<'_>,
    ) -> Result<i32, ErrorCode> {
        let is_fetch = matches!(request, ShareTopicsChange::Initialized(_));
        if !self.members.is_empty() && !is_fetch {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let mut topics = BTreeMap::new();
        for topic in &self.share_topics {
            if let Some(id) = successor(topic, change.limits) {
                topics.entry(id).or_insert(ShareTopic { id, name: topic.name.clone(), partitions: Vec::new() });
            } else {
                topics.insert(topic.id, topic.clone());
            }
        }
        match request {
            ShareTopicsChange::Create => {}
            ShareTopicsChange::Remove(ids) => ids.iter().for_each(|id| drop(topics.remove(id))),
            ShareTopicsChange::Initialized(added) => {
                for (id, name, partitions) in added {
                    let topic = topics.entry(id).or_insert(ShareTopic { id, name, partitions: Vec::new() });
                    topic.partitions = sorted(partitions.into_iter().chain(topic.partitions.iter().copied()));
                }
            }
        }
        // A deleted topic's name stays while a consumer may come back for a new topic of that name.
        let is_wanted = |name: &str| {
            self.members.is_empty()
                || self.members.subscriptions().any(|one| one.topics.iter().any(|topic| **topic == *name))
        };
        let is_kept =
            |topic: &ShareTopic| change.limits.cluster.topic_name(topic.id).is_some() || is_wanted(&topic.name);
        let topics: Vec<_> = topics.into_values().filter(is_kept).collect();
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

/// The id of the topic that was created with a listed topic's name after that one was deleted.
fn successor(topic: &ShareTopic, limits: &GroupLimits) -> Option<Uuid> {
    limits.cluster.topic(&topic.name).map(|current| current.id).filter(|id| *id != topic.id)
}
