//! The offsets from which retention and compaction keep a partition's records for [its readers](crate::state::readers).
//!
//! The broker's times are minimums. A size limit and a time that is set on the topic itself apply whoever has yet to read.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pillion_wire::ErrorCode;

use crate::metadata::catalogue::{Topic, TopicsSnapshot};
use crate::partition::{NO_HOLD, Partition};
use crate::state::BrokerState;
use crate::state::readers::Reader;
use crate::storage::losses::SUBSCRIPTION;

/// The longest time for which a subscription's former position still holds its records. A crash, a failover or a restore
/// of its database moves it back.
const GRACE_MS_MAX: i64 = 6 * 3600 * 1000;

/// A partition whose records below `end` would be removed if nobody needed them.
pub(super) struct Candidate<'a> {
    pub(super) partition: &'a Partition,
    pub(super) end: i64,
}

/// A permanent reader that keeps records on the disk which would otherwise be deleted or compacted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainingGroup {
    /// The group's id.
    pub name: Arc<str>,
    /// Whether any consumer has joined it.
    pub has_members: bool,
    /// The size of those records.
    pub bytes: u64,
}

/// A subscription's group, a topic and a partition.
type PositionKey = (Arc<str>, Arc<str>, i32);

/// The lowest positions at which subscriptions have held expired records, in the current period and in the one before it.
#[derive(Default)]
pub(super) struct RecentPositions {
    current: HashMap<PositionKey, i64>,
    previous: HashMap<PositionKey, i64>,
    period_start_ms: i64,
}

impl RecentPositions {
    /// Begins a new period if the current one has lasted a 24th of the broker's retention time.
    pub(super) fn age(&mut self, retention_ms: i64, now_ms: i64) {
        if now_ms.abs_diff(self.period_start_ms) >= (retention_ms / 24).clamp(0, GRACE_MS_MAX).unsigned_abs() {
            self.previous = std::mem::take(&mut self.current);
            self.period_start_ms = now_ms;
        }
    }

    /// Records the present position, and returns the lowest recent one.
    fn lowest(&mut self, key: PositionKey, position: Option<i64>) -> Option<i64> {
        let earlier = self.previous.get(&key).copied();
        let current = self.current.get(&key).copied().into_iter().chain(position).min();
        self.current.extend(current.map(|offset| (key, offset)));
        current.into_iter().chain(earlier).min()
    }
}

/// The partitions in which the broker's retention time has passed for some records.
pub(super) fn expired_by_broker_time<'a>(
    broker: &BrokerState,
    topics: &'a TopicsSnapshot,
    now_ms: i64,
) -> Vec<Candidate<'a>> {
    let partitions = topics.all().filter(|topic| retention_waits(broker, topic)).flat_map(|topic| &topic.partitions);
    let expired = partitions.map(|partition| (partition, partition.expired(NO_HOLD, now_ms)));
    let expired = expired.filter(|(_, offsets)| !offsets.is_empty());
    expired.map(|(partition, offsets)| Candidate { partition, end: offsets.end }).collect()
}

/// The offset from which each candidate's records must stay, or [`NO_HOLD`]. Blocks.
///
/// # Errors
/// The reason why a coordinator does not serve. Nothing may be removed then.
pub(super) fn find(
    broker: &BrokerState,
    candidates: &[Candidate<'_>],
    mut recent: Option<&mut RecentPositions>,
) -> Result<Vec<i64>, ErrorCode> {
    let mut holds = vec![NO_HOLD; candidates.len()];
    if candidates.is_empty() {
        return Ok(holds);
    }
    let needs_space = broker.partitions.space.is_running_low(broker.partitions.disk());
    let visited = broker.visit_readers(&mut |reader| {
        if needs_space && !reader.is_permanent() {
            return;
        }
        let mut recent = recent.as_deref_mut().filter(|_| !needs_space && reader.group.starts_with(SUBSCRIPTION));
        for (Candidate { partition, end }, hold) in candidates.iter().zip(&mut holds) {
            let mut position = reader.first_unread(partition, *end);
            if let Some(recent) = &mut recent {
                let key = (Arc::clone(&reader.group), Arc::clone(partition.topic()), partition.index());
                position = recent.lowest(key, position);
            }
            *hold = position.unwrap_or(NO_HOLD).min(*hold);
        }
    });
    match visited {
        // An unreadable coordinator must not fill the disk.
        Err(ErrorCode::CoordinatorNotAvailable) if needs_space => Ok(holds),
        visited => visited.map(|()| holds),
    }
}

/// The permanent readers that keep records on the disk, the one with the most bytes first. Blocks.
pub(crate) fn retaining_groups(broker: &BrokerState, now_ms: i64) -> Vec<RetainingGroup> {
    let topics = broker.topics.snapshot();
    let mut candidates = expired_by_broker_time(broker, &topics, now_ms);
    let compacted = topics.all().filter(|topic| compaction_waits(broker, topic)).flat_map(|topic| &topic.partitions);
    candidates.extend(compacted.filter_map(|partition| {
        partition.cleanable(NO_HOLD, now_ms).map(|cleanable| Candidate { partition, end: cleanable.bound })
    }));
    if candidates.is_empty() {
        return Vec::new();
    }
    let held_bytes = |reader: &Reader| {
        let mut by_partition = BTreeMap::new();
        for Candidate { partition, end } in &candidates {
            if let Some(start) = reader.first_unread(partition, *end) {
                by_partition.insert((partition.topic(), partition.index()), partition.bytes_in(start..*end));
            }
        }
        by_partition.values().sum()
    };
    let mut groups = Vec::new();
    // A coordinator that does not serve is a problem of its own.
    let _ = broker.visit_readers(&mut |reader| {
        let bytes = if reader.is_permanent() { held_bytes(reader) } else { 0 };
        if bytes > 0 {
            groups.push(RetainingGroup { name: Arc::clone(&reader.group), has_members: reader.has_members, bytes });
        }
    });
    groups.sort_by_key(|group| std::cmp::Reverse(group.bytes));
    groups
}

/// Whether a topic's retention time is a minimum.
pub(super) fn retention_waits(broker: &BrokerState, topic: &Topic) -> bool {
    broker.config.log.waits_for_readers && !topic.config.entries().contains_key("retention.ms")
}

/// Whether compaction keeps all changes that a reader has not seen. Otherwise it keeps only the tombstones among them.
pub(super) fn compaction_waits(broker: &BrokerState, topic: &Topic) -> bool {
    broker.config.log.waits_for_readers && !topic.config.entries().contains_key("max.compaction.lag.ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_position_holds_for_one_to_two_periods() {
        const HOUR_MS: i64 = 3_600_000;
        let mut recent = RecentPositions::default();
        let positions = [(6, Some(10)), (7, Some(50)), (12, None), (17, None), (18, None)];
        let holds = positions.map(|(hour, position)| {
            recent.age(7 * 24 * HOUR_MS, hour * HOUR_MS);
            recent.lowest(("group".into(), "orders".into(), 0), position)
        });
        assert_eq!(holds, [Some(10), Some(10), Some(10), Some(10), None]);
    }
}
