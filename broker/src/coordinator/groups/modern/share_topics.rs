//! The list of a share group's partitions that have state in the share coordinator.
//!
//! Pillion creates that state on the first fetch and does not need the list. Kafka does: it resets the state of a partition
//! that is not listed, and cannot read a listed partition that has none.

use std::collections::BTreeMap;
use std::time::Duration;

use pillion_wire::ErrorCode;
use uuid::Uuid;

use super::record::{ModernRecord, ShareTopic, sorted};
use super::{Change, ModernGroup};

/// Each change rewrites the whole list. Above this size, the additions of fetches are collected for [`WRITE_DELAY`].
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

impl ModernGroup {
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
        if is_fetch && topics.iter().map(ShareTopic::bytes).sum::<usize>() > IMMEDIATE_BYTES_MAX {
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
