//! Requests that a follower hands to the leader, where they are authorized and run as the client's own (KIP-590).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pillion_wire::frame::{RequestHeader, encode_body};
use pillion_wire::{Message, Reader};
use tokio::time::{Instant, sleep, timeout};

use super::{APIS, Api, Call, Flow, RequestResources, Route, dispatch_forwarded};
use crate::api::handlers::waiting;
use crate::api::network::Responder;
use crate::api::network::listener::Listener;
use crate::api::network::session::{ConnectionId, Session};
use crate::api::replica_set::{commits_blocked, is_leader};
use crate::security::Principal;
use crate::state::BrokerState;
use crate::state::cluster::ForwardError;

/// The time for which a write waits for a leader that can commit. It covers a failover.
const LEADER_WAIT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The time for which a write waits for its response. It is the clients' default request timeout.
pub(in crate::api) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for the requests that clients repeat by themselves, which hold up their connections meanwhile.
pub(in crate::api) const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A client's request, with the identity of its connection.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
struct Envelope {
    /// Whether the client is the follower's own process.
    is_internal: bool,
    /// The authenticated user, if there is one.
    #[field(nullable = "0+", default = None)]
    user: Option<String>,
    address: String,
    listener: String,
    api_key: i16,
    api_version: i16,
    correlation_id: i32,
    #[field(nullable = "0+", default = None)]
    client_id: Option<String>,
    body: Bytes,
}

/// The leader's reply to an [`Envelope`] that it has accepted.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(in crate::api) struct Reply {
    throttle_time_ms: i32,
    /// The response with its length. If it is empty, the client's connection is closed.
    frame: Bytes,
}

impl Reply {
    /// Whether the leader has a response, instead of closing the connection.
    pub(in crate::api) fn has_response(&self) -> bool {
        !self.frame.is_empty()
    }

    /// Sends the leader's response to the client.
    pub(in crate::api) fn relay(self, responder: Responder) {
        let delay = Duration::from_millis(u64::try_from(self.throttle_time_ms).unwrap_or(0));
        if self.frame.is_empty() { responder.close() } else { responder.relay(self.frame, delay) }
    }
}

/// Has the leader run an administrative write, even if that is this member, and relays the response.
///
/// If no leader can commit it in time, or its outcome is unknown, the connection is closed. Java's `Admin` retries every
/// request after that, whereas it retries NOT_CONTROLLER only for some, and REQUEST_TIMED_OUT for none.
pub(in crate::api) fn write(call: Call) -> Flow {
    waiting(async move {
        let deadline = Instant::now() + LEADER_WAIT;
        let is_wanted = |call: &Call| !has_term_ended(&call.broker) && !call.responder.is_closed();
        while is_wanted(&call) && Instant::now() < deadline {
            match attempt(&call, WRITE_TIMEOUT).await {
                Ok(reply) => return reply.relay(call.responder),
                Err(ForwardError::NotSent) => sleep(RETRY_DELAY).await,
                Err(ForwardError::OutcomeUnknown) => return call.responder.close(),
            }
        }
        if is_wanted(&call) && call.resources.accounts.failed_writes.is_due() {
            tracing::warn!(
                peer = %call.session.peer,
                "closing the connection: its change of topics or settings needs a leader with enough in-sync members. Check `pillion cluster status`"
            );
        }
        call.responder.close();
    })
}

