//! The sources of rows, behind one pair of traits: a replication slot ([`replication`]), a slot preceded by the rows
//! that are older than it ([`snapshot`]), the tables themselves ([`polling`]), and a script that can fail (tests).
//!
//! First stage of the connector. Invariant: nothing here decides what is confirmed; [`ReplicationSession::confirm`]
//! is told.

pub(crate) mod chunks;
pub(crate) mod polling;
pub(crate) mod replication;
#[cfg(test)]
pub(crate) mod scripted;
pub(crate) mod snapshot;
pub(crate) mod stored;
mod switch;
#[cfg(test)]
mod tests;

use std::future::Future;

use futures_util::FutureExt;
use pillion_trace_context::causes;
use thiserror::Error;
use tokio::sync::watch;

use crate::catalog::{Candidate, Lookup, Membership, RelationQuery, Selection};
use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::pgoutput::DecodeError;
use crate::postgres::walsender::WalsenderError;
use crate::postgres::{Control, ControlError, Lsn, PostgresUrl, ServerIdentity};
use crate::preflight::CheckFailure;
use crate::progress::{Choices, Progress};
use crate::setup::own_schema::{self, MigrationError};
use crate::setup::safeguards;

pub(crate) use crate::postgres::walsender::ReplicationEvent;

/// Where an earlier session of this process got to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resume {
    /// Whom it spoke to.
    pub(crate) system_id: String,
    /// And on which timeline.
    pub(crate) timeline: u32,
    /// Everything before this was acknowledged by the broker.
    pub(crate) confirmed: Lsn,
}

impl Resume {
    /// The position to start at when `server` answers. Postgres may forget a slot's newest positions in a crash, so
    /// on the same server ours avoids repeating rows. On another server or timeline ours means nothing and would skip
    /// rows: there the slot's own position counts, which may repeat some.
    pub(crate) fn position(&self, server: &ServerIdentity) -> Lsn {
        let is_same = self.system_id == server.system_id && self.timeline == server.timeline;
        if is_same && self.confirmed <= server.flush_lsn { self.confirmed } else { Lsn::ZERO }
    }
}

/// A server to replicate from.
pub(crate) trait ReplicationSource: Send {
    /// Its sessions.
    type Session: ReplicationSession;

    /// Connects, asks who answers, and starts streaming at [`Resume::position`], or where the slot is. When this
    /// returns, the slot is held.
    ///
    /// # Errors
    /// [`ReplicationError`] says whether another try may help.
    fn open(
        &mut self,
        resume: Option<&Resume>,
    ) -> impl Future<Output = Result<(ServerIdentity, Self::Session), ReplicationError>> + Send;

    /// Returns once another try makes sense after [`ReplicationError::SlotBusy`]: nobody holds the slot, or that
    /// cannot be found out.
    fn until_free(&mut self) -> impl Future<Output = ()> + Send;
}

/// An open stream. Dropping it ends the connection.
pub(crate) trait ReplicationSession: Send {
    /// Told once, before the first [`next`](Self::next): what is published already. A stream goes by its slot and may
    /// repeat it.
    fn resume_at(&mut self, progress: &Progress);

    /// Called once, before [`resume_at`](Self::resume_at): what the operator allows, and whether another database has
    /// published under this connector's name. Only a source that reads tables needs to know.
    fn allow(&mut self, _choices: Choices, _has_predecessor: bool) {}

    /// The OID of the database, if the connector's name is unique only within it. A slot's name is unique in the server.
    fn database(&self) -> Option<u32> {
        None
    }

    /// Whether the rows of a relation that the session has described are outbox rows.
    ///
    /// # Errors
    /// The session is over.
    fn classify(&mut self, candidate: Candidate) -> impl Future<Output = Result<Membership, ReplicationError>> + Send;

    /// With `capture=tables`: whether a relation that the session has described is captured. It is asked at the first
    /// change after each description.
    ///
    /// # Errors
    /// The session is over.
    fn look_up(&mut self, _relation: RelationQuery) -> impl Future<Output = Result<Lookup, ReplicationError>> + Send {
        async { Ok(Lookup::NotCaptured) }
    }

    /// The address of the host that the session reads from, if it streams from one.
    fn url(&self) -> Option<&PostgresUrl> {
        None
    }

    /// With `capture=tables`: the selected tables, which are kept up to date while the session is open.
    fn captured_tables(&self) -> watch::Receiver<Selection> {
        watch::channel(Selection::default()).1
    }

    /// With `capture=tables`: a transaction id such that the captured tables reflect every earlier transaction.
    fn catalog_horizon(&self) -> Option<u32> {
        None
    }

    /// The slot of another connector that publishes this database's emitted messages of the same prefix, if any does.
    ///
    /// # Errors
    /// The session is over.
    fn other_message_publisher(&mut self) -> impl Future<Output = Result<Option<String>, ReplicationError>> + Send {
        async { Ok(None) }
    }

    /// Completes when the session is known to be over, without reading from it.
    fn lost(&mut self) -> impl Future<Output = ReplicationError> + Send {
        std::future::pending()
    }

    /// Checks with the server that the session still holds the slot, so that nobody else has published since it began.
    ///
    /// # Errors
    /// The session is over.
    fn check_held(&mut self) -> impl Future<Output = Result<(), ReplicationError>> + Send {
        async { Ok(()) }
    }

