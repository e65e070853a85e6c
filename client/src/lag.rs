//! A group's position and lag in each partition.
//!
//! A group reads the topics in which it has offsets, and those of its members. Each of their partitions counts from the
//! committed offset, or else from its start. The broker computes the same figure for its metrics.
//!
//! The steps are separate, because callers bound them differently: [`stored_offsets`] and [`topics_read`], and then for
//! each topic [`add_all_partitions`] and [`check_caught_up`].

use std::collections::BTreeMap;

use crate::{Admin, AdminError, CommittedOffset, GroupDescription, ListedOffset, Offset, RecordCounter, ShareOffset};

/// A group's position in one partition.
#[derive(Debug, Default)]
pub struct PartitionLag {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset, or a share group's start offset.
    pub committed: Option<i64>,
    /// The metadata of the committed offset.
    pub metadata: Option<String>,
    /// The log start offset; `None` if the topic is gone or the partition is offline.
    pub start: Option<i64>,
    /// The high watermark; `None` likewise.
    pub end: Option<i64>,
    /// The lag where it is not a difference of offsets: a share group's, or 0 if only transaction markers and aborted
    /// records follow the committed offset.
    pub known_lag: Option<i64>,
    /// Whether it is a share group's, which has no lag before it has a start offset.
    pub is_shared: bool,
}

impl PartitionLag {
    /// 0 if no record is left to read, and otherwise the offsets up to the end that have not been deleted; `None` if that
    /// is unknown.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        self.known_lag.or_else(|| Some(self.end?.saturating_sub(self.first_unread()?).max(0)))
    }

    fn first_unread(&self) -> Option<i64> {
        if self.is_shared && self.committed.is_none() { None } else { self.committed.max(self.start) }
    }
}

/// The offsets that a group has stored, sorted by topic and partition.
pub async fn stored_offsets(admin: &Admin, group: &str, is_share_group: bool) -> Result<Vec<PartitionLag>, AdminError> {
    let mut partitions: Vec<_> = if is_share_group {
        let position = |ShareOffset { topic, partition, start_offset, lag }| PartitionLag {
            topic,
            partition,
            committed: start_offset,
            known_lag: lag,
            is_shared: true,
            ..PartitionLag::default()
        };
        admin.share_group_offsets(group).await?.into_iter().map(position).collect()
    } else {
        let position = |CommittedOffset { topic, partition, offset, metadata, .. }| PartitionLag {
            topic,
            partition,
            committed: Some(offset),
            metadata,
            ..PartitionLag::default()
        };
        admin.group_offsets(group).await?.into_iter().map(position).collect()
    };
    partitions.sort_unstable_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    Ok(partitions)
}

/// The topics that a group reads, each with the group's `stored` offsets in it.
#[must_use]
pub fn topics_read(group: &GroupDescription, stored: Vec<PartitionLag>) -> BTreeMap<String, Vec<PartitionLag>> {
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let mut topics: BTreeMap<_, Vec<_>> = assigned.map(|one| (one.topic.to_string(), Vec::new())).collect();
    for one in stored {
        topics.entry(one.topic.clone()).or_default().push(one);
    }
    topics
}

/// Adds those of a topic's `count` partitions in which the group has no offset, and fills in the log ranges of all.
pub async fn add_all_partitions(
    admin: &Admin,
    group: &GroupDescription,
    topic: &str,
    count: usize,
    partitions: &mut Vec<PartitionLag>,
) -> Result<(), AdminError> {
    let stored = partitions.len();
    for partition in (0..).take(count) {
        if partitions[..stored].binary_search_by_key(&partition, |one| one.partition).is_err() {
            let (topic, is_shared) = (topic.to_owned(), group.is_share_group());
            partitions.push(PartitionLag { topic, partition, is_shared, ..PartitionLag::default() });
        }
    }
    partitions.sort_unstable_by_key(|one| one.partition);
    add_log_ranges(admin, partitions).await
}

/// Fills in the log start offsets and high watermarks of one topic's partitions.
pub async fn add_log_ranges(admin: &Admin, partitions: &mut [PartitionLag]) -> Result<(), AdminError> {
    let Some(first) = partitions.first() else { return Ok(()) };
    let starts = admin.list_offsets_seen(&first.topic, Offset::Earliest).await?;
    let ends = admin.list_offsets_seen(&first.topic, Offset::Latest).await?;
    for one in partitions {
        (one.start, one.end) = (offset_of(&starts, one.partition), offset_of(&ends, one.partition));
    }
    Ok(())
}

/// Sets the lag to 0 in those of one topic's partitions where only transaction markers and aborted records remain.
/// Without permission to read the topic, the lag stays a difference of offsets.
pub async fn check_caught_up(counter: &RecordCounter, partitions: &mut [PartitionLag]) {
    let Some(first) = partitions.first() else { return };
    let unread = |one: &PartitionLag| Some((one.partition, one.first_unread()?..one.end?));
    let ranges: Vec<_> = partitions.iter().filter_map(unread).collect();
    let caught_up = counter.caught_up(&first.topic, &ranges).await.unwrap_or_default();
    for one in partitions.iter_mut().filter(|one| caught_up.binary_search(&one.partition).is_ok()) {
        one.known_lag = Some(0);
    }
}

/// A partition's offset in a list that is sorted by partition.
#[must_use]
pub fn offset_of(listed: &[ListedOffset], partition: i32) -> Option<i64> {
    listed[listed.binary_search_by_key(&partition, |one| one.partition).ok()?].offset
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(committed: Option<i64>, is_shared: bool) -> Option<i64> {
        PartitionLag { committed, start: Some(10), end: Some(30), is_shared, ..PartitionLag::default() }.lag()
    }

    #[test]
    fn the_lag_counts_from_the_first_record_that_is_left_to_read() {
        assert_eq!(lag(Some(25), false), Some(5));
        assert_eq!(lag(Some(3), false), Some(20), "deleted records are no backlog");
        assert_eq!(lag(None, false), Some(20));
        assert_eq!(lag(Some(99), false), Some(0));
        assert_eq!(lag(None, true), None);
    }
}
