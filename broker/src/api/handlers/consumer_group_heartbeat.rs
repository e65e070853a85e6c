//! ConsumerGroupHeartbeat (68), versions 0 and 1: a member joins, stays in or leaves a consumer group (KIP-848).
//!
//! The response waits until the state that it reports is durable. From version 1 on, the client chooses its member id and
//! may subscribe by regular expression, which is resolved before the heartbeat reaches the group.

use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::consumer_group_heartbeat::{Assignment, TopicPartitions};
use pillion_wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use uuid::Uuid;

use super::member_heartbeat::{self, check_text, interval_ms, invalid};
use super::waiting;
use crate::api::dispatch::{Call, Flow};
use crate::api::network::Responder;
use crate::coordinator::groups::modern::heartbeat::{
    HeartbeatAnswer, JOIN_EPOCH, MemberHeartbeat, Refusal, STATIC_LEAVE_EPOCH,
};
use crate::coordinator::groups::modern::record::{Kind, by_topic, sorted};
use crate::coordinator::groups::modern::regex::Resolved;

pub(crate) fn handle(call: Call, request: ConsumerGroupHeartbeatRequest) -> Flow {
    let group_id: Arc<str> = Arc::from(request.group_id.as_str());
    let checked = heartbeat(&call, request).and_then(|heartbeat| {
        let shard = call.broker.groups.shard(&group_id)?;
        Ok((shard.ask(|core, now| core.unresolved_regex(&group_id, &heartbeat, now))?, heartbeat))
    });
    match checked {
        Ok((Some(pattern), heartbeat)) => return waiting(resolve_first(call, group_id, pattern, heartbeat)),
        Ok((None, heartbeat)) => member_heartbeat::submit(call, (&group_id, Kind::Consumer), &heartbeat, answer),
        Err(refusal) => answer(call.responder, Err(refusal)),
    }
    Flow::Done
}

async fn resolve_first(call: Call, group_id: Arc<str>, pattern: Arc<str>, mut heartbeat: MemberHeartbeat) {
    let snapshot = call.broker.topics.snapshot();
    let topics_version = snapshot.version();
    let topics = match call.broker.groups.regexes.resolve(Arc::clone(&pattern), snapshot, call.access()).await {
        Ok(topics) => Some(topics),
        Err(reason) if heartbeat.regex.is_some() => {
            let message = format!("SubscribedTopicRegex is not a usable regular expression: {reason}.");
            return answer(call.responder, Err(Refusal::new(ErrorCode::InvalidRegularExpression, message)));
        }
        // The error is fatal for a client, so a running consumer keeps its topics instead.
        Err(reason) => {
            tracing::warn!(
                group = &*group_id,
                reason,
                "cannot resolve a group's regular expression again, so it keeps its topics"
            );
            None
        }
    };
    heartbeat.resolved = Some(Resolved { pattern, topics, topics_version });
    member_heartbeat::submit(call, (&group_id, Kind::Consumer), &heartbeat, answer);
}

/// Authorizes and validates a request.
fn heartbeat(call: &Call, mut request: ConsumerGroupHeartbeatRequest) -> Result<MemberHeartbeat, Refusal> {
    let settings = &call.broker.config.consumer_groups;
    if !settings.is_enabled() {
        let message = "The consumer protocol is disabled. Set group.protocol=classic, or add consumer to the broker's \
                       group.coordinator.rebalance.protocols.";
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    if call.version() == 0 && request.member_epoch == JOIN_EPOCH && request.member_id.is_empty() {
        request.member_id = Uuid::new_v4().to_string();
    }
    let names = request.subscribed_topic_names.take();
    let common =
        member_heartbeat::common(call, &request.group_id, &request.member_id, request.rack_id.as_deref(), names)?;
    request.instance_id.as_deref().map_or(Ok(()), |instance_id| check_text("InstanceId", instance_id))?;
    match request.member_epoch {
        JOIN_EPOCH if request.rebalance_timeout_ms < 0 => Err("RebalanceTimeoutMs must be provided in first request."),
        JOIN_EPOCH if request.topic_partitions.as_ref().is_none_or(|topics| !topics.is_empty()) => {
            Err("TopicPartitions must be empty when (re-)joining.")
        }
        JOIN_EPOCH if common.topics.is_none() && request.subscribed_topic_regex.is_none() => {
            Err("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.")
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => Err("InstanceId can't be null."),
        ..STATIC_LEAVE_EPOCH => Err("MemberEpoch is invalid."),
        _ => Ok(()),
    }
    .map_err(invalid)?;
    let enabled = || settings.assignors.iter().map(|assignor| assignor.name());
    if let Some(assignor) = request.server_assignor.as_deref().filter(|name| enabled().all(|known| known != *name)) {
        let supported = enabled().collect::<Vec<_>>().join(", ");
        let message = format!("ServerAssignor {assignor:.64} is not supported. Supported assignors: {supported}.");
        return Err(Refusal::new(ErrorCode::UnsupportedAssignor, message));
    }
    let partitions = |topic: TopicPartitions| topic.partitions.into_iter().map(move |index| (topic.topic_id, index));
    Ok(MemberHeartbeat {
        epoch: request.member_epoch,
        instance_id: request.instance_id.map(Arc::from),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout_ms| *timeout_ms >= 0),
        regex: request.subscribed_topic_regex.map(Arc::from),
        assignor: request.server_assignor.map(Arc::from),
        owned: request.topic_partitions.map(|topics| sorted(topics.into_iter().flat_map(partitions))),
        ..common
    })
}

fn answer(responder: Responder, result: Result<HeartbeatAnswer, Refusal>) {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    responder.answer(&match result {
        Ok(answer) => ConsumerGroupHeartbeatResponse {
            member_id: Some(answer.member_id.to_string()),
            member_epoch: answer.epoch,
            heartbeat_interval_ms: interval_ms(&answer),
            assignment: answer.assignment.map(|partitions| Assignment {
                topic_partitions: by_topic(partitions).into_iter().map(topic).collect(),
            }),
            ..Default::default()
        },
        Err(Refusal { error, message }) => {
            ConsumerGroupHeartbeatResponse { error_code: error.code(), error_message: message, ..Default::default() }
        }
    });
}
