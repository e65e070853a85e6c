//! Gives new share partitions their start offsets.
//!
//! The first fetch of a topic starts all of its partitions as `share.auto.offset.reset` says. A partition that the group
//! meets later was added since, and is read from its start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pillion_wire::ErrorCode;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::config::group::OffsetReset;
use crate::coordinator::groups::coordinator::{ShareTopicStatus, ShareTopicsChange};
use crate::coordinator::share::coordinator::{Pending, Start};
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::{Refusal, UNAVAILABLE};
use crate::metadata::catalogue::Topic;
use crate::partition::{Isolation, Partition};
use crate::state::BrokerState;

const NO_GROUP: Refusal =
    (ErrorCode::UnknownTopicOrPartition, "no share group has this id. Join it with ShareGroupHeartbeat");

/// Initializes share partitions of a group, and returns each one's outcome once it is durable.
pub(super) async fn initialize(
    broker: &Arc<BrokerState>,
    group: &Arc<str>,
    keys: &[ShareKey],
) -> Vec<Result<(), Refusal>> {
    let (state, group_id, wanted) = (Arc::clone(broker), Arc::clone(group), by_topic(keys.iter()));
    let begun = tokio::task::spawn_blocking(move || begin_all(&state, &group_id, wanted)).await;
    let begun = match begun.unwrap_or(Err((ErrorCode::NotCoordinator, UNAVAILABLE))) {
        Ok(begun) => begun,
        Err(refusal) => return vec![Err(refusal); keys.len()],
    };
    let mut outcomes = BTreeMap::new();
    for (key, pending) in begun {
        outcomes.insert(key, async { pending?.outcome().await }.await);
    }
    // The group must know the topic before this fetch delivers from it. A later fetch repeats a report that failed.
    let _ = report(broker, group, outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(key, _)| key)).await;
    let deleted = Err((ErrorCode::UnknownTopicId, "the topic was deleted"));
    keys.iter().map(|key| outcomes.get(key).copied().unwrap_or(deleted)).collect()
}

type Begun = Vec<(ShareKey, Result<Pending, Refusal>)>;

/// Blocks.
fn begin_all(broker: &BrokerState, group: &Arc<str>, wanted: BTreeMap<Uuid, BTreeSet<i32>>) -> Result<Begun, Refusal> {
    let group_refusal =
        |code| if code == ErrorCode::CoordinatorLoadInProgress { (code, UNAVAILABLE) } else { NO_GROUP };
    // Without a group, nothing could list or delete the state.
    let check_group = || broker.groups.share_group(group).map_err(group_refusal)?.map(drop).ok_or(NO_GROUP);
    if !broker.shares.is_leading() {
        // Existing state is loaded whether or not its group has been loaded yet.
        if broker.shares.state_topic().is_none() {
            check_group()?;
        }
        broker.lead_shares().map_err(|code| (code, UNAVAILABLE))?;
    }
    let (topics, mut begun) = (broker.topics.snapshot(), Vec::new());
    for (topic, wanted) in wanted.iter().filter_map(|(id, wanted)| Some((topics.by_id(id)?, wanted))) {
        let status = broker.groups.share_topic(group, topic).map_err(group_refusal)?.ok_or(NO_GROUP)?;
        for (index, partition) in topic.partitions.iter().enumerate() {
            if status.listed.is_none() || wanted.contains(&partition.index()) {
                let key = ShareKey { group: Arc::clone(group), topic_id: topic.id, partition: partition.index() };
                let (log_epoch, is_reserved) = (broker.leader_epoch(), index < status.reserved);
                let pending = start_offset(broker, group, &status, partition).map(|offset| {
                    broker.shares.start_at(&key, Start { offset, log_epoch, replaces: false, is_reserved }, check_group)
                });
                begun.push((key, pending));
            }
        }
    }
    Ok(begun)
}

fn start_offset(
    broker: &BrokerState,
    group: &str,
    status: &ShareTopicStatus,
    partition: &Partition,
) -> Result<i64, Refusal> {
    let offsets = partition.offsets();
    let is_added = status.listed.as_ref().is_some_and(|listed| listed.binary_search(&partition.index()).is_err());
    match broker.group_configs.get(group).share.offset_reset {
        _ if is_added => Ok(offsets.log_start_offset),
        OffsetReset::Earliest => Ok(offsets.log_start_offset),
        OffsetReset::Latest => Ok(offsets.high_watermark),
        OffsetReset::ByDuration(age) => {
            let timestamp = crate::clock::now_ms().saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
            let found = partition.first_at_or_after(timestamp.max(0), Isolation::ReadUncommitted).map_err(|error| {
                tracing::warn!(topic = %partition.topic(), partition = partition.index(), %error, "cannot find a share group's start offset");
                (ErrorCode::KafkaStorageError, "the start offset cannot be found. See the broker's log")
            })?;
            Ok(found.map_or(offsets.high_watermark, |found| found.offset))
        }
    }
}

/// Has the group record that these share partitions have state. The result is ready once that is durable or has failed.
pub(super) fn report<'a>(
    broker: &BrokerState,
    group: &Arc<str>,
    keys: impl Iterator<Item = &'a ShareKey>,
) -> oneshot::Receiver<()> {
    let (topics, (sender, receiver)) = (broker.topics.snapshot(), oneshot::channel());
    let name = |topic: &Arc<Topic>| topic.name.to_string();
    let named = |(id, partitions): (Uuid, BTreeSet<i32>)| {
        Some((id, name(topics.by_id(&id)?), partitions.into_iter().collect()))
    };
    let named: Vec<_> = by_topic(keys).into_iter().filter_map(named).collect();
    if !named.is_empty() {
        let done = Box::new(move |_| sender.send(()).unwrap_or_default());
        broker.groups.change_share_topics(group, ShareTopicsChange::Initialized(named), done);
    }
    receiver
}

fn by_topic<'a>(keys: impl Iterator<Item = &'a ShareKey>) -> BTreeMap<Uuid, BTreeSet<i32>> {
    let mut partitions = BTreeMap::<_, BTreeSet<i32>>::new();
    for key in keys {
        partitions.entry(key.topic_id).or_default().insert(key.partition);
    }
    partitions
}
