//! A group of any type. Classic, consumer and share groups have one namespace.

use std::collections::BTreeSet;

use pillion_wire::ErrorCode;

use super::description::ListedGroup;
use super::group::retention::Retention;
use super::group::{Group, GroupState};
use super::modern::record::Kind;
use super::modern::{Lifecycle, ModernGroup};
use super::moment::{Moment, MonotonicMs};
use super::record::GroupRecord;

#[derive(Debug)]
pub(super) enum AnyGroup {
    Classic(Box<Group>),
    Modern(Box<ModernGroup>),
}

impl From<Group> for AnyGroup {
    fn from(group: Group) -> Self {
        Self::Classic(Box::new(group))
    }
}

impl From<ModernGroup> for AnyGroup {
    fn from(group: ModernGroup) -> Self {
        Self::Modern(Box::new(group))
    }
}

impl AnyGroup {
    pub(super) fn classic(&self) -> Option<&Group> {
        match self {
            Self::Classic(group) => Some(group),
            Self::Modern(_) => None,
        }
    }

    /// The group, if it is of this kind.
    pub(super) fn modern(&self, kind: Kind) -> Option<&ModernGroup> {
        match self {
            Self::Modern(group) if group.kind() == kind => Some(group),
            _ => None,
        }
    }

    pub(super) fn is_dead(&self) -> bool {
        match self {
            Self::Classic(group) => group.state() == GroupState::Dead,
            Self::Modern(group) => group.lifecycle != Lifecycle::Live,
        }
    }

    /// Whether nothing but committed offsets would be lost with the group.
    pub(super) fn is_vacant(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_vacant(),
            Self::Modern(group) => group.member_count() == 0 && !self.is_dead(),
        }
    }

    /// Marks a vacant group as being deleted.
    pub(super) fn bury(&mut self, now: Moment) {
        match self {
            Self::Classic(group) => group.bury(now),
            Self::Modern(group) => group.lifecycle = Lifecycle::Dead,
        }
    }

    /// The records that delete the group, without its offsets.
    pub(super) fn tombstones(&self, group_id: &std::sync::Arc<str>) -> Vec<GroupRecord> {
        match self {
            Self::Classic(_) => vec![GroupRecord::Metadata { group_id: group_id.clone(), metadata: None }],
            Self::Modern(group) => GroupRecord::modern(group_id, group.kind(), group.tombstones()).collect(),
        }
    }

    pub(super) fn check_delete(&self) -> Result<(), ErrorCode> {
        match self {
            Self::Classic(group) => group.check_delete(),
            Self::Modern(_) if self.is_dead() => Err(ErrorCode::GroupIdNotFound),
            Self::Modern(group) if group.member_count() > 0 => Err(ErrorCode::NonEmptyGroup),
            Self::Modern(_) => Ok(()),
        }
    }

    /// The topics whose offsets must not be deleted; `None` if that may be any.
    ///
    /// # Errors
    /// The reason why none of the group's offsets can be deleted.
    pub(super) fn protected_topics(&self) -> Result<Option<BTreeSet<String>>, ErrorCode> {
        match self {
            Self::Classic(group) => group.check_delete_offsets().map(|()| group.topics_read()),
            Self::Modern(group) if self.is_dead() || group.kind() == Kind::Share => Err(ErrorCode::GroupIdNotFound),
            Self::Modern(group) => Ok(group.topics_read()),
        }
    }

    /// `None` for a share group, which has no committed offsets and never expires.
    pub(super) fn retention(&self) -> Option<Retention> {
        match self {
            Self::Classic(group) => Some(group.retention()),
            Self::Modern(group) => (group.kind() == Kind::Consumer).then(|| group.retention()),
        }
    }

    pub(super) fn list(&self) -> ListedGroup {
        match self {
            Self::Classic(group) => group.list(),
            Self::Modern(group) => group.list(),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.member_count(),
            Self::Modern(group) => group.member_count(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Classic(group) => group.memory_bytes(),
            Self::Modern(group) => group.memory_bytes(),
        }
    }

    pub(super) fn next_deadline(&self) -> Option<MonotonicMs> {
        match self {
            Self::Classic(group) => group.next_deadline(),
            Self::Modern(group) => group.next_deadline(),
        }
    }
}
