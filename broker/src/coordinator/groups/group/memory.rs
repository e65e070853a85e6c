//! The memory that a group and its members are charged.
//!
//! Each member pays in advance for a subscription and an assignment of ordinary size, so a rebalance needs no more memory
//! even when none is left.

use pillion_wire::ErrorCode;

use super::super::event::{Join, MemberProtocol, Sync};
use super::super::limits::GroupLimits;
use super::super::member::Member;
use super::{Group, GroupState};
use crate::coordinator::runtime::Growth;

/// A group without members and offsets, with its entries in the shard's tables.
const GROUP_BYTES: usize = 1_536;
/// A member without its texts, its subscription and its assignment.
const MEMBER_BYTES: usize = 512;
/// One protocol of a member without its name and metadata.
const PROTOCOL_BYTES: usize = 64;
/// The least that a member is charged for its protocols, and for its assignment.
const SUBSCRIPTION_BYTES_MIN: usize = 512;
const ASSIGNMENT_BYTES_MIN: usize = 256;
/// A member id that was handed out and is not in use yet, without its text.
const PENDING_MEMBER_BYTES: usize = 96;

impl Group {
    /// The memory of a group of this name that has nothing in it.
    pub(in super::super) fn empty_bytes(group_id: &str) -> usize {
        GROUP_BYTES + 2 * group_id.len()
    }

    /// The memory of the group and its members, without its committed offsets.
    pub(in super::super) fn memory_bytes(&self) -> usize {
        let names: usize =
            [&self.protocol_type, &self.protocol_name].into_iter().flatten().map(|name| name.len()).sum();
        let pending: usize = self.pending_join.keys().map(|id| PENDING_MEMBER_BYTES + id.len()).sum();
        let members: usize = self.members.iter().map(member_bytes).sum();
        Self::empty_bytes(&self.id) + names + pending + members + self.charged_for_assignments()
    }

    /// Whether there is memory for what a join would add to the group.
    pub(super) fn has_memory_for(&self, join: &Join, limits: &GroupLimits) -> bool {
        let static_id = join.group_instance_id.as_deref().and_then(|id| self.members.static_member(id));
        let offered = subscription_bytes(&join.protocols);
        if let Some(member) = self.members.get(static_id.unwrap_or(&join.member_id)) {
            let growth = offered.saturating_sub(subscription_bytes(&member.protocols));
            return limits.memory.admits(Growth::Replacement, growth, "a larger subscription");
        }
        if !join.member_id.is_empty() && !self.pending_join.contains_key(&join.member_id) {
            // The join is refused for its unknown member id.
            return true;
        }
        let instance_id = join.group_instance_id.as_deref().unwrap_or_default();
        let texts = 2 * (join.client_id.len() + instance_id.len()) + join.client_host.len() + join.protocol_type.len();
        limits.memory.admits(
            Growth::Member,
            MEMBER_BYTES + texts + offered + ASSIGNMENT_BYTES_MIN,
            "a new group member",
        )
    }

    /// Refuses a leader's assignment for which there is no memory, with the error that Kafka returns for a group that is
    /// too large for its record.
    pub(super) fn check_assignment_memory(&self, sync: &Sync, limits: &GroupLimits) -> Result<(), ErrorCode> {
        if self.state == GroupState::Stable || !self.is_leader(&sync.member_id) {
            return Ok(());
        }
        let assigned: usize = sync.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        let growth = assigned.saturating_sub(self.charged_for_assignments());
        let fits = limits.memory.admits(Growth::Replacement, growth, "a larger assignment");
        if fits { Ok(()) } else { Err(ErrorCode::UnknownServerError) }
    }

    fn charged_for_assignments(&self) -> usize {
        self.assignment_bytes.max(self.members.len() * ASSIGNMENT_BYTES_MIN)
    }
}

fn member_bytes(member: &Member) -> usize {
    let instance_id = member.group_instance_id.as_deref().unwrap_or_default();
    let texts = member.id.len() + instance_id.len() + member.client_id.len() + member.client_host.len();
    MEMBER_BYTES + texts + subscription_bytes(&member.protocols)
}

fn subscription_bytes(protocols: &[MemberProtocol]) -> usize {
    let bytes = protocols.iter().map(|protocol| PROTOCOL_BYTES + protocol.name.len() + protocol.metadata.len());
    bytes.sum::<usize>().max(SUBSCRIPTION_BYTES_MIN)
}
