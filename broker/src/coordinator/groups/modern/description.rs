//! A consumer group or share group as ListGroups, ConsumerGroupDescribe and ShareGroupDescribe report it.

use std::sync::Arc;

use super::super::description::{GroupType, ListedGroup};
use super::super::limits::GroupLimits;
use super::record::{Current, Kind, Partition, Profile};
use super::{Lifecycle, ModernGroup};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModernDescription {
    /// Kafka's name of the group's state.
    pub(crate) state: &'static str,
    pub(crate) epoch: i32,
    pub(crate) assignment_epoch: i32,
    pub(crate) assignor: &'static str,
    /// In order of member id.
    pub(crate) members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DescribedMember {
    pub(crate) id: Arc<str>,
    pub(crate) profile: Profile,
    pub(crate) current: Current,
    pub(crate) target: Arc<[Partition]>,
}

impl ModernGroup {
    fn state(&self) -> &'static str {
        match self.kind {
            _ if self.lifecycle != Lifecycle::Live => "Dead",
            _ if self.members.is_empty() => "Empty",
            Kind::Share => "Stable",
            Kind::Consumer if self.is_assigning() => "Assigning",
            Kind::Consumer if self.members.iter().all(|(_, member)| self.is_reconciled(member)) => "Stable",
            Kind::Consumer => "Reconciling",
        }
    }

    pub(in super::super) fn list(&self) -> ListedGroup {
        let group_type = GroupType::from(self.kind);
        let protocol_type = Arc::from(group_type.name());
        ListedGroup { group_id: Arc::clone(&self.id), group_type, protocol_type, state: self.state() }
    }

    pub(in super::super) fn describe(&self, limits: &GroupLimits) -> ModernDescription {
        let members = self.members.iter().map(|(id, member)| DescribedMember {
            id: Arc::clone(id),
            profile: member.profile.clone(),
            current: member.current.clone(),
            target: Arc::clone(&member.target),
        });
        ModernDescription {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: if self.kind == Kind::Share { "simple" } else { self.assignor(limits).name() },
            members: members.collect(),
        }
    }
}
