//! How far a slot's former owner has published (`slot.start.lsn`).
//!
//! Debezium notes the position at which its last row was written, but a stream comes in the order of commits: a row that
//! was written earlier and committed later is not published yet. So a session of its own looks for that row's
//! transaction first; it publishes and confirms nothing.

use std::time::Duration;

use crate::postgres::pgoutput::Message;
use crate::postgres::{Lsn, ServerIdentity};
use crate::preflight;
use crate::source::{ReplicationError, ReplicationEvent, ReplicationSession};

/// How much WAL after the slot's position is searched for the note of its creation, and how long an event may take.
const NOTE_DISTANCE_MAX: u64 = 64 << 20;
const NOTE_TIMEOUT: Duration = Duration::from_secs(10);

/// A row's place in the stream; ordered as the stream is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamPlace {
    /// Where the commit record of its transaction starts.
    pub(super) commit_lsn: Lsn,
    /// Where it was written.
    pub(super) row_lsn: Lsn,
}

/// The place of the row that was written at `row_lsn`. Where the slot has none, the place behind everything that was
/// committed before that position.
pub(super) async fn find(
    session: &mut impl ReplicationSession,
    server: &ServerIdentity,
    row_lsn: Lsn,
) -> Result<StreamPlace, ReplicationError> {
    let (mut reached, mut transaction) = (server.slot.confirmed, None);
    while reached < server.flush_lsn {
        match (session.next().await?, transaction) {
            (ReplicationEvent::KeepAlive { wal_end, .. }, None) => reached = wal_end,
            (ReplicationEvent::Message(Message::Begin { commit_lsn, .. }), _) => transaction = Some(commit_lsn),
            (ReplicationEvent::Message(Message::Commit { end_lsn, .. }), _) => (reached, transaction) = (end_lsn, None),
            (ReplicationEvent::Message(_) | ReplicationEvent::Table(_), Some(commit_lsn))
                if session.row_lsn() == row_lsn =>
            {
                return Ok(StreamPlace { commit_lsn, row_lsn });
            }
            _ => {}
        }
    }
    Ok(StreamPlace { commit_lsn: row_lsn, row_lsn: Lsn::ZERO })
}

/// Whether the slot has had no owner. Where `outbox init` cannot record a new slot's position in the publication's
/// comment, it emits it as a message; the slot is unused if it is still at that position.
pub(super) async fn has_none(
    session: &mut impl ReplicationSession,
    server: &ServerIdentity,
    slot: &str,
) -> Result<bool, ReplicationError> {
    let mut reached = server.slot.confirmed;
    let is_note =
        |content: &[u8]| preflight::made_at(&String::from_utf8_lossy(content), slot) == Some(server.slot.confirmed);
    let end = server.flush_lsn.min(Lsn::new(reached.as_u64().saturating_add(NOTE_DISTANCE_MAX)));
    while reached < end {
        let Ok(event) = tokio::time::timeout(NOTE_TIMEOUT, session.next()).await else { break };
        match event? {
            ReplicationEvent::Message(Message::Emitted { prefix, content, .. })
                if prefix == "pillion" && is_note(&content) =>
            {
                return Ok(true);
            }
            ReplicationEvent::KeepAlive { wal_end: lsn, .. }
            | ReplicationEvent::Message(Message::Commit { end_lsn: lsn, .. }) => {
                reached = reached.max(lsn);
            }
            _ => {}
        }
    }
    Ok(false)
}
