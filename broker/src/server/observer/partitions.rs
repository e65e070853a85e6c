//! The offsets of single partitions. A result is empty if the broker has stopped, or if the observer's user may not
//! describe the topic or group.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Instant;

use super::BrokerObserver;
use crate::coordinator::share::window::State;
use crate::partition::Partition;
use crate::storage::log::ReadFrom;

/// A consumer group's position in a partition.
#[derive(Debug)]
pub struct Position {
    /// The partition's index.
    pub partition: i32,
    /// The committed offset.
    pub offset: i64,
    /// The offsets up to the high watermark, or 0 if none of them is a record.
    pub lag: u64,
}

/// Consecutive records that a share group has received and not finished.
#[derive(Debug)]
pub struct InFlight {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// The records' offsets.
    pub offsets: RangeInclusive<i64>,
    /// `acquired`, `available` or `delayed`; `rejected` or `exhausted` until the dead letter is written.
    pub state: &'static str,
    /// The number of deliveries so far.
    pub attempts: i16,
}

impl BrokerObserver {
    /// The log start offset of each partition of a topic and the end that clients are shown, by index. It may block.
    #[must_use]
    pub fn log_ranges(&self, topic: &str) -> Vec<Range<i64>> {
        let state = self.observed.state.upgrade().filter(|_| self.visibility.shows_topic(topic));
        let topic = state.and_then(|state| state.topics.by_name(topic));
        let range = |partition: &Arc<Partition>| {
            let offsets = partition.offsets();
            offsets.log_start_offset..as_shown(partition, offsets.high_watermark)
        };
        topic.iter().flat_map(|topic| &topic.partitions).map(range).collect()
    }

    /// The client ids that were recently given aborted records, each with the topic, whatever the observer's user may describe.
    #[must_use]
    pub fn aborted_reads(&self, now: Instant) -> Vec<(String, Arc<str>)> {
        self.observed.state.upgrade().map(|state| state.metrics.aborted_reads.list(now)).unwrap_or_default()
    }

    /// The topics of `declared.topics` that could not be created or grown, each with the error, whatever the observer's user may describe.
    #[must_use]
    pub fn failed_declarations(&self) -> Vec<(String, String)> {
        self.observed.state.upgrade().map(|state| state.failed_declarations()).unwrap_or_default()
    }

    /// The `limit` ranges of a share group's records in flight that have had the most attempts, and the number of all its
    /// records in flight.
    #[must_use]
    pub fn in_flight(&self, group: &str, limit: usize) -> (Vec<InFlight>, i64) {
        let (mut ranges, mut total) = (Vec::new(), 0);
        let state = self.observed.state.upgrade().filter(|_| self.visibility.shows_group(group));
        let Some(state) = state else { return (ranges, total) };
        let order = |one: &InFlight| (-one.attempts, Arc::clone(&one.topic), one.partition, *one.offsets.start());
        let topics = state.topics.snapshot();
        for (key, runs) in state.shares.windows(&group.into()) {
            let topic = topics.by_id(&key.topic_id).filter(|topic| self.visibility.shows_topic(&topic.name));
            let Some(topic) = topic else { continue };
            for run in runs.iter().filter(|run| run.count > 0) {
                let state = match run.state {
                    State::Acquired { .. } => "acquired",
                    State::Available => "available",
                    State::Delayed { .. } => "delayed",
                    State::Archiving { is_rejected: true } => "rejected",
                    State::Archiving { is_rejected: false } => "exhausted",
                    State::Accepted | State::Archived => continue,
                };
                total += run.offsets();
                let (topic, offsets) = (Arc::clone(&topic.name), run.first..=run.last);
                ranges.push(InFlight { topic, partition: key.partition, offsets, state, attempts: run.count });
            }
            ranges.sort_by_key(order);
            ranges.truncate(limit);
        }
        (ranges, total)
    }

    /// The topics that this broker has recently deleted, newest first. It may block.
    #[must_use]
    pub fn deleted_topics(&self) -> Vec<crate::metrics::DeletedTopic> {
        self.observed
            .state
            .upgrade()
            .map(|state| state.metrics.deleted_topics.lock().clone().into())
            .unwrap_or_default()
    }

    /// A consumer group's positions, by topic name.
    #[must_use]
    pub fn positions(&self, group: &str) -> Vec<(Arc<str>, Vec<Position>)> {
        let state = self.observed.state.upgrade().filter(|_| self.visibility.shows_group(group));
        let Some(state) = state else { return Vec::new() };
        let shard = state.groups.shard(group).ok();
        let committed = shard.and_then(|shard| shard.ask(|core, _| core.committed_by_topic(group)).ok());
        let of_topic = |(name, offsets): (Arc<str>, Vec<(i32, i64)>)| {
            let topic = state.topics.by_name(&name).filter(|_| self.visibility.shows_topic(&name))?;
            let position = |(partition, offset)| {
                let log = topic.partition(partition)?;
                Some(Position { partition, offset: as_shown(log, offset), lag: log.lag(offset) })
            };
            Some((name, offsets.into_iter().filter_map(position).collect()))
        };
        committed.into_iter().flatten().filter_map(of_topic).collect()
    }
}

/// Lowers an offset to the end of the committed view, if the partition has one.
fn as_shown(partition: &Partition, offset: i64) -> i64 {
    if partition.has_view() { partition.visible_position(offset, ReadFrom::Disk).unwrap_or(offset) } else { offset }
}
