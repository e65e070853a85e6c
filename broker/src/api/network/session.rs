//! Who is on the other end of a connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::listener::Listener;
use crate::security::Principal;

/// Tells a connection from every other of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnectionId(u64);

impl ConnectionId {
    /// One that no connection had.
    pub(crate) fn next() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// A connection as handlers see it.
#[derive(Clone)]
pub(crate) struct Session {
    /// Which connection it is.
    pub(crate) id: ConnectionId,
    /// The listener it came in by, whose advertised address it is answered with.
    pub(crate) listener: Arc<Listener>,
    /// Its other end.
    pub(crate) peer: SocketAddr,
    /// Who it is.
    pub(crate) principal: Principal,
    /// Whether the client is exempt from the committed view. Its ApiVersions request decides that.
    pub(crate) reads_whole_log: Arc<AtomicBool>,
    /// Whether the client is pillion's command line, console or client library, by its ApiVersions request.
    pub(crate) is_own_client: Arc<AtomicBool>,
}

impl Session {
    /// The session of a connection that has just been accepted.
    pub(crate) fn anonymous(id: ConnectionId, listener: Arc<Listener>, peer: SocketAddr) -> Self {
        let (reads_whole_log, is_own_client) = Default::default();
        Self { id, listener, peer, principal: Principal::Anonymous, reads_whole_log, is_own_client }
    }
}
