//! The listener for other members and for operators' commands.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connection::Connection;
use super::messages::{FETCH, IDLE_TIMEOUT, REQUEST_BYTES_MAX};
use super::{Credentials, Leader, PeerError, PeerId, RequestKind, handshake};
use crate::accounting::WarningRate;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections that have not authenticated yet. A new one replaces the oldest, so idle ones cannot lock members out.
const HANDSHAKES_MAX: usize = 32;
/// Authenticated connections.
const CONNECTIONS_MAX: usize = 128;
/// How long to wait when the process has no descriptor left for a new connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The response to a request; `None` closes the connection.
pub(crate) type Response<'a> = Pin<Box<dyn Future<Output = Option<Bytes>> + Send + 'a>>;

/// The member that a listener serves.
pub(crate) trait PeerService: Send + Sync {
    /// This member's credentials; `None` while they are unknown, which closes new connections.
    fn credentials(&self) -> Option<Credentials>;

    /// The TLS configuration for a new connection, if members use TLS.
    fn tls(&self) -> Option<Arc<ServerConfig>>;

    /// Handles a request from someone who has proved the secret. `caller` is `None` for an operator, whose requests are
    /// all commands. The service decides whether the caller is a current member.
    fn respond(&self, caller: Option<PeerId>, kind: RequestKind, request: Bytes) -> Response<'_>;

    /// The fetch service, while this member leads.
    fn leader(&self) -> Option<Arc<Leader>>;
}

struct Listener {
    service: Arc<dyn PeerService>,
    permits: Semaphore,
    warnings: WarningRate,
}

/// Serves `socket` until the future is dropped, which also aborts its connections.
///
/// The future is boxed so that the leader's send loop is compiled in this crate, at its optimization level. An `async fn`
/// is compiled in the crate that polls or spawns it, which here would be the binary.
pub(crate) fn serve(socket: TcpListener, service: Arc<dyn PeerService>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(accept_connections(socket, service))
}

async fn accept_connections(socket: TcpListener, service: Arc<dyn PeerService>) {
    let listener =
        Arc::new(Listener { service, permits: Semaphore::new(CONNECTIONS_MAX), warnings: WarningRate::default() });
    let mut connections = JoinSet::new();
    let mut handshakes: VecDeque<Weak<Notify>> = VecDeque::new();
    loop {
        let (stream, address) = match socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the cluster listener");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        handshakes.retain(|eviction| eviction.strong_count() > 0);
        if handshakes.len() == HANDSHAKES_MAX
            && let Some(oldest) = handshakes.pop_front().and_then(|eviction| eviction.upgrade())
        {
            oldest.notify_one();
        }
        let eviction = Arc::new(Notify::new());
        handshakes.push_back(Arc::downgrade(&eviction));
        connections.spawn(Arc::clone(&listener).run(stream, address, eviction));
    }
}

impl Listener {
    async fn run(self: Arc<Self>, stream: TcpStream, address: SocketAddr, eviction: Arc<Notify>) {
        let Some(credentials) = self.service.credentials() else { return };
        let handshake = timeout(HANDSHAKE_TIMEOUT, handshake::accept(stream, &credentials, self.service.tls()));
        let accepted = tokio::select! {
            accepted = handshake => accepted.unwrap_or(Err(PeerError::TimedOut)),
            () = eviction.notified() => return,
        };
        drop(eviction);
        let Ok(_permit) = self.permits.try_acquire() else {
            if self.warnings.is_due() {
                tracing::warn!(%address, "closed a connection, because the cluster listener has too many");
            }
            return;
        };
        let ended = match accepted {
            Ok((connection, caller)) => self.answer(connection, caller).await,
            Err(error) => Err(error),
        };
        match ended {
            // The caller tries again without TLS.
            Err(PeerError::TlsMismatch) if credentials.allows_plaintext() => {}
            Err(error) if error.is_misconfiguration() && self.warnings.is_due() => {
                tracing::warn!(%address, %error, "closed a connection to the cluster listener");
            }
            Err(error) => tracing::debug!(%address, %error, "a connection to the cluster listener ended"),
            Ok(()) => {}
        }
    }

    async fn answer(&self, mut connection: Connection, caller: Option<PeerId>) -> Result<(), PeerError> {
        loop {
            let mut request = connection.reader.read(REQUEST_BYTES_MAX, IDLE_TIMEOUT).await?;
            connection.reader.shrink();
            let code = *request.first().ok_or(PeerError::Malformed)?;
            let request = request.split_off(1);
            if let (FETCH, Some(follower)) = (code, caller) {
                let leader = self.service.leader().ok_or(PeerError::NotLeader)?;
                return leader.serve(connection, follower, &request).await;
            }
            let kind = RequestKind::of(code).filter(|kind| caller.is_some() || *kind == RequestKind::Command);
            let kind = kind.ok_or(PeerError::Malformed)?;
            let Some(response) = self.service.respond(caller, kind, request).await else { return Ok(()) };
            connection.writer.write(&[&response]).await?;
        }
    }
}
