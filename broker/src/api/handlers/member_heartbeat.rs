//! The steps that ConsumerGroupHeartbeat and ShareGroupHeartbeat have in common.

use std::sync::Arc;

use pillion_wire::ErrorCode;

use crate::api::dispatch::Call;
use crate::api::network::Responder;
use crate::api::replica_set::readable;
use crate::coordinator::groups::action::Answer;
use crate::coordinator::groups::limits::{MEMBER_METADATA_BYTES_MAX, TEXT_BYTES_MAX};
use crate::coordinator::groups::modern::heartbeat::{HeartbeatAnswer, MemberHeartbeat, Refusal};
use crate::coordinator::groups::modern::record::{Kind, sorted};
use crate::security::{Operation, Resource};

/// Authorizes a heartbeat, and validates the fields that both APIs have.
pub(super) fn common(
    call: &Call,
    group_id: &str,
    member_id: &str,
    rack_id: Option<&str>,
    topics: Option<Vec<String>>,
) -> Result<MemberHeartbeat, Refusal> {
    let names = || topics.iter().flatten();
    call.authorize(Operation::Read, Resource::Group(group_id))
        .and_then(|()| names().try_for_each(|name| call.authorize(Operation::Describe, Resource::Topic(name))))
        .map_err(|denied| Refusal { error: denied.into(), message: denied.message() })?;
    check_text("MemberId", member_id)?;
    check_text("GroupId", group_id)?;
    rack_id.map_or(Ok(()), |rack_id| check_text("RackId", rack_id))?;
    if names().any(|name| name.len() > TEXT_BYTES_MAX)
        || names().map(String::len).sum::<usize>() > MEMBER_METADATA_BYTES_MAX
    {
        return Err(invalid("SubscribedTopicNames is too large."));
    }
    Ok(MemberHeartbeat {
        member_id: Arc::from(member_id),
        rack_id: rack_id.map(Arc::from),
        client_id: Arc::from(call.header.client_id.as_deref().unwrap_or_default()),
        client_host: Arc::from(format!("/{}", call.session.peer.ip())),
        topics: topics.map(|topics| sorted(topics.into_iter().map(Arc::from))),
        ..MemberHeartbeat::default()
    })
}

/// Refuses a blank text, and one that is too long for a record.
pub(super) fn check_text(field: &str, text: &str) -> Result<(), Refusal> {
    if text.trim().is_empty() {
        return Err(invalid(format!("{field} can't be empty.")));
    }
    if text.len() > TEXT_BYTES_MAX {
        return Err(invalid(format!("{field} is longer than {TEXT_BYTES_MAX} bytes.")));
    }
    Ok(())
}

pub(super) fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

/// Hands a heartbeat to its group.
pub(super) fn submit(
    call: Call,
    group: (&Arc<str>, Kind),
    heartbeat: &MemberHeartbeat,
    answer: impl FnOnce(Responder, Result<HeartbeatAnswer, Refusal>) + Send + 'static,
) {
    let responder = call.responder;
    let shard = match readable(&call.broker, call.broker.groups.shard(group.0)) {
        Ok(shard) => shard,
        Err(error) => return answer(responder, Err(error.into())),
    };
    let reply = move |outcome: Result<Answer, ErrorCode>| match outcome {
        Ok(Answer::Heartbeat(result)) => answer(responder, result),
        Ok(_) => tracing::error!("a group heartbeat was answered as another request"),
        Err(error) => answer(responder, Err(error.into())),
    };
    shard.request(Box::new(reply), |core, waiter, now, actions| {
        core.member_heartbeat(group, heartbeat, waiter, now, actions)
    });
}

pub(super) fn interval_ms(answer: &HeartbeatAnswer) -> i32 {
    i32::try_from(answer.interval.as_millis()).unwrap_or(i32::MAX)
}
