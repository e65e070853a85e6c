//! Routes requests to consumer groups and share groups, creates those groups, and changes a group's type.

use std::sync::Arc;

use pillion_wire::ErrorCode;
use uuid::Uuid;

use super::super::action::{Action, Answer, JoinAnswer};
use super::super::any_group::AnyGroup;
use super::super::event::{Join, WaiterId};
use super::super::group::{Group, Turn};
use super::super::limits::{GROUPS_PER_SHARD_MAX, TEXT_BYTES_MAX};
use super::super::modern::heartbeat::{HeartbeatAnswer, JOIN_EPOCH, MemberHeartbeat, Refusal, out_of_memory};
use super::super::modern::record::Kind;
use super::super::modern::share_topics::{ShareTopicStatus, ShareTopicsChange};
use super::super::modern::{Change, ModernGroup};
use super::super::moment::Moment;
use super::super::record::{GroupMetadata, GroupRecord};
use super::GroupShard;
use crate::coordinator::runtime::Growth;

/// What the share coordinator needs to know of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShareGroupStatus {
    pub(crate) is_empty: bool,
    pub(crate) epoch: i32,
}

impl GroupShard {
    /// ConsumerGroupHeartbeat and ShareGroupHeartbeat.
    pub(crate) fn member_heartbeat(
        &mut self,
        (group_id, kind): (&Arc<str>, Kind),
        heartbeat: &MemberHeartbeat,
        waiter: WaiterId,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let handle = |group: &mut ModernGroup, change: &mut Change<'_>| group.heartbeat(heartbeat, change);
        let existing = self.group(group_id);
        let may_create = existing.is_none_or(|group| kind == Kind::Consumer && group.classic().is_some());
        let result: Result<HeartbeatAnswer, Refusal> = match existing {
            Some(group) if group.is_dead() => Err(ErrorCode::CoordinatorNotAvailable.into()),
            Some(group) if group.modern(kind).is_some() => {
                self.with_modern(group_id, now, actions, handle).unwrap_or(Err(ErrorCode::GroupIdNotFound.into()))
            }
            _ if may_create && heartbeat.epoch == JOIN_EPOCH => self.create(group_id, kind, now, actions, handle),
            // A client rejoins after this error, and stops after GROUP_ID_NOT_FOUND.
            _ if may_create && self.limits.follows_restore => Err(ErrorCode::UnknownMemberId.into()),
            _ => Err(self.not_found(group_id, kind)),
        };
        self.held.answer(waiter, Answer::Heartbeat(result), actions);
    }

    /// ConsumerGroupDescribe and ShareGroupDescribe, for one group.
    pub(crate) fn describe_modern(&mut self, group_id: &str, kind: Kind, waiter: WaiterId, actions: &mut Vec<Action>) {
        let group = self.group(group_id).filter(|group| !group.is_dead()).and_then(|group| group.modern(kind));
        let result = group.map(|group| group.describe(&self.limits)).ok_or_else(|| self.not_found(group_id, kind));
        self.held.answer(waiter, Answer::Description(result), actions);
    }

    /// The regular expression that must be resolved before a heartbeat is handled, if any.
    pub(crate) fn unresolved_regex(
        &self,
        group_id: &str,
        heartbeat: &MemberHeartbeat,
        now: Moment,
    ) -> Option<Arc<str>> {
        let group = self.group(group_id).and_then(|group| group.modern(Kind::Consumer));
        let pattern = heartbeat.regex.as_ref().or_else(|| group?.regex_of(&heartbeat.member_id))?;
        let is_resolved = group.is_some_and(|group| group.is_resolved(pattern, &self.limits, now));
        (heartbeat.epoch >= JOIN_EPOCH && !pattern.is_empty() && !is_resolved).then(|| Arc::clone(pattern))
    }

    /// Checks the member id and epoch of an OffsetFetch request.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, or the error for a stale epoch.
    pub(crate) fn check_fetch(&self, group_id: &str, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let group = self.group(group_id).and_then(|group| group.modern(Kind::Consumer));
        group.map_or(Ok(()), |group| group.check_fetch(member_id, epoch))
    }

