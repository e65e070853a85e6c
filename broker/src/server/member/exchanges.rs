//! The exchanges of status that a member begins: at most one at a time with each address.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::handle::Shared;
use super::service::encode;
use crate::accounting::WarningRate;
use crate::membership::{Event, NodeId, Status};
use crate::replication::{PeerClient, PeerError, RequestKind};

/// A node id and a peer address.
type Target = (NodeId, String);

struct Peer {
    client: Arc<PeerClient>,
    is_due: bool,
    is_running: bool,
    requested_at: Instant,
    /// The time of the last response, or of the first request.
    reached_at: Instant,
    warnings: WarningRate,
}

pub(super) struct Exchanges {
    peers: HashMap<Target, Peer>,
    running: JoinSet<(Target, Result<Box<Status>, PeerError>)>,
    session_timeout: Duration,
}

impl Exchanges {
    pub(super) fn new(session_timeout: Duration) -> Self {
        Self { peers: HashMap::new(), running: JoinSet::new(), session_timeout }
    }

    /// Makes an exchange due. It begins after the one in progress, if there is one.
    pub(super) fn request(&mut self, shared: &Shared, node_id: NodeId, address: String) {
        let Some(endpoint) = shared.endpoint(node_id, address.clone()) else { return };
        let peer = self.peers.entry((node_id, address)).or_insert_with(|| Peer {
            client: Arc::new(PeerClient::new(endpoint)),
            is_due: true,
            is_running: false,
            requested_at: Instant::now(),
            reached_at: Instant::now(),
            warnings: WarningRate::default(),
        });
        (peer.is_due, peer.requested_at) = (true, Instant::now());
    }

    /// Begins the exchanges that are due, and forgets the peers that the machine no longer addresses.
    pub(super) fn begin(&mut self, status: Option<&Status>, sequence: u64) {
        self.peers.retain(|_, peer| peer.is_running || peer.requested_at.elapsed() < 2 * self.session_timeout);
        for (target, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.is_due && !peer.is_running) {
            let Some(request) = status.and_then(|status| encode(&status.numbered(sequence))) else { return };
            (peer.is_due, peer.is_running) = (false, true);
            let (target, client, timeout) = (target.clone(), Arc::clone(&peer.client), self.session_timeout / 2);
            self.running.spawn(async move {
                let response = client.call(RequestKind::Status, &request, timeout).await.map_err(|error| error.cause);
                (target, response.and_then(|body| serde_json::from_slice(&body).map_err(|_| PeerError::Malformed)))
            });
        }
    }

    /// Waits until an exchange ends, and returns its event if it has one. It is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Event> {
        let Some(ended) = self.running.join_next().await else { return std::future::pending().await };
        let (target, response) = ended.ok()?;
        let peer = self.peers.get_mut(&target)?;
        peer.is_running = false;
        let (node_id, address) = target;
        let error = match response {
            Ok(status) => {
                peer.reached_at = Instant::now();
                return Some(Event::Status { status, dialed: Some(address) });
            }
            Err(error) => error,
        };
        if error.is_misconfiguration() && peer.warnings.is_due() {
            tracing::warn!(node_id, ?address, %error, "cannot connect to a member");
        } else if peer.reached_at.elapsed() >= self.session_timeout && peer.warnings.is_due() {
            tracing::warn!(
                node_id, ?address, %error,
                "cannot reach a member. If it is running, check its cluster.listener and cluster.advertised.listener"
            );
        }
        let is_vacant = error.is_refused() || matches!(error, PeerError::OtherNode { .. } | PeerError::OtherCluster(_));
        is_vacant.then_some(Event::Refused { address })
    }
}
