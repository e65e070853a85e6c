//! DescribeTopicPartitions (75), version 0: topics and their partitions in pages, by name (KIP-966).
//!
//! A page holds at least one partition and at most `max.request.partition.size.limit`'s default, whatever the client
//! asks for. A cursor must name a topic that was asked for; one that is gone by now is passed over.

use std::collections::BTreeSet;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use pillion_wire::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};

use super::topology::Topology;
use crate::api::dispatch::{Call, Flow};
use crate::metadata::catalogue::{Topic, TopicsSnapshot};
use crate::security::{Operation, Resource};
use crate::storage::names::check_topic_name;

/// Partitions of one page.
const PAGE_MAX: usize = 2_000;

/// Answers.
pub(crate) fn handle(call: Call, request: DescribeTopicPartitionsRequest) -> Flow {
    let topology = Topology::new(&call.broker, &call.session.listener);
    let topics = call.broker.topics.snapshot();
    let names = match names(&request, &topics) {
        Ok(names) => names,
        Err(code) => return call.answer(&refused(&request, code)),
    };
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, PAGE_MAX);
    let mut page = Page { left: limit, topics: Vec::new(), next: None };
    let begin = request.cursor.as_ref();
    let (access, mut denied) = (call.access(), Vec::new());
    for name in names {
        if request.topics.is_empty() {
            if !access.is_allowed_quietly(Operation::Describe, Resource::Topic(name)) {
                continue;
            }
        } else if let Err(error) = access.authorize(Operation::Describe, Resource::Topic(name)) {
            denied.push(failed(name, error.into()));
            continue;
        }
        let first = begin.filter(|cursor| cursor.topic_name == name).map_or(0, |cursor| cursor.partition_index);
        if !page.add(&topology, &topics, name, first) {
            break;
        }
    }
    let Page { mut topics, next, .. } = page;
    for topic in &mut topics {
        let name = topic.name.as_deref().unwrap_or_default();
        topic.topic_authorized_operations = access.authorized_operations(Resource::Topic(name));
    }
    topics.append(&mut denied);
    call.answer(&DescribeTopicPartitionsResponse { throttle_time_ms: 0, topics, next_cursor: next })
}

/// The topics from the cursor on, by name, each once.
fn names<'a>(
    request: &'a DescribeTopicPartitionsRequest,
    topics: &'a TopicsSnapshot,
) -> Result<Box<dyn Iterator<Item = &'a str> + 'a>, ErrorCode> {
    let mut named: BTreeSet<_> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    if let Some(cursor) = &request.cursor {
        let is_unasked = !named.is_empty() && !named.contains(cursor.topic_name.as_str());
        if cursor.partition_index < 0 || is_unasked {
            return Err(ErrorCode::InvalidRequest);
        }
    }
    let first = request.cursor.as_ref().map_or("", |cursor| cursor.topic_name.as_str());
    Ok(if named.is_empty() { Box::new(topics.names_from(first)) } else { Box::new(named.split_off(first).into_iter()) })
}

/// The answer to a request that makes no sense: every topic with the error.
fn refused(request: &DescribeTopicPartitionsRequest, code: ErrorCode) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.iter().map(|topic| failed(&topic.name, code)).collect();
    DescribeTopicPartitionsResponse { topics, ..DescribeTopicPartitionsResponse::default() }
}

/// A page being filled.
struct Page {
    /// Partitions it still has room for.
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<Cursor>,
}

impl Page {
    /// Adds a topic from a partition on; false when the page ends before the topic does.
    fn add(&mut self, topology: &Topology, topics: &TopicsSnapshot, name: &str, first: i32) -> bool {
        let cursor = |partition_index| Some(Cursor { topic_name: name.to_owned(), partition_index });
        if self.left == 0 {
            self.next = cursor(0);
            return false;
        }
        let Some(topic) = topics.by_name(name) else {
            self.topics.push(missing(name));
            return true;
        };
        let shown = topic.partitions.iter().map(|held| held.index()).filter(|index| *index >= first);
        let shown: Vec<_> = shown.take(self.left).collect();
        self.left -= shown.len();
        let next = shown.last().map_or(first, |last| last + 1);
        self.topics.push(describe(topology, topic, &shown));
        if topic.partition(next).is_some() {
            self.next = cursor(next);
        }
        self.next.is_none()
    }
}

fn describe(topology: &Topology, topic: &Topic, indexes: &[i32]) -> DescribeTopicPartitionsResponseTopic {
    // As in Kafka, a partition without a leader has no error here.
    let (leader_id, _) = topology.partition_leader(true);
    let partition = |index: &i32| {
        let (isr_nodes, offline_replicas) = topology.in_sync_and_offline(topic.partition(*index).map(AsRef::as_ref));
        DescribeTopicPartitionsResponsePartition {
            partition_index: *index,
            leader_id,
            leader_epoch: topology.epoch,
            replica_nodes: topology.replicas.clone(),
            isr_nodes,
            offline_replicas,
            eligible_leader_replicas: Some(topology.eligible.clone()),
            last_known_elr: Some(Vec::new()),
            ..DescribeTopicPartitionsResponsePartition::default()
        }
    };
    DescribeTopicPartitionsResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: topic.is_internal(),
        partitions: indexes.iter().map(partition).collect(),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn missing(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let is_valid = check_topic_name(name).is_ok();
    let code = if is_valid { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
    failed(name, code)
}

fn failed(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name.to_owned()),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}
