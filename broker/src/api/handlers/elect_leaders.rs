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
use crate::state::cluster::{ClusterHandle, ForwardError};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// The session timeouts for which a response waits for the successor.
const SUCCESSOR_TIMEOUTS: u32 = 3;

/// Responds when the election has failed, or the successor serves.
pub(crate) fn handle(call: Call, request: ElectLeadersRequest) -> Flow {
    waiting(async move {
        let (epoch, election_type) =
            (call.broker.cluster.as_ref().map_or(0, |it| it.view().epoch), request.election_type);
        let mut is_pending = false;
        if !is_leader(&call.broker) {
            match forwarding::attempt(&call, WRITE_TIMEOUT).await {
                Ok(reply) if reply.has_response() => return reply.relay(call.responder),
                Ok(_) | Err(ForwardError::OutcomeUnknown) => is_pending = true,
                Err(ForwardError::NotSent) => {}
            }
        }
        let run = async {
            let outcome = if is_pending { None } else { elect(&call.broker, election_type).await };
            is_pending = outcome.is_none();
            outcome.unwrap_or(Ok(()))
        };
        let response = respond(&call, request, run).await;
        match call.broker.cluster.clone().filter(|_| is_pending) {
            None => drop(call.answer(&response)),
            Some(cluster) if call.may_forward() => {
                answer_when_elected(call, &cluster, (epoch, election_type), response)
            }
            // The follower that forwarded the request waits for the successor itself.
            Some(_) => call.responder.close(),
        }
    })
}

/// Sends a successful response once the successor serves. The successor waits for this member's next term, so the task
/// must hold nothing of the current one.
fn answer_when_elected(
    call: Call,
    cluster: &ClusterHandle,
    (epoch, election_type): (i32, i8),
    mut response: ElectLeadersResponse,
) {
    let time = SUCCESSOR_TIMEOUTS * call.broker.config.cluster.session_timeout;
    let (elected, responder) = (tokio::time::timeout(time, cluster.next_leader(epoch)), call.responder);
    responder.outlast_term();
    tokio::spawn(async move {
        let outcome = match elected.await.ok().flatten() {
            None => Err((ErrorCode::RequestTimedOut, CommandError::TimedOut.to_string())),
            Some(view) if election_type == PREFERRED && view.leader != view.preferred_leader => {
                let message = "another member was elected. Check `pillion cluster status`";
                Err((ErrorCode::PreferredLeaderNotAvailable, message.to_owned()))
            }
            Some(_) => Ok(()),
        };
        let results = response.replica_election_results.iter_mut().flat_map(|topic| &mut topic.partition_result);
        for result in results.filter(|result| result.error_code == ErrorCode::None.code()) {
            (result.error_code, result.error_message) = coded(outcome.clone());
        }
        responder.answer(&response);
    });
}

async fn respond(
    call: &Call,
    request: ElectLeadersRequest,
    elect: impl Future<Output = Result<(), Refusal>>,
) -> ElectLeadersResponse {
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
    let elected = if is_wanted { elect.await } else { Ok(()) };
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

/// Returns `None` if the term ends first, as it does in a successful election.
async fn elect(broker: &BrokerState, election_type: i8) -> Option<Result<(), Refusal>> {
    let not_needed = |message: &str| Some(Err((ErrorCode::ElectionNotNeeded, message.to_owned())));
    let Some(cluster) = &broker.cluster else { return not_needed("the only replica is already the leader") };
    let preferred = cluster.view().preferred_leader;
    let (command, unavailable) = match election_type {
        PREFERRED if !is_leader(broker) => {
            let message = "the replica set has no leader that can hand over. Check `pillion cluster status`";
            return Some(Err((ErrorCode::PreferredLeaderNotAvailable, message.to_owned())));
        }
        PREFERRED if preferred.is_none() => return not_needed("the first replica is the leader"),
        PREFERRED => (Command::Switchover { to: preferred }, ErrorCode::PreferredLeaderNotAvailable),
        _ => (Command::ElectUnclean, ErrorCode::EligibleLeadersNotAvailable),
    };
    let outcome = cluster.term_end().run_until_cancelled(cluster.command(command)).await?;
    Some(outcome.map_err(|error| {
        let code = match error {
            CommandError::AlreadyLeader(_) | CommandError::ElectionNotNeeded(_) => ErrorCode::ElectionNotNeeded,
            CommandError::TimedOut => ErrorCode::RequestTimedOut,
            _ => unavailable,
        };
        (code, error.to_string())
    }))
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
