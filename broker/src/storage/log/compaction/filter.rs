//! One batch without the records that compaction removes.
//!
//! The records are streamed twice: once to decide, which takes one bit each, and once to write those that stay. A batch
//! of which everything stays is not touched, so that cleaning a clean log changes nothing. Rules as Kafka's, with
//! KIP-534 for the delete horizon: the first cleaning that keeps a tombstone, or a marker with nothing left to say,
//! writes into the batch when they may go.

#[cfg(test)]
mod tests;

use std::hash::Hasher;

use bytes::Bytes;
use pillion_wire::records::{
    BatchEncoder, BatchHeader, Field, HEADER_BYTES, RecordStream, RecordSummary, RecordsError, StreamError,
    StreamLimits,
};
use siphasher::sip128::SipHasher13;

use super::key_map::KeyHash;
use crate::storage::decompression::{Busy, DecompressionPool};

/// The smallest record: a length, attributes, two deltas, a null key, a null value and a header count.
const RECORD_BYTES_MIN: usize = 7;
/// A new timestamp delta and the length that covers it can add this much to a record.
const RECORD_GROWTH_MAX: usize = 10;

/// What was decided of a whole batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchDecision {
    /// All records go, whatever is decided of each.
    pub(crate) discard_records: bool,
    /// An empty batch stays when no record does, for what its header says.
    pub(crate) keep_when_empty: bool,
    /// It is a marker that may go once its delete horizon has passed.
    pub(crate) marker_expires: bool,
}

/// What is left of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Filtered {
    /// All of it.
    Unchanged,
    /// This batch.
    Rewritten(Bytes),
    /// Nothing.
    Dropped,
}

/// Why a batch was not read or rewritten.
#[derive(Debug)]
pub(crate) enum FilterError {
    /// It exceeds the pool or the decompressed size limit, and must be kept whole. This never depends on the load.
    TooLarge,
    /// Its records are corrupt.
    Corrupt(RecordsError),
    /// The pool stayed in use.
    Busy(Busy),
}

impl From<StreamError> for FilterError {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Records(error) if !matches!(error, RecordsError::TooLarge(_)) => Self::Corrupt(error),
            _ => Self::TooLarge,
        }
    }
}

/// Reads and rewrites batches within the pool. A batch is `None` if it was too large to be loaded.
#[derive(Clone)]
pub(crate) struct BatchFilter {
    /// The delete horizon of batches that get one now: the time plus `delete.retention.ms`.
    pub(crate) delete_horizon_ms: i64,
    /// What a batch may decompress to, in bytes.
    pub(crate) decompressed_bytes_max: usize,
    /// The key map's hasher.
    pub(crate) hasher: SipHasher13,
    pub(crate) pool: DecompressionPool,
}

impl BatchFilter {
    /// Calls `each` with every record of a verified batch and the hash of its key, until it returns `false`. Returns
    /// the decompressed bytes read.
    ///
    /// # Errors
    /// [`FilterError`]; the records before the failure have been passed to `each`.
    pub(crate) fn each_record(
        &self,
        header: &BatchHeader,
        batch: Option<&Bytes>,
        mut each: impl FnMut(&RecordSummary, Option<KeyHash>) -> bool,
    ) -> Result<usize, FilterError> {
        let batch = batch.ok_or(FilterError::TooLarge)?;
        let room = self.room(header)?;
        let decoder_bytes = RecordStream::memory_needed(header, batch).min(room);
        let _memory =
            self.pool.reserve_first(decoder_bytes + self.decision_bytes(header)).map_err(FilterError::Busy)?;
        let mut records = self.open(header, batch, decoder_bytes)?;
        let mut next_offset = header.base_offset;
        for index in 0.. {
            let mut hasher = self.hasher;
            let record = records.next_with(|chunk| {
                if chunk.field == Field::Key {
                    hasher.write(chunk.bytes);
                }
            })?;
            let Some(record) = record else { break };
            if !(next_offset..=header.last_offset()).contains(&record.offset) {
                return Err(FilterError::Corrupt(RecordsError::RecordOffset { index }));
            }
            next_offset = record.offset + 1;
            if !each(&record, record.key_bytes.map(|_| KeyHash::of(&hasher))) {
                break;
            }
        }
        Ok(records.position())
    }

