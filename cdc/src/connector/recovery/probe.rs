//! Reads the changes that wait in the old slot, without confirming any.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::Attempt;
use super::error::{RecoveryError, Result};
use super::outbox::Outbox;
use crate::postgres::pgoutput::Message;
use crate::postgres::walsender::{Decoding, ReplicationEvent, WalStream, WalsenderError};
use crate::postgres::{Charset, Lsn, server};

/// A connector stops at the first change that cannot be decoded, so the rest of a long backlog need not be read.
pub(super) const READ_TIME_MAX: Duration = Duration::from_secs(120);

const CHECKED_ID_BYTES_MAX: usize = 256 << 10;

/// The way in which a reading of the slot has ended.
enum Reading {
    Complete,
    TimedOut,
    Failed(WalsenderError),
}

/// Whether the slot has events that the outbox table cannot bring back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventsWithoutRows {
    Found,
    NotFound,
    /// There is none in the part of the slot that was read.
    Unknown,
}

/// The server's error if it cannot decode the slot. `None` if no such error was seen, in which case the slot is kept.
pub(super) async fn decoding_error(attempt: &Attempt<'_>) -> Result<Option<String>> {
    match read(attempt, |_| {}).await? {
        Reading::Complete | Reading::TimedOut | Reading::Failed(WalsenderError::SlotBusy { .. }) => Ok(None),
        Reading::Failed(ref error @ WalsenderError::Refused { ref reason, .. }) if error.is_unreadable_slot() => {
            Ok(Some(reason.clone()))
        }
        Reading::Failed(error) => Err(error.into()),
    }
}

/// Whether the slot has a logical message, or begins with rows of which `outbox` lacks one. Only transactions that were
/// committed before `end`, the position of the outbox's snapshot, count. An unreadable slot shows nothing.
pub(super) async fn events_without_rows(
    attempt: &Attempt<'_>,
    outbox: &Outbox<'_>,
    end: Lsn,
) -> Result<EventsWithoutRows> {
    let router = attempt.connector.new_router().map_err(RecoveryError::refused)?;
    let is_outbox = |oid| outbox.tables.iter().flat_map(|it| &it.catalog.members).any(|it| it.oid == oid);
    let mut layouts = HashMap::new();
    let mut ids = Vec::new();
    let mut id_bytes = 0;
    let mut has_message = false;
    let mut is_in_gap = false;
    let reading = read(attempt, |message| match message {
        Message::Begin { commit_lsn, .. } => is_in_gap = commit_lsn < end,
        Message::Relation(relation) if is_outbox(relation.id) => {
            layouts.insert(relation.id, router.layout(&relation).ok());
        }
        Message::Insert { relation_id, row } if is_in_gap && id_bytes < CHECKED_ID_BYTES_MAX => {
            if let Some(id) = layouts.get(&relation_id).and_then(|layout| layout.as_ref()?.id_of(&row)) {
                id_bytes += id.len() + size_of::<String>();
                ids.extend(String::from_utf8(id.to_vec()));
            }
        }
        Message::Emitted { prefix, .. } | Message::EmittedTooLarge { prefix, .. } if is_in_gap => {
            has_message |= Some(&*prefix) == attempt.connector.published_message_prefix();
        }
        _ => {}
    });
    let reading = reading.await?;
    // An outage interrupts the recovery here, so that its next attempt reads the slot again.
    outbox.client.batch_execute("SELECT").await?;
    let has_deleted_row = !ids.is_empty() && !outbox.lacking(ids).await?.is_empty();
    conclude(reading, has_message || has_deleted_row)
}

/// Only a busy slot is retried. Another failure may recur at the same position, and must not block the recovery.
fn conclude(reading: Reading, has_found: bool) -> Result<EventsWithoutRows> {
    match reading {
        _ if has_found => Ok(EventsWithoutRows::Found),
        Reading::Complete => Ok(EventsWithoutRows::NotFound),
        Reading::Failed(error) if error.is_unreadable_slot() => Ok(EventsWithoutRows::NotFound),
        Reading::Failed(error @ WalsenderError::SlotBusy { .. }) => Err(error.into()),
        Reading::Failed(_) | Reading::TimedOut => Ok(EventsWithoutRows::Unknown),
    }
}

/// Visits the slot's messages up to the present.
async fn read(Attempt { connector, control, .. }: &Attempt<'_>, visit: impl FnMut(Message)) -> Result<Reading> {
    let (server, mut walsender) = server::connect(control.url(), &connector.slot).await?;
    let charset = Arc::new(Charset::load(control.client()).await?);
    let decoding = Decoding { row_bytes_max: connector.row_bytes_max, keeps_changes: false };
    let reading = async {
        walsender.use_charset(charset).await?;
        walsender.refuse_lost_changes().await?;
        let mut stream = walsender.stream((&connector.slot, &connector.publication), Lsn::ZERO, decoding).await?;
        let outcome = read_until(&mut stream, server.flush_lsn, visit).await;
        stream.close().await;
        outcome
    };
    Ok(match tokio::time::timeout(READ_TIME_MAX, reading).await {
        Ok(Ok(())) => Reading::Complete,
        Ok(Err(error)) => Reading::Failed(error),
        Err(_) => Reading::TimedOut,
    })
}

async fn read_until(
    stream: &mut WalStream,
    end: Lsn,
    mut visit: impl FnMut(Message),
) -> std::result::Result<(), WalsenderError> {
    let mut reached = Lsn::ZERO;
    while reached < end {
        match stream.next().await?.1 {
            ReplicationEvent::KeepAlive { wal_end: lsn, .. }
            | ReplicationEvent::Message(Message::Commit { end_lsn: lsn, .. }) => reached = lsn,
            ReplicationEvent::Message(message) => visit(message),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio_postgres::error::SqlState;

    use super::EventsWithoutRows::{Found, NotFound, Unknown};
    use super::*;

    #[test]
    fn an_unfinished_reading_does_not_rule_out_events_without_rows() {
        let refused =
            |state| Reading::Failed(WalsenderError::Refused { reason: String::new(), hint: "", state: Some(state) });
        for (name, reading, has_found, expected) in [
            ("whole slot", Reading::Complete, false, Some(NotFound)),
            ("long backlog", Reading::TimedOut, false, Some(Unknown)),
            ("long backlog with a message", Reading::TimedOut, true, Some(Found)),
            ("dropped slot", refused(SqlState::UNDEFINED_OBJECT), false, Some(NotFound)),
            ("missing privilege", refused(SqlState::INSUFFICIENT_PRIVILEGE), false, Some(Unknown)),
            ("lost connection", Reading::Failed(WalsenderError::Lost("reset".into())), false, Some(Unknown)),
            ("busy slot", Reading::Failed(WalsenderError::SlotBusy { reason: String::new() }), false, None),
        ] {
            assert_eq!(conclude(reading, has_found).ok(), expected, "{name}");
        }
    }
}
