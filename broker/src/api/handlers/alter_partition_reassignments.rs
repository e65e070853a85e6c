//! AlterPartitionReassignments (45), versions 0 to 1: reorders replicas, since every node has every partition.
//!
//! The first replica becomes the preferred leader of all partitions. No data moves, so there is nothing to cancel.

use std::collections::HashSet;

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
};
use pillion_wire::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use super::config_resources::{Refusal, coded};
use super::waiting;
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::member_count;
use crate::membership::{Command, CommandError};
use crate::security::{Operation, Resource};
use crate::state::BrokerState;

/// Responds once the preferred leader is stored.
pub(crate) fn handle(call: Call, request: AlterPartitionReassignmentsRequest) -> Flow {
    waiting(async move {
        let authorized = call.authorize(Operation::Alter, Resource::Cluster).map_err(Refusal::from);
        let check = |topic: &ReassignableTopic, partition: &ReassignablePartition| {
            authorized.clone().and_then(|()| first_replica(&call.broker, &topic.name, partition))
        };
        let partitions = request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
        let preferred = partitions.filter_map(|(topic, partition)| check(topic, partition).ok()).collect();
        let stored = prefer(&call.broker, preferred).await;
        let topic = |asked: &ReassignableTopic| {
            let partition = |partition: &ReassignablePartition| {
                let (error_code, error_message) = coded(check(asked, partition).and_then(|_| stored.clone()));
                ReassignablePartitionResponse { partition_index: partition.partition_index, error_code, error_message }
            };
            let partitions = asked.partitions.iter().map(partition).collect();
            ReassignableTopicResponse { name: asked.name.clone(), partitions }
        };
        let responses = request.topics.iter().map(topic).collect();
        // Clients retry NOT_CONTROLLER only as the error of the whole request.
        let moved = stored.or_else(|refusal| if refusal.0 == ErrorCode::NotController { Err(refusal) } else { Ok(()) });
        let (error_code, error_message) = coded(authorized.and(moved));
        call.answer(&AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            error_code,
            error_message,
            responses,
            ..AlterPartitionReassignmentsResponse::default()
        });
    })
}

/// The first replica of a valid reassignment.
fn first_replica(broker: &BrokerState, name: &str, asked: &ReassignablePartition) -> Result<i32, Refusal> {
    if broker.topics.by_name(name).is_none_or(|topic| topic.partition(asked.partition_index).is_none()) {
        return Err((ErrorCode::UnknownTopicOrPartition, "the partition does not exist".to_owned()));
    }
    let Some(replicas) = &asked.replicas else {
        return Err((ErrorCode::NoReassignmentInProgress, "no partition reassignment is in progress".to_owned()));
    };
    check_replicas(broker, replicas)?;
    if replicas.len() < member_count(broker) {
        return invalid("every member of a replica set has every partition. List them all, the preferred leader first");
    }
    Ok(replicas[0])
}

/// Stores the preferred leader, if the request's partitions name one and agree on it.
async fn prefer(broker: &BrokerState, preferred: HashSet<i32>) -> Result<(), Refusal> {
    let (Some(cluster), Some(node_id)) = (&broker.cluster, preferred.iter().next().copied()) else { return Ok(()) };
    if preferred.len() > 1 {
        return invalid("one member leads all partitions of a replica set. List the same node first for each");
    }
    let command = cluster.command(Command::SetPreferredLeader { node_id: Some(node_id) });
    let outcome = cluster.term_end().run_until_cancelled(command).await;
    outcome.unwrap_or(Err(CommandError::NotLeader { leader: None })).map_err(|error| {
        let code = match error {
            CommandError::NotLeader { .. } | CommandError::Busy => ErrorCode::NotController,
            CommandError::UnknownMember(_) => ErrorCode::InvalidReplicaAssignment,
            _ => ErrorCode::RequestTimedOut,
        };
        (code, error.to_string())
    })
}

/// Checks that the replicas are distinct nodes of the cluster, and that there is at least one.
pub(super) fn check_replicas(broker: &BrokerState, replicas: &[i32]) -> Result<(), Refusal> {
    if replicas.is_empty() {
        return invalid("a partition needs at least one replica");
    }
    let nodes: Vec<_> = match &broker.cluster {
        Some(cluster) => cluster.view().members.iter().map(|member| member.node_id).collect(),
        None => vec![broker.config.node_id],
    };
    if let Some(other) = replicas.iter().find(|node| !nodes.contains(node)) {
        return invalid(match &nodes[..] {
            [only] => format!("node {other} does not exist: node {only} is the only node in the cluster"),
            _ => format!("node {other} does not exist: the cluster has the nodes {nodes:?}"),
        });
    }
    let mut seen = HashSet::new();
    match replicas.iter().find(|node| !seen.insert(**node)) {
        Some(twice) => invalid(format!("node {twice} is listed more than once")),
        None => Ok(()),
    }
}

fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err((ErrorCode::InvalidReplicaAssignment, message.into()))
}
