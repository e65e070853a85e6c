//! Requests that a follower hands to the leader, where they are authorized and run as the client's own (KIP-590).

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::frame::{RequestHeader, encode_body};
use pillion_wire::{Message, Reader};

use super::dispatch::{self, Flow, RequestResources};
use super::network::Responder;
use super::network::listener::Listener;
use super::network::session::{ConnectionId, Session};
use crate::security::Principal;
use crate::state::BrokerState;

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
struct Reply {
    throttle_time_ms: i32,
    /// The response with its length. If it is empty, the client's connection is closed.
    frame: Bytes,
}

/// Runs a request that a follower forwarded, and returns the reply for that follower. An empty reply means that the
/// request was not run. `request` must come from an authenticated member, because it names the principal.
pub(crate) async fn serve(broker: Arc<BrokerState>, resources: Arc<RequestResources>, request: Bytes) -> Bytes {
    let reply = run(&broker, &resources, &request).await.unwrap_or_default();
    encode_body(&reply, 0).unwrap_or_default()
}

async fn run(broker: &Arc<BrokerState>, resources: &Arc<RequestResources>, request: &Bytes) -> Option<Reply> {
    let envelope = Envelope::read(&mut Reader::for_request(request), 0).ok()?;
    let Envelope { api_key, api_version, correlation_id, client_id, body, .. } = envelope;
    let peer: SocketAddr = envelope.address.parse().ok()?;
    let principal = match envelope.user {
        _ if envelope.is_internal => Principal::Internal,
        Some(user) => Principal::User(user.into()),
        None => Principal::Anonymous,
    };
    let listener =
        Listener { name: envelope.listener, advertised_host: String::new(), advertised_port: 0, bound: peer };
    let session = Session { id: ConnectionId::next(), listener: Arc::new(listener), peer, principal };
    let header = RequestHeader { api_key, api_version, correlation_id, client_id };
    let (responder, response) = Responder::for_peer(correlation_id, api_version);
    let flow = dispatch::dispatch_forwarded(broker, resources, session, (header, body), responder)?;
    if let Flow::Wait(work) = flow {
        work.await;
    }
    let (frame, delay) = response.await.ok()?;
    Some(Reply { throttle_time_ms: i32::try_from(delay.as_millis()).unwrap_or(i32::MAX), frame })
}
