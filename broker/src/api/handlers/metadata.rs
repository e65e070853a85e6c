//! Metadata (3), versions 0 to 13: brokers, topics, partitions and leaders.
//!
//! One node leads everything, and addresses are those of the client's listener. The leader creates unknown topics when
//! the client and `auto.create.topics.enable` allow it, after they were answered as unknown: so does Kafka, and clients
//! ask again. Whoever looks whether a topic is gone hears that it is. A topic named twice is described once. Versions
//! 10 and 11 have topics' ids but cannot be asked by them. A topic that the broker's limits have no room for is reported
//! with POLICY_VIOLATION. Without Describe, the response for a name is the same whether or not the topic exists.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::metadata::{
    MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use pillion_wire::messages::{MetadataRequest, MetadataResponse};

use super::permitted_operations::{NOT_ASKED, on_cluster};
use super::topology::{Node, Topology};
use super::{blocking, waiting};
use crate::api::dispatch::forwarding::{self, SHORT_TIMEOUT};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::{commits_blocked, is_leader};
use crate::config::topic::TopicConfig;
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::transactions::coordinator::TRANSACTIONS_TOPIC;
use crate::metadata::catalogue::Topic;
use crate::partition::Partition;
use crate::security::{Access, Operation, Resource};
use crate::state::{BrokerState, TopicAdmission, TopicChangeError, TopicRefusal, TopicSpec};
use crate::storage::in_words;
use crate::storage::names::check_topic_name;
use crate::storage::names::{is_internal, is_reserved};

/// The first version that knows LISTENER_NOT_FOUND.
const LISTENER_ERROR_SINCE: i16 = 6;

/// Answers at once, and makes topics before the connection's next request.
pub(crate) fn handle(call: Call, request: MetadataRequest) -> Flow {
    if matches!(call.version(), 10 | 11) && request.topics.iter().flatten().any(is_by_id) {
        return call.answer(&refused(&request));
    }
    let access = call.access();
    let (missing, refusals) = missing_topics(&call.broker, &access, &request);
    let mut response = describe(&call, &access, &request);
    let unknown = [ErrorCode::UnknownTopicOrPartition.code(), ErrorCode::InvalidTopicException.code()];
    for topic in response.topics.iter_mut().filter(|topic| unknown.contains(&topic.error_code)) {
        let Some(error) = topic.name.as_deref().and_then(|name| refusals.get(name)) else { continue };
        topic.error_code = error.code();
        if *error == ErrorCode::TopicAuthorizationFailed {
            topic.topic_authorized_operations = NOT_ASKED;
        }
    }
    if missing.is_empty() || commits_blocked(&call.broker) {
        return call.answer(&response);
    }
    if !is_leader(&call.broker) {
        return waiting(async move {
            // The client asks again while its topics are unknown.
            let _ = forwarding::attempt(&call, SHORT_TIMEOUT).await;
            call.answer(&response);
        });
    }
    blocking(move || {
        let broker = Arc::clone(&call.broker);
        let _charge = call.resources.accounts.pending.charge(missing.len() * size_of::<TopicSpec>());
        call.answer(&response);
        drop(response);
        let (internal, missing): (Vec<_>, Vec<_>) = missing.into_iter().partition(|spec| is_internal(&spec.name));
        for spec in internal {
            // A failure is logged, and the client asks again.
            let _ = match spec.name.as_str() {
                OFFSETS_TOPIC => broker.lead_groups(),
                TRANSACTIONS_TOPIC => broker.lead_transactions(),
                _ => broker.lead_shares(),
            };
        }
        for made in broker.create_topics(missing) {
            match made {
                // Another connection was quicker.
                Ok(_) | Err(TopicRefusal::Change(TopicChangeError::Exists(_)) | TopicRefusal::Limit(_)) => {}
                Err(error) => tracing::warn!(error = in_words(&error), "cannot auto-create a topic"),
            }
        }
    })
}

/// Whether a topic is asked for by its id.
fn is_by_id(asked: &MetadataRequestTopic) -> bool {
    asked.name.is_none() || !asked.topic_id.is_nil()
}

/// The answer to ids in versions that have none in requests: every topic with the error, as Kafka's.
fn refused(request: &MetadataRequest) -> MetadataResponse {
    let topic = |asked: &MetadataRequestTopic| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest.code(),
        name: Some(asked.name.clone().unwrap_or_default()),
        topic_id: asked.topic_id,
        ..MetadataResponseTopic::default()
    };
    MetadataResponse { topics: request.topics.iter().flatten().map(topic).collect(), ..MetadataResponse::default() }
}

