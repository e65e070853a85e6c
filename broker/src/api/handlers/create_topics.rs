//! CreateTopics (19), versions 2 to 7: makes topics, each with its own outcome.
//!
//! Every node has every partition, whichever of them a replication factor or an assignment asks for. Settings are checked
//! against the topic settings' table. A topic named twice is refused once, as Kafka does.

use std::collections::{HashMap, HashSet};

use pillion_wire::ErrorCode;
use pillion_wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfigs, CreatableTopicResult,
};
use pillion_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};

use super::alter_partition_reassignments::check_replicas;
use super::config_resources::{Refusal, once, times_named};
use super::describe_configs::Inherited;
use super::{blocking, mutation_quota};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::member_count;
use crate::config::topic::TopicConfig;
use crate::security::{Access, Operation, Resource};
use crate::state::{BrokerState, TopicAdmission, TopicRefusal, TopicSpec};
use crate::storage::in_words;
use crate::storage::names::check_topic_name;
use crate::storage::names::is_reserved;

/// Partitions one request may make, as with Kafka.
pub(super) const PARTITIONS_MAX: i64 = 10_000;
/// DescribeConfigs' and this API's number for "set on the topic".
const SOURCE_TOPIC: i8 = 1;
/// The first version that knows THROTTLING_QUOTA_EXCEEDED.
const QUOTA_ERROR_SINCE: i16 = 6;
/// The encoded settings of one topic in the response.
const DESCRIPTION_BYTES: usize = 2 << 10;

/// A topic's result, with its settings if it was accepted. They are expanded only while the result is encoded.
type Outcome = (CreatableTopicResult, Option<Box<TopicConfig>>);

/// Makes the topics and answers once they are durable.
pub(crate) fn handle(mut call: Call, request: CreateTopicsRequest) -> Flow {
    call.responder.charge(request.topics.len() * DESCRIPTION_BYTES);
    blocking(move || {
        let (access, version) = (call.access(), call.version());
        let outcomes = create(&mut call, &access, request);
        let inherited = Inherited::all(&call.broker);
        let result = |(result, config): Outcome| match config {
            Some(_) if !access.is_allowed_quietly(Operation::DescribeConfigs, Resource::Topic(&result.name)) => {
                undescribed(result, version)
            }
            Some(config) => CreatableTopicResult { configs: Some(describe(&config, &inherited)), ..result },
            None => result,
        };
        call.responder.answer_array::<CreateTopicsResponse, _>(outcomes.into_iter().map(result));
    })
}

fn create(call: &mut Call, access: &Access, request: CreateTopicsRequest) -> Vec<Outcome> {
    let broker = &*call.broker;
    let named = times_named(request.topics.iter().map(|topic| topic.name.clone()));
    let is_too_large = partitions_wanted(broker, &request) > PARTITIONS_MAX;
    let mut admission = TopicAdmission::new(broker);
    let mut seen = HashSet::new();
    let mut specs = Vec::new();
    let topics = request.topics.into_iter().filter(|topic| seen.insert(topic.name.clone()));
    let mut results: Vec<_> = topics
        .map(|topic| {
            let name = topic.name.clone();
            let checked = once(&named, &name).and_then(|()| {
                access.authorize_creation(&name)?;
                if is_too_large {
                    let message = format!("one request can create at most {PARTITIONS_MAX} partitions");
                    return Err((ErrorCode::PolicyViolation, message));
                }
                let spec = check(broker, &mut admission, topic)?;
                if !request.validate_only {
                    mutation_quota::charge(&mut call.responder, QUOTA_ERROR_SINCE, spec.partitions as usize)?;
                }
                Ok(spec)
            });
            match checked {
                Ok(spec) => {
                    let result = accepted(name, spec.partitions, member_count(broker) as i16);
                    specs.push(spec);
                    result
                }
                Err(refusal) => refused(name, refusal),
            }
        })
        .collect();
    let mut configs: Vec<_> = results.iter().map(|_| None).collect();
    let accepted = results.iter_mut().zip(&mut configs).filter(|(result, _)| result.error_code == 0);
    if request.validate_only {
        accepted.zip(specs).for_each(|((_, config), spec)| *config = Some(Box::new(spec.config)));
    } else {
        for ((result, config), made) in accepted.zip(broker.create_topics(specs)) {
            match made {
                Ok(topic) => (result.topic_id, *config) = (topic.id, Some(Box::new(topic.config.clone()))),
                Err(error) => {
                    let (code, message) = (ErrorCode::from(&error), in_words(&error));
                    if code == ErrorCode::KafkaStorageError {
                        tracing::warn!(topic = result.name, error = message, "cannot create a topic");
                    }
                    *result = refused(std::mem::take(&mut result.name), (code, message));
                }
            }
        }
    }
    results.into_iter().zip(configs).collect()
}

