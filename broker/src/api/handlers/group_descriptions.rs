//! The steps that ConsumerGroupDescribe and ShareGroupDescribe have in common.

use std::collections::HashSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use uuid::Uuid;

use super::gathering::Gathering;
use crate::api::dispatch::Call;
use crate::api::network::Responder;
use crate::api::replica_set::readable;
use crate::coordinator::groups::action::Answer;
use crate::coordinator::groups::modern::description::{DescribedMember, ModernDescription};
use crate::coordinator::groups::modern::heartbeat::Refusal;
use crate::coordinator::groups::modern::record::{Kind, Partition, by_topic, sorted};
use crate::metadata::catalogue::TopicsSnapshot;
use crate::security::{Access, Operation, Resource};

/// The result for one requested group.
pub(super) struct Described {
    pub(super) group_id: String,
    pub(super) result: Result<ModernDescription, Refusal>,
    pub(super) authorized_operations: i32,
}

/// Describes each group once, and hands the results to `respond` when the state that they show is durable.
pub(super) fn describe(
    call: Call,
    kind: Kind,
    mut group_ids: Vec<String>,
    include_authorized_operations: bool,
    respond: fn(Responder, Vec<Described>, &TopicsSnapshot),
) {
    let mut seen = HashSet::new();
    group_ids.retain(|group_id| seen.insert(group_id.clone()));
    let (access, topics, responder) = (call.access(), Arc::clone(&call.broker.topics), call.responder);
    let is_enabled = kind == Kind::Share || call.broker.config.consumer_groups.is_enabled();
    let checking = access.clone();
    let gathering = Arc::new(Gathering::new(group_ids.len(), move |groups: Vec<(String, Result<_, Refusal>)>| {
        let topics = topics.snapshot();
        let described = groups.into_iter().map(|(group_id, result)| {
            let result = result.and_then(|group| check_topics(&group, &topics, &checking).map(|()| group));
            let is_wanted = include_authorized_operations && result.is_ok();
            let operations = is_wanted.then(|| checking.authorized_operations(Resource::Group(&group_id)));
            Described { group_id, result, authorized_operations: operations.unwrap_or(i32::MIN) }
        });
        respond(responder, described.collect(), &topics);
    }));
    for (position, group_id) in group_ids.into_iter().enumerate() {
        let (gathering, name) = (Arc::clone(&gathering), group_id.clone());
        let reply = move |outcome: Result<Answer, ErrorCode>| match outcome {
            Ok(Answer::Description(result)) => gathering.put(position, (name, result)),
            Ok(_) => tracing::error!("a group description was answered as another request"),
            Err(error) => gathering.put(position, (name, Err(error.into()))),
        };
        let shard = match access.authorize(Operation::Describe, Resource::Group(&group_id)) {
            _ if !is_enabled => Err(ErrorCode::UnsupportedVersion),
            Err(denied) => Err(denied.into()),
            Ok(()) if group_id.is_empty() => Err(ErrorCode::InvalidGroupId),
            Ok(()) => readable(&call.broker, call.broker.groups.shard(&group_id)),
        };
        match shard {
            Ok(shard) => {
                shard.request(Box::new(reply), |core, waiter, _, actions| {
                    core.describe_modern(&group_id, kind, waiter, actions)
                });
            }
            Err(error) => reply(Err(error)),
        }
    }
}

/// A group is hidden from a principal that may not describe all of its assigned topics.
fn check_topics(group: &ModernDescription, topics: &TopicsSnapshot, access: &Access) -> Result<(), Refusal> {
    let ids = |member: &DescribedMember| {
        let partitions = member.target.iter().copied().chain(member.current.owned());
        sorted(partitions.map(|(topic_id, _)| topic_id))
    };
    let ids = sorted(group.members.iter().flat_map(ids));
    let mut assigned = ids.iter().filter_map(|id| topics.by_id(id));
    if assigned.all(|topic| access.is_allowed(Operation::Describe, Resource::Topic(&topic.name))) {
        return Ok(());
    }
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, message))
}

/// Sorted partitions by topic id and name, without deleted topics.
pub(super) fn named(
    partitions: impl IntoIterator<Item = Partition>,
    topics: &TopicsSnapshot,
) -> impl Iterator<Item = (Uuid, String, Vec<i32>)> {
    by_topic(partitions)
        .into_iter()
        .filter_map(|(id, indexes)| Some((id, topics.by_id(&id)?.name.to_string(), indexes)))
}
