//! Retention may delete a partition's oldest records just when a command begins to read them.

use std::io::Write;

use anyhow::Result;
use pillion_client::{Client, ClientError, Consumer, Offset};

use super::limits::with_advice;

/// Continues at the new log start if the poll's `error` is due to deleted records. Returns any other error.
///
/// `end_of` gives a partition's end when the command began. A reader that misses later records is too slow, and fails.
pub(crate) async fn skip_expired(
    client: &Client,
    consumer: &mut Consumer,
    error: ClientError,
    end_of: impl Fn(&str, i32) -> Option<i64>,
) -> Result<()> {
    let ClientError::OffsetOutOfRange { ref topic, partition, offset } = error else { return Err(with_advice(error)) };
    // The consumer may have queued the error again before the seek.
    if consumer.position(topic, partition) != Some(offset) {
        return Ok(());
    }
    let starts = client.admin().list_offsets(topic, Offset::Earliest).await?;
    match starts.iter().find(|listed| listed.partition == partition).and_then(|listed| listed.offset) {
        Some(start) if offset < start && Some(start) <= end_of(topic, partition) => {
            writeln!(
                std::io::stderr(),
                "note: {topic}-{partition} now starts at offset {start}; earlier records were just deleted"
            )?;
            Ok(consumer.seek(topic, partition, Offset::At(start))?)
        }
        _ => Err(error.into()),
    }
}