/// Topics to make: asked for by a valid name, unknown, and allowed to be made. An internal topic's coordinator
/// creates it, with its own settings. Also returns the errors of names that the ACLs or the broker's limits refuse.
fn missing_topics<'a>(
    broker: &BrokerState,
    access: &Access,
    request: &'a MetadataRequest,
) -> (Vec<TopicSpec>, HashMap<&'a str, ErrorCode>) {
    if !broker.config.auto_create_topics || !request.allow_auto_topic_creation {
        return Default::default();
    }
    let topics = broker.topics.snapshot();
    let by_name = request.topics.iter().flatten().filter(|topic| topic.topic_id.is_nil());
    let names = by_name.filter_map(|topic| topic.name.as_deref());
    let is_missing = |name: &&str| {
        topics.by_name(name).is_none() && access.is_allowed_quietly(Operation::Describe, Resource::Topic(name))
    };
    let mut names: Vec<_> = names.filter(is_missing).collect();
    names.sort_unstable();
    names.dedup();
    let spec = |name: &str| TopicSpec {
        name: name.to_owned(),
        partitions: broker.config.default_partitions,
        config: TopicConfig::inherited(&broker.topic_defaults()),
    };
    let (mut admission, mut missing, mut refusals) = (TopicAdmission::new(broker), Vec::new(), HashMap::new());
    for name in names {
        if let Err(denied) = access.authorize_creation(name) {
            refusals.insert(name, denied.into());
        } else if is_internal(name) {
            missing.push(spec(name));
        } else if check_topic_name(name).is_ok() && !is_reserved(name) {
            let spec = spec(name);
            if let Err(TopicRefusal::Limit(_)) = admission.admit(&spec) {
                refusals.insert(name, ErrorCode::PolicyViolation);
            } else {
                missing.push(spec);
            }
        }
    }
    (missing, refusals)
}

fn describe(call: &Call, access: &Access, request: &MetadataRequest) -> MetadataResponse {
    let broker = &call.broker;
    let topology = Topology::new(broker, &call.session.listener);
    let describe_topic = |topic: &Arc<Topic>| describe_topic(&topology, call.version(), topic);
    let topics = broker.topics.snapshot();
    let all = request.topics.is_none() || (call.version() == 0 && request.topics.as_ref().is_some_and(Vec::is_empty));
    let mut seen = HashSet::new();
    let mut topics: Vec<_> = if all {
        let visible =
            topics.all().filter(|topic| access.is_allowed_quietly(Operation::Describe, Resource::Topic(&topic.name)));
        visible.map(describe_topic).collect()
    } else {
        let describe = |asked: &MetadataRequestTopic| {
            let name = asked.name.as_deref().filter(|_| asked.topic_id.is_nil());
            let found = name.map_or_else(|| topics.by_id(&asked.topic_id), |name| topics.by_name(name));
            let known_name = name.or(found.map(|topic| &*topic.name));
            let is_denied =
                known_name.is_some_and(|name| !access.is_allowed(Operation::Describe, Resource::Topic(name)));
            let found = found.filter(|_| !is_denied);
            let key = found.map_or_else(|| (asked.topic_id, asked.name.clone()), |topic| (topic.id, None));
            seen.insert(key).then(|| match found {
                Some(topic) => describe_topic(topic),
                None if is_denied => MetadataResponseTopic {
                    error_code: ErrorCode::TopicAuthorizationFailed.code(),
                    name: name.map(str::to_owned),
                    ..unknown(asked)
                },
                None => unknown(asked),
            })
        };
        request.topics.iter().flatten().filter_map(describe).collect()
    };
    if request.include_topic_authorized_operations {
        for topic in topics.iter_mut().filter(|topic| topic.error_code != ErrorCode::TopicAuthorizationFailed.code()) {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations = access.authorized_operations(Resource::Topic(name));
            }
        }
    }
    let cluster_authorized_operations = on_cluster(access, request.include_cluster_authorized_operations);
    let listed = |node: &Node| MetadataResponseBroker {
        node_id: node.id,
        host: node.host.clone(),
        port: node.port.into(),
        rack: None,
    };
    MetadataResponse {
        brokers: topology.brokers().map(listed).collect(),
        cluster_id: Some(broker.cluster_id.clone()),
        controller_id: topology.controller_id(),
        topics,
        cluster_authorized_operations,
        ..MetadataResponse::default()
    }
}

fn describe_topic(topology: &Topology, version: i16, topic: &Topic) -> MetadataResponseTopic {
    let (leader_id, error) = topology.partition_leader(version >= LISTENER_ERROR_SINCE);
    let partition = |held: &Partition| {
        let (isr_nodes, offline_replicas) = topology.in_sync_and_offline(Some(held));
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index: held.index(),
            leader_id,
            leader_epoch: topology.epoch,
            replica_nodes: topology.replicas.clone(),
            isr_nodes,
            offline_replicas,
        }
    };
    MetadataResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: topic.is_internal(),
        partitions: topic.partitions.iter().map(|held| partition(held)).collect(),
        ..MetadataResponseTopic::default()
    }
}

fn unknown(asked: &MetadataRequestTopic) -> MetadataResponseTopic {
    let error = match &asked.name {
        Some(_) if !asked.topic_id.is_nil() => ErrorCode::UnknownTopicId,
        Some(name) if check_topic_name(name).is_err() => ErrorCode::InvalidTopicException,
        Some(_) => ErrorCode::UnknownTopicOrPartition,
        None => ErrorCode::UnknownTopicId,
    };
    MetadataResponseTopic {
        error_code: error.code(),
        name: asked.name.clone(),
        topic_id: asked.topic_id,
        ..MetadataResponseTopic::default()
    }
}
