//! Reads the changes that wait in the old slot, without confirming any.

use std::sync::Arc;
use std::time::Duration;

use super::Attempt;
use super::error::Result;
use crate::postgres::pgoutput::Message;
use crate::postgres::walsender::{Decoding, ReplicationEvent, WalStream, WalsenderError};
use crate::postgres::{Charset, Lsn, server};

/// A connector stops at the first change that cannot be decoded, so the rest of a long backlog need not be read.
const READ_TIME_MAX: Duration = Duration::from_secs(120);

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
