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
const READ_TIME_MAX: Duration = Duration::from_secs(120);

const CHECKED_ID_BYTES_MAX: usize = 256 << 10;

/// The server's error if it cannot decode the slot. `None` if it can, or if another client is reading the slot.
pub(super) async fn decoding_error(attempt: &Attempt<'_>) -> Result<Option<String>> {
    match read(attempt, |_| {}).await? {
        Ok(()) | Err(WalsenderError::SlotBusy { .. }) => Ok(None),
        Err(ref error @ WalsenderError::Refused { ref reason, .. }) if error.is_unreadable_slot() => {
            Ok(Some(reason.clone()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Whether the slot has a logical message, or begins with rows of which `outbox` lacks one. Only transactions that were
/// committed before `end`, the position of the outbox's snapshot, count. An unreadable slot shows nothing.
pub(super) async fn has_events_without_rows(attempt: &Attempt<'_>, outbox: &Outbox<'_>, end: Lsn) -> Result<bool> {
    let router = attempt.config.new_router().map_err(RecoveryError::refused)?;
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
            has_message |= Some(&*prefix) == attempt.config.published_message_prefix();
        }
        _ => {}
    });
    let _ = reading.await?;
    Ok(has_message || !ids.is_empty() && !outbox.lacking(ids).await?.is_empty())
}

/// Visits the slot's messages up to the present. The inner error is the stream's.
async fn read(
    Attempt { config, control, .. }: &Attempt<'_>,
    visit: impl FnMut(Message),
) -> Result<std::result::Result<(), WalsenderError>> {
    let (server, mut walsender) = server::connect(control.url(), &config.slot).await?;
    let charset = Arc::new(Charset::load(control.client()).await?);
    let decoding = Decoding { row_bytes_max: config.row_bytes_max, keeps_changes: false };
    let reading = async {
        walsender.use_charset(charset).await?;
        walsender.refuse_lost_changes().await?;
        let mut stream = walsender.stream((&config.slot, &config.publication), Lsn::ZERO, decoding).await?;
        let outcome = read_until(&mut stream, server.flush_lsn, visit).await;
        stream.close().await;
        outcome
    };
    Ok(tokio::time::timeout(READ_TIME_MAX, reading).await.unwrap_or(Ok(())))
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
