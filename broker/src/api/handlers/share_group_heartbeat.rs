//! ShareGroupHeartbeat (76), version 1: a member joins, stays in or leaves a share group (KIP-932).
//!
//! The response waits until the state that it reports is durable, and for the start offsets of newly subscribed topics.

use std::sync::Arc;

use pillion_wire::messages::share_group_heartbeat::{Assignment, TopicPartitions};
use pillion_wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use tokio::sync::oneshot;

use super::member_heartbeat::{self, interval_ms, invalid};
use super::share_start_offsets::start_subscribed;
use crate::api::dispatch::{Call, Flow};
use crate::api::network::Responder;
use crate::coordinator::groups::modern::heartbeat::{
    HeartbeatAnswer, JOIN_EPOCH, LEAVE_EPOCH, MemberHeartbeat, Refusal,
};
use crate::coordinator::groups::modern::record::{Kind, by_topic};

/// Kafka's limit: the length of a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;

pub(crate) fn handle(call: Call, request: ShareGroupHeartbeatRequest) -> Flow {
    let group_id: Arc<str> = Arc::from(request.group_id.as_str());
    match heartbeat(&call, request) {
        Ok(heartbeat) => submit(call, group_id, &heartbeat),
        Err(refusal) => answer(call.responder, Err(refusal)),
    }
    Flow::Done
}

fn submit(call: Call, group_id: Arc<str>, heartbeat: &MemberHeartbeat) {
    let (broker, (sender, receiver)) = (Arc::clone(&call.broker), oneshot::channel());
    let handled = move |responder, result| drop(sender.send((responder, result)));
    member_heartbeat::submit(call, (&group_id, Kind::Share), heartbeat, handled);
    tokio::spawn(async move {
        let Ok((responder, result)) = receiver.await else { return };
        if Result::is_ok(&result) {
            start_subscribed(&broker, &group_id).await;
        }
        answer(responder, result);
    });
}

/// Authorizes and validates a request.
fn heartbeat(call: &Call, request: ShareGroupHeartbeatRequest) -> Result<MemberHeartbeat, Refusal> {
    let ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, rack_id, subscribed_topic_names } = request;
    let common = member_heartbeat::common(call, &group_id, &member_id, rack_id.as_deref(), subscribed_topic_names)?;
    match member_epoch {
        _ if member_id.len() > MEMBER_ID_BYTES_MAX => Err(invalid("MemberId is longer than 36 characters.")),
        JOIN_EPOCH if common.topics.as_ref().is_none_or(Vec::is_empty) => {
            Err(invalid("SubscribedTopicNames must be set in first request."))
        }
        _ if member_epoch < LEAVE_EPOCH => Err(invalid("MemberEpoch is invalid.")),
        epoch => Ok(MemberHeartbeat { epoch, ..common }),
    }
}

fn answer(responder: Responder, result: Result<HeartbeatAnswer, Refusal>) {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    responder.answer(&match result {
        Ok(answer) => ShareGroupHeartbeatResponse {
            member_id: Some(answer.member_id.to_string()),
            member_epoch: answer.epoch,
            heartbeat_interval_ms: interval_ms(&answer),
            assignment: answer.assignment.map(|partitions| Assignment {
                topic_partitions: by_topic(partitions).into_iter().map(topic).collect(),
            }),
            ..Default::default()
        },
        Err(Refusal { error, message }) => {
            ShareGroupHeartbeatResponse { error_code: error.code(), error_message: message, ..Default::default() }
        }
    });
}
