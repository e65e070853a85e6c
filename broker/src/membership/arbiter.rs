//! The interface to the database that holds a replica set's row.

use std::fmt;
use std::pin::Pin;

/// The result of an [`Arbiter`]'s call.
pub type ArbiterFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ArbiterError>> + Send + 'a>>;

/// A register with compare-and-swap that decides who leads one replica set.
///
/// The broker makes one call at a time, reads about once a second, and may drop a call's future at a deadline.
pub trait Arbiter: Send + Sync + 'static {
    /// Reads the row together with the identity of the server.
    ///
    /// The result must include every swap that this server had acknowledged before the call, and no swap that a crash
    /// of the server could undo. A read-only replica must therefore return an error.
    fn read(&self) -> ArbiterFuture<'_, ArbiterReading>;

    /// Writes `row` atomically and durably, if the server is `row.server` and the stored version is `expected_version`.
    /// `None` expects that there is no row.
    ///
    /// An error means that the outcome is unknown: the swap may have happened, or may still happen.
    fn swap(&self, expected_version: Option<i64>, row: ArbiterRow) -> ArbiterFuture<'_, SwapOutcome>;

    /// Replaces the document of the row, if the row equals `stored`. Its version and its `server` stay as they are, also
    /// on another server. Members and operators leave notices in the document, to prove that they use the same database.
    ///
    /// The default is a swap that keeps the version. It conflicts after a failover, until the row has been repaired, so
    /// members then cannot announce new addresses.
    fn amend(&self, stored: ArbiterRow, document: String) -> ArbiterFuture<'_, SwapOutcome> {
        self.swap(Some(stored.version), ArbiterRow { document, ..stored })
    }
}

/// A database server and its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ArbiterServer {
    /// PostgreSQL's system identifier, which a server shares with its physical replicas and backups.
    pub system_id: i64,
    /// PostgreSQL's timeline, which every promotion and point-in-time recovery raises.
    pub timeline: u32,
}

/// A replica set's row as the arbiter stores it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ArbiterRow {
    /// Every change of the set raises it, not always by one. It is never negative.
    pub version: i64,
    /// The server on which the row was written.
    pub server: ArbiterServer,
    /// A JSON object that only the broker interprets. It contains the members' shared secret, so it must not be logged.
    pub document: String,
}

impl fmt::Debug for ArbiterRow {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = formatter.debug_struct("ArbiterRow");
        row.field("version", &self.version).field("server", &self.server).finish_non_exhaustive()
    }
}

/// The result of [`Arbiter::read`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ArbiterReading {
    /// The server that responded.
    pub server: ArbiterServer,
    /// The row, if the set has one.
    pub row: Option<ArbiterRow>,
}

/// The known outcome of [`Arbiter::swap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SwapOutcome {
    /// The row is durable.
    Written,
    /// The version or the server was not the expected one.
    Conflict,
}

/// A failed call of an [`Arbiter`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[error("{0}")]
pub struct ArbiterError(String);

impl ArbiterError {
    /// `message` is shown to operators, so it must contain no secret.
    pub fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}
