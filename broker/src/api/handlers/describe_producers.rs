//! DescribeProducers (61), version 0: which idempotent and transactional producers a partition remembers (KIP-664).

use std::collections::HashSet;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_producers::{PartitionResponse, ProducerState, TopicRequest, TopicResponse};
use pillion_wire::messages::{DescribeProducersRequest, DescribeProducersResponse};

use crate::api::dispatch::{Call, Flow};
use crate::security::{Operation, Resource};
use crate::storage::log::ProducerSnapshotEntry;

/// Answers from memory.
pub(crate) fn handle(call: Call, request: DescribeProducersRequest) -> Flow {
    let mut seen = HashSet::new();
    let topics = request.topics.iter().map(|topic| of_topic(&call, topic, &mut seen)).collect();
    call.answer(&DescribeProducersResponse { topics, ..DescribeProducersResponse::default() })
}

/// A partition named again, which is in `seen`, is not told again: each may have thousands of producers.
fn of_topic<'a>(call: &Call, asked: &'a TopicRequest, seen: &mut HashSet<(&'a str, i32)>) -> TopicResponse {
    let denied = call.authorize(Operation::Read, Resource::Topic(&asked.name)).err();
    let topic = call.broker.topics.by_name(&asked.name).filter(|_| denied.is_none());
    let unknown = || (ErrorCode::UnknownTopicOrPartition, "this server does not host this topic-partition".to_owned());
    let (error, message) = denied.map_or_else(unknown, Into::into);
    let partitions = asked
        .partition_indexes
        .iter()
        .copied()
        .filter(|index| seen.insert((&asked.name, *index)))
        .map(|index| match topic.as_ref().and_then(|topic| topic.partition(index)) {
            Some(partition) => PartitionResponse {
                partition_index: index,
                active_producers: partition.producers().into_iter().map(of_producer).collect(),
                ..PartitionResponse::default()
            },
            None => PartitionResponse {
                partition_index: index,
                error_code: error.code(),
                error_message: Some(message.clone()),
                ..PartitionResponse::default()
            },
        })
        .collect();
    TopicResponse { name: asked.name.clone(), partitions }
}

fn of_producer(entry: ProducerSnapshotEntry) -> ProducerState {
    ProducerState {
        producer_id: entry.producer_id,
        producer_epoch: entry.producer_epoch.into(),
        last_sequence: entry.last_sequence,
        last_timestamp: entry.timestamp,
        coordinator_epoch: entry.coordinator_epoch,
        current_txn_start_offset: entry.current_transaction_first_offset,
    }
}
