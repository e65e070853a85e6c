//! Who may commit and fetch a consumer group's offsets, and which of them may expire.

use std::collections::BTreeSet;

use pillion_wire::ErrorCode;

use super::super::event::Commit;
use super::super::group::retention::Retention;
use super::members::Member;
use super::record::{Kind, assigned_in};
use super::{Lifecycle, ModernGroup};

impl ModernGroup {
    /// A member may commit anything in its current epoch. In an older epoch, it may commit the partitions that it has
    /// owned since then (KIP-1251).
    pub(in super::super) fn check_commit(&self, commit: &Commit) -> Result<(), ErrorCode> {
        if self.kind == Kind::Share {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if self.lifecycle != Lifecycle::Live {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let is_transactional = commit.producer.is_some();
        let is_anonymous = commit.generation == -1 && commit.member_id.is_empty() && commit.group_instance_id.is_none();
        if (commit.generation < 0 && self.members.is_empty()) || (is_transactional && is_anonymous) {
            return Ok(());
        }
        let member = self.members.get(&commit.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        // The versions that brought GROUP_ID_NOT_FOUND also brought STALE_MEMBER_EPOCH.
        let knows_member_epochs = commit.knows_group_id_not_found;
        if !is_transactional && !knows_member_epochs && member.profile.classic.is_none() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let current = &member.current;
        let has_owned_since = |partition| {
            let epoch = assigned_in(&current.assigned, partition).or_else(|| assigned_in(&current.revoking, partition));
            epoch.is_some_and(|epoch| epoch <= commit.generation)
        };
        let mut partitions = commit.offsets.iter().map(|offset| (offset.committed.topic_id, offset.partition));
        if commit.generation == current.epoch || (commit.generation < current.epoch && partitions.all(has_owned_since))
        {
            return Ok(());
        }
        Err(if knows_member_epochs { stale_epoch_error(member) } else { ErrorCode::IllegalGeneration })
    }

    /// A fetch without a member comes from an administrator or a classic member.
    pub(in super::super) fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member_id.and_then(|id| self.members.get(id)).ok_or(ErrorCode::UnknownMemberId)?;
        if member.current.epoch == epoch { Ok(()) } else { Err(stale_epoch_error(member)) }
    }

    /// The topics whose offsets members need; `None` while a regular expression is unresolved.
    pub(in super::super) fn topics_read(&self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        for subscription in self.members.subscriptions() {
            if subscription.regex.as_ref().is_some_and(|pattern| !self.regexes.contains_key(pattern)) {
                return None;
            }
            topics.extend(self.names_of(subscription).map(ToString::to_string));
        }
        Some(topics)
    }

    /// Kafka counts from the commit even in an empty group, so that a short outage can cost an idle group its offsets. Here
    /// the group must also have been empty for the retention time, as a classic group must.
    pub(in super::super) fn retention(&self) -> Retention {
        if self.members.is_empty() {
            return Retention::SinceCommitAndEmpty(self.assignment_timestamp_ms);
        }
        self.topics_read().map_or(Retention::Never, Retention::SinceCommitExcept)
    }
}

fn stale_epoch_error(member: &Member) -> ErrorCode {
    if member.profile.classic.is_some() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
