//! The stored state of consumer groups and share groups. [`super::codec`] has its bytes.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::super::event::MemberProtocol;

/// A topic's id and a partition's index.
pub(crate) type Partition = (Uuid, i32);

/// The type of a group whose partitions the broker assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Consumer,
    Share,
}

/// One record of a group. A value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ModernRecord {
    /// The group epoch and the hash of the subscribed topics. Its tombstone deletes the group.
    Epoch(Option<(i32, i64)>),
    /// The epoch of the target assignment, and when it was computed.
    AssignmentEpoch(Option<(i32, i64)>),
    /// What a member has declared about itself.
    Member(Arc<str>, Option<Box<Profile>>),
    /// The partitions that a member is to own, sorted.
    Target(Arc<str>, Option<Arc<[Partition]>>),
    /// The partitions that a member owns.
    Current(Arc<str>, Option<Current>),
    /// The sorted topics that match a regular expression, and when it was resolved.
    Regex(Arc<str>, Option<(Vec<Arc<str>>, i64)>),
    /// The partitions of a share group that have state in the share coordinator.
    ShareTopics(Option<Vec<ShareTopic>>),
    /// The subscribed topics as Kafka 4.0 stored them. The value is ignored, and only the tombstone is written.
    LegacyTopics,
}

/// What a member has declared about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) subscription: Arc<Subscription>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<Arc<str>>,
    /// Set for a member that uses the classic protocol.
    pub(crate) classic: Option<ClassicProfile>,
}

/// The topics that a member wants to read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subscription {
    /// Sorted, without duplicates.
    pub(crate) topics: Vec<Arc<str>>,
    /// Never empty.
    pub(crate) regex: Option<Arc<str>>,
}

/// The JoinGroup request of a classic member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClassicProfile {
    pub(crate) session_timeout: Duration,
    pub(crate) protocols: Arc<[MemberProtocol]>,
}

/// A member's progress towards its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Current {
    pub(crate) epoch: i32,
    /// The epoch that the member still has if the last response was lost.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// Sorted, each with the member epoch in which it was assigned (KIP-1251).
    pub(crate) assigned: Arc<[(Partition, i32)]>,
    /// The partitions that the member was told to give up and still owns; as `assigned`.
    pub(crate) revoking: Arc<[(Partition, i32)]>,
}

/// The values are Kafka's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member owns the target of its epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions before it gets the next epoch.
    Unrevoked = 1,
    /// The member waits for partitions that others still own.
    Unreleased = 2,
}

/// Some partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShareTopic {
    pub(crate) id: Uuid,
    pub(crate) name: String,
    /// Sorted.
    pub(crate) partitions: Vec<i32>,
}

impl Current {
    /// The partitions that no other member may be given.
    pub(crate) fn owned(&self) -> impl Iterator<Item = Partition> {
        self.assigned.iter().chain(&*self.revoking).map(|(partition, _)| *partition)
    }

    pub(crate) fn assigned_partitions(&self) -> impl Iterator<Item = Partition> {
        self.assigned.iter().map(|(partition, _)| *partition)
    }
}

impl ShareTopic {
    pub(super) fn bytes(&self) -> usize {
        super::TOPIC_BYTES + self.name.len() + 2 * size_of_val(self.partitions.as_slice())
    }
}

impl Subscription {
    pub(super) fn bytes(&self) -> usize {
        let topics: usize = self.topics.iter().map(|topic| 48 + topic.len()).sum();
        128 + topics + self.regex.as_deref().map_or(0, str::len)
    }
}

impl ModernRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        use ModernRecord::{AssignmentEpoch, Current, Epoch, LegacyTopics, Member, Regex, ShareTopics, Target};
        matches!(self, Epoch(None) | AssignmentEpoch(None) | ShareTopics(None) | LegacyTopics)
            || matches!(self, Member(_, None) | Target(_, None) | Current(_, None) | Regex(_, None))
    }

    /// About how many bytes it takes in the log, without the group id.
    pub(crate) fn approximate_bytes(&self) -> usize {
        match self {
            Self::Member(id, Some(profile)) => id.len() + profile.subscription.bytes(),
            Self::Target(id, Some(target)) => id.len() + size_of_val(&**target),
            Self::Current(id, Some(current)) => id.len() + current.owned().count() * size_of::<Partition>(),
            Self::Regex(pattern, Some((topics, _))) => super::regex::bytes(pattern, topics),
            Self::ShareTopics(Some(topics)) => topics.iter().map(ShareTopic::bytes).sum(),
            Self::Member(id, None) | Self::Target(id, None) | Self::Current(id, None) | Self::Regex(id, None) => {
                id.len()
            }
            Self::Epoch(_) | Self::AssignmentEpoch(_) | Self::ShareTopics(None) | Self::LegacyTopics => 0,
        }
    }
}

/// The epoch in which a partition of a sorted assignment was assigned.
pub(super) fn assigned_in(assignment: &[(Partition, i32)], partition: Partition) -> Option<i32> {
    assignment.binary_search_by_key(&partition, |(held, _)| *held).ok().map(|place| assignment[place].1)
}

/// Groups sorted partitions by topic.
pub(crate) fn by_topic(partitions: impl IntoIterator<Item = Partition>) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (topic_id, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == topic_id => indexes.push(index),
            _ => topics.push((topic_id, vec![index])),
        }
    }
    topics
}

/// Collects items in order and without duplicates.
pub(crate) fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.into_iter().collect();
    items.sort_unstable();
    items.dedup();
    items.shrink_to_fit();
    items
}
