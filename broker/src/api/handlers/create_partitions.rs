//! CreatePartitions (37), versions 0 to 3: adds partitions to topics, each topic with its own outcome.
//!
//! Assignments may name any nodes that exist, and mean all of them. A topic named twice is refused once, as Kafka does. Keys go to other partitions afterwards, as with Kafka; the broker's own topics
//! find their records by the number of partitions, and are refused.

use std::collections::HashSet;

use pillion_wire::ErrorCode;
use pillion_wire::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsTopic, CreatePartitionsTopicResult,
};
use pillion_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::alter_partition_reassignments::check_replicas;
use super::config_resources::{Refusal, coded, once, times_named};
use super::create_topics::PARTITIONS_MAX;
use super::{blocking, mutation_quota};
use crate::api::dispatch::{Call, Flow};
use crate::security::{Operation, Resource};
use crate::state::{BrokerState, TopicChangeError, TopicRefusal};
use crate::storage::in_words;

/// The first version that knows THROTTLING_QUOTA_EXCEEDED.
const QUOTA_ERROR_SINCE: i16 = 3;

/// Adds the partitions and answers once that is durable.
pub(crate) fn handle(mut call: Call, request: CreatePartitionsRequest) -> Flow {
    blocking(move || {
        let named = times_named(request.topics.iter().map(|topic| topic.name.clone()));
        let is_too_large = partitions_wanted(&call, &request.topics) > PARTITIONS_MAX;
        let answer = |topic: CreatePartitionsTopic| {
            let outcome = once(&named, &topic.name).and_then(|()| {
                call.authorize(Operation::Alter, Resource::Topic(&topic.name))?;
                if is_too_large {
                    return Err((
                        ErrorCode::PolicyViolation,
                        format!("one request can add at most {PARTITIONS_MAX} partitions"),
                    ));
                }
                add(&mut call, &topic, request.validate_only)
            });
            let (error_code, error_message) = coded(outcome);
            CreatePartitionsTopicResult { name: topic.name, error_code, error_message }
        };
        let mut seen = HashSet::new();
        let topics = request.topics.into_iter().filter(|topic| seen.insert(topic.name.clone()));
        let results = topics.map(answer).collect();
        call.answer(&CreatePartitionsResponse { throttle_time_ms: 0, results });
    })
}

/// Partitions that all topics of a request are to get.
fn partitions_wanted(call: &Call, topics: &[CreatePartitionsTopic]) -> i64 {
    let access = call.access();
    let topics =
        topics.iter().filter(|asked| access.is_allowed_quietly(Operation::Alter, Resource::Topic(&asked.name)));
    let topics = topics.filter_map(|asked| Some((call.broker.topics.by_name(&asked.name)?, asked.count)));
    topics.map(|(topic, count)| (i64::from(count) - topic.partitions.len() as i64).max(0)).sum()
}

fn add(call: &mut Call, asked: &CreatePartitionsTopic, validate_only: bool) -> Result<(), Refusal> {
    let broker = &call.broker;
    let Some(topic) = broker.topics.by_name(&asked.name) else {
        return Err((ErrorCode::UnknownTopicOrPartition, "topic does not exist".to_owned()));
    };
    if topic.is_internal() {
        return Err((ErrorCode::InvalidRequest, "partitions cannot be added to an internal topic".to_owned()));
    }
    let (held, count) = (topic.partitions.len() as i32, asked.count);
    if count <= held {
        return Err((
            ErrorCode::InvalidPartitions,
            format!(
                "the topic already has {held} partitions. The new count must be higher than that, but it is {count}"
            ),
        ));
    }
    if let Some(assignments) = &asked.assignments {
        check_assignments(broker, assignments, count - held)?;
    }
    let fits = broker.check_resize(&topic, count as usize, &topic.config);
    fits.map_err(|error| (ErrorCode::from(&error), error.to_string()))?;
    if validate_only {
        return Ok(());
    }
    mutation_quota::charge(&mut call.responder, QUOTA_ERROR_SINCE, (count - held) as usize)?;
    broker.start_groups_in_added_partitions(&topic, count).map_err(|code| {
        (ErrorCode::RequestTimedOut, format!("the offsets of the topic's groups cannot be stored ({code}). Try again"))
    })?;
    broker.add_partitions(&asked.name, count).map_err(|error| match &error {
        TopicRefusal::Change(TopicChangeError::Exists(_)) => (ErrorCode::InvalidPartitions, error.to_string()),
        TopicRefusal::Limit(_) => (ErrorCode::PolicyViolation, error.to_string()),
        other => {
            tracing::warn!(topic = asked.name, error = in_words(&error), "cannot add partitions");
            (other.into(), in_words(&error))
        }
    })
}

fn check_assignments(
    broker: &BrokerState,
    assignments: &[CreatePartitionsAssignment],
    added: i32,
) -> Result<(), Refusal> {
    assignments.iter().try_for_each(|assignment| check_replicas(broker, &assignment.broker_ids))?;
    if assignments.len() == added as usize {
        return Ok(());
    }
    let message = format!("the request adds {added} partitions but has replica assignments for {}", assignments.len());
    Err((ErrorCode::InvalidReplicaAssignment, message))
}