    /// `None` if there is no group of this id.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND for a group of another type.
    pub(crate) fn share_group(&self, group_id: &str) -> Result<Option<ShareGroupStatus>, ErrorCode> {
        let Some(group) = self.group(group_id).filter(|group| !group.is_dead()) else { return Ok(None) };
        let group = group.modern(Kind::Share).ok_or(ErrorCode::GroupIdNotFound)?;
        Ok(Some(ShareGroupStatus { is_empty: group.member_count() == 0, epoch: group.epoch() }))
    }

    /// What a share group knows of a topic; `None` if there is no such group.
    pub(crate) fn share_topic(&self, group_id: &str, (id, name): (Uuid, &str)) -> Option<ShareTopicStatus> {
        Some(self.live_share_group(group_id)?.share_topic(id, name))
    }

    /// The topics that a share group has started.
    pub(crate) fn share_topic_ids(&self, group_id: &str) -> Vec<Uuid> {
        self.live_share_group(group_id).map(|group| group.share_topic_ids(&self.limits)).unwrap_or_default()
    }

    /// The topics that a share group subscribes to and has not started.
    pub(crate) fn unstarted_share_topics(&self, group_id: &str) -> Vec<Uuid> {
        self.live_share_group(group_id).map(ModernGroup::unstarted_share_topics).unwrap_or_default()
    }

    fn live_share_group(&self, group_id: &str) -> Option<&ModernGroup> {
        self.group(group_id).filter(|group| !group.is_dead())?.modern(Kind::Share)
    }

    /// Changes the list of a share group's partitions that have state.
    pub(crate) fn change_share_topics(
        &mut self,
        group_id: &Arc<str>,
        request: ShareTopicsChange,
        waiter: WaiterId,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let result = match self.group(group_id) {
            Some(group) if group.is_dead() => Err(ErrorCode::CoordinatorNotAvailable),
            Some(group) if group.modern(Kind::Share).is_some() => self
                .with_modern(group_id, now, actions, |group, change| group.change_share_topics(request, change))
                .unwrap_or(Err(ErrorCode::GroupIdNotFound)),
            None if group_id.is_empty() || group_id.len() > TEXT_BYTES_MAX => Err(ErrorCode::InvalidGroupId),
            None if matches!(request, ShareTopicsChange::Create) => {
                let created = self.create(group_id, Kind::Share, now, actions, |group, change| {
                    group.write_empty(change);
                    Ok(group.change_share_topics(request, change)?)
                });
                created.map_err(|refusal| refusal.error)
            }
            _ => Err(ErrorCode::GroupIdNotFound),
        };
        self.held.answer(waiter, Answer::ShareTopics(result), actions);
    }

    /// JoinGroup for a group that is not classic. An empty consumer group becomes a classic one.
    pub(super) fn join_modern(&mut self, group_id: &Arc<str>, join: &Join, now: Moment, actions: &mut Vec<Action>) {
        let Some(group) = self.group(group_id) else { return };
        let refusal = |error| Some(JoinAnswer::refusal(&join.member_id, error));
        let answer = match group.modern(Kind::Consumer) {
            _ if group.is_dead() => refusal(ErrorCode::CoordinatorNotAvailable),
            None => refusal(ErrorCode::InconsistentGroupProtocol),
            Some(group) if group.member_count() > 0 => {
                self.with_modern(group_id, now, actions, |group, change| group.classic_join(join, change))
            }
            Some(_) if !join.member_id.is_empty() => refusal(ErrorCode::UnknownMemberId),
            Some(_) => {
                let empty = GroupMetadata {
                    protocol_type: Arc::from("consumer"),
                    generation: 0,
                    protocol_name: None,
                    leader: None,
                    state_since_ms: Some(now.wall_ms),
                    members: Vec::new(),
                };
                self.convert_to_classic(group_id, Vec::new(), empty, now, actions);
                return self.with_group(group_id, now, actions, |group, turn| group.join(join, turn));
            }
        };
        if let Some(answer) = answer {
            self.held.answer(join.waiter, Answer::Join(answer), actions);
        }
    }

