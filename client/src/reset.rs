//! Resets a group's committed offsets, or a share group's start offsets.

use std::cmp::Ordering;

use super::lag::{PartitionLag, offset_of};
use crate::{
    Admin, AdminError, Client, CommittedOffset, ErrorCode, GroupError, GroupMetadata, IsolationLevel, Offset,
    TopicPartition,
};

/// The position to which a group is reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The log start offset.
    Start,
    /// The end of the log.
    End,
    /// The current offset.
    Current,
    /// This offset.
    At(i64),
    /// The first record of this time or later, in milliseconds since 1970.
    Time(i64),
    /// The current offset plus this number.
    Shift(i64),
}

/// The reset of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offset before the reset.
    pub current: Option<i64>,
    /// The offset after it.
    pub offset: i64,
    /// The reason why that differs from the target.
    pub note: Option<&'static str>,
}

/// The reason why a reset was not stored.
#[derive(Debug)]
pub enum ResetError {
    /// A member has joined the group.
    HasMembers,
    /// The commit of a consumer group's offsets failed.
    Commit(GroupError),
    /// The change of a share group's offsets failed.
    Share(AdminError),
}

/// Plans the reset of each partition of a topic. The entry at a partition's index is `None` if the target is relative
/// to an offset that is not `stored`.
///
/// The log ends at the high watermark or, with [`IsolationLevel::ReadCommitted`], at the last stable offset.
pub async fn plan(
    admin: &Admin,
    topic: &str,
    target: Target,
    isolation: IsolationLevel,
    stored: &[PartitionLag],
) -> Result<Vec<Option<Planned>>, AdminError> {
    let starts = admin.list_offsets(topic, Offset::Earliest).await?;
    let timed = match target {
        // Negative timestamps have special meanings in ListOffsets.
        Target::Time(time) => admin.list_offsets(topic, Offset::Timestamp(time.max(0))).await?,
        _ => Vec::new(),
    };
    let ends = match isolation {
        IsolationLevel::ReadCommitted => admin.list_stable_offsets(topic).await?,
        IsolationLevel::ReadUncommitted => admin.list_offsets(topic, Offset::Latest).await?,
    };
    let plans = ends.iter().map(|end| {
        let partition = end.partition;
        let log = Log {
            partition,
            start: offset_of(&starts, partition)?,
            end: end.offset?,
            at_time: offset_of(&timed, partition),
        };
        let index = stored.binary_search_by_key(&(topic, partition), |one| (&one.topic, one.partition));
        planned(topic, &log, index.ok().and_then(|index| stored[index].committed), &target)
    });
    Ok(plans.collect())
}

/// Stores the planned offsets.
pub async fn apply(client: &Client, group: &str, is_share_group: bool, plans: &[Planned]) -> Result<(), ResetError> {
    if is_share_group {
        let offsets: Vec<_> =
            plans.iter().map(|one| (TopicPartition::new(&one.topic, one.partition), one.offset)).collect();
        return client.admin().alter_share_group_offsets(group, &offsets).await.map_err(|error| {
            match error.error_code() {
                Some(ErrorCode::NonEmptyGroup) => ResetError::HasMembers,
                _ => ResetError::Share(error),
            }
        });
    }
    let offset = |one: &Planned| CommittedOffset {
        topic: one.topic.clone(),
        partition: one.partition,
        offset: one.offset,
        leader_epoch: -1,
        metadata: None,
    };
    client.commit_offsets(&GroupMetadata::outside(group), plans.iter().map(offset).collect()).await.map_err(|error| {
        match error {
            GroupError::NotOfGeneration { code } | GroupError::NotCommitted { code }
                if matches!(code, ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) =>
            {
                ResetError::HasMembers
            }
            error => ResetError::Commit(error),
        }
    })
}

struct Log {
    partition: i32,
    start: i64,
    end: i64,
    /// The first offset at or after the target's time, if there is one.
    at_time: Option<i64>,
}

fn planned(topic: &str, log: &Log, current: Option<i64>, target: &Target) -> Option<Planned> {
    let wanted = match *target {
        Target::Start => log.start,
        Target::End => log.end,
        Target::Current => current?,
        Target::At(offset) => offset,
        Target::Time(_) => log.at_time.unwrap_or(log.end),
        Target::Shift(by) => current?.saturating_add(by),
    };
    let offset = wanted.clamp(log.start, log.end.max(log.start));
    let note = match (target, wanted.cmp(&offset)) {
        (_, Ordering::Less) => Some("limited to the log start offset"),
        (_, Ordering::Greater) => Some("limited to the log end offset"),
        (Target::Time(_), _) if log.at_time.is_none() => Some("no record at or after this time"),
        _ => None,
    };
    Some(Planned { topic: topic.to_owned(), partition: log.partition, current, offset, note })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(current: Option<i64>, target: Target) -> Option<(i64, Option<&'static str>)> {
        let log = Log { partition: 0, start: 10, end: 20, at_time: Some(15) };
        planned("t", &log, current, &target).map(|planned| (planned.offset, planned.note))
    }

    #[test]
    fn every_target_comes_to_an_offset_within_the_log() {
        assert_eq!(offset(None, Target::Start), Some((10, None)));
        assert_eq!(offset(None, Target::End), Some((20, None)));
        assert_eq!(offset(None, Target::At(20)), Some((20, None)));
        assert_eq!(offset(None, Target::At(9)), Some((10, Some("limited to the log start offset"))));
        assert_eq!(offset(None, Target::At(21)), Some((20, Some("limited to the log end offset"))));
        assert_eq!(offset(Some(12), Target::Shift(3)), Some((15, None)));
        assert_eq!(offset(Some(12), Target::Shift(i64::MIN)), Some((10, Some("limited to the log start offset"))));
        assert_eq!(offset(Some(12), Target::Current), Some((12, None)));
        assert_eq!(offset(None, Target::Time(0)), Some((15, None)));
    }

    #[test]
    fn a_partition_of_which_nothing_is_committed_is_not_shifted() {
        assert_eq!(offset(None, Target::Shift(1)), None);
        assert_eq!(offset(None, Target::Current), None);
    }

    #[test]
    fn a_time_after_the_last_record_is_the_end() {
        let log = Log { partition: 0, start: 0, end: 3, at_time: None };
        let planned = planned("t", &log, None, &Target::Time(1)).unwrap();
        assert_eq!((planned.offset, planned.note), (3, Some("no record at or after this time")));
    }
}
