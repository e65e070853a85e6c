//! The errors of connections between members.

use std::io;

use pillion_wire::{DecodeError, EncodeError};
use thiserror::Error;

/// The reason that a connection to a peer failed or ended. Each message includes its cause.
#[derive(Debug, Error)]
pub(crate) enum PeerError {
    #[error("{0}")]
    Io(io::Error),
    #[error("the connection was closed")]
    Closed,
    #[error("the peer did not respond in time")]
    TimedOut,
    #[error("a message of {0} bytes exceeds the limit")]
    TooLarge(usize),
    #[error("the peer does not speak the replica set protocol. Check that the address is a member's cluster.listener")]
    Malformed,
    #[error("the peer speaks version {0} of the replica set protocol, which this release does not. Upgrade this node")]
    Version(i16),
    #[error("only one side uses TLS. Upgrade every member to the same release")]
    TlsMismatch,
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("the peer belongs to another cluster, {0:?}. Check cluster.advertised.listener on every member")]
    OtherCluster(String),
    #[error("node {found} is at the address of node {expected}. Check cluster.advertised.listener on every member")]
    OtherNode { expected: i32, found: i32 },
    #[error("the two sides have different secrets. Check that both use the same PostgreSQL database and cluster.name")]
    WrongSecret,
    #[error("the peer does not lead this epoch, or does not list this node as a member")]
    NotLeader,
}

impl PeerError {
    /// Whether no process listens at the peer's address.
    pub(crate) fn is_refused(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether an operator has to act, because a retry will fail in the same way.
    pub(crate) fn is_misconfiguration(&self) -> bool {
        !matches!(self, Self::Io(_) | Self::Closed | Self::TimedOut | Self::NotLeader)
    }
}

impl From<io::Error> for PeerError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => Self::Closed,
            _ => Self::Io(pillion_trace_context::TlsFailure::explain(error)),
        }
    }
}

impl From<tokio::time::error::Elapsed> for PeerError {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::TimedOut
    }
}

impl From<DecodeError> for PeerError {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

impl From<EncodeError> for PeerError {
    fn from(_: EncodeError) -> Self {
        Self::Malformed
    }
}
