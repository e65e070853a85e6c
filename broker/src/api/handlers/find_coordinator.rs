//! FindCoordinator (10), versions 0 to 6: which node coordinates a group, or a transactional id.
//!
//! It is the leader. The first question makes the topic it is about, compacted: `__consumer_offsets` with
//! `offsets.topic.num.partitions` partitions, `__transaction_state` with `transaction.state.log.num.partitions`. The
//! share coordinator is the leader too, but only Kafka's brokers ask for it, so that creates nothing.

use pillion_wire::ErrorCode;
use pillion_wire::messages::find_coordinator::Coordinator;
use pillion_wire::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use super::topology::{Node, Topology};
use super::{blocking, waiting};
use crate::api::dispatch::forwarding::{self, SHORT_TIMEOUT};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::is_leader;
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::transactions::coordinator::TRANSACTIONS_TOPIC;
use crate::security::{Denied, Operation, Resource};

const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
const KEY_TYPE_SHARE: i8 = 2;

/// Answers at once, unless the topic is still to be made or taken over.
pub(crate) fn handle(call: Call, mut request: FindCoordinatorRequest) -> Flow {
    if call.version() < 4 {
        request.coordinator_keys = vec![std::mem::take(&mut request.key)];
    }
    let denials: Vec<_> =
        request.coordinator_keys.iter().map(|key| authorize(&call, request.key_type, key).err()).collect();
    let leads = is_leader(&call.broker);
    let is_ready = match request.key_type {
        KEY_TYPE_GROUP if leads => call.broker.groups.is_leading(),
        KEY_TYPE_TRANSACTION if leads => call.broker.transactions.is_leading(),
        KEY_TYPE_GROUP => call.broker.topics.by_name(OFFSETS_TOPIC).is_some(),
        KEY_TYPE_TRANSACTION => call.broker.topics.by_name(TRANSACTIONS_TOPIC).is_some(),
        _ => true,
    };
    if is_ready || denials.iter().all(Option::is_some) {
        let response = respond(&call, &request, &denials, Ok(()));
        return call.answer(&response);
    }
    if !leads {
        return waiting(async move {
            // If the leader has not created the topic, it returns NOT_COORDINATOR, and the client asks again.
            let _ = forwarding::attempt(&call, SHORT_TIMEOUT).await;
            let response = respond(&call, &request, &denials, Ok(()));
            call.answer(&response);
        });
    }
    blocking(move || {
        let led = match request.key_type {
            KEY_TYPE_TRANSACTION => call.broker.lead_transactions(),
            _ => call.broker.lead_groups(),
        };
        let response = respond(&call, &request, &denials, led);
        call.answer(&response);
    })
}

fn authorize(call: &Call, key_type: i8, key: &str) -> Result<(), Denied> {
    match key_type {
        KEY_TYPE_GROUP => call.authorize(Operation::Describe, Resource::Group(key)),
        KEY_TYPE_TRANSACTION => call.authorize(Operation::Describe, Resource::TransactionalId(key)),
        KEY_TYPE_SHARE if call.version() >= 6 => call.authorize(Operation::ClusterAction, Resource::Cluster),
        _ => Ok(()),
    }
}

fn respond(
    call: &Call,
    request: &FindCoordinatorRequest,
    denials: &[Option<Denied>],
    led: Result<(), ErrorCode>,
) -> FindCoordinatorResponse {
    let topology = Topology::new(&call.broker, &call.session.listener);
    let unavailable = |message| (ErrorCode::CoordinatorNotAvailable, message);
    let leader = topology.leader().ok_or(unavailable("the replica set has no leader that serves this listener"));
    let outcome = match request.key_type {
        KEY_TYPE_GROUP | KEY_TYPE_TRANSACTION if led.is_err() => {
            Err(unavailable("the coordinator's internal topic cannot be created. See the broker's log for the cause"))
        }
        KEY_TYPE_GROUP | KEY_TYPE_TRANSACTION => leader,
        KEY_TYPE_SHARE if call.version() >= 6 => leader,
        _ => Err((ErrorCode::InvalidRequest, "unknown coordinator key type")),
    };
    let mut coordinators = request.coordinator_keys.iter().zip(denials).map(|(key, denied)| {
        let message = denied.and_then(Denied::message).unwrap_or_default();
        let outcome = denied.map_or(outcome, |denied| Err((denied.into(), &message)));
        coordinator(key, outcome)
    });
    if call.version() >= 4 {
        return FindCoordinatorResponse { coordinators: coordinators.collect(), ..FindCoordinatorResponse::default() };
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } = coordinators.next().unwrap_or_default();
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..FindCoordinatorResponse::default() }
}

fn coordinator(key: &str, outcome: Result<&Node, (ErrorCode, &str)>) -> Coordinator {
    let key = key.to_owned();
    match outcome {
        Ok(node) => Coordinator {
            key,
            node_id: node.id,
            host: node.host.clone(),
            port: node.port.into(),
            error_code: ErrorCode::None.code(),
            error_message: None,
        },
        Err((error, message)) => Coordinator {
            key,
            node_id: -1,
            host: String::new(),
            port: -1,
            error_code: error.code(),
            error_message: Some(message.to_owned()),
        },
    }
}
