//! Converts a classic group with members into a consumer group, and back.

use std::sync::Arc;

use pillion_wire::messages::consumer_protocol::ConsumerProtocolAssignment;

use super::super::event::duration_of_ms;
use super::super::group::Group;
use super::super::limits::GroupLimits;
use super::super::member::Member as ClassicMember;
use super::super::record::{GroupMetadata, MemberMetadata};
use super::super::record_codec::timeout_ms;
use super::classic_members::{
    PROTOCOL_TYPE, assignment_bytes, existing_partitions, parse, subscribed_profile, subscription_of,
};
use super::record::{ClassicProfile, Current, Kind, MemberState, ModernRecord, Partition, Profile};
use super::{Change, INITIAL_EPOCH, ModernGroup};

impl ModernGroup {
    /// The consumer group with the members and assignments of a classic group.
    ///
    /// # Errors
    /// The reason why the group cannot be upgraded.
    pub(in super::super) fn upgraded(
        id: &Arc<str>,
        classic: &Group,
        change: &mut Change<'_>,
    ) -> Result<Self, &'static str> {
        let mut group = Self::new(Arc::clone(id), Kind::Consumer);
        if classic.member_count() == 0 {
            return Ok(group);
        }
        if !change.limits.modern.migration.upgrade {
            return Err("online upgrade is disabled by group.consumer.migration.policy");
        }
        if *classic.list().protocol_type != *PROTOCOL_TYPE {
            return Err("the group does not use the consumer embedded protocol");
        }
        if classic.member_count() > change.limits.modern.consumer.size_max {
            return Err("the group size exceeds group.consumer.max.size");
        }
        let generation = classic.generation();
        let claims: Vec<_> =
            classic.members().map(|member| group.adopt(member, generation, change)).collect::<Result<_, _>>()?;
        // A cooperative member can still own partitions that its assignment no longer has.
        for (member, claimed) in classic.members().zip(claims) {
            let free = claimed.into_iter().filter(|partition| !group.members.is_owned(*partition));
            let revoking: Arc<[_]> = free.map(|partition| (partition, generation)).collect();
            if let Some(adopted) = group.members.get(&member.id).filter(|_| !revoking.is_empty()) {
                let current = Current { state: MemberState::Unrevoked, revoking, ..adopted.current.clone() };
                group.write(ModernRecord::Current(Arc::clone(&member.id), Some(current)), change);
            }
        }
        group.loaded(change);
        let epoch = generation.max(INITIAL_EPOCH);
        group.write(ModernRecord::AssignmentEpoch(Some((epoch, change.now.wall_ms))), change);
        // With this hash the next heartbeat raises the epoch: the classic group may have been in a rebalance.
        group.write(ModernRecord::Epoch(Some((epoch, 0))), change);
        Ok(group)
    }

    /// Adds a classic member, and returns the partitions that it owned when it last joined.
    fn adopt(
        &mut self,
        member: &ClassicMember,
        epoch: i32,
        change: &mut Change<'_>,
    ) -> Result<Vec<Partition>, &'static str> {
        const MALFORMED: &str = "a member's subscription or assignment is malformed";
        let (_, subscription) = subscription_of(&member.protocols).ok_or(MALFORMED)?;
        let assignment = match parse::<ConsumerProtocolAssignment>(&member.assignment) {
            Some((_, assignment)) => assignment,
            None if member.assignment.is_empty() => ConsumerProtocolAssignment::default(),
            None => return Err(MALFORMED),
        };
        if assignment.user_data.is_some_and(|data| !data.is_empty()) {
            return Err("an unsupported custom assignor is in use. Switch to a built-in assignor first");
        }
        let profile = Profile {
            instance_id: member.group_instance_id.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            rebalance_timeout_ms: timeout_ms(member.rebalance_timeout),
            classic: Some(ClassicProfile {
                session_timeout: member.session_timeout,
                protocols: Arc::clone(&member.protocols),
            }),
            ..subscribed_profile(&subscription)
        };
        let mut target = existing_partitions(&assignment.assigned_partitions, change.limits);
        target.retain(|partition| !self.members.is_owned(*partition));
        let assigned = target.iter().map(|partition| (*partition, epoch)).collect();
        let current = Current { epoch, previous_epoch: epoch, assigned, ..Current::default() };
        self.write(ModernRecord::Member(Arc::clone(&member.id), Some(Box::new(profile))), change);
        self.write(ModernRecord::Target(Arc::clone(&member.id), Some(target.into())), change);
        self.write(ModernRecord::Current(Arc::clone(&member.id), Some(current)), change);
        Ok(existing_partitions(&subscription.owned_partitions, change.limits))
    }

    /// The classic group that takes over once only classic members are left; `None` while this group stays. It has no
    /// leader, which makes it rebalance, also after a restart.
    pub(in super::super) fn downgraded(&self, limits: &GroupLimits, now_ms: i64) -> Option<GroupMetadata> {
        let size = self.members.len();
        if size == 0
            || self.members.classic_count() < size
            || !limits.modern.migration.downgrade
            || size > limits.group_size_max
        {
            return None;
        }
        let offered = &self.members.iter().next()?.1.profile.classic.as_ref()?.protocols;
        let protocol_name = &offered.iter().find(|protocol| self.members.all_offer(&protocol.name))?.name;
        let members = self.members.iter().map(|(member_id, member)| {
            let classic = member.profile.classic.as_ref()?;
            Some(MemberMetadata {
                member_id: Arc::clone(member_id),
                group_instance_id: member.profile.instance_id.clone(),
                client_id: Arc::clone(&member.profile.client_id),
                client_host: Arc::clone(&member.profile.client_host),
                rebalance_timeout: duration_of_ms(member.profile.rebalance_timeout_ms),
                session_timeout: classic.session_timeout,
                subscription: classic.protocols.iter().find(|one| one.name == *protocol_name)?.metadata.clone(),
                assignment: assignment_bytes(member, limits),
            })
        });
        Some(GroupMetadata {
            protocol_type: Arc::from(PROTOCOL_TYPE),
            // Members in this generation can still commit their offsets before they rejoin.
            generation: self.members.iter().map(|(_, member)| member.current.epoch).max()?,
            protocol_name: Some(Arc::clone(protocol_name)),
            leader: None,
            state_since_ms: Some(now_ms),
            members: members.collect::<Option<_>>()?,
        })
    }
}
