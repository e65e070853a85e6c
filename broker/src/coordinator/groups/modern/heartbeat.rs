//! ConsumerGroupHeartbeat and ShareGroupHeartbeat: a member joins, stays or leaves.

use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;

use super::super::limits::{GROUP_SIZE_CEILING, GroupLimits};
use super::members::{Member, member_bytes};
use super::record::{Current, Kind, MemberState, ModernRecord, Partition, Profile, Subscription, assigned_in};
use super::regex::Resolved;
use super::{Change, ModernGroup, PARTITION_BYTES, TOPIC_BYTES};
use crate::coordinator::runtime::Growth;

/// The member epoch of a member that joins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The member epoch of a member that leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that leaves and will return.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The heartbeat interval of a member that waits for partitions, so that it gets them soon after they are free. It grows
/// by a millisecond for each member, which limits a group to about a thousand such heartbeats a second.
const WAITING_INTERVAL: Duration = Duration::from_millis(100);

/// A heartbeat whose fields are valid. A field that is `None` has not changed since the last one.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberHeartbeat {
    pub(crate) member_id: Arc<str>,
    pub(crate) epoch: i32,
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) rebalance_timeout_ms: Option<i32>,
    /// Sorted, without duplicates.
    pub(crate) topics: Option<Vec<Arc<str>>>,
    /// An empty expression removes the previous one.
    pub(crate) regex: Option<Arc<str>>,
    pub(crate) resolved: Option<Resolved>,
    pub(crate) assignor: Option<Arc<str>>,
    /// The partitions that the member owns, sorted.
    pub(crate) owned: Option<Vec<Partition>>,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeartbeatAnswer {
    pub(crate) member_id: Arc<str>,
    pub(crate) epoch: i32,
    pub(crate) interval: Duration,
    /// Sorted; `None` if the member already knows it.
    pub(crate) assignment: Option<Vec<Partition>>,
}

/// An error code with its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) error: ErrorCode,
    pub(crate) message: Option<String>,
}

impl Refusal {
    pub(crate) fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        Self { error, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(error: ErrorCode) -> Self {
        Self { error, message: None }
    }
}

impl MemberHeartbeat {
    /// Clients send every field when they join and after an error, and then expect their assignment.
    fn is_full(&self, kind: Kind) -> bool {
        let has_subscription = self.topics.is_some() || self.regex.is_some();
        has_subscription && (kind == Kind::Share || (self.rebalance_timeout_ms.is_some() && self.owned.is_some()))
    }

    fn profile(&self, old: Option<&Profile>) -> Profile {
        let old = old.cloned().unwrap_or_default();
        let mut subscription = old.subscription;
        if self.topics.is_some() || self.regex.is_some() {
            subscription = Arc::new(Subscription {
                topics: self.topics.as_ref().unwrap_or(&subscription.topics).clone(),
                regex: self.regex.clone().or_else(|| subscription.regex.clone()).filter(|regex| !regex.is_empty()),
            });
        }
        Profile {
            instance_id: self.instance_id.clone().or(old.instance_id),
            rack_id: self.rack_id.clone().or(old.rack_id),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            subscription,
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: self.assignor.clone().or(old.assignor),
            classic: None,
        }
    }
}

impl ModernGroup {
    /// Handles a heartbeat. A refusal changes no member.
    pub(in super::super) fn heartbeat(
        &mut self,
        heartbeat: &MemberHeartbeat,
        change: &mut Change<'_>,
    ) -> Result<HeartbeatAnswer, Refusal> {
        self.list_new_topics(change);
        if heartbeat.epoch < JOIN_EPOCH {
            return self.leave(heartbeat, change);
        }
        let member_id = &heartbeat.member_id;
        let known_as = match heartbeat.epoch {
            JOIN_EPOCH => self.predecessor(heartbeat)?,
            _ => Some(self.check_epoch(heartbeat).map(|()| Arc::clone(member_id))?),
        };
        let known = known_as.as_ref().and_then(|id| self.members.get(id));
        let before = known.map(|member| member.current.clone()).unwrap_or_default();
        // A member that joins declares everything again, so nothing of its predecessor's subscription remains.
        let profile = heartbeat.profile(known.filter(|_| heartbeat.epoch != JOIN_EPOCH).map(|member| &member.profile));
        let resolved =
            heartbeat.resolved.as_ref().filter(|one| profile.subscription.regex.as_ref() == Some(&one.pattern));
        self.check_room(member_id, known_as.as_ref(), &profile, change.limits)?;

        let mut has_changed = self.update_member(member_id, known_as.as_ref(), profile, change);
        has_changed |= resolved.is_some_and(|resolved| self.store_resolved(resolved, change));
        self.update_epoch(has_changed, change);
        self.update_target(change);
        self.reconcile(member_id, heartbeat.owned.as_deref(), has_changed, change);
        self.renew_session(member_id, change);

        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let is_news = heartbeat.is_full(self.kind)
            || heartbeat.epoch != before.epoch
            || !before.assigned_partitions().eq(member.current.assigned_partitions());
        Ok(HeartbeatAnswer {
            member_id: Arc::clone(member_id),
            epoch: member.current.epoch,
            interval: self.heartbeat_interval(member, has_changed, change.limits),
            assignment: is_news.then(|| member.current.assigned_partitions().collect()),
        })
    }

