//! DeleteTopics (20), versions 1 to 6: deletes topics by name, from version 6 also by id.
//!
//! The broker's own topics are refused with INVALID_REQUEST: consumer groups would lose their offsets in use. So is,
//! once, what is named twice, be it by its name and its id.

use std::collections::HashSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::delete_topics::{DeletableTopicResult, DeleteTopicState};
use pillion_wire::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use uuid::Uuid;

use super::config_resources::{Refusal, coded, once, times_named};
use super::{blocking, mutation_quota};
use crate::api::dispatch::{Call, Flow};
use crate::metadata::catalogue::{Topic, TopicsSnapshot};
use crate::security::{Access, Operation, Resource};
use crate::storage::in_words;

/// The first version that knows THROTTLING_QUOTA_EXCEEDED.
const QUOTA_ERROR_SINCE: i16 = 5;

/// Deletes the topics and answers once that is durable.
pub(crate) fn handle(mut call: Call, mut request: DeleteTopicsRequest) -> Flow {
    let named = request.topic_names.drain(..).map(|name| DeleteTopicState { name: Some(name), ..Default::default() });
    request.topics.extend(named);
    blocking(move || {
        let responses = match call.broker.config.delete_topics {
            true => delete_all(&mut call, &request.topics),
            false => request.topics.into_iter().map(|topic| disabled(topic, call.version())).collect(),
        };
        call.answer(&DeleteTopicsResponse { throttle_time_ms: 0, responses });
    })
}

/// The result under `delete.topic.enable=false`. Clients know TOPIC_DELETION_DISABLED from version 3 on.
fn disabled(topic: DeleteTopicState, version: i16) -> DeletableTopicResult {
    let code = if version < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
    let message = "topic deletion is disabled by delete.topic.enable=false".to_owned();
    let (error_code, error_message) = coded(Err((code, message)));
    DeletableTopicResult { name: topic.name, topic_id: topic.topic_id, error_code, error_message }
}

/// A topic as it was asked for, or, where there is one, as it is.
type Key = (Option<String>, Uuid);

fn delete_all(call: &mut Call, asked: &[DeleteTopicState]) -> Vec<DeletableTopicResult> {
    let (topics, access) = (call.broker.topics.snapshot(), &call.access());
    let found: Vec<_> = asked.iter().map(|asked| find(&topics, access, asked)).collect();
    let key = |(asked, found): (&DeleteTopicState, &Result<Arc<Topic>, Refusal>)| match found {
        Ok(topic) => (Some(topic.name.to_string()), topic.id),
        Err(_) => (asked.name.clone().or_else(|| visible_name(&topics, access, asked.topic_id)), asked.topic_id),
    };
    let keys: Vec<Key> = asked.iter().zip(&found).map(key).collect();
    let named = times_named(keys.iter().cloned());
    let mut seen = HashSet::new();
    let each = keys.into_iter().zip(found).filter(|(key, _)| seen.insert(key.clone()));
    let result = |(key, found): (Key, Result<Arc<Topic>, Refusal>)| {
        let outcome = once(&named, &key).and_then(|()| delete(call, &*found?));
        let (error_code, error_message) = coded(outcome);
        let (name, topic_id) = key;
        DeletableTopicResult { name, topic_id, error_code, error_message }
    };
    each.map(result).collect()
}

/// The name of a topic, if the client may describe it.
fn visible_name(topics: &TopicsSnapshot, access: &Access, id: Uuid) -> Option<String> {
    let name = &topics.by_id(&id)?.name;
    access.is_allowed_quietly(Operation::Describe, Resource::Topic(name)).then(|| name.to_string())
}

/// Finds a topic that the client may delete. Delete on the cluster allows that for every topic.
fn find(topics: &TopicsSnapshot, access: &Access, asked: &DeleteTopicState) -> Result<Arc<Topic>, Refusal> {
    let deletes_all = access.is_allowed_quietly(Operation::Delete, Resource::Cluster);
    let authorize =
        |operation, name: &str| if deletes_all { Ok(()) } else { access.authorize(operation, Resource::Topic(name)) };
    let found = match (&asked.name, asked.topic_id.is_nil()) {
        (Some(name), true) => {
            // The same error as for an existing topic, because existence is revealed only with Describe.
            if !access.is_allowed_quietly(Operation::Describe, Resource::Topic(name)) {
                authorize(Operation::Delete, name)?;
                authorize(Operation::Describe, name)?;
            }
            topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)
        }
        (None, false) => topics.by_id(&asked.topic_id).ok_or(ErrorCode::UnknownTopicId),
        _ => return Err((ErrorCode::InvalidRequest, "specify either the topic name or the topic id".to_owned())),
    };
    let topic = found.map_err(|code| (code, "topic does not exist".to_owned()))?;
    authorize(Operation::Delete, &topic.name)?;
    Ok(Arc::clone(topic))
}

fn delete(call: &mut Call, topic: &Topic) -> Result<(), Refusal> {
    if topic.is_internal() {
        return Err((ErrorCode::InvalidRequest, "an internal topic cannot be deleted".to_owned()));
    }
    mutation_quota::charge(&mut call.responder, QUOTA_ERROR_SINCE, topic.partitions.len())?;
    call.broker.delete_topic(&topic.name).map_err(|error| {
        tracing::warn!(topic = %topic.name, error = in_words(&error), "cannot delete a topic");
        ((&error).into(), in_words(&error))
    })
}
