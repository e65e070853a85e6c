//! Classic members of a consumer group, during a migration.
//!
//! JoinGroup is such a member's heartbeat, and SyncGroup fetches the assignment. Heartbeat tells the member to rejoin when
//! it has a step to take. Its generation is its member epoch, and it is never the leader.

use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::codec::encode_versioned;
use pillion_wire::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use pillion_wire::{ErrorCode, Message, Reader};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use super::super::action::{JoinAnswer, SyncAnswer};
use super::super::event::{Heartbeat, Join, LeavingMember, MemberProtocol, Sync};
use super::super::limits::{GroupLimits, TEXT_BYTES_MAX};
use super::members::Member;
use super::record::{ClassicProfile, MemberState, Partition, Profile, Subscription, assigned_in, by_topic, sorted};
use super::{Change, ModernGroup};

pub(super) const PROTOCOL_TYPE: &str = "consumer";

/// The issued member ids that a group remembers. A client whose id has been forgotten asks for another.
const ISSUED_IDS_MAX: usize = 1_024;

/// Reads a subscription or an assignment with its version. A newer version only appends fields.
pub(super) fn parse<M: Message>(bytes: &Bytes) -> Option<(i16, M)> {
    let mut reader = Reader::for_request(bytes);
    let version = reader.get_i16().ok()?.min(*M::VERSIONS.end());
    Some((version, M::read(&mut reader, version).ok()?))
}

/// The subscription of a member's preferred protocol, if it is valid and fits into a record.
pub(super) fn subscription_of(protocols: &[MemberProtocol]) -> Option<(i16, ConsumerProtocolSubscription)> {
    parse(&protocols.first()?.metadata).filter(|(_, subscription): &(_, ConsumerProtocolSubscription)| {
        subscription.topics.iter().chain(&subscription.rack_id).all(|text| text.len() <= TEXT_BYTES_MAX)
    })
}

/// The parts of a profile that come from a subscription.
pub(super) fn subscribed_profile(subscription: &ConsumerProtocolSubscription) -> Profile {
    let topics = sorted(subscription.topics.iter().map(|name| Arc::from(name.as_str())));
    Profile {
        rack_id: subscription.rack_id.as_deref().filter(|rack_id| !rack_id.is_empty()).map(Arc::from),
        subscription: Arc::new(Subscription { topics, regex: None }),
        ..Profile::default()
    }
}

/// The partitions that exist, sorted.
pub(super) fn existing_partitions(topics: &[TopicPartition], limits: &GroupLimits) -> Vec<Partition> {
    let known = topics.iter().filter_map(|topic| Some((limits.cluster.topic(&topic.topic)?, &topic.partitions)));
    sorted(known.flat_map(|(topic, indexes)| {
        let exists = move |index: &&i32| usize::try_from(**index).is_ok_and(|index| index < topic.partitions);
        indexes.iter().filter(exists).map(move |index| (topic.id, *index))
    }))
}

/// A classic member's assignment, in the version of its subscription.
pub(super) fn assignment_bytes(member: &Member, limits: &GroupLimits) -> Bytes {
    let protocols = member.profile.classic.as_ref().map_or(&[][..], |classic| &classic.protocols);
    let version = subscription_of(protocols).map_or(0, |(version, _)| version);
    let named =
        |(id, partitions)| Some(TopicPartition { topic: limits.cluster.topic_name(id)?.to_string(), partitions });
    let assigned_partitions = by_topic(member.current.assigned_partitions()).into_iter().filter_map(named).collect();
    encode_versioned(&ConsumerProtocolAssignment { assigned_partitions, user_data: None }, version).unwrap_or_default()
}