    /// Lets a consumer group or share group handle an event, and issues its records as one batch. `None` if there is no
    /// such group.
    pub(super) fn with_modern<T>(
        &mut self,
        group_id: &Arc<str>,
        now: Moment,
        actions: &mut Vec<Action>,
        handle: impl FnOnce(&mut ModernGroup, &mut Change<'_>) -> T,
    ) -> Option<T> {
        let AnyGroup::Modern(group) = &mut self.groups.get_mut(group_id)?.group else { return None };
        let mut change = Change { limits: &self.limits, now, records: Vec::new() };
        let result = handle(group, &mut change);
        let records: Vec<_> = GroupRecord::modern(group_id, group.kind(), change.records).collect();
        match records.first().and_then(|_| group.downgraded(&self.limits, now.wall_ms)) {
            Some(metadata) => self.convert_to_classic(group_id, records, metadata, now, actions),
            None => self.held.write(group_id, records, actions),
        }
        self.reschedule(group_id);
        Some(result)
    }

    /// Replaces a consumer group, in one batch with the `records` that led to that.
    fn convert_to_classic(
        &mut self,
        group_id: &Arc<str>,
        mut records: Vec<GroupRecord>,
        metadata: GroupMetadata,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        tracing::info!(
            group = &**group_id,
            members = metadata.members.len(),
            "converted a consumer group to a classic group"
        );
        records.extend(self.group(group_id).into_iter().flat_map(|group| group.tombstones(group_id)));
        records.push(GroupRecord::Metadata { group_id: Arc::clone(group_id), metadata: Some(metadata.clone()) });
        self.held.write(group_id, records, actions);
        self.add_group(Group::from_metadata(Arc::clone(group_id), metadata, now), group_id);
        self.with_group(group_id, now, actions, Group::loaded);
    }

    /// Creates a group, in place of the classic group of that id if there is one, and lets it handle its first event. If
    /// that is refused, nothing changes.
    fn create<T>(
        &mut self,
        group_id: &Arc<str>,
        kind: Kind,
        now: Moment,
        actions: &mut Vec<Action>,
        handle: impl FnOnce(&mut ModernGroup, &mut Change<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let classic = self.group(group_id).and_then(AnyGroup::classic);
        if classic.is_none() && self.groups.len() >= GROUPS_PER_SHARD_MAX {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        let mut change = Change { limits: &self.limits, now, records: Vec::new() };
        let mut group = match classic {
            Some(classic) => ModernGroup::upgraded(group_id, classic, &mut change).map_err(|reason| {
                let message = format!("Cannot upgrade classic group {group_id} to consumer group because {reason}.");
                Refusal::new(ErrorCode::GroupIdNotFound, message)
            })?,
            None => ModernGroup::new(Arc::clone(group_id), kind),
        };
        let result = handle(&mut group, &mut change)?;
        let (growth, before) = classic.map_or((Growth::New, 0), |classic| (Growth::Member, classic.memory_bytes()));
        if !self.limits.memory.admits(growth, group.memory_bytes().saturating_sub(before), "a new group") {
            return Err(out_of_memory(&self.limits));
        }
        let mut records = self.group(group_id).map_or_else(Vec::new, |classic| classic.tombstones(group_id));
        records.extend(GroupRecord::modern(group_id, kind, change.records));
        if let Some(AnyGroup::Classic(classic)) = self.groups.get_mut(group_id).map(|scheduled| &mut scheduled.group) {
            tracing::info!(
                group = &**group_id,
                members = classic.member_count(),
                "converted a classic group to a consumer group"
            );
            classic.unload(ErrorCode::RebalanceInProgress, &mut Turn { limits: &self.limits, now, actions });
        }
        self.held.write(group_id, records, actions);
        self.add_group(group, group_id);
        self.reschedule(group_id);
        Ok(result)
    }

    fn not_found(&self, group_id: &str, kind: Kind) -> Refusal {
        let name = super::super::description::GroupType::from(kind).name();
        let message = match self.group(group_id).filter(|group| !group.is_dead()) {
            Some(_) => format!("Group {group_id} is not a {name} group."),
            None => format!("Group {group_id} not found."),
        };
        Refusal::new(ErrorCode::GroupIdNotFound, message)
    }
}
