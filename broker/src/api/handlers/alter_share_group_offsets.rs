//! AlterShareGroupOffsets (91), version 0: sets the start offsets of an empty share group, which is created if it is
//! missing (KIP-932). Everything in flight in those partitions is forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsResponsePartition as PartitionResult, AlterShareGroupOffsetsResponseTopic as TopicResult,
};
use pillion_wire::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::config_resources::{Refusal, coded};
use super::{share_start_offsets, waiting};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::{check_coordinator, has_enough_replicas};
use crate::coordinator::groups::coordinator::ShareTopicsChange;
use crate::coordinator::share::coordinator::Start;
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::partition::NO_OFFSET;
use crate::security::{Operation, Resource};
use crate::state::BrokerState;

/// A topic of the request, with each partition's new start offset or why it is refused.
struct Planned {
    name: String,
    topic_id: Uuid,
    offsets: Vec<(i32, Result<i64, Refusal>)>,
}

pub(crate) fn handle(call: Call, request: AlterShareGroupOffsetsRequest) -> Flow {
    waiting(async move {
        let altered = alter(&call, request).await;
        let (error_code, error_message) = coded(altered.as_ref().map(|_| ()).map_err(Clone::clone));
        let responses = altered.unwrap_or_default();
        call.answer(&AlterShareGroupOffsetsResponse { throttle_time_ms: 0, error_code, error_message, responses });
    })
}

async fn alter(call: &Call, request: AlterShareGroupOffsetsRequest) -> Result<Vec<TopicResult>, Refusal> {
    call.authorize(Operation::Read, Resource::Group(&request.group_id))?;
    let (broker, group) = (&call.broker, Arc::<str>::from(request.group_id));
    check_writable(broker)?;
    let mut named = BTreeMap::<String, BTreeMap<i32, i64>>::new();
    for topic in request.topics {
        let offsets = topic.partitions.iter().map(|partition| (partition.partition_index, partition.start_offset));
        named.entry(topic.topic_name).or_default().extend(offsets);
    }
    let planned: Vec<_> = named.into_iter().map(|(name, offsets)| plan(call, name, offsets)).collect();
    let leader = Arc::clone(broker);
    let led = tokio::task::spawn_blocking(move || leader.lead_groups().and_then(|()| leader.lead_shares())).await;
    led.unwrap_or(Err(ErrorCode::NotCoordinator)).map_err(group_refusal)?;
    change_topics(broker, &group, ShareTopicsChange::Create).await?;
    let check_group = || match broker.groups.share_group(&group) {
        Ok(Some(status)) if status.is_empty => Ok(()),
        Ok(Some(_)) => Err((ErrorCode::NonEmptyGroup, "a member has just joined the group")),
        _ => Err((ErrorCode::GroupIdNotFound, "the group has just been deleted")),
    };
    let mut responses = Vec::new();
    for Planned { name, topic_id, mut offsets } in planned {
        let key = |partition| ShareKey { group: Arc::clone(&group), topic_id, partition };
        // The partitions first get state as they would for a consumer, so a refusal leaves them as they were.
        let valid: Vec<_> = offsets.iter_mut().filter(|(_, offset)| offset.is_ok()).collect();
        let keys: Vec<_> = valid.iter().map(|(partition, _)| key(*partition)).collect();
        let outcomes = share_start_offsets::initialize(broker, &group, &keys).await;
        for ((_, offset), outcome) in valid.into_iter().zip(outcomes) {
            if let Err((code, message)) = outcome {
                *offset = Err((code, message.to_owned()));
            }
        }
        let begin = |(partition, offset): (i32, Result<i64, Refusal>)| {
            let start = |offset| Start { offset, log_epoch: broker.leader_epoch(), replaces: true, is_reserved: false };
            (partition, offset.map(|offset| broker.shares.start_at(&key(partition), start(offset), check_group)))
        };
        let mut partitions = Vec::new();
        for (partition_index, pending) in offsets.into_iter().map(begin).collect::<Vec<_>>() {
            let outcome = async { pending?.outcome().await.map_err(|(code, message)| (code, message.to_owned())) };
            let (error_code, error_message) = coded(outcome.await);
            partitions.push(PartitionResult { partition_index, error_code, error_message });
        }
        responses.push(TopicResult { topic_name: name, topic_id, partitions });
    }
    Ok(responses)
}

/// Checks that this broker is the coordinator, and that it can commit.
pub(super) fn check_writable(broker: &BrokerState) -> Result<(), Refusal> {
    check_coordinator(broker).map_err(group_refusal)?;
    if has_enough_replicas(broker, None) { Ok(()) } else { Err(group_refusal(ErrorCode::CoordinatorNotAvailable)) }
}

fn plan(call: &Call, name: String, offsets: BTreeMap<i32, i64>) -> Planned {
    let authorized = call.authorize(Operation::Read, Resource::Topic(&name));
    let topic = call.broker.topics.by_name(&name).filter(|_| authorized.is_ok());
    let check = |index, offset| {
        authorized?;
        if topic.as_ref().is_none_or(|topic| topic.partition(index).is_none()) {
            return Err((ErrorCode::UnknownTopicOrPartition, "the topic or the partition does not exist".to_owned()));
        }
        if offset < NO_OFFSET {
            return Err((
                ErrorCode::InvalidRequest,
                "the start offset must be at least 0, or -1 to unset it".to_owned(),
            ));
        }
        Ok(offset)
    };
    let offsets = offsets.into_iter().map(|(index, offset)| (index, check(index, offset))).collect();
    Planned { name, topic_id: topic.map(|topic| topic.id).unwrap_or_default(), offsets }
}

/// Changes the group's own list of the topics that have state, and waits until that is durable.
pub(super) async fn change_topics(
    broker: &BrokerState,
    group: &Arc<str>,
    change: ShareTopicsChange,
) -> Result<(), Refusal> {
    // A classic group may have an empty id, which must not turn this error into another.
    if group.is_empty() {
        return Err(group_refusal(ErrorCode::InvalidGroupId));
    }
    let (sender, receiver) = oneshot::channel();
    broker.groups.change_share_topics(group, change, Box::new(move |changed| sender.send(changed).unwrap_or_default()));
    receiver.await.unwrap_or(Err(ErrorCode::NotCoordinator)).map(|_| ()).map_err(group_refusal)
}

pub(super) fn group_refusal(code: ErrorCode) -> Refusal {
    let message = match code {
        ErrorCode::NonEmptyGroup => "the share group has members. Stop its consumers first",
        ErrorCode::GroupIdNotFound => "no share group has this id",
        ErrorCode::InvalidGroupId => "the group id is empty or too long",
        _ => crate::coordinator::share::UNAVAILABLE,
    };
    (code, message.to_owned())
}
