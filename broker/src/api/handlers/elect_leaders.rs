//! ElectLeaders (43), versions 0 to 2: a preferred or an unclean election, which moves all partitions together.
//!
//! A preferred election hands over to the first replica. An unclean one is possible only without a leader, and elects the
//! member that receives it. Asked for all partitions, a broker lists those that had an election, or failed to.

use pillion_wire::ErrorCode;
use pillion_wire::messages::elect_leaders::{PartitionResult, ReplicaElectionResult, TopicPartitions};
use pillion_wire::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::config_resources::{Refusal, coded};
use super::waiting;
use crate::api::dispatch::forwarding::{self, WRITE_TIMEOUT};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::is_leader;
use crate::membership::{Command, CommandError};
use crate::metadata::catalogue::TopicsSnapshot;
use crate::security::{Operation, Resource};
use crate::state::BrokerState;
use crate::state::cluster::ForwardError;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Responds when the election has failed, or this member has begun its new role.
pub(crate) fn handle(call: Call, request: ElectLeadersRequest) -> Flow {
    waiting(async move {
        if !is_leader(&call.broker) {
            match forwarding::attempt(&call, WRITE_TIMEOUT).await {
                Ok(reply) => return reply.relay(call.responder),
                Err(ForwardError::OutcomeUnknown) => return call.responder.close(),
                Err(ForwardError::NotSent) => {}
            }
        }
        let response = respond(&call, request).await;
        call.answer(&response);
    })
}

async fn respond(call: &Call, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let topics = call.broker.topics.snapshot();
    let accepted = match call.authorize(Operation::Alter, Resource::Cluster) {
        Err(denied) => Err(denied.into()),
        Ok(()) if matches!(request.election_type, PREFERRED | UNCLEAN) => Ok(()),
        Ok(()) => Err((ErrorCode::InvalidRequest, format!("unknown election type {}", request.election_type))),
    };
    let has_partition =
        |asked: &TopicPartitions| asked.partitions.iter().any(|index| find(&topics, &asked.topic, *index).is_ok());
    let is_wanted =
        accepted.is_ok() && request.topic_partitions.as_ref().is_none_or(|asked| asked.iter().any(has_partition));
    let elected = if is_wanted { elect(&call.broker, request.election_type).await } else { Ok(()) };
    let asked = request.topic_partitions.unwrap_or_else(|| {
        let is_needed = !matches!(elected, Err((ErrorCode::ElectionNotNeeded, _)));
        let listed = topics.sorted().into_iter().filter(|_| accepted.is_ok()).map(|topic| {
            let partitions = topic.partitions.iter().filter(|_| is_needed).map(|held| held.index()).collect();
            TopicPartitions { topic: topic.name.to_string(), partitions }
        });
        listed.collect()
    });
    let result = |TopicPartitions { topic, partitions }| {
        let partition = |partition_id| {
            let outcome = accepted.clone().and_then(|()| find(&topics, &topic, partition_id));
            let (error_code, error_message) = coded(outcome.and_then(|()| elected.clone()));
            PartitionResult { partition_id, error_code, error_message }
        };
        ReplicaElectionResult { partition_result: partitions.into_iter().map(partition).collect(), topic }
    };
    let replica_election_results = asked.into_iter().map(result).collect();
    // Version 0 has no place for an error of the whole.
    let error_code = if call.version() >= 1 { coded(accepted).0 } else { 0 };
    ElectLeadersResponse { throttle_time_ms: 0, error_code, replica_election_results }
}

async fn elect(broker: &BrokerState, election_type: i8) -> Result<(), Refusal> {
    let not_needed = |message: &str| Err((ErrorCode::ElectionNotNeeded, message.to_owned()));
    let Some(cluster) = &broker.cluster else { return not_needed("the only replica is already the leader") };
    let preferred = cluster.view().preferred_leader;
    let (command, unavailable) = match election_type {
        PREFERRED if !is_leader(broker) => {
            let message = "the replica set has no leader that can hand over. Check `pillion cluster status`";
            return Err((ErrorCode::PreferredLeaderNotAvailable, message.to_owned()));
        }
        PREFERRED if preferred.is_none() => return not_needed("the first replica is the leader"),
        PREFERRED => (Command::Switchover { to: preferred }, ErrorCode::PreferredLeaderNotAvailable),
        _ => (Command::ElectUnclean, ErrorCode::EligibleLeadersNotAvailable),
    };
    // A successful election ends this term, and its connections, before the command completes.
    let outcome = cluster.term_end().run_until_cancelled(cluster.command(command)).await;
    outcome.unwrap_or(Ok(())).map_err(|error| {
        let code = match error {
            CommandError::AlreadyLeader(_) | CommandError::ElectionNotNeeded(_) => ErrorCode::ElectionNotNeeded,
            CommandError::TimedOut => ErrorCode::RequestTimedOut,
            _ => unavailable,
        };
        (code, error.to_string())
    })
}

/// Messages name neither topic nor partition: a long name would be told once for each of thousands of partitions.
fn find(topics: &TopicsSnapshot, name: &str, index: i32) -> Result<(), Refusal> {
    let missing = match topics.by_name(name) {
        None => "the topic does not exist",
        Some(topic) if topic.partition(index).is_none() => "the partition does not exist",
        Some(_) => return Ok(()),
    };
    Err((ErrorCode::UnknownTopicOrPartition, missing.to_owned()))
}
