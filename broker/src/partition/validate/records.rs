//! Checks a batch record by record and recompresses it, as a stream and within the decompression pool.

use std::time::Instant;

use bytes::Bytes;
use pillion_wire::ErrorCode;
use pillion_wire::records::{
    BatchEncoder, BatchHeader, Compression, DECOMPRESSED_BYTES_MAX, RecordStream, StreamError, StreamLimits,
};

use super::{Admission, Rejection};
use crate::config::MemoryBudget;
use crate::storage::decompression::{DecompressionPool, Reservation};

/// Records at fault that an answer names at most: a small request may hold millions.
pub(super) const RECORDS_NAMED_MAX: usize = 1_000;

/// The memory that a request may reserve for its batches, and how long it may wait for it.
#[derive(Clone, Copy)]
pub(crate) struct Allowance<'a> {
    pub(crate) pool: &'a DecompressionPool,
    pub(crate) deadline: Instant,
}

impl Allowance<'_> {
    fn reserve(self, bytes: usize) -> Result<Reservation, Rejection> {
        self.pool
            .reserve(bytes, self.deadline)
            .map_err(|busy| self.refuse(ErrorCode::RequestTimedOut, busy.to_string()))
    }

    fn refuse(self, code: ErrorCode, message: String) -> Rejection {
        if self.pool.should_warn() {
            tracing::warn!("a produced batch was refused: {message}");
        }
        Rejection::new(code, message)
    }

    fn too_large(self) -> Rejection {
        let (capacity, key) = (self.pool.capacity(), MemoryBudget::KEY);
        let message = format!(
            "the batch's compression needs more than the {capacity} bytes of memory available for it. Send smaller \
             batches, use another codec, or raise {key}"
        );
        self.refuse(ErrorCode::MessageTooLarge, message)
    }

    fn rejection(self, error: &StreamError) -> Rejection {
        match error {
            StreamError::Records(error) => Rejection::invalid(error),
            _ => self.too_large(),
        }
    }
}

/// What is known of a batch's records once each was checked.
pub(super) struct Inside {
    /// Their decompressed size in bytes.
    pub(super) bytes: usize,
    /// The largest timestamp among them, whatever the header says.
    pub(super) max_timestamp: i64,
}

fn limits(admission: &Admission, memory_bytes: usize) -> StreamLimits {
    let mut limits = StreamLimits::with_memory(memory_bytes);
    limits.decompressed_bytes = admission.decompressed_bytes_max.min(DECOMPRESSED_BYTES_MAX);
    limits
}

/// Checks each record of a batch with a valid header. A valid uncompressed batch takes no allocation and no lock.
pub(super) fn look_inside(
    header: &BatchHeader,
    batch: &Bytes,
    admission: &Admission,
    allowance: Allowance<'_>,
    checks_offsets: bool,
) -> Result<Inside, Rejection> {
    let _decoder = allowance.reserve(RecordStream::memory_needed(header, batch))?;
    let records = RecordStream::new(header, batch, limits(admission, allowance.pool.capacity()));
    let mut records = records.map_err(|error| allowance.rejection(&error))?;
    let (mut index, mut max_timestamp) = (0, -1);
    let (mut keyless, mut out_of_range) = (Vec::new(), Vec::new());
    loop {
        let record = match records.next_summary() {
            Ok(Some(record)) => record,
            Ok(None) => break,
            Err(error) => return Err(allowance.rejection(&error)),
        };
        if checks_offsets && record.offset != i64::from(index) {
            let message = format!("record {index} of the batch has the wrong offset {}", record.offset);
            return Err(Rejection { code: ErrorCode::InvalidRecord, message, records: vec![index] });
        }
        max_timestamp = record.timestamp.max(max_timestamp);
        if admission.keys_required && record.key_bytes.is_none() && keyless.len() < RECORDS_NAMED_MAX {
            keyless.push(index);
        }
        let limited = admission.takes_producers_time();
        if limited && !admission.is_in_range(record.timestamp) && out_of_range.len() < RECORDS_NAMED_MAX {
            out_of_range.push(index);
        }
        index += 1;
    }
    if !out_of_range.is_empty() {
        let (code, message) = (ErrorCode::InvalidTimestamp, self::out_of_range(admission));
        return Err(Rejection { code, message, records: out_of_range });
    }
    if !keyless.is_empty() {
        let message = "records on a compacted topic need a key".to_owned();
        return Err(Rejection { code: ErrorCode::InvalidRecord, message, records: keyless });
    }
    Ok(Inside { bytes: records.position(), max_timestamp })
}

/// What is said of a timestamp too far from the broker's clock.
pub(super) fn out_of_range(admission: &Admission) -> String {
    let Admission { timestamp_before_ms_max: before, timestamp_after_ms_max: after, .. } = admission;
    format!(
        "a timestamp is too far from the broker's clock: more than message.timestamp.before.max.ms={before} in the \
         past or message.timestamp.after.max.ms={after} in the future"
    )
}

/// The batch's `decompressed_bytes` of records in another codec, under `header`, which still names the old one. The new
/// batch holds its reservation until it is dropped.
pub(super) fn recompress(
    header: BatchHeader,
    batch: &Bytes,
    (codec, decompressed_bytes): (Compression, usize),
    admission: &Admission,
    allowance: Allowance<'_>,
) -> Result<(BatchHeader, Bytes), Rejection> {
    let level = admission.compression_level;
    // The declared window overstates what a small batch needs, and the size is known by now.
    let decoder_bytes = RecordStream::memory_needed_for(&header, batch, decompressed_bytes);
    let codec_bytes = decoder_bytes.saturating_add(BatchEncoder::memory_needed(codec, level, decompressed_bytes));
    let room = allowance.pool.capacity().checked_sub(codec_bytes).ok_or_else(|| allowance.too_large())?;
    let batch_bytes_max = admission.batch_bytes_max.min(BatchEncoder::batch_bytes_bound(decompressed_bytes)).min(room);
    let reservation = allowance.reserve(codec_bytes + batch_bytes_max)?;
    let recompressed = RecordStream::new(&header, batch, limits(admission, decoder_bytes))
        .and_then(|records| BatchEncoder::new(codec, level, batch_bytes_max).recompress(records, header));
    match recompressed {
        Ok((header, batch)) => Ok((header, reservation.attach(batch))),
        Err(StreamError::Memory { .. }) if batch_bytes_max == admission.batch_bytes_max => {
            let message = format!(
                "the batch exceeds max.message.bytes={batch_bytes_max} after conversion to the topic's compression.type"
            );
            Err(Rejection::new(ErrorCode::MessageTooLarge, message))
        }
        Err(error) => Err(allowance.rejection(&error)),
    }
}
