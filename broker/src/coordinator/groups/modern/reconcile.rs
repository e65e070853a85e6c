//! Moves one member towards its target assignment.
//!
//! Invariant: in a consumer group, a partition is assigned only when no member owns it, and a member owns a partition
//! until it has reported that it no longer does, or has left.

use std::sync::Arc;

use super::members::Member;
use super::record::{Current, Kind, MemberState, ModernRecord, Partition, assigned_in, sorted};
use super::{Change, ModernGroup};

impl ModernGroup {
    /// Takes the next step, and writes it if there is one. `owned` is what the member reports, sorted; `None` if it does
    /// not say.
    pub(super) fn reconcile(
        &mut self,
        member_id: &Arc<str>,
        owned: Option<&[Partition]>,
        has_resubscribed: bool,
        change: &mut Change<'_>,
    ) {
        let Some(member) = self.members.get(member_id) else { return };
        if self.is_reconciled(member) && !has_resubscribed {
            return;
        }
        let target = self.subscribed_target(member);
        let next = match self.kind {
            Kind::Consumer => self.next_step(&member.current, &target, owned),
            Kind::Share => Some(Current {
                epoch: self.assignment_epoch,
                previous_epoch: member.current.epoch,
                assigned: target.into_iter().map(|partition| (partition, 0)).collect(),
                ..Current::default()
            }),
        };
        let is_progress =
            |next: &Current| Current { previous_epoch: next.previous_epoch, ..member.current.clone() } != *next;
        if let Some(next) = next.filter(is_progress) {
            self.write(ModernRecord::Current(Arc::clone(member_id), Some(next)), change);
            // Each revocation gets the whole timeout.
            self.members.set_rebalance_deadline(member_id, None);
            self.update_rebalance_deadline(member_id, change.now);
        }
    }

    pub(super) fn is_reconciled(&self, member: &Member) -> bool {
        member.current.state == MemberState::Stable && member.current.epoch == self.assignment_epoch
    }

    /// While a new target is pending, the old one can have topics to which the member no longer subscribes.
    fn subscribed_target(&self, member: &Member) -> Vec<Partition> {
        if !self.is_assigning() {
            return member.target.to_vec();
        }
        let ids =
            sorted(self.names_of(&member.profile.subscription).filter_map(|name| Some(self.topics.get(name)?.id)));
        member.target.iter().copied().filter(|(id, _)| ids.binary_search(id).is_ok()).collect()
    }

    /// `None` while the member has not finished a revocation.
    fn next_step(&self, current: &Current, target: &[Partition], owned: Option<&[Partition]>) -> Option<Current> {
        let owns_any = |partitions: &[(Partition, i32)]| {
            partitions.iter().any(|(partition, _)| owned.is_none_or(|owned| owned.binary_search(partition).is_ok()))
        };
        if owns_any(&current.revoking) {
            return None;
        }
        let (mut assigned, revoking): (Vec<_>, Vec<_>) =
            current.assigned.iter().partition(|(partition, _)| target.binary_search(partition).is_ok());
        let previous_epoch = current.epoch;
        if owns_any(&revoking) {
            let (assigned, revoking) = (assigned.into(), revoking.into());
            return Some(Current {
                epoch: current.epoch,
                previous_epoch,
                state: MemberState::Unrevoked,
                assigned,
                revoking,
            });
        }
        let mut state = MemberState::Stable;
        for &partition in target.iter().filter(|partition| assigned_in(&current.assigned, **partition).is_none()) {
            // A partition that the member has just released itself is free, although the index still has it.
            if self.members.is_owned(partition) && assigned_in(&current.revoking, partition).is_none() {
                state = MemberState::Unreleased;
            } else {
                assigned.push((partition, self.assignment_epoch));
            }
        }
        let assigned = sorted(assigned).into();
        Some(Current { epoch: self.assignment_epoch, previous_epoch, state, assigned, revoking: Arc::default() })
    }
}
