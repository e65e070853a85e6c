//! OffsetCommit and TxnOffsetCommit: checked against the group now; visible once durable, or once their transaction is
//! committed.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::super::action::{Action, Answer, Persist, Then};
use super::super::any_group::AnyGroup;
use super::super::event::{Commit, PartitionOffset, WaiterId};
use super::super::group::{Group, GroupState};
use super::super::limits::{GROUPS_PER_SHARD_MAX, TEXT_BYTES_MAX};
use super::super::modern::record::ModernRecord;
use super::super::moment::Moment;
use super::super::offsets::{TOPIC_BYTES, offset_bytes};
use super::super::pending_offsets::{PENDING_TOPIC_BYTES, pending_bytes};
use super::super::record::{CommittedOffset, GroupRecord};
use super::GroupShard;
use crate::accounting::Charge;
use crate::coordinator::runtime::Growth;

impl GroupShard {
    /// Answers each partition with NONE once its offset is durable, OFFSET_METADATA_TOO_LARGE, or, all alike, why
    /// the sender may not commit. Of a partition that is named again the last offset is committed, as Kafka does, and it
    /// alone is written: a record has the group's whole name in it. If the memory budget has no room, the offsets that
    /// need more memory get INVALID_COMMIT_OFFSET_SIZE and the others are committed.
    pub(crate) fn commit(&mut self, group_id: &Arc<str>, mut commit: Commit, now: Moment, actions: &mut Vec<Action>) {
        for offset in &mut commit.offsets {
            offset.committed.commit_timestamp_ms = now.wall_ms;
        }
        let accepted = self.accept_commit(group_id, &commit, now);
        self.store_commit(group_id, commit, accepted, now, actions);
    }

    /// Commits those of `offsets` for which the group has none or a lower one, on the broker's own behalf and so whatever
    /// its members are. A replaced offset keeps its metadata and its times, from which the group's activity is judged.
    pub(crate) fn advance_offsets(
        &mut self,
        group_id: &Arc<str>,
        waiter: WaiterId,
        mut offsets: Vec<PartitionOffset>,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let exists = self.group(group_id).is_some_and(|group| !group.is_dead());
        offsets.retain_mut(|PartitionOffset { topic, partition, committed }| {
            let Some(current) = self.offsets.get(group_id, topic, *partition) else {
                committed.commit_timestamp_ms = now.wall_ms;
                return exists;
            };
            *committed =
                CommittedOffset { offset: committed.offset, leader_epoch: committed.leader_epoch, ..current.clone() };
            // This commit would be later in the log than the consumer's own, and would undo it.
            let is_changing =
                self.offsets.is_append_under_way(group_id) || self.offsets.is_pending(group_id, topic, *partition);
            exists && !is_changing && current.offset < committed.offset
        });
        let commit = Commit {
            waiter,
            member_id: Arc::default(),
            group_instance_id: None,
            generation: -1,
            producer: None,
            knows_group_id_not_found: false,
            offsets,
        };
        self.store_commit(group_id, commit, Ok(()), now, actions);
    }

    fn store_commit(
        &mut self,
        group_id: &Arc<str>,
        commit: Commit,
        accepted: Result<(), ErrorCode>,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let pending = match accepted.and_then(|()| self.reserve_pending(group_id, &commit)) {
            Ok(pending) => pending,
            Err(error) => {
                let results = vec![error; commit.offsets.len()];
                return actions.push(Action::Answer(commit.waiter, Answer::Commit(results)));
            }
        };
        let stored = self.reserve_stored(group_id, &commit);
        let mut records = Vec::with_capacity(commit.offsets.len());
        let mut results = Vec::with_capacity(commit.offsets.len());
        let mut places = HashMap::with_capacity(commit.offsets.len());
        for offset in commit.offsets {
            if is_too_long(&offset.committed.metadata, self.limits.offset_metadata_max) {
                results.push(ErrorCode::OffsetMetadataTooLarge);
                continue;
            }
            if stored.is_none() && self.growth_of(group_id, &offset) > 0 {
                results.push(ErrorCode::InvalidCommitOffsetSize);
                continue;
            }
            results.push(ErrorCode::None);
            let place = places.entry((Arc::clone(&offset.topic), offset.partition));
            let record = GroupRecord::Offset {
                group_id: Arc::clone(group_id),
                topic: offset.topic,
                partition: offset.partition,
                committed: Some(offset.committed),
            };
            match place {
                Entry::Vacant(place) => {
                    place.insert(records.len());
                    records.push(record);
                }
                Entry::Occupied(place) => records[*place.get()] = record,
            }
        }
        if records.is_empty() {
            actions.push(Action::Answer(commit.waiter, Answer::Commit(results)));
            return;
        }
        if !self.groups.contains_key(group_id) {
            // A consumer without membership: its group holds nothing but offsets.
            self.add_group(Group::new(Arc::clone(group_id), now), group_id);
        }
        self.offsets.append_begun(group_id);
        if let Some(producer) = commit.producer {
            self.producers_under_way.begun(producer.id);
        }
        let then = Then::Commit { waiter: commit.waiter, results };
        let _reserved = [stored.unwrap_or_default(), pending];
        let persist = Persist { producer: commit.producer, _reserved, ..Persist::new(group_id, records, then) };
        actions.push(Action::Persist(persist));
    }

