//! A group's position and lag in each partition.
//!
//! The steps are separate, because callers bound them differently: [`stored_offsets`], and then for each topic
//! [`add_log_ranges`] and [`check_caught_up`].

use crate::{Admin, AdminError, CommittedOffset, ListedOffset, Offset, RecordCounter, ShareOffset};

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
}

impl PartitionLag {
    /// 0 if no record is left to read, and otherwise the offsets up to the end; `None` if either offset is unknown.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        self.known_lag.or_else(|| Some(self.end?.saturating_sub(self.committed?).max(0)))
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
    let unread = |one: &PartitionLag| Some((one.partition, one.committed?.max(one.start?)..one.end?));
    let ranges: Vec<_> = partitions.iter().filter_map(unread).collect();
    let caught_up = counter.caught_up(&first.topic, &ranges).await.unwrap_or_default();
    for one in partitions.iter_mut().filter(|one| caught_up.binary_search(&one.partition).is_ok()) {
        one.known_lag = Some(0);
    }
}

/// A partition's offset in a list that is sorted by partition.
pub(super) fn offset_of(listed: &[ListedOffset], partition: i32) -> Option<i64> {
    listed[listed.binary_search_by_key(&partition, |one| one.partition).ok()?].offset
}
