//! A group whose partitions the broker assigns: a consumer group (KIP-848) or a share group (KIP-932).
//!
//! ```text
//! members, subscriptions or topics change ─► group epoch + 1
//!   ─► the assignor computes a target assignment for that epoch
//!   ─► each member converges on it in its own heartbeats: revoke, take the new epoch, acquire
//! ```
//! A share group has no exclusive owners, so its members take their target at once.
//!
//! Every change is a [`ModernRecord`]. [`ModernGroup::apply`] is the only way in which stored state changes, both live
//! and during a replay, so the two cannot differ.

mod assignor;
mod classic_members;
pub(crate) mod cluster;
pub(crate) mod codec;
pub(crate) mod description;
pub(crate) mod heartbeat;
mod members;
mod migration;
mod offsets;
pub(crate) mod re2;
mod reconcile;
pub(crate) mod record;
pub(crate) mod regex;
mod schema;
pub(crate) mod share_topics;
mod target;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::limits::GroupLimits;
use super::moment::{Moment, MonotonicMs};
use cluster::TopicShape;
use members::Members;
use record::{Kind, ModernRecord, ShareTopic};
use regex::Resolution;

/// The epoch of a new group and of its empty assignment. Member epoch 0 means "joining".
const INITIAL_EPOCH: i32 = 1;

/// The memory of a group without members, with its entries in the shard's tables.
const GROUP_BYTES: usize = 3_072;
/// The memory of a subscribed partition: its place in a target, in a member's assignment and in the index of owners.
const PARTITION_BYTES: usize = 128;
/// The memory of a topic in one of the group's tables, without its name.
const TOPIC_BYTES: usize = 96;

/// The context of one event, and the records that the event writes as one batch.
pub(super) struct Change<'a> {
    pub(super) limits: &'a GroupLimits,
    pub(super) now: Moment,
    pub(super) records: Vec<ModernRecord>,
}

/// How far a group's deletion has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifecycle {
    Live,
    /// The share coordinator is deleting the state of the group's partitions.
    DeletingShareState,
    /// The group's tombstones are being written.
    Dead,
}

/// A consumer group or a share group.
#[derive(Debug)]
pub(super) struct ModernGroup {
    id: Arc<str>,
    kind: Kind,
    pub(super) lifecycle: Lifecycle,
    epoch: i32,
    /// The hash of `topics` when the epoch last changed.
    metadata_hash: i64,
    assignment_epoch: i32,
    /// When the target assignment was computed, in milliseconds since the Unix epoch; 0 if unknown.
    assignment_timestamp_ms: i64,
    members: Members,
    /// The random parts of unused member ids that were issued to classic clients that claim partitions.
    issued_ids: VecDeque<Uuid>,
    regexes: BTreeMap<Arc<str>, Resolution>,
    /// The partitions of a share group that have state in the share coordinator, sorted by topic id.
    share_topics: Vec<ShareTopic>,
    /// Whether `share_topics` has additions that the next tick must write.
    has_unwritten_share_topics: bool,
    /// The subscribed topics that exist.
    topics: BTreeMap<Arc<str>, TopicShape>,
    /// The cluster's topics version that `topics` reflects; `None` after a subscription has changed.
    topics_version: Option<u64>,
    /// The memory of `topics` and `regexes`, and the number of partitions in `topics`.
    table_bytes: usize,
    partition_count: usize,
    /// The memory of the share partitions in `topics` that have no state yet.
    reserved_bytes: usize,
    /// No target assignment is computed before this time.
    next_assignment_at: MonotonicMs,
    /// No member's deadline is earlier, apart from the delay that [`ModernGroup::tick`] adds.
    next_deadline: Option<MonotonicMs>,
}