    /// The next event; dropping the future loses none.
    ///
    /// # Errors
    /// The session is over. [`ReplicationError::Lost`] also when the server ended it in order.
    fn next(&mut self) -> impl Future<Output = Result<ReplicationEvent, ReplicationError>> + Send;

    /// [`next`](Self::next) without waiting; `None` does not mean that `next` would wait.
    fn next_now(&mut self) -> Option<Result<ReplicationEvent, ReplicationError>> {
        tokio::task::unconstrained(self.next()).now_or_never()
    }

    /// Lets the server forget everything before `lsn`. Sent with the next status, within a second; a position before
    /// an earlier one changes nothing.
    fn confirm(&self, lsn: Lsn);

    /// Where the row that came last stands in the server's log; the end of all logs where that is not known. Rows that
    /// one COPY wrote share it.
    fn row_lsn(&self) -> Lsn {
        Lsn::new(u64::MAX)
    }

    /// How far the server's log reached when it last said so: for the lag.
    fn server_lsn(&self) -> Lsn;

    /// Bytes of log between what was received and how far the server's log reached when it last said so: what is known
    /// to be on its way, at least. 0 where there is no log.
    fn bytes_behind(&self) -> u64 {
        0
    }

    /// Sends what was confirmed and leaves in order, within a second or so.
    fn close(self) -> impl Future<Output = ()> + Send;
}

/// A session could not be opened or is over.
#[derive(Debug, Error)]
pub(crate) enum ReplicationError {
    /// Worth another try: the server is away, restarting, or out of connections.
    #[error("reading from PostgreSQL failed")]
    Lost(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Nothing failed: the session has to be closed in order and opened again.
    #[error("the replication session is being restarted")]
    Restart,
    /// Another connection holds the slot.
    #[error("the replication slot is in use: {reason}")]
    SlotBusy {
        /// The server's words.
        reason: String,
    },
    /// The server says no, and will say so again.
    #[error("{reason}{hint}")]
    Refused {
        /// The server's words.
        reason: String,
        /// What to do, or nothing.
        hint: &'static str,
    },
    /// A refusal that a new slot may cure. The text gives the cause and any fix.
    #[error("{0}")]
    Unreadable(String),
    /// Continuing could lose or repeat rows. The text gives the cause and the fix.
    #[error("{0}")]
    Halted(String),
    /// The database is not set up.
    #[error("the database is not ready")]
    NotReady(Vec<CheckFailure>),
    /// A message that is not `pgoutput`.
    #[error("a message from PostgreSQL cannot be decoded")]
    Decode(#[from] DecodeError),
}

impl ReplicationError {
    /// Whether opening a new session may help.
    pub(crate) fn is_retryable(&self) -> bool {
        matches!(self, ReplicationError::Lost(_) | ReplicationError::Restart | ReplicationError::SlotBusy { .. })
    }
}

impl From<WalsenderError> for ReplicationError {
    fn from(error: WalsenderError) -> ReplicationError {
        match error {
            _ if error.is_unreadable_slot() => ReplicationError::Unreadable(error.to_string()),
            WalsenderError::Lost(source) => ReplicationError::Lost(source),
            WalsenderError::SlotBusy { reason } => ReplicationError::SlotBusy { reason },
            WalsenderError::Refused { reason, hint, .. } => ReplicationError::Refused { reason, hint },
            WalsenderError::Decode(error) => ReplicationError::Decode(error),
        }
    }
}

pub(crate) fn of_control(error: ControlError) -> ReplicationError {
    if error.is_retryable() {
        return ReplicationError::Lost(error.into());
    }
    ReplicationError::Refused { reason: causes::text(&error), hint: "" }
}

/// The connector of a Debezium file waits for what the service's migrations may still create. Once it has a slot, rows
/// outside the publication are lost, and waiting would hide that.
fn of_failures(config: &ConnectorConfig, failures: Vec<CheckFailure>, has_slot: bool) -> ReplicationError {
    use CheckFailure::{Column, NoPublication, NoSelect, NoTable, NotPublished};
    let awaited = |failure: &CheckFailure| match failure {
        NoTable { table } => Some(format!(
            "table {table} does not exist yet. The connector waits for the service to create it; if it has another name, correct table.include.list"
        )),
        Column(_) => Some(failure.to_string()),
        NoPublication { .. } | NotPublished { .. } | NoSelect { .. } if !has_slot => Some(failure.to_string()),
        _ => None,
    };
    match failures.iter().map(awaited).collect::<Option<Vec<_>>>() {
        Some(reasons) if config.autocreate().is_some() => ReplicationError::Lost(reasons.join("; ").into()),
        _ => ReplicationError::NotReady(failures),
    }
}

/// Brings pillion's own SQL beside the outbox to this version's revision.
async fn migrate(control: &Control, connector: &Connector) -> Result<(), ReplicationError> {
    own_schema::migrate(control, connector).await.map_err(|error| match error {
        MigrationError::Postgres(error) => of_control(error),
        MigrationError::Refused(reason) => ReplicationError::Halted(reason),
    })?;
    safeguards::install(control, connector).await;
    Ok(())
}