    /// The memory that an offset needs beyond the one it replaces.
    fn growth_of(&self, group_id: &str, offset: &PartitionOffset) -> usize {
        let replaced = self.offsets.get(group_id, &offset.topic, offset.partition);
        let before = replaced.map_or(0, |replaced| offset_bytes(group_id, &offset.topic, replaced));
        offset_bytes(group_id, &offset.topic, &offset.committed).saturating_sub(before)
    }

    /// The offsets of a commit whose metadata is not too long.
    fn valid_offsets<'a>(&self, commit: &'a Commit) -> impl Iterator<Item = &'a PartitionOffset> + use<'a> {
        let limit = self.limits.offset_metadata_max;
        commit.offsets.iter().filter(move |offset| !is_too_long(&offset.committed.metadata, limit))
    }

    /// Reserves the memory by which a commit grows its group; `None` if there is no room for it.
    fn reserve_stored(&self, group_id: &str, commit: &Commit) -> Option<Charge> {
        let (mut bytes, mut new_topics) = (0, HashSet::new());
        for offset in self.valid_offsets(commit) {
            bytes += self.growth_of(group_id, offset);
            if !self.offsets.has_topic(group_id, &offset.topic) && new_topics.insert(&offset.topic) {
                bytes += TOPIC_BYTES;
            }
        }
        let memory = &self.limits.memory;
        let fits = if self.groups.contains_key(group_id) {
            memory.admits(Growth::Addition, bytes, "new committed offsets")
        } else {
            memory.admits(Growth::New, bytes + Group::empty_bytes(group_id), "a new group")
        };
        fits.then(|| memory.groups.charge(bytes))
    }

    /// Reserves the memory of a commit's offsets while their transaction is open. The error is one that clients retry,
    /// because other transactions free that memory when they end.
    fn reserve_pending(&self, group_id: &str, commit: &Commit) -> Result<Charge, ErrorCode> {
        if commit.producer.is_none() {
            return Ok(Charge::default());
        }
        let topics: HashSet<_> = self.valid_offsets(commit).map(|offset| &offset.topic).collect();
        let offsets =
            self.valid_offsets(commit).map(|offset| pending_bytes(group_id, &offset.topic, &offset.committed));
        let (bytes, memory) = (topics.len() * PENDING_TOPIC_BYTES + offsets.sum::<usize>(), &self.limits.memory);
        let fits = memory.admits(Growth::Transaction, bytes, "offsets in a transaction");
        fits.then(|| memory.transactions.charge(bytes)).ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    fn accept_commit(&mut self, group_id: &Arc<str>, commit: &Commit, now: Moment) -> Result<(), ErrorCode> {
        if group_id.len() > TEXT_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        let is_full = self.groups.len() >= GROUPS_PER_SHARD_MAX;
        let Some(scheduled) = self.groups.get_mut(group_id) else {
            return match commit.generation {
                ..0 if is_full => Err(ErrorCode::CoordinatorNotAvailable),
                ..0 => Ok(()),
                _ if commit.knows_group_id_not_found && !self.limits.follows_restore => Err(ErrorCode::GroupIdNotFound),
                _ if commit.producer.is_some() => Err(ErrorCode::IllegalGeneration),
                // Kafka answers ILLEGAL_GENERATION, after which librdkafka commits again without a generation. That is accepted,
                // and skips records if the group was lost in a restore.
                _ => Err(ErrorCode::UnknownMemberId),
            };
        };
        let group = match &mut scheduled.group {
            AnyGroup::Classic(group) => group,
            AnyGroup::Modern(group) => return group.check_commit(commit),
        };
        group.check_commit(commit)?;
        let keeps_session = matches!(group.state(), GroupState::Stable | GroupState::PreparingRebalance);
        if keeps_session && commit.producer.is_none() {
            group.heard_from(&commit.member_id, now);
        }
        Ok(())
    }

    /// Applies durable records, the first of which is at `base_offset` of the log: offsets become visible.
    pub(super) fn apply_records(&mut self, records: Vec<GroupRecord>, base_offset: i64) {
        for (record_offset, record) in (base_offset..).zip(records) {
            match record {
                GroupRecord::Offset { group_id, topic, partition, committed } => {
                    self.offsets.apply((group_id, topic, partition), committed, record_offset);
                }
                GroupRecord::Metadata { group_id, metadata: None }
                | GroupRecord::Modern { group_id, record: ModernRecord::Epoch(None), .. } => {
                    self.remove_group(&group_id)
                }
                GroupRecord::Metadata { metadata: Some(_), .. } | GroupRecord::Modern { .. } => {}
            }
        }
    }

    /// Applies durable records of a producer's transaction: they are pending until it ends, which it may have.
    pub(super) fn apply_pending_records(&mut self, records: Vec<GroupRecord>, base_offset: i64, producer_id: i64) {
        for (record_offset, record) in (base_offset..).zip(records) {
            if let GroupRecord::Offset { group_id, topic, partition, committed } = record {
                self.offsets.apply_pending(producer_id, (group_id, topic, partition), committed, record_offset);
            }
        }
        if let Some(end) = self.producers_under_way.ended(producer_id, Some(base_offset)) {
            self.offsets.transaction_ended(producer_id, end);
        }
    }
}

/// Kafka counts UTF-16 units; a text has at most as many of those as bytes. Whatever the limit, the record's length
/// field must hold the bytes.
fn is_too_long(text: &str, limit: usize) -> bool {
    text.len() > i16::MAX as usize || (text.len() > limit && text.encode_utf16().count() > limit)
}