impl ModernGroup {
    pub(in super::super) fn classic_join(&mut self, join: &Join, change: &mut Change<'_>) -> JoinAnswer {
        let prefix = join.group_instance_id.as_ref().unwrap_or(&join.client_id);
        let member_id = match &*join.member_id {
            "" => Arc::from(format!("{prefix}-{}", join.fresh_id)),
            _ => Arc::clone(&join.member_id),
        };
        match self.admit_classic(&member_id, join, change) {
            Ok(generation) => JoinAnswer {
                generation,
                protocol_type: Some(Arc::from(PROTOCOL_TYPE)),
                protocol_name: join.protocols.first().map(|protocol| Arc::clone(&protocol.name)),
                ..JoinAnswer::refusal(&member_id, ErrorCode::None)
            },
            Err(error @ ErrorCode::MemberIdRequired) => JoinAnswer::refusal(&member_id, error),
            Err(error) => JoinAnswer::refusal(&join.member_id, error),
        }
    }

    fn admit_classic(&mut self, member_id: &Arc<str>, join: &Join, change: &mut Change<'_>) -> Result<i32, ErrorCode> {
        let is_compatible =
            *join.protocol_type == *PROTOCOL_TYPE && join.protocols.iter().any(|one| self.members.all_offer(&one.name));
        let (_, subscription) =
            subscription_of(&join.protocols).filter(|_| is_compatible).ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let claims_partitions = subscription.owned_partitions.iter().any(|topic| !topic.partitions.is_empty());
        let known_as = self.classic_predecessor(member_id, join, claims_partitions)?;
        // The bytes are copied, so that the member does not keep the request's frame in memory.
        let copy =
            |one: &MemberProtocol| MemberProtocol { metadata: Bytes::copy_from_slice(&one.metadata), ..one.clone() };
        let protocols = join.protocols.iter().map(copy).collect();
        let profile = Profile {
            instance_id: join.group_instance_id.clone(),
            client_id: Arc::clone(&join.client_id),
            client_host: Arc::clone(&join.client_host),
            rebalance_timeout_ms: super::super::record_codec::timeout_ms(join.rebalance_timeout()),
            classic: Some(ClassicProfile { session_timeout: join.session_timeout(), protocols }),
            ..subscribed_profile(&subscription)
        };
        self.check_room(member_id, known_as.as_ref(), &profile, change.limits).map_err(|refusal| refusal.error)?;
        let has_changed = self.update_member(member_id, known_as.as_ref(), profile, change);
        self.update_epoch(has_changed, change);
        self.update_target(change);
        let owned = existing_partitions(&subscription.owned_partitions, change.limits);
        self.reconcile(member_id, Some(&owned), has_changed, change);
        self.renew_session(member_id, change);
        // The member must sync in time.
        self.members.set_rebalance_deadline(member_id, None);
        self.start_rebalance_timeout(member_id, change.now);
        self.members.get(member_id).map(|member| member.current.epoch).ok_or(ErrorCode::UnknownMemberId)
    }

    /// The member whose place a classic join takes, if any.
    ///
    /// A removed member that still claims partitions must learn that it has lost them, or it would commit them in its new
    /// generation. Some clients keep their claim under a new id, so those ids are remembered and let in.
    fn classic_predecessor(
        &mut self,
        member_id: &Arc<str>,
        join: &Join,
        claims_partitions: bool,
    ) -> Result<Option<Arc<str>>, ErrorCode> {
        match (join.group_instance_id.as_deref(), join.member_id.is_empty()) {
            (Some(instance_id), true) => Ok(self.members.id_of_instance(instance_id).cloned()),
            (None, true) if join.requires_known_member_id => {
                if claims_partitions {
                    self.issued_ids.truncate(ISSUED_IDS_MAX - 1);
                    self.issued_ids.push_front(join.fresh_id);
                }
                Err(ErrorCode::MemberIdRequired)
            }
            (None, true) => Ok(None),
            (None, false) if self.members.get(member_id).is_none() => {
                let random = member_id.len().checked_sub(Hyphenated::LENGTH).and_then(|start| member_id.get(start..));
                let random = random.and_then(|text| Uuid::try_parse(text).ok());
                let place = self.issued_ids.iter().position(|issued| Some(*issued) == random);
                let was_issued = place.and_then(|place| self.issued_ids.remove(place)).is_some();
                if claims_partitions && !was_issued { Err(ErrorCode::UnknownMemberId) } else { Ok(None) }
            }
            (instance_id, false) => {
                self.identify(member_id, instance_id).map_err(|refusal| refusal.error)?;
                Ok(Some(Arc::clone(member_id)))
            }
        }
    }

