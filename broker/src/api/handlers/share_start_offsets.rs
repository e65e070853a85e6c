//! Gives new share partitions their start offsets.
//!
//! All partitions of a topic start together, as `share.auto.offset.reset` says, when the group first meets the topic: in
//! a heartbeat, an offset reset or a fetch. A partition that the group meets later was added since, and is read from its start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::clock::now_ms;
use pillion_wire::ErrorCode;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::config::group::OffsetReset;
use crate::coordinator::groups::coordinator::{ShareTopicStatus, ShareTopicsChange};
use crate::coordinator::runtime::{Growth, share_partition_bytes};
use crate::coordinator::share::coordinator::{Pending, Start};
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::{Refusal, UNAVAILABLE};
use crate::metadata::catalogue::Topic;
use crate::partition::{Isolation, Partition};
use crate::state::BrokerState;

const NO_GROUP: Refusal =
    (ErrorCode::UnknownTopicOrPartition, "no share group has this id. Join it with ShareGroupHeartbeat");

/// The longest time that a heartbeat waits for start offsets. The next heartbeat or fetch tries again.
const HEARTBEAT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause before another attempt while the share coordinator loads.
const LOADING_PAUSE: Duration = Duration::from_millis(20);

/// Starts the subscribed topics that the group has not started yet, so that a consumer whose first fetch is late skips nothing.
pub(super) async fn start_subscribed(broker: &Arc<BrokerState>, group: &Arc<str>) {
    let key = |topic_id| ShareKey { group: Arc::clone(group), topic_id, partition: 0 };
    let keys: Vec<_> = broker.groups.unstarted_share_topics(group).into_iter().map(key).collect();
    if keys.is_empty() {
        return;
    }
    let is_loading = |outcome: &Result<(), Refusal>| matches!(outcome, Err((ErrorCode::CoordinatorLoadInProgress, _)));
    let start = async {
        while initialize(broker, group, &keys).await.iter().any(is_loading) {
            tokio::time::sleep(LOADING_PAUSE).await;
        }
    };
    let _ = tokio::time::timeout(HEARTBEAT_WAIT_MAX, start).await;
}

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
    // The group must know the topic before a fetch delivers from it. A later fetch repeats a report that failed.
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
        let is_first = status.listed.is_none();
        let admitted = if is_first { admit(broker, group, topic, &status) } else { Ok(()) };
        let reset = match broker.group_configs.get(group).share.offset_reset {
            OffsetReset::Auto if broker.shares.has_other_group(topic.id, group) => OffsetReset::Latest,
            reset => reset,
        };
        for (index, partition) in topic.partitions.iter().enumerate() {
            if is_first || wanted.contains(&partition.index()) {
                let key = ShareKey { group: Arc::clone(group), topic_id: topic.id, partition: partition.index() };
                let (log_epoch, is_reserved) = (broker.leader_epoch(), is_first || index < status.reserved);
                let pending = admitted.and_then(|()| start_offset(reset, &status, partition)).map(|offset| {
                    broker.shares.start_at(&key, Start { offset, log_epoch, replaces: false, is_reserved }, check_group)
                });
                begun.push((key, pending));
            }
        }
    }
    Ok(begun)
}

/// Checks that all partitions of a topic can start. One that was left out would later be taken for an added one.
fn admit(broker: &BrokerState, group: &str, topic: &Topic, status: &ShareTopicStatus) -> Result<(), Refusal> {
    if broker.shares.is_loading() {
        return Err((ErrorCode::CoordinatorLoadInProgress, UNAVAILABLE));
    }
    let memory = broker.shares.memory();
    let bytes = topic.partitions.len() * share_partition_bytes(group);
    if status.reserved > 0 || memory.admits(Growth::Addition, bytes, "a share group's new topic") {
        return Ok(());
    }
    Err((ErrorCode::KafkaStorageError, memory.shortage()))
}

fn start_offset(reset: OffsetReset, status: &ShareTopicStatus, partition: &Partition) -> Result<i64, Refusal> {
    let offsets = partition.offsets();
    let is_added = status.listed.as_ref().is_some_and(|listed| listed.binary_search(&partition.index()).is_err());
    match reset {
        _ if is_added => Ok(offsets.log_start_offset),
        OffsetReset::Auto | OffsetReset::Earliest => Ok(offsets.log_start_offset),
        OffsetReset::Latest => Ok(offsets.high_watermark),
        OffsetReset::ByDuration(age) => {
            let timestamp = now_ms().saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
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
