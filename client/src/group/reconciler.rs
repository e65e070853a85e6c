//! Membership in a group whose coordinator assigns the partitions: a consumer group (KIP-848) or a share group (KIP-932).
//! It is pure, and [`super::heartbeat`] drives it.
//!
//! **Invariant:** a partition is reported as owned from before the caller may read it until the caller has released it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assignor::TopicPartition;
use super::error::GroupError;
use super::machine::View;

/// A topic id and a partition index.
pub(crate) type PartitionId = (Uuid, i32);

/// Moves a member's partitions towards the coordinator's assignment.
#[derive(Debug)]
pub(super) struct Reconciler {
    /// Whether the caller must release a partition before it is given up. Share groups have no exclusive owners.
    is_exclusive: bool,
    view: View,
    target: BTreeSet<PartitionId>,
    owned: BTreeMap<PartitionId, TopicPartition>,
    /// Owned partitions that the caller has been asked to release.
    revoking: BTreeSet<PartitionId>,
    releases: u64,
}

impl Reconciler {
    pub(super) fn new(member_id: String, is_exclusive: bool) -> Self {
        Self {
            is_exclusive,
            view: View { generation: -1, member_id, ..View::default() },
            target: BTreeSet::new(),
            owned: BTreeMap::new(),
            revoking: BTreeSet::new(),
            releases: 0,
        }
    }

    pub(super) fn view(&self) -> &View {
        &self.view
    }

    /// The epoch of the next heartbeat; 0 joins.
    pub(super) fn epoch(&self) -> i32 {
        self.view.generation.max(0)
    }

    /// The partitions to report as owned, in order.
    pub(super) fn owned(&self) -> Vec<PartitionId> {
        self.owned.keys().copied().collect()
    }

    /// Whether the member owns exactly its assignment.
    pub(super) fn is_reconciled(&self) -> bool {
        self.owned.keys().eq(&self.target)
    }

    /// Records a successful heartbeat.
    pub(super) fn accept(&mut self, member_id: Option<String>, epoch: i32, target: Option<BTreeSet<PartitionId>>) {
        self.view.generation = epoch;
        if let Some(member_id) = member_id {
            self.view.member_id = member_id;
        }
        if let Some(target) = target {
            self.target = target;
        }
    }

    /// Revokes partitions, or else adds those whose topic has a known name. Returns whether it added any.
    ///
    /// No heartbeat may be in flight: the coordinator can reassign what that heartbeat does not report as owned.
    pub(super) fn reconcile(&mut self, topic_name: impl Fn(Uuid) -> Option<String>) -> bool {
        if !self.revoking.is_empty() {
            return false;
        }
        if !self.is_exclusive {
            self.owned.retain(|id, _| self.target.contains(id));
        }
        self.revoking = self.owned.keys().filter(|id| !self.target.contains(id)).copied().collect();
        let before = self.owned.len();
        if self.revoking.is_empty() {
            for &(topic_id, partition) in &self.target {
                if let Some(name) = topic_name(topic_id) {
                    self.owned.insert((topic_id, partition), TopicPartition::new(name, partition));
                }
            }
        } else {
            self.releases += 1;
            let revoked = self.revoking.iter().map(|id| self.owned[id].clone());
            self.view.release = Some((self.releases, Arc::new(revoked.collect())));
        }
        let kept = self.owned.iter().filter(|(id, _)| !self.revoking.contains(id));
        self.view.assigned = Arc::new(kept.map(|(_, partition)| partition.clone()).collect());
        self.owned.len() > before
    }

    /// The caller has released the partitions of revocation `number`. Returns whether that was the pending one.
    pub(super) fn released(&mut self, number: u64) -> bool {
        if self.view.release.take_if(|(pending, _)| *pending == number).is_none() {
            return false;
        }
        let revoked = std::mem::take(&mut self.revoking);
        self.owned.retain(|id, _| !revoked.contains(id));
        true
    }

    /// The member is no longer in the group, so others may already own its partitions.
    pub(super) fn lose(&mut self) {
        self.view.losses += u64::from(!self.owned.is_empty());
        (self.view.generation, self.view.assigned, self.view.release) = (-1, Arc::default(), None);
        self.target.clear();
        self.owned.clear();
        self.revoking.clear();
    }

    /// Sets whether the member stays out of the group until the caller polls.
    pub(super) fn set_out(&mut self, out: bool) {
        self.view.out = out;
    }

    /// Ends the membership with a fatal error.
    pub(super) fn fail(&mut self, error: GroupError) {
        self.lose();
        self.view.failed = Some(error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Uuid = Uuid::from_u128(1);
    const NEW: Uuid = Uuid::from_u128(2);

    fn assign(member: &mut Reconciler, target: &[PartitionId]) -> bool {
        member.accept(None, member.epoch() + 1, Some(target.iter().copied().collect()));
        member.reconcile(|_| Some("orders".to_owned()))
    }

    fn readable(member: &Reconciler) -> Vec<i32> {
        member.view().assigned.iter().map(|one| one.partition).collect()
    }

    #[test]
    fn a_revoked_partition_is_owned_until_it_is_released() {
        let mut member = Reconciler::new("m".to_owned(), true);
        assert!(assign(&mut member, &[(OLD, 0), (OLD, 1)]));
        assert!(!assign(&mut member, &[(OLD, 1), (OLD, 2)]));
        assert_eq!((readable(&member), member.owned()), (vec![1], vec![(OLD, 0), (OLD, 1)]));
        assert!(!member.released(7));
        assert!(member.released(1));
        assert!(member.reconcile(|_| Some("orders".to_owned())));
        assert_eq!((readable(&member), member.is_reconciled()), (vec![1, 2], true));
    }

    #[test]
    fn a_recreated_topic_is_released_before_it_is_read_again() {
        let mut member = Reconciler::new("m".to_owned(), true);
        assign(&mut member, &[(OLD, 0)]);
        assign(&mut member, &[(NEW, 0)]);
        assert_eq!((readable(&member), member.owned()), (vec![], vec![(OLD, 0)]));
    }

    #[test]
    fn a_topic_without_a_known_name_is_not_owned() {
        let mut member = Reconciler::new("m".to_owned(), true);
        member.accept(None, 1, Some([(NEW, 0)].into()));
        assert!(!member.reconcile(|_| None));
        assert_eq!((member.owned(), member.is_reconciled()), (vec![], false));
    }

    #[test]
    fn a_fenced_member_loses_everything_and_joins_again() {
        let mut member = Reconciler::new("m".to_owned(), true);
        assign(&mut member, &[(OLD, 0), (OLD, 1)]);
        assign(&mut member, &[(OLD, 1)]);
        member.lose();
        assert_eq!((member.epoch(), member.owned(), member.view().losses), (0, vec![], 1));
        assert!(!member.released(1));
    }

    #[test]
    fn a_share_member_changes_partitions_without_a_release() {
        let mut member = Reconciler::new("m".to_owned(), false);
        assign(&mut member, &[(OLD, 0)]);
        assign(&mut member, &[(OLD, 1)]);
        assert_eq!((readable(&member), member.view().release.is_none()), (vec![1], true));
    }
}