/// Sends a request to the leader once.
///
/// # Errors
/// [`ForwardError`], also when `time` is over or the term ends.
pub(in crate::api) async fn attempt(call: &Call, time: Duration) -> Result<Reply, ForwardError> {
    let cluster = call.broker.cluster.as_ref().filter(|_| call.may_forward()).ok_or(ForwardError::NotSent)?;
    let Session { principal, peer, listener, .. } = &call.session;
    let envelope = Envelope {
        is_internal: *principal == Principal::Internal,
        user: if let Principal::User(user) = principal { Some(user.to_string()) } else { None },
        address: peer.to_string(),
        listener: listener.name.clone(),
        api_key: call.header.api_key,
        api_version: call.header.api_version,
        correlation_id: call.header.correlation_id,
        client_id: call.header.client_id.clone(),
        body: call.body.clone(),
    };
    if is_leader(&call.broker) {
        return run(&call.broker, &call.resources, envelope).await.ok_or(ForwardError::NotSent);
    }
    let request = encode_body(&envelope, 0).map_err(|_| ForwardError::NotSent)?;
    let sent = cluster.term_end().run_until_cancelled(timeout(time, cluster.forward(request))).await;
    let reply = sent.and_then(Result::ok).ok_or(ForwardError::OutcomeUnknown)??;
    if reply.is_empty() {
        return Err(ForwardError::NotSent);
    }
    Reply::read(&mut Reader::new(&reply), 0).map_err(|_| ForwardError::OutcomeUnknown)
}

/// Runs a request that a follower forwarded, and returns the reply for that follower. An empty reply means that the
/// request was not run. `request` must come from an authenticated member, because it names the principal.
pub(crate) async fn serve(broker: Arc<BrokerState>, resources: Arc<RequestResources>, request: Bytes) -> Bytes {
    let reply = match Envelope::read(&mut Reader::new(&request), 0) {
        Ok(envelope) => run(&broker, &resources, envelope).await,
        Err(_) => Some(Reply::default()),
    };
    reply.map_or_else(Bytes::new, |reply| encode_body(&reply, 0).unwrap_or_default())
}

/// Returns `None` if the request was not run, and may succeed later or on another member.
async fn run(broker: &Arc<BrokerState>, resources: &Arc<RequestResources>, envelope: Envelope) -> Option<Reply> {
    let is_asked = |api: &&Api| api.key == envelope.api_key && api.served.contains(&envelope.api_version);
    let (api, is_write) = match APIS.iter().find(is_asked).map(|api| (api, api.route)) {
        Some((api, Route::Write | Route::WriteOrLocal)) => (api, true),
        Some((api, Route::Mixed)) => (api, false),
        Some((_, Route::Local | Route::Partitions | Route::Coordinator)) | None => return Some(Reply::default()),
    };
    // A catalogue write that times out would end the term, and with it the reads that still work.
    if !is_leader(broker) || (is_write && commits_blocked(broker)) {
        return None;
    }
    let reply = call_handler(broker, resources, api, envelope).await;
    // The end of the term fails a write that the next leader may still commit.
    Some(reply.filter(|_| !(is_write && has_term_ended(broker))).unwrap_or_default())
}

async fn call_handler(
    broker: &Arc<BrokerState>,
    resources: &Arc<RequestResources>,
    api: &Api,
    envelope: Envelope,
) -> Option<Reply> {
    let Envelope { is_internal, user, address, listener, api_key, api_version, correlation_id, client_id, body } =
        envelope;
    let peer: SocketAddr = address.parse().ok()?;
    let principal = match user {
        _ if is_internal => Principal::Internal,
        Some(user) => Principal::User(user.into()),
        None => Principal::Anonymous,
    };
    // No response that is relayed contains an address.
    let listener =
        Arc::new(Listener { name: listener, advertised_host: String::new(), advertised_port: 0, bound: peer });
    let session = Session {
        id: ConnectionId::next(),
        listener,
        peer,
        principal,
        reads_whole_log: Arc::default(),
        is_own_client: Arc::default(),
    };
    let header = RequestHeader { api_key, api_version, correlation_id, client_id };
    let (responder, response) = Responder::for_peer(correlation_id, api_version);
    let flow = dispatch_forwarded(broker, resources, session, (api, header, body), responder)?;
    if let Flow::Wait(work) = flow {
        work.await;
    }
    let (frame, delay) = response.await.ok()?;
    Some(Reply { throttle_time_ms: i32::try_from(delay.as_millis()).unwrap_or(i32::MAX), frame })
}

fn has_term_ended(broker: &BrokerState) -> bool {
    broker.cluster.as_ref().is_some_and(|cluster| cluster.term_end().is_cancelled())
}