impl ModernGroup {
    /// A group that has no records yet.
    pub(super) fn new(id: Arc<str>, kind: Kind) -> Self {
        Self {
            id,
            kind,
            lifecycle: Lifecycle::Live,
            epoch: INITIAL_EPOCH,
            metadata_hash: 0,
            assignment_epoch: INITIAL_EPOCH,
            assignment_timestamp_ms: 0,
            members: Members::new(kind),
            issued_ids: VecDeque::new(),
            regexes: BTreeMap::new(),
            share_topics: Vec::new(),
            has_unwritten_share_topics: false,
            topics: BTreeMap::new(),
            topics_version: None,
            table_bytes: 0,
            partition_count: 0,
            reserved_bytes: 0,
            next_assignment_at: MonotonicMs(0),
            next_deadline: None,
        }
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Applies a record. After compaction, records can come in any order, and a tombstone without its value.
    pub(super) fn apply(&mut self, record: ModernRecord) {
        match record {
            ModernRecord::Epoch(epoch) => (self.epoch, self.metadata_hash) = epoch.unwrap_or_default(),
            ModernRecord::AssignmentEpoch(Some(epoch)) => (self.assignment_epoch, self.assignment_timestamp_ms) = epoch,
            ModernRecord::AssignmentEpoch(None) | ModernRecord::LegacyTopics => {}
            ModernRecord::Member(member_id, profile) => {
                if self.members.set_profile(&member_id, profile.map(|profile| *profile)) {
                    self.topics_version = None;
                }
            }
            ModernRecord::Target(member_id, target) => self.members.set_target(&member_id, target),
            ModernRecord::Current(member_id, current) => self.members.set_current(&member_id, current),
            ModernRecord::Regex(pattern, resolved) => {
                match resolved {
                    Some((topics, _)) => self.regexes.insert(pattern, Resolution { topics, checked: None }),
                    None => self.regexes.remove(&pattern),
                };
                self.topics_version = None;
            }
            ModernRecord::ShareTopics(topics) => {
                self.share_topics = topics.unwrap_or_default();
                self.share_topics.sort_unstable_by_key(|topic| topic.id);
                self.has_unwritten_share_topics = false;
                self.measure_tables();
            }
        }
    }

    fn write(&mut self, record: ModernRecord, change: &mut Change<'_>) {
        change.records.push(record.clone());
        self.apply(record);
    }

    /// All records are applied: sessions begin now.
    pub(super) fn loaded(&mut self, change: &mut Change<'_>) {
        let mut topics = self.subscribed_topics(change.limits);
        if self.kind == Kind::Share {
            // Only a topic that the group has never seen is new. The hash also differs when another topic has changed.
            let is_unchanged = target::metadata_hash(&topics) == self.metadata_hash;
            let targets = self.members.iter().flat_map(|(_, member)| member.target.iter());
            let assigned: BTreeSet<_> = targets.map(|(topic_id, _)| *topic_id).collect();
            self.topics = topics.clone();
            self.topics.retain(|_, topic| is_unchanged || assigned.contains(&topic.id));
            self.list_new_topics(change);
            // Nothing is reserved yet.
            self.topics.clear();
            self.measure_tables();
        }
        self.fit_share_partitions(&mut topics, change.limits);
        self.topics = topics;
        self.measure_tables();
        for member_id in self.members.ids() {
            self.renew_session(&member_id, change);
            self.update_rebalance_deadline(&member_id, change.now);
        }
    }

    /// Removes the members whose session or rebalance has timed out, and writes what was deferred.
    pub(super) fn tick(&mut self, change: &mut Change<'_>) {
        self.list_new_topics(change);
        let now = change.now.monotonic;
        let expired = self.members.iter().filter(|(_, member)| member.deadline() <= now);
        let expired: Vec<_> = expired.map(|(id, member)| (Arc::clone(id), member.session_deadline <= now)).collect();
        for (member_id, is_session) in &expired {
            let timeout = if *is_session { "session" } else { "rebalance" };
            tracing::info!(group = &*self.id, member = &**member_id, "removed a member whose {timeout} timed out");
            self.remove_member(member_id, change);
        }
        if !expired.is_empty() {
            self.update_epoch(true, change);
        }
        if self.has_unwritten_share_topics {
            self.write(ModernRecord::ShareTopics(Some(self.share_topics.clone())), change);
        }
        // A tick visits every member, so a large group ticks less often.
        let earliest = now.after(Duration::from_millis(self.members.len() as u64 / 10));
        self.next_deadline = self.members.iter().map(|(_, member)| member.deadline().max(earliest)).min();
    }

    /// When [`ModernGroup::tick`] may next have something to do.
    pub(super) fn next_deadline(&self) -> Option<MonotonicMs> {
        self.next_deadline
    }

    fn renew_session(&mut self, member_id: &str, change: &Change<'_>) {
        let Some(member) = self.members.get(member_id) else { return };
        let timeout = match &member.profile.classic {
            Some(classic) => classic.session_timeout,
            None => change.limits.timing(&self.id, self.kind).session_timeout,
        };
        let deadline = change.now.monotonic.after(timeout);
        self.members.set_session_deadline(member_id, deadline);
        self.wake_by(deadline);
    }

    /// Starts a member's rebalance timeout, unless it is running.
    fn start_rebalance_timeout(&mut self, member_id: &str, now: Moment) {
        let Some(member) = self.members.get(member_id).filter(|member| member.rebalance_deadline.is_none()) else {
            return;
        };
        let deadline = now.monotonic.after(super::event::duration_of_ms(member.profile.rebalance_timeout_ms));
        self.members.set_rebalance_deadline(member_id, Some(deadline));
        self.wake_by(deadline);
    }

    /// The rebalance timeout runs while a member has partitions to revoke.
    fn update_rebalance_deadline(&mut self, member_id: &str, now: Moment) {
        if self.members.get(member_id).is_some_and(|member| !member.current.revoking.is_empty()) {
            self.start_rebalance_timeout(member_id, now);
        } else {
            self.members.set_rebalance_deadline(member_id, None);
        }
    }

    fn wake_by(&mut self, deadline: MonotonicMs) {
        self.next_deadline = Some(self.next_deadline.map_or(deadline, |next| next.min(deadline)));
    }

    /// Kafka's replay insists on this order of tombstones.
    fn remove_member(&mut self, member_id: &Arc<str>, change: &mut Change<'_>) {
        self.write(ModernRecord::Current(Arc::clone(member_id), None), change);
        self.write(ModernRecord::Target(Arc::clone(member_id), None), change);
        self.write(ModernRecord::Member(Arc::clone(member_id), None), change);
    }

    /// The records that delete the group, in the order on which Kafka's replay insists.
    pub(super) fn tombstones(&self) -> Vec<ModernRecord> {
        let ids = self.members.ids();
        let mut records: Vec<_> = ids.iter().map(|id| ModernRecord::Current(Arc::clone(id), None)).collect();
        records.extend(ids.iter().map(|id| ModernRecord::Target(Arc::clone(id), None)));
        records.push(ModernRecord::AssignmentEpoch(None));
        records.extend(ids.into_iter().map(|id| ModernRecord::Member(id, None)));
        records.extend(self.regexes.keys().map(|pattern| ModernRecord::Regex(Arc::clone(pattern), None)));
        records.push(match self.kind {
            Kind::Consumer => ModernRecord::LegacyTopics,
            Kind::Share => ModernRecord::ShareTopics(None),
        });
        records.push(ModernRecord::Epoch(None));
        records
    }

    /// The memory of the group and its members, without its committed offsets. Each of a member's three records repeats
    /// the group id, so the id is charged for them too.
    pub(super) fn memory_bytes(&self) -> usize {
        let members = self.members.bytes()
            + 3 * self.id.len() * self.members.len()
            + self.issued_ids.capacity() * size_of::<Uuid>();
        self.empty_bytes()
            + self.reserved_bytes
            + members
            + self.table_bytes
            + self.partition_bytes(self.partition_count)
    }

    /// The part of [`ModernGroup::memory_bytes`] that stays when all members have left.
    pub(super) fn empty_bytes(&self) -> usize {
        GROUP_BYTES + 2 * self.id.len() + self.share_topics.iter().map(ShareTopic::bytes).sum::<usize>()
    }

    /// The part of [`ModernGroup::memory_bytes`] for share partitions that have no state yet.
    pub(super) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Partitions are charged when they are subscribed to, so that a rebalance needs no more memory.
    fn partition_bytes(&self, subscribed: usize) -> usize {
        subscribed.max(self.members.partition_entries() / 2) * PARTITION_BYTES
    }

    fn measure_tables(&mut self) {
        let regexes = self.regexes.iter().map(|(pattern, resolution)| regex::bytes(pattern, &resolution.topics));
        let topics = self.topics.keys().map(|name| TOPIC_BYTES + name.len());
        self.table_bytes = regexes.chain(topics).sum();
        self.reserved_bytes = self.missing_state_bytes(self.topics.values());
        self.partition_count = self.topics.values().map(|topic| topic.partitions).sum();
    }
}
