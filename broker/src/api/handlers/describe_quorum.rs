//! DescribeQuorum (55), versions 0 to 2: the nodes that store the catalogue.
//!
//! Kafka's name for the metadata's log is answered for, for that is what tools ask for; its end is the catalogue's.
//! A replica set's in-sync members are shown as voters, and the others as observers whose position is unknown.

use pillion_trace_context::clock::now_ms;
use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_quorum::{Listener, Node, PartitionData, ReplicaState, TopicData, TopicRequest};
use pillion_wire::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

use super::blocking;
use super::topology::{self, Topology};
use crate::api::dispatch::{Call, Flow};
use crate::membership::Member;
use crate::security::{Operation, Resource};

const METADATA_TOPIC: &str = "__cluster_metadata";

/// Answers; the catalogue may be busy with a change for a while.
pub(crate) fn handle(call: Call, request: DescribeQuorumRequest) -> Flow {
    if let Err(denied) = call.authorize(Operation::Describe, Resource::Cluster) {
        return call.answer(&DescribeQuorumResponse {
            error_code: denied.code(),
            error_message: denied.message(),
            ..Default::default()
        });
    }
    blocking(move || {
        let response = describe(&call, &request);
        call.answer(&response);
    })
}

fn describe(call: &Call, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    if !is_the_metadata(&request.topics) {
        let topics = request.topics.iter().map(unknown).collect();
        return DescribeQuorumResponse { topics, ..DescribeQuorumResponse::default() };
    }
    let (broker, listener, now_ms) = (&call.broker, &call.session.listener, now_ms());
    let (topology, end) = (Topology::new(broker, listener), broker.catalogue.end_offset());
    let state = |replica_id, replica_directory_id, log_end_offset, seen_ms| ReplicaState {
        replica_id,
        replica_directory_id,
        log_end_offset,
        last_fetch_timestamp: seen_ms,
        last_caught_up_timestamp: seen_ms,
    };
    let leader_id = topology.leader_id.unwrap_or(-1);
    let mut partition =
        PartitionData { leader_id, leader_epoch: topology.epoch, high_watermark: end, ..PartitionData::default() };
    match broker.cluster.as_ref().map(|cluster| cluster.view()) {
        None => partition.current_voters.push(state(broker.config.node_id, broker.directory_id, end, now_ms)),
        Some(view) => {
            for Member { node_id, directory_id, .. } in &view.members {
                if view.in_sync.contains(node_id) {
                    let seen_ms = if topology.eligible.contains(node_id) { -1 } else { now_ms };
                    partition.current_voters.push(state(*node_id, *directory_id, end, seen_ms));
                } else {
                    partition.observers.push(state(*node_id, *directory_id, -1, -1));
                }
            }
        }
    }
    let node = |topology::Node { id, host, port, .. }| Node {
        node_id: id,
        listeners: vec![Listener { name: listener.name.clone(), host, port }],
    };
    DescribeQuorumResponse {
        topics: vec![TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![partition] }],
        nodes: topology.nodes.into_iter().map(node).collect(),
        ..DescribeQuorumResponse::default()
    }
}

/// Whether the metadata's only partition is asked for, and nothing else.
fn is_the_metadata(topics: &[TopicRequest]) -> bool {
    match topics {
        [topic] => {
            let partitions = topic.partitions.iter().map(|partition| partition.partition_index);
            topic.topic_name == METADATA_TOPIC && partitions.eq([0])
        }
        _ => false,
    }
}

fn unknown(topic: &TopicRequest) -> TopicData {
    let partitions = topic.partitions.iter().map(|partition| PartitionData {
        partition_index: partition.partition_index,
        error_code: ErrorCode::UnknownTopicOrPartition.code(),
        error_message: Some(format!("only {METADATA_TOPIC}-0 has a quorum")),
        ..PartitionData::default()
    });
    TopicData { topic_name: topic.topic_name.clone(), partitions: partitions.collect() }
}
