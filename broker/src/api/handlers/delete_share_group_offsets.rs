//! DeleteShareGroupOffsets (92), version 0: deletes an empty share group's state for whole topics (KIP-932).

use std::collections::BTreeSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic as TopicResult;
use pillion_wire::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use uuid::Uuid;

use super::alter_share_group_offsets::{change_topics, check_writable, group_refusal};
use super::config_resources::{Refusal, coded};
use super::waiting;
use crate::api::dispatch::{Call, Flow};
use crate::coordinator::groups::coordinator::ShareTopicsChange;
use crate::security::{Operation, Resource};

pub(crate) fn handle(call: Call, request: DeleteShareGroupOffsetsRequest) -> Flow {
    waiting(async move {
        let deleted = delete(&call, request).await;
        let (error_code, error_message) = coded(deleted.as_ref().map(|_| ()).map_err(Clone::clone));
        let responses = deleted.unwrap_or_default();
        call.answer(&DeleteShareGroupOffsetsResponse { throttle_time_ms: 0, error_code, error_message, responses });
    })
}

async fn delete(call: &Call, request: DeleteShareGroupOffsetsRequest) -> Result<Vec<TopicResult>, Refusal> {
    call.authorize(Operation::Delete, Resource::Group(&request.group_id))?;
    let (broker, group) = (&call.broker, Arc::<str>::from(request.group_id));
    check_writable(broker)?;
    let progress =
        broker.shares.progress(&group, &broker.groups.share_topic_ids(&group)).await.map_err(group_refusal)?;
    let find = |name: &str| -> Result<Uuid, Refusal> {
        call.authorize(Operation::Read, Resource::Topic(name))?;
        let found = progress.binary_search_by_key(&name, |one| &*one.topic).map(|index| progress[index].topic_id);
        found.map_err(|_| (ErrorCode::UnknownTopicOrPartition, "the group has no offsets for this topic".to_owned()))
    };
    let names: BTreeSet<String> = request.topics.into_iter().map(|topic| topic.topic_name).collect();
    let found: Vec<_> = names.into_iter().map(|name| (find(&name), name)).collect();
    let topic_ids = found.iter().filter_map(|(found, _)| found.as_ref().ok().copied()).collect();
    change_topics(broker, &group, ShareTopicsChange::Remove(topic_ids)).await?;
    let is_still_empty = || match broker.groups.share_group(&group) {
        Ok(Some(status)) if !status.is_empty => Err((ErrorCode::NonEmptyGroup, "a member has just joined the group")),
        _ => Ok(()),
    };
    let mut responses = Vec::new();
    for (found, topic_name) in found {
        let topic_id = found.as_ref().copied().unwrap_or_default();
        let deleted =
            async { broker.shares.delete(&group, Some(found?), &is_still_empty).await.map_err(group_refusal) };
        let (error_code, error_message) = coded(deleted.await);
        responses.push(TopicResult { topic_name, topic_id, error_code, error_message });
    }
    Ok(responses)
}
