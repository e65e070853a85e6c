//! Walks the records of a fetched batch within a request's memory.
//!
//! The memory is divided among the response, what the request keeps, and the codec, which gets what those two leave.

use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use pillion_client::batches::{
    BatchHeader, PartitionBatches, RecordStream, RecordSummary, RecordsError, StreamError, StreamLimits,
};

use super::decoder::Decoder;
use super::error::{ApiError, with_causes};
use super::filter::Filter;
use super::payload::Preview;

/// The largest fetch response for a request with so much memory.
pub(super) fn response_bytes_max(memory: usize) -> usize {
    memory / 10 * 3
}

/// The memory that a fetch response holds.
pub(super) fn response_bytes(response: &[PartitionBatches], memory: usize) -> usize {
    if response.iter().any(|fetched| fetched.oversized.is_some()) {
        return response_bytes_max(memory);
    }
    response.iter().flat_map(|fetched| &fetched.batches).map(|batch| batch.len() + size_of::<Bytes>()).sum()
}

/// Whether a batch may be valid, but cannot be decompressed within the limits.
pub(super) fn is_too_large(error: &StreamError) -> bool {
    matches!(error, StreamError::Memory { .. } | StreamError::Records(RecordsError::TooLarge(_)))
}

pub(super) fn corrupt_batch(offset: i64, error: &dyn std::error::Error) -> ApiError {
    let reason = with_causes(error);
    let reason = format!("the batch at offset {offset} is corrupt: {reason}; check the data with `pillion log verify`");
    ApiError::new(axum::http::StatusCode::BAD_GATEWAY, reason)
}

/// How the walk of a batch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Walked {
    /// At its end.
    Whole,
    /// The visitor or the deadline stopped it.
    Stopped,
    /// The records from `offset` to `last_offset` cannot be decompressed within the limits.
    TooLarge { offset: i64, last_offset: i64 },
}

/// The settings and the state of a request's walks.
#[derive(Debug)]
pub(super) struct Scanner {
    pub(super) filter: Filter,
    pub(super) decoder: Decoder,
    pub(super) field_bytes_max: usize,
    /// The request's reservation.
    pub(super) memory: usize,
    pub(super) deadline: Instant,
}

impl Scanner {
    /// Visits the records of a batch from offset `from` on, with a preview and whether it matches. `used` is the memory
    /// that the response and the results may take. It blocks.
    ///
    /// # Errors
    /// If the batch is corrupt.
    pub(super) fn walk(
        &mut self,
        batch: &Bytes,
        from: i64,
        used: usize,
        mut visit: impl FnMut(&RecordSummary, Preview, bool) -> ControlFlow<()>,
    ) -> Result<Walked, ApiError> {
        let header = BatchHeader::verify(batch).map_err(|error| corrupt_batch(from, &error))?;
        let mut offset = from.max(header.base_offset);
        let preview_bytes = Preview::new(self.field_bytes_max, self.memory).bytes_max();
        let limits = StreamLimits::with_memory(self.memory.saturating_sub(used + preview_bytes));
        let walked = RecordStream::new(&header, batch, limits).and_then(|mut records| {
            while Instant::now() < self.deadline {
                let mut preview = Preview::new(self.field_bytes_max, self.memory);
                let record = records.next_with(|chunk| {
                    self.filter.push(&chunk);
                    preview.push(&chunk);
                });
                let is_match = self.filter.finish();
                let Some(record) = record? else { return Ok(Walked::Whole) };
                if record.offset >= from {
                    offset = record.offset.saturating_add(1);
                    let is_match = is_match && self.filter.confirm(&mut preview, &mut self.decoder);
                    if visit(&record, preview, is_match).is_break() {
                        break;
                    }
                }
            }
            Ok(Walked::Stopped)
        });
        match walked {
            Ok(walked) => Ok(walked),
            Err(error) if is_too_large(&error) => Ok(Walked::TooLarge { offset, last_offset: header.last_offset() }),
            Err(error) => Err(corrupt_batch(from, &error)),
        }
    }
}
