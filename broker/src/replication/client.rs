//! Requests to another member, over connections that are kept for reuse.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::messages::{IDLE_TIMEOUT, REQUEST_BYTES_MAX};
use super::{Credentials, PeerError, RequestKind, handshake};

/// Requests that one client has in flight. Each has its own connection, so none waits for another's response.
const CONNECTIONS_MAX: usize = 8;

/// A member's address, and the means to connect to it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) node_id: i32,
    /// `host:port`. The host is resolved for each new connection.
    pub(crate) address: String,
    /// This side's credentials.
    pub(crate) credentials: Credentials,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    pub(super) async fn connect(&self) -> Result<Connection, PeerError> {
        let connect = |tls| handshake::connect(&self.address, self.node_id, &self.credentials, tls);
        match connect(self.tls.clone()).await {
            Err(PeerError::TlsMismatch) if self.tls.is_some() && self.credentials.allows_plaintext() => {
                connect(None).await
            }
            connected => connected,
        }
    }
}

/// A request without a response.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct CallError {
    pub(crate) cause: PeerError,
    /// Whether the peer may have received the request.
    pub(crate) was_sent: bool,
}

/// Sends requests to one member. Use separate clients for requests that must not wait for each other.
pub(crate) struct PeerClient {
    endpoint: Endpoint,
    permits: Semaphore,
    /// Unused connections, with the time of their last response.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl PeerClient {
    /// Connects only when there is a request.
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, permits: Semaphore::new(CONNECTIONS_MAX), idle: Mutex::default() }
    }

    /// Sends a request once, and returns its response within `timeout`. The call may be cancelled.
    pub(crate) async fn call(&self, kind: RequestKind, request: &[u8], timeout: Duration) -> Result<Bytes, CallError> {
        let deadline = Instant::now() + timeout;
        let mut was_sent = false;
        let call = async {
            if request.len() >= REQUEST_BYTES_MAX {
                return Err(PeerError::TooLarge(request.len()));
            }
            let _permit = self.permits.acquire().await;
            let mut connection = match self.take_idle() {
                Some(connection) => connection,
                None => self.endpoint.connect().await?,
            };
            was_sent = true;
            connection.writer.write(&[&[kind as u8], request]).await?;
            // A batch that a leader has accepted must be copied whatever its size.
            let has_batches = matches!(kind, RequestKind::Heal | RequestKind::Recover);
            let bytes_max = if has_batches { u32::MAX as usize } else { REQUEST_BYTES_MAX };
            let response = connection.reader.read(bytes_max, timeout).await?;
            connection.reader.shrink();
            self.idle.lock().push((connection, Instant::now()));
            Ok(response)
        };
        let outcome = timeout_at(deadline, call).await.unwrap_or(Err(PeerError::TimedOut));
        outcome.map_err(|cause| CallError { cause, was_sent })
    }

    /// A connection that the peer has not closed and is not about to.
    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain_mut(|(connection, used)| used.elapsed() < IDLE_TIMEOUT / 2 && connection.reader.is_idle());
        idle.pop().map(|(connection, _)| connection)
    }
}
