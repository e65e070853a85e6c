//! The definition of a subscription's backlog, which the console, the metrics and the commands share.
//!
//! The backlog is the events in the table, and the rest in the topics. That rest is the offsets from each stored position
//! to the last record that a `read_committed` consumer would get, and the events that a catch-up has yet to deliver.

use std::ops::Range;

use pillion_client::{Admin, Offset};
use serde::Serialize;

use super::config::SubscriptionConfig;
use super::error::Result;
use super::event_types::EventTypes;
use super::offsets::PartitionOffsets;
use super::topics;

/// A subscription's lag in one partition.
#[derive(Debug, Serialize)]
pub struct PartitionLag {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The next offset to deliver; `None` until the subscription has started on this partition.
    pub offset: Option<i64>,
    /// The result of [`partition_lag`].
    pub lag: u64,
}

/// The offsets that wait in a partition. `consumable` has those from which a `read_committed` consumer would get a record.
pub fn partition_lag(next_offset: Option<i64>, consumable: &Range<i64>) -> u64 {
    let first = next_offset.map_or(consumable.start, |offset| offset.max(consumable.start));
    u64::try_from(consumable.end - first).unwrap_or(0)
}

/// The part of the backlog that is not in the table. `lag` is the sum of [`partition_lag`].
pub fn backlog_in_topics(lag: u64, types: &EventTypes) -> u64 {
    let catching_up = types.all.iter().filter(|event_type| event_type.is_catching_up);
    lag + catching_up.map(|event_type| event_type.set_aside).sum::<u64>()
}

/// Asks the cluster for the lag of each partition.
///
/// # Errors
/// If the cluster cannot be used.
pub async fn partition_lags(config: &SubscriptionConfig, partitions: &[PartitionOffsets]) -> Result<Vec<PartitionLag>> {
    let unmeasured = |stored: &PartitionOffsets| PartitionLag {
        topic: stored.topic.clone(),
        partition: stored.partition,
        offset: stored.offset,
        lag: 0,
    };
    let admin = topics::connect_as_consumer(config).await?.admin();
    measure(&admin, partitions.iter().map(unmeasured).collect()).await
}

/// Fills in the lags of partitions that are sorted by topic. `admin` comes from [`topics::connect_as_consumer`].
pub(super) async fn measure(admin: &Admin, mut partitions: Vec<PartitionLag>) -> Result<Vec<PartitionLag>> {
    for of_topic in partitions.chunk_by_mut(|one, other| one.topic == other.topic) {
        let starts = admin.list_offsets(&of_topic[0].topic, Offset::Earliest).await?;
        let ends = admin.list_stable_offsets(&of_topic[0].topic).await?;
        for (first, last) in starts.iter().zip(&ends) {
            let stored = of_topic.iter_mut().find(|stored| stored.partition == first.partition);
            if let (Some(stored), Some(start), Some(end)) = (stored, first.offset, last.offset) {
                stored.lag = partition_lag(stored.offset, &(start..end));
            }
        }
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_counts_only_offsets_that_exist_and_were_not_delivered() {
        assert_eq!(partition_lag(Some(15), &(10..20)), 5);
        assert_eq!(partition_lag(Some(3), &(10..20)), 10);
        assert_eq!(partition_lag(None, &(10..20)), 10);
        assert_eq!(partition_lag(Some(21), &(10..20)), 0);
    }
}
