//! ListGroups and DescribeGroups.
//!
//! Invariant: a group that only exists because of something on its way into the log is not shown.

use super::super::any_group::AnyGroup;
use super::super::description::{GroupDescription, ListedGroup};
use super::super::group::GroupState;
use super::GroupShard;

impl GroupShard {
    /// All groups, in no order; without those being deleted.
    pub(crate) fn list(&self) -> Vec<ListedGroup> {
        let groups = self.groups.iter().filter(|(group_id, scheduled)| self.is_shown(group_id, &scheduled.group));
        groups.map(|(_, scheduled)| scheduled.group.list()).collect()
    }

    /// `None` for a group that does not exist or is not classic.
    pub(crate) fn describe(&self, group_id: &str) -> Option<GroupDescription> {
        Some(self.group(group_id).filter(|group| self.is_shown(group_id, group))?.classic()?.describe())
    }

    /// How many members a group has; 0 without the group.
    pub(crate) fn member_count(&self, group_id: &str) -> usize {
        self.groups.get(group_id).map_or(0, |scheduled| scheduled.group.member_count())
    }

    /// The topics that a group's members subscribe to; `None` without members, or if they are unknown.
    pub(crate) fn member_topics(&self, group_id: &str) -> Option<std::collections::BTreeSet<String>> {
        let scheduled = self.groups.get(group_id).filter(|scheduled| scheduled.group.member_count() > 0)?;
        match &scheduled.group {
            AnyGroup::Classic(group) => group.topics_read(),
            AnyGroup::Modern(group) => group.topics_read(),
        }
    }

    fn is_shown(&self, group_id: &str, group: &AnyGroup) -> bool {
        let Some(group) = group.classic() else { return !group.is_dead() };
        match group.state() {
            GroupState::Dead => false,
            GroupState::Empty => !group.is_unwritten() || self.offsets.are_durable(group_id),
            _ => true,
        }
    }
}