    fn heartbeat_interval(&self, member: &Member, has_changed: bool, limits: &GroupLimits) -> Duration {
        let interval = limits.timing(&self.id, self.kind).heartbeat_interval;
        let awaits_target = self.is_assigning() && (has_changed || member.current.assigned.is_empty());
        if awaits_target || member.current.state == MemberState::Unreleased {
            return interval.min(WAITING_INTERVAL + Duration::from_millis(self.members.len() as u64));
        }
        interval
    }

    /// The member whose place a joining member takes: itself if it joins again, or the last holder of its instance id.
    fn predecessor(&self, heartbeat: &MemberHeartbeat) -> Result<Option<Arc<str>>, Refusal> {
        let holder = heartbeat.instance_id.as_deref().and_then(|instance_id| self.members.id_of_instance(instance_id));
        let Some(holder) = holder.filter(|holder| **holder != heartbeat.member_id) else {
            return Ok(self.members.get(&heartbeat.member_id).map(|_| Arc::clone(&heartbeat.member_id)));
        };
        if self.members.get(&heartbeat.member_id).is_some() {
            return Err(Refusal::new(ErrorCode::FencedInstanceId, "The instance id belongs to another member."));
        }
        // A classic member does not announce that it leaves.
        let is_released =
            |member: &Member| member.current.epoch == STATIC_LEAVE_EPOCH || member.profile.classic.is_some();
        if self.members.get(holder).is_some_and(is_released) {
            return Ok(Some(Arc::clone(holder)));
        }
        let message = format!(
            "The instance id is in use by member {holder}. Stop that consumer, or wait for its session to expire."
        );
        Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message))
    }

    /// The member of this id, if the instance id is its own.
    pub(super) fn identify(&self, member_id: &str, instance_id: Option<&str>) -> Result<&Member, Refusal> {
        let unknown = || {
            Refusal::new(
                ErrorCode::UnknownMemberId,
                format!("Member {member_id} is not a member of group {}.", self.id),
            )
        };
        if let Some(instance_id) = instance_id
            && **self.members.id_of_instance(instance_id).ok_or_else(unknown)? != *member_id
        {
            return Err(Refusal::new(ErrorCode::FencedInstanceId, "The instance id belongs to another member."));
        }
        self.members.get(member_id).ok_or_else(unknown)
    }

    /// The previous epoch is accepted from a member that missed a response, unless it claims more than its assignment.
    fn check_epoch(&self, heartbeat: &MemberHeartbeat) -> Result<(), Refusal> {
        let current = &self.identify(&heartbeat.member_id, heartbeat.instance_id.as_deref())?.current;
        let is_assigned = |partition: &Partition| assigned_in(&current.assigned, *partition).is_some();
        let has_missed_response = || {
            heartbeat.epoch == current.previous_epoch
                && current.epoch != STATIC_LEAVE_EPOCH
                && (self.kind == Kind::Share
                    || heartbeat.owned.as_ref().is_some_and(|owned| owned.iter().all(is_assigned)))
        };
        if heartbeat.epoch == current.epoch || has_missed_response() {
            return Ok(());
        }
        let message = format!(
            "The member epoch is {}, but the coordinator expects {}. The member must abandon its partitions and rejoin.",
            heartbeat.epoch, current.epoch
        );
        Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
    }

    /// Checks the group's size limit and the memory budget for a new or changed member.
    pub(super) fn check_room(
        &self,
        member_id: &str,
        known_as: Option<&Arc<str>>,
        profile: &Profile,
        limits: &GroupLimits,
    ) -> Result<(), Refusal> {
        let known = known_as.and_then(|id| Some((id, &self.members.get(id)?.profile)));
        if known.is_some_and(|(id, old)| **id == *member_id && old == profile) {
            return Ok(());
        }
        let size_max = limits.membership(self.kind).size_max.min(GROUP_SIZE_CEILING);
        if known.is_none() && self.members.len() >= size_max {
            let message = format!("The group has reached its maximum size of {size_max} members.");
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let mut bytes = member_bytes(member_id, profile);
        if !self.members.has_subscription(&profile.subscription) {
            let names = profile.subscription.topics.iter().filter(|name| !self.topics.contains_key(*name));
            let topics = names.filter_map(|name| limits.cluster.topic(name));
            bytes += profile.subscription.bytes();
            bytes += topics.map(|topic| TOPIC_BYTES + topic.partitions * PARTITION_BYTES).sum::<usize>();
        }
        if self.kind == Kind::Share && known.is_none_or(|(_, old)| old.subscription != profile.subscription) {
            bytes += profile.subscription.topics.len() * PARTITION_BYTES;
            if !self.admits_share_topics(&profile.subscription.topics, limits) {
                return Err(out_of_memory(limits));
            }
        }
        let fits = match known {
            Some((id, old)) => {
                let growth = bytes.saturating_sub(member_bytes(id, old));
                limits.memory.admits(Growth::Replacement, growth, "a larger subscription")
            }
            None => limits.memory.admits(Growth::Member, bytes + 3 * self.id.len(), "a new group member"),
        };
        if fits { Ok(()) } else { Err(out_of_memory(limits)) }
    }

    /// Adds or updates a member, which inherits the partitions of the one that it was `known_as`. Returns whether the
    /// group needs a new target assignment.
    pub(super) fn update_member(
        &mut self,
        member_id: &Arc<str>,
        known_as: Option<&Arc<str>>,
        profile: Profile,
        change: &mut Change<'_>,
    ) -> bool {
        let assignor = self.assignor(change.limits);
        let known = known_as.and_then(|id| Some((id, self.members.get(id)?)));
        let has_resubscribed = known.is_none_or(|(_, member)| member.profile.subscription != profile.subscription);
        let mut inherited = None;
        match known {
            None => tracing::info!(group = &*self.id, member = &**member_id, "member joined"),
            Some((id, member)) if id == member_id && member.profile == profile => return false,
            Some((id, _)) if id == member_id => {}
            Some((id, member)) => {
                tracing::info!(group = &*self.id, member = &**member_id, replaces = &**id, "static member rejoined");
                let current = Current { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..member.current.clone() };
                inherited = Some((Arc::clone(&member.target), current));
                self.remove_member(id, change);
            }
        }
        self.write(ModernRecord::Member(Arc::clone(member_id), Some(Box::new(profile))), change);
        if let Some((target, current)) = inherited {
            self.write(ModernRecord::Target(Arc::clone(member_id), Some(target)), change);
            self.write(ModernRecord::Current(Arc::clone(member_id), Some(current)), change);
        }
        has_resubscribed || assignor != self.assignor(change.limits)
    }

    fn leave(&mut self, heartbeat: &MemberHeartbeat, change: &mut Change<'_>) -> Result<HeartbeatAnswer, Refusal> {
        let member_id = Arc::clone(&heartbeat.member_id);
        let member = self.identify(&member_id, heartbeat.instance_id.as_deref())?;
        if heartbeat.epoch == STATIC_LEAVE_EPOCH {
            tracing::info!(group = &*self.id, member = &*member_id, "static member left temporarily");
            // Its successor starts again from epoch 0, and may commit these partitions in any of its epochs.
            let assigned = member.current.assigned_partitions().map(|partition| (partition, 0)).collect();
            let previous_epoch = member.current.previous_epoch;
            let current = Current { epoch: STATIC_LEAVE_EPOCH, previous_epoch, assigned, ..Current::default() };
            self.write(ModernRecord::Current(Arc::clone(&member_id), Some(current)), change);
            self.update_rebalance_deadline(&member_id, change.now);
        } else {
            tracing::info!(group = &*self.id, member = &*member_id, "member left");
            self.remove_member(&member_id, change);
            self.update_epoch(true, change);
        }
        Ok(HeartbeatAnswer { member_id, epoch: heartbeat.epoch, interval: Duration::ZERO, assignment: None })
    }
}

/// The refusal of a group or member that does not fit into the memory budget.
pub(in super::super) fn out_of_memory(limits: &GroupLimits) -> Refusal {
    Refusal::new(ErrorCode::GroupMaxSizeReached, limits.memory.shortage())
}