/// Partitions that all topics of a request are to have.
fn partitions_wanted(broker: &BrokerState, request: &CreateTopicsRequest) -> i64 {
    let of_topic = |topic: &CreatableTopic| match topic.num_partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len() as i64,
        -1 => i64::from(broker.config.default_partitions),
        number => i64::from(number.max(0)),
    };
    request.topics.iter().map(of_topic).sum()
}

fn check(
    broker: &BrokerState,
    admission: &mut TopicAdmission<'_>,
    topic: CreatableTopic,
) -> Result<TopicSpec, Refusal> {
    let refusal = |error: TopicRefusal| (ErrorCode::from(&error), error.to_string());
    check_topic_name(&topic.name).map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    admission.check_name(&topic.name).map_err(|error| refusal(error.into()))?;
    if is_reserved(&topic.name) {
        let reason = format!(
            "the name {} is reserved for an internal topic, which the broker creates when it is needed",
            topic.name
        );
        return Err((ErrorCode::InvalidRequest, reason));
    }
    let partitions = partitions(broker, &topic)?;
    let without_value = |name: &str| (ErrorCode::InvalidConfig, format!("{name} needs a value"));
    let configs = topic.configs.into_iter().map(|config| match config.value {
        Some(value) => Ok((config.name, value)),
        None => Err(without_value(&config.name)),
    });
    let configs = configs.collect::<Result<HashMap<_, _>, Refusal>>()?;
    let config = TopicConfig::new(configs, &broker.topic_defaults())
        .map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))?;
    let spec = TopicSpec { name: topic.name, partitions, config };
    admission.admit(&spec).map_err(refusal)?;
    Ok(spec)
}

fn partitions(broker: &BrokerState, topic: &CreatableTopic) -> Result<i32, Refusal> {
    if !topic.assignments.is_empty() {
        if topic.num_partitions != -1 || topic.replication_factor != -1 {
            let message =
                "a replica assignment cannot be combined with a partition count or a replication factor".to_owned();
            return Err((ErrorCode::InvalidRequest, message));
        }
        return assigned(broker, &topic.assignments);
    }
    let (factor, members) = (topic.replication_factor, member_count(broker) as i16);
    if factor != -1 && !(1..=members).contains(&factor) {
        let nodes = if members == 1 { "one node".to_owned() } else { format!("{members} nodes") };
        // The connector recognizes a pillion broker by the second sentence.
        let message =
            format!("replication factor {factor} is not possible on {nodes}. Use a replication factor of {members}");
        return Err((ErrorCode::InvalidReplicationFactor, message));
    }
    match topic.num_partitions {
        -1 => Ok(broker.config.default_partitions),
        number if number > 0 => Ok(number),
        number => Err((ErrorCode::InvalidPartitions, format!("a topic needs at least one partition, not {number}"))),
    }
}

/// The number of partitions of a valid assignment.
fn assigned(broker: &BrokerState, assignments: &[CreatableReplicaAssignment]) -> Result<i32, Refusal> {
    let mut indexes: Vec<_> = assignments.iter().map(|assignment| assignment.partition_index).collect();
    indexes.sort_unstable();
    if !indexes.iter().zip(0..).all(|(index, expected)| *index == expected) {
        let message = "the assigned partitions must be numbered from 0, without gaps or duplicates".to_owned();
        return Err((ErrorCode::InvalidReplicaAssignment, message));
    }
    assignments.iter().try_for_each(|assignment| check_replicas(broker, &assignment.broker_ids))?;
    Ok(indexes.len() as i32)
}

fn refused(name: String, (code, message): Refusal) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: code.code(),
        error_message: Some(message),
        num_partitions: -1,
        replication_factor: -1,
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}

fn accepted(name: String, num_partitions: i32, replication_factor: i16) -> CreatableTopicResult {
    CreatableTopicResult { name, num_partitions, replication_factor, error_message: None, ..Default::default() }
}

/// The result for a client that may create a topic but not see its settings, which responses have from version 5 on.
fn undescribed(result: CreatableTopicResult, version: i16) -> CreatableTopicResult {
    let topic_config_error_code = if version >= 5 { ErrorCode::TopicAuthorizationFailed.code() } else { 0 };
    CreatableTopicResult {
        topic_config_error_code,
        num_partitions: -1,
        replication_factor: -1,
        configs: Some(Vec::new()),
        ..result
    }
}

fn describe(config: &TopicConfig, inherited: &[Inherited]) -> Vec<CreatableTopicConfigs> {
    let entry = |inherited: &Inherited| {
        let set = config.entries().get(inherited.key.name);
        CreatableTopicConfigs {
            name: inherited.key.name.to_owned(),
            value: Some(inherited.effective(set)),
            read_only: false,
            config_source: if set.is_some() { SOURCE_TOPIC } else { inherited.source() },
            is_sensitive: false,
        }
    };
    inherited.iter().map(entry).collect()
}
