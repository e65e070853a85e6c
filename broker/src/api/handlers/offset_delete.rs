//! OffsetDelete (47), version 0: committed offsets go, of topics that the group does not read (KIP-496).
//!
//! Answered once that is durable. Topics and partitions that do not exist are UNKNOWN_TOPIC_OR_PARTITION, topics that
//! members read GROUP_SUBSCRIBED_TO_TOPIC; what was never committed is deleted without more ado.

use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::offset_delete::{
    OffsetDeleteRequestTopic, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use pillion_wire::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use crate::api::dispatch::{Call, Flow};
use crate::api::network::Responder;
use crate::api::replica_set::writable;
use crate::coordinator::groups::action::Answer;
use crate::coordinator::groups::event::{DeleteOffsets, WaiterId};
use crate::security::{Operation, Resource};

/// Deletes what exists, and answers with the rest refused.
pub(crate) fn handle(call: Call, request: OffsetDeleteRequest) -> Flow {
    if let Err(denied) = call.authorize(Operation::Delete, Resource::Group(&request.group_id)) {
        refuse(call.responder, denied.into());
        return Flow::Done;
    }
    let topics = call.broker.topics.snapshot();
    let (mut partitions, mut refusals) = (Vec::new(), Vec::new());
    for asked in &request.topics {
        let topic = call
            .authorize(Operation::Read, Resource::Topic(&asked.name))
            .map_err(ErrorCode::from)
            .and_then(|()| topics.by_name(&asked.name).ok_or(ErrorCode::UnknownTopicOrPartition));
        for index in asked.partitions.iter().map(|partition| partition.partition_index) {
            match topic {
                Ok(topic) if topic.partition(index).is_some() => {
                    partitions.push((Arc::clone(&topic.name), index));
                    refusals.push(None);
                }
                _ => refusals.push(Some(topic.err().unwrap_or(ErrorCode::UnknownTopicOrPartition))),
            }
        }
    }
    let responder = call.responder;
    let group_id: Arc<str> = Arc::from(request.group_id);
    let shard = match writable(&call.broker, call.broker.groups.shard(&group_id)) {
        Ok(_) if group_id.is_empty() => Err(ErrorCode::InvalidGroupId),
        found => found,
    };
    let shard = match shard {
        Ok(shard) => shard,
        Err(error) => {
            refuse(responder, error);
            return Flow::Done;
        }
    };
    let asked = request.topics;
    let reply = move |outcome: Result<Answer, _>| match outcome {
        Ok(Answer::DeleteOffsets(Ok(results))) => answer(responder, asked, &refusals, &results),
        Ok(Answer::DeleteOffsets(Err(error))) | Err(error) => refuse(responder, error),
        // The responder closes the connection: there is nothing true to say.
        Ok(_) => tracing::error!("OffsetDelete was answered as another request"),
    };
    let deletion = move |waiter: WaiterId| DeleteOffsets { waiter, partitions };
    shard.delete_offsets(&group_id, deletion, Box::new(reply));
    Flow::Done
}

/// Fills in the results of the partitions that were not refused, in their order.
fn answer(
    responder: Responder,
    asked: Vec<OffsetDeleteRequestTopic>,
    refusals: &[Option<ErrorCode>],
    results: &[ErrorCode],
) {
    let (mut refusals, mut results) = (refusals.iter().copied(), results.iter().copied());
    let mut result = || refusals.next().flatten().or_else(|| results.next()).unwrap_or(ErrorCode::UnknownServerError);
    let mut partition =
        |partition_index| OffsetDeleteResponsePartition { partition_index, error_code: result().code() };
    let topic = |OffsetDeleteRequestTopic { name, partitions }| OffsetDeleteResponseTopic {
        name,
        partitions: partitions.into_iter().map(|asked| partition(asked.partition_index)).collect(),
    };
    let topics = asked.into_iter().map(topic).collect();
    responder.answer(&OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() });
}

/// An error for the whole request.
fn refuse(responder: Responder, error: ErrorCode) {
    responder.answer(&OffsetDeleteResponse { error_code: error.code(), ..OffsetDeleteResponse::default() });
}