    pub(in super::super) fn classic_sync(&mut self, sync: &Sync, change: &Change<'_>) -> Result<SyncAnswer, ErrorCode> {
        let member = self.classic_member(&sync.member_id, sync.group_instance_id.as_deref(), sync.generation)?;
        let protocol_name = member.profile.classic.as_ref().and_then(|classic| classic.protocols.first());
        let protocol_name = protocol_name.map(|protocol| Arc::clone(&protocol.name));
        if sync.protocol_type.as_deref().is_some_and(|protocol_type| protocol_type != PROTOCOL_TYPE)
            || (sync.protocol_name.is_some() && sync.protocol_name != protocol_name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // A member with partitions to revoke keeps its old epoch, and needs its assignment to know which they are.
        if member.current.epoch != self.assignment_epoch && member.current.state != MemberState::Unrevoked {
            self.start_rebalance_timeout(&sync.member_id, change.now);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let assignment = assignment_bytes(member, change.limits);
        self.members.set_rebalance_deadline(&sync.member_id, None);
        self.renew_session(&sync.member_id, change);
        Ok(SyncAnswer {
            error: ErrorCode::None,
            protocol_type: Some(Arc::from(PROTOCOL_TYPE)),
            protocol_name,
            assignment,
        })
    }

    /// Writes nothing, so it can be answered at once.
    pub(in super::super) fn classic_heartbeat(&mut self, heartbeat: &Heartbeat, change: &Change<'_>) -> ErrorCode {
        let Heartbeat { member_id, group_instance_id, generation } = heartbeat;
        let member = match self.classic_member(member_id, group_instance_id.as_deref(), *generation) {
            Ok(member) => member,
            Err(error) => return error,
        };
        let is_taken = |partition: &Partition| {
            assigned_in(&member.current.assigned, *partition).is_none() && self.members.is_owned(*partition)
        };
        let has_step = match member.current.state {
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !member.target.iter().any(is_taken),
        };
        let must_rejoin =
            has_step || member.current.epoch != self.assignment_epoch || self.is_assignment_due(change.now);
        // Only a join can write the new epoch, so the change must still be found then.
        let have_topics_changed = self.refresh_topics(change.limits).is_some_and(|hash| hash != self.metadata_hash);
        if have_topics_changed {
            self.topics_version = None;
        }
        self.renew_session(member_id, change);
        if must_rejoin || have_topics_changed {
            self.start_rebalance_timeout(member_id, change.now);
            return ErrorCode::RebalanceInProgress;
        }
        ErrorCode::None
    }

    /// LeaveGroup, with which administrators also remove members of the consumer protocol.
    pub(in super::super) fn classic_leave(
        &mut self,
        members: &[LeavingMember],
        change: &mut Change<'_>,
    ) -> Vec<ErrorCode> {
        let mut leave = |leaving: &LeavingMember| {
            let instance_id = leaving.group_instance_id.as_deref();
            let by_instance = instance_id.filter(|_| leaving.member_id.is_empty());
            let member_id =
                by_instance.and_then(|id| self.members.id_of_instance(id)).unwrap_or(&leaving.member_id).clone();
            if let Err(refusal) = self.identify(&member_id, instance_id) {
                return refusal.error;
            }
            let reason = leaving.reason.as_deref().unwrap_or("not provided");
            tracing::info!(group = &*self.id, member = &*member_id, reason, "member left");
            self.remove_member(&member_id, change);
            ErrorCode::None
        };
        let results: Vec<_> = members.iter().map(&mut leave).collect();
        if results.contains(&ErrorCode::None) {
            self.update_epoch(true, change);
        }
        results
    }

    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<&Member, ErrorCode> {
        match self.identify(member_id, instance_id).map_err(|refusal| refusal.error)? {
            member if member.profile.classic.is_none() => Err(ErrorCode::UnknownMemberId),
            member if member.current.epoch != generation => Err(ErrorCode::IllegalGeneration),
            member => Ok(member),
        }
    }
}