    /// Filters a verified batch. `retain` is asked for every record once, in order, unless all records go.
    ///
    /// # Errors
    /// [`FilterError`] when the records cannot be read, or not be compressed again.
    pub(crate) fn filter(
        &self,
        header: &BatchHeader,
        batch: Option<&Bytes>,
        decision: BatchDecision,
        mut retain: impl FnMut(&RecordSummary, Option<KeyHash>) -> bool,
    ) -> Result<Filtered, FilterError> {
        if decision.discard_records || header.record_count == 0 {
            return Ok(without_records(batch, header, decision));
        }
        let mut decisions: Vec<u8> = Vec::new();
        let (mut count, mut kept, mut kept_bytes, mut keeps_tombstone) = (0, 0, 0, false);
        let decompressed_bytes = self.each_record(header, batch, |record, key| {
            if count % 8 == 0 {
                decisions.push(0);
            }
            if retain(record, key) {
                decisions[count / 8] |= 1 << (count % 8);
                keeps_tombstone |= record.value_bytes.is_none();
                kept_bytes += record.size + 5 + RECORD_GROWTH_MAX;
                kept += 1;
            }
            count += 1;
            true
        })?;
        let Some(batch) = batch.filter(|_| kept > 0) else { return Ok(without_records(batch, header, decision)) };
        let horizon = header.delete_horizon_ms();
        let horizon_begins = horizon.is_none() && (keeps_tombstone || decision.marker_expires);
        if kept == count && !horizon_begins {
            return Ok(Filtered::Unchanged);
        }
        let horizon = if horizon_begins { Some(self.delete_horizon_ms) } else { horizon };

        let codec = header.compression().map_err(FilterError::Corrupt)?;
        let decoder_bytes = RecordStream::memory_needed_for(header, batch, decompressed_bytes);
        let codec_bytes = decoder_bytes + BatchEncoder::memory_needed(codec, None, kept_bytes);
        let room = self.room(header)?.checked_sub(codec_bytes).ok_or(FilterError::TooLarge)?;
        let batch_bytes_max = BatchEncoder::batch_bytes_bound(kept_bytes).min(room);
        let memory = self.pool.reserve_first(codec_bytes + batch_bytes_max + decisions.len());
        let memory = memory.map_err(FilterError::Busy)?;
        let records = self.open(header, batch, decoder_bytes)?;
        let is_kept = |index: usize| decisions[index / 8] >> (index % 8) & 1 == 1;
        let rewritten = BatchEncoder::new(codec, None, batch_bytes_max).retain(records, horizon, is_kept)?;
        Ok(Filtered::Rewritten(memory.attach(rewritten)))
    }

    fn open(&self, header: &BatchHeader, batch: &Bytes, memory_bytes: usize) -> Result<RecordStream, StreamError> {
        let mut limits = StreamLimits::with_memory(memory_bytes);
        limits.decompressed_bytes = self.decompressed_bytes_max;
        RecordStream::new(header, batch, limits)
    }

    /// The pool's capacity without the batch itself and the decisions about its records.
    fn room(&self, header: &BatchHeader) -> Result<usize, FilterError> {
        self.pool.capacity().checked_sub(header.size() + self.decision_bytes(header)).ok_or(FilterError::TooLarge)
    }

    fn decision_bytes(&self, header: &BatchHeader) -> usize {
        let possible = self.decompressed_bytes_max.max(header.size() - HEADER_BYTES) / RECORD_BYTES_MIN;
        usize::try_from(header.record_count).unwrap_or(0).min(possible).div_ceil(8)
    }
}

fn without_records(batch: Option<&Bytes>, header: &BatchHeader, decision: BatchDecision) -> Filtered {
    if !decision.keep_when_empty {
        return Filtered::Dropped;
    }
    let emptied = header.emptied();
    if batch == Some(&emptied) { Filtered::Unchanged } else { Filtered::Rewritten(emptied) }
}
