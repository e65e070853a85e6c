//! Retention, and the recording of the records that it deletes before an active group has read them. That happens only
//! where no [hold](super::holds) applies.
//!
//! The groups are checked before a log's start moves, because a consumer resets its position as soon as it has.

mod resting;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::holds;
use super::holds::{Candidate, RecentPositions};
use crate::coordinator::groups::description::GroupType;
use crate::coordinator::groups::shard::activity::{Reading, activity_time_ms};
use crate::metadata::catalogue::TopicsSnapshot;
use crate::partition::scan::has_records;
use crate::partition::{Isolation, NO_HOLD, Partition};
use crate::state::BrokerState;
use crate::storage::losses::{self, LossKind, SUBSCRIPTION, Subject};

struct Expiring<'a> {
    partition: &'a Partition,
    offsets: Range<i64>,
}

/// Moves the logs' starts, except where a loss cannot be recorded yet. Returns whether there are segments to delete.
pub(super) fn apply_retention(
    broker: &BrokerState,
    topics: &TopicsSnapshot,
    recent: &mut RecentPositions,
    started_ms: i64,
    now_ms: i64,
) -> bool {
    let mut by_topic = find_expiring(broker, topics, recent, now_ms);
    let activity_ms = activity_time_ms(started_ms, now_ms);
    let recorded = record_unread(broker, &mut by_topic, activity_ms);
    match recorded.and_then(|()| resting::advance_groups(broker, &by_topic, activity_ms)) {
        Ok(()) => {}
        // An unreadable coordinator must not fill the disk.
        Err(ErrorCode::CoordinatorNotAvailable) => {
            let detail = "Retention deleted records while the positions of some groups could not be read.";
            by_topic.retain(|topic, _| record(broker, LossKind::Expired, topic, None, detail).is_ok());
        }
        // A coordinator is loading or stopping.
        Err(_) => by_topic.clear(),
    }
    for Expiring { partition, offsets } in by_topic.values().flatten() {
        partition.apply_retention(offsets.end);
    }
    topics.all().flat_map(|topic| &topic.partitions).any(|partition| partition.has_segments_below_start())
}

/// The offsets to delete, by topic. They omit those that are held for a reader.
fn find_expiring<'a>(
    broker: &BrokerState,
    topics: &'a TopicsSnapshot,
    recent: &mut RecentPositions,
    now_ms: i64,
) -> BTreeMap<&'a str, Vec<Expiring<'a>>> {
    let candidates = holds::expired_by_broker_time(broker, topics, now_ms);
    recent.age(broker.topic_defaults().retention_ms, now_ms);
    let found = holds::find(broker, &candidates, Some(recent)).unwrap_or_else(|_| vec![0; candidates.len()]);
    // The readers were checked only up to each candidate's end.
    let held = candidates.iter().zip(found).map(|(Candidate { partition, end }, hold)| (*partition, hold.min(*end)));
    let unconditional = topics.all().filter(|topic| !holds::retention_waits(broker, topic));
    let unconditional = unconditional.flat_map(|topic| &topic.partitions).map(|it| (&**it, NO_HOLD));

    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for (partition, hold) in held.chain(unconditional) {
        let offsets = partition.expiring(hold, now_ms);
        if !offsets.is_empty() {
            by_topic.entry(partition.topic()).or_default().push(Expiring { partition, offsets });
        }
    }
    by_topic
}

/// Records each group's losses, and removes the topics for which that fails.
fn record_unread(
    broker: &BrokerState,
    by_topic: &mut BTreeMap<&str, Vec<Expiring<'_>>>,
    activity_ms: i64,
) -> Result<(), ErrorCode> {
    if by_topic.is_empty() {
        return Ok(());
    }
    for shard in broker.groups.shards() {
        for group in shard.ask(|core, _| core.list())? {
            let name = &group.group_id;
            let has_members = name.starts_with(SUBSCRIPTION) || shard.ask(|core, _| core.member_count(name))? > 0;
            let kind = if has_members { LossKind::Expired } else { LossKind::Unattended };
            let readings = match group.group_type {
                GroupType::Share => {
                    let topic_ids = shard.ask(|core, _| core.active_share_topics(name, activity_ms))?;
                    broker.shares.readings(name, &topic_ids)?
                }
                GroupType::Classic | GroupType::Consumer => shard.ask(|core, _| core.readings(name, activity_ms))?,
            };
            for (topic, reading) in readings {
                let detail = by_topic.get(&*topic).and_then(|expiring| describe_unread(expiring, &reading));
                if detail.is_some_and(|detail| record(broker, kind, &topic, Some(name), &detail).is_err()) {
                    by_topic.remove(&*topic);
                }
            }
        }
    }
    Ok(())
}

fn describe_unread(expiring: &[Expiring<'_>], reading: &Reading) -> Option<String> {
    let mut unread = expiring.iter().filter_map(|Expiring { partition, offsets }| {
        let unread = first_needed(partition, reading)?.max(offsets.start)..offsets.end;
        has_records(partition, unread.clone()).then_some((partition.index(), unread))
    });
    let (index, Range { start, end }) = unread.next()?;
    let others = match unread.count() {
        0 => String::new(),
        count => format!(", and records in {count} of the other partitions,"),
    };
    Some(format!(
        "Retention deleted offsets {start} to {} of partition {index}{others} before the group had committed them.",
        end - 1
    ))
}

fn first_needed(partition: &Partition, reading: &Reading) -> Option<i64> {
    if let Some(offset) = reading.offsets.get(&partition.index()) {
        return Some(*offset);
    }
    let first = partition.first_at_or_after(reading.subscribed_ms?, Isolation::ReadUncommitted);
    first.map_or(Some(0), |found| Some(found?.offset))
}

fn record(broker: &BrokerState, kind: LossKind, topic: &str, group: Option<&Arc<str>>, detail: &str) -> io::Result<()> {
    let subject = Subject { kind, topic: Some(topic.to_owned()), group: group.map(Arc::to_string) };
    losses::record(broker.partitions.disk(), broker.data_directory(), subject, detail)
        .inspect_err(|error| tracing::warn!(topic, %error, "cannot record the loss, so the records are kept for now"))
}
