//! Gives new share partitions their start offsets, as `share.auto.offset.reset` says.

use std::collections::BTreeMap;
use std::sync::Arc;

use pillion_wire::ErrorCode;

use crate::config::group::OffsetReset;
use crate::coordinator::groups::coordinator::ShareTopicsChange;
use crate::coordinator::share::coordinator::Pending;
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::{Refusal, UNAVAILABLE};
use crate::partition::{Isolation, Partition};
use crate::state::BrokerState;

/// Initializes share partitions, and returns each one's outcome once it is durable.
pub(super) async fn initialize(
    broker: &Arc<BrokerState>,
    partitions: Vec<(ShareKey, Arc<Partition>)>,
) -> Vec<Result<(), Refusal>> {
    let (broker, count) = (Arc::clone(broker), partitions.len());
    let begin_all =
        move || partitions.iter().map(|(key, partition)| begin(&broker, key, partition)).collect::<Vec<_>>();
    let Ok(begun) = tokio::task::spawn_blocking(begin_all).await else {
        return vec![Err((ErrorCode::NotCoordinator, UNAVAILABLE)); count];
    };
    let mut outcomes = Vec::with_capacity(count);
    for pending in begun {
        outcomes.push(async { pending?.outcome().await }.await);
    }
    outcomes
}

/// Blocks.
fn begin(broker: &BrokerState, key: &ShareKey, partition: &Partition) -> Result<Pending, Refusal> {
    // Without a group, nothing could list or delete the state.
    let check_group = || match broker.groups.share_group(&key.group) {
        Ok(Some(_)) => Ok(()),
        Err(ErrorCode::CoordinatorLoadInProgress) => Err((ErrorCode::CoordinatorLoadInProgress, UNAVAILABLE)),
        _ => Err((ErrorCode::UnknownTopicOrPartition, "no share group has this id. Join it with ShareGroupHeartbeat")),
    };
    if !broker.shares.is_leading() {
        // Existing state is loaded whether or not its group has been loaded yet.
        if broker.shares.state_topic().is_none() {
            check_group()?;
        }
        broker.lead_shares().map_err(|code| (code, UNAVAILABLE))?;
    }
    let offsets = partition.offsets();
    let offset = match broker.group_configs.get(&key.group).share.offset_reset {
        OffsetReset::Earliest => offsets.log_start_offset,
        OffsetReset::Latest => offsets.high_watermark,
        OffsetReset::ByDuration(age) => {
            let timestamp = crate::clock::now_ms().saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
            let found = partition.first_at_or_after(timestamp.max(0), Isolation::ReadUncommitted).map_err(|error| {
                tracing::warn!(topic = %partition.topic(), partition = partition.index(), %error, "cannot find a share group's start offset");
                (ErrorCode::KafkaStorageError, "the start offset cannot be found. See the broker's log")
            })?;
            found.map_or(offsets.high_watermark, |found| found.offset)
        }
    };
    Ok(broker.shares.start_at(key, (offset, broker.leader_epoch(), false), check_group))
}

/// Has the group record that these share partitions have state. Kafka would otherwise initialize them again.
pub(super) fn report<'a>(broker: &BrokerState, group: &Arc<str>, keys: impl Iterator<Item = &'a ShareKey>) {
    let mut partitions = BTreeMap::<_, Vec<i32>>::new();
    keys.for_each(|key| partitions.entry(key.topic_id).or_default().push(key.partition));
    if partitions.is_empty() {
        return;
    }
    let topics = broker.topics.snapshot();
    let named = partitions
        .into_iter()
        .filter_map(|(id, partitions)| Some((id, topics.by_id(&id)?.name.to_string(), partitions)));
    broker.groups.change_share_topics(group, ShareTopicsChange::Initialized(named.collect()), Box::new(|_| {}));
}
