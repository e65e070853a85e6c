//! One partition's share of a Fetch answer, read batch by batch and record by record. Pure.
//!
//! A broker answers with whole batches: the first may begin below the position, the last may be cut short. Markers and
//! records of aborted transactions are passed over, and the position moves past them all the same.

use std::collections::{HashSet, VecDeque};

use bytes::{Buf, Bytes};
use pillion_wire::DecodeError;
use pillion_wire::messages::fetch::AbortedTransaction;
use pillion_wire::records::{
    BatchHeader, Compression, FieldLimits, Record, RecordStream, RecordsError, StreamError, StreamLimits,
    StreamedRecord, TimestampType,
};

use super::ConsumerLimits;

/// Type of the marker that ends an aborted transaction; its key is int16 version, int16 type.
const ABORT_MARKER: [u8; 2] = [0, 0];
/// The memory of a decoded header in addition to its bytes.
const HEADER_OVERHEAD_BYTES: usize = 128;

/// A reader's place in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The next record's offset, or less where records are missing.
    pub(crate) offset: i64,
    /// The leader epoch of the batch read last; −1 when unknown.
    pub(crate) last_epoch: i32,
}

/// A record with what its batch says of it.
#[derive(Debug)]
pub(crate) struct FetchedRecord {
    pub(crate) record: Record,
    pub(crate) leader_epoch: i32,
    pub(crate) timestamp_type: TimestampType,
    /// An estimate of its memory in bytes.
    pub(crate) bytes: usize,
}

/// Batches fetched and not read yet.
#[derive(Debug)]
pub(crate) struct Fetched {
    batches: Bytes,
    /// Aborted transactions whose first record has not been met, by that record's offset.
    aborted: VecDeque<AbortedTransaction>,
    /// Producers in an aborted transaction at this point.
    aborting: HashSet<i64>,
    /// The batch being read.
    records: Option<RecordStream>,
    /// The least base offset that the next batch may have. Base offsets are outside the checksum.
    next_offset: i64,
    /// `batches` and `next_offset` before the latest batch was opened.
    before_batch: (Bytes, i64),
    /// A failure that the next call returns.
    failure: Option<RecordsError>,
    /// Reading stops before a batch with a later time.
    pub(super) until_ms: Option<i64>,
    /// A later time comes from a wrong clock, and must not hold up its partition.
    pub(super) plausible_ms: i64,
}

impl Fetched {
    /// What was fetched; `aborted` is `None` when uncommitted records are wanted, too.
    pub(crate) fn new(batches: Bytes, aborted: Option<Vec<AbortedTransaction>>) -> Self {
        let mut aborted = aborted.unwrap_or_default();
        aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
        let (aborted, aborting) = (aborted.into(), HashSet::new());
        Self {
            before_batch: (batches.clone(), 0),
            batches,
            aborted,
            aborting,
            records: None,
            next_offset: 0,
            failure: None,
            until_ms: None,
            plausible_ms: i64::MAX,
        }
    }

    /// Removes the first batch that reaches `high_watermark` and all after it. Returns its base offset.
    pub(crate) fn truncate(&mut self, high_watermark: i64) -> Option<i64> {
        let mut start = 0;
        while let Ok(header) = BatchHeader::parse(self.batches.get(start..)?) {
            if header.base_offset.saturating_add(header.last_offset_delta.into()) >= high_watermark {
                // A batch with a wrong checksum stays, and is reported as that.
                BatchHeader::verify(&self.batches[start..]).ok()?;
                self.batches.truncate(start);
                return Some(header.base_offset);
            }
            start += header.size();
        }
        None
    }

    /// The first batch's base offset, latest timestamp and producer id, if it certainly has an entry at `offset`.
    pub(crate) fn first_batch_at(&self, offset: i64) -> Option<[i64; 3]> {
        let header = BatchHeader::parse(&self.batches).ok()?;
        let has_entry = header.base_offset <= offset && header.record_count > header.last_offset_delta;
        has_entry.then_some([header.base_offset, header.max_timestamp, header.producer_id])
    }

    /// The latest timestamp of the next batch; `None` within a batch, and before a failure.
    pub(super) fn next_time_ms(&self) -> Option<i64> {
        if self.records.is_some() || self.failure.is_some() {
            return None;
        }
        let time = BatchHeader::parse(&self.batches).ok()?.max_timestamp;
        Some(if time > self.plausible_ms { 0 } else { time })
    }

    /// Keeps a copy of at most `bytes`, which frees the response. No batch may be open.
    pub(super) fn shrink(&mut self, bytes: usize) {
        self.batches = Bytes::copy_from_slice(&self.batches[..bytes.min(self.batches.len())]);
        self.before_batch = (self.batches.clone(), self.next_offset);
    }

    /// Frees the decoder. [`Fetched::next`] then reads its batch again, and skips the records before the position.
    pub(crate) fn close_batch(&mut self) {
        (self.batches, self.next_offset) = self.before_batch.clone();
        self.records = None;
    }

    /// Makes the next call of [`Fetched::next`] return `failure`.
    pub(crate) fn fail_next(&mut self, failure: RecordsError) {
        (self.records, self.failure) = (None, Some(failure));
    }

    /// The next record at or behind the position, which moves along; `None` when all is read.
    ///
    /// # Errors
    /// [`RecordsError`] when the next batch or record is damaged or exceeds `limits`; the position stays before it.
    pub(crate) fn next(
        &mut self,
        position: &mut Position,
        limits: &ConsumerLimits,
    ) -> Result<Option<FetchedRecord>, RecordsError> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        loop {
            let header = match &mut self.records {
                Some(records) => match next_record(records, position.offset, limits)? {
                    Some(found) => {
                        position.offset = found.record.offset.saturating_add(1);
                        return Ok(Some(found));
                    }
                    None => *records.header(),
                },
                None => {
                    if self.until_ms.is_some() && self.next_time_ms() > self.until_ms {
                        return Ok(None);
                    }
                    let Some(size) = self.whole_batch() else { return Ok(None) };
                    let header = self.open_batch(size, limits)?;
                    if self.records.is_some() {
                        continue;
                    }
                    header
                }
            };
            *position = Position { offset: position.offset.max(header.next_offset()), last_epoch: header.leader_epoch };
            self.records = None;
        }
    }

    /// Whether nothing is left to read.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.records.is_none() && self.failure.is_none() && self.whole_batch().is_none()
    }

    /// Whether a compressed batch is partly read, so that its decoder holds memory.
    pub(crate) fn is_decompressing(&self) -> bool {
        self.records.as_ref().is_some_and(|records| is_compressed(records.header()))
    }

    /// Takes the batch in front, and opens its records unless they are a marker or aborted.
    fn open_batch(&mut self, size: usize, limits: &ConsumerLimits) -> Result<BatchHeader, RecordsError> {
        self.before_batch = (self.batches.clone(), self.next_offset);
        let batch = self.batches.slice(..size);
        let header = BatchHeader::verify(&batch)?;
        let next_offset = header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1);
        let next_offset = next_offset.filter(|_| header.base_offset >= self.next_offset);
        self.next_offset = next_offset.ok_or(RecordsError::RecordOffset { index: 0 })?;
        let open = || RecordStream::new(&header, &batch, StreamLimits::with_memory(limits.decoder_bytes));
        let is_aborted = self.is_aborted(&header);
        if header.is_control() {
            let marker = open().and_then(|mut records| records.next_record(FieldLimits::new(4, 0))).map_err(failure)?;
            if marker.and_then(|marker| marker.record.key).is_some_and(|key| key.get(2..4) == Some(&ABORT_MARKER)) {
                self.aborting.remove(&header.producer_id);
            }
        } else if !is_aborted {
            self.records = Some(open().map_err(failure)?);
        }
        self.batches.advance(size);
        Ok(header)
    }

    /// Whether the batch belongs to an aborted transaction.
    fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        while self.aborted.front().is_some_and(|transaction| transaction.first_offset <= header.last_offset()) {
            self.aborting.extend(self.aborted.pop_front().map(|transaction| transaction.producer_id));
        }
        header.is_transactional() && self.aborting.contains(&header.producer_id)
    }

    /// Bytes of the batch in front when it is there as a whole. One with a header that cannot be parsed counts as
    /// whole, so that reading it tells what is wrong.
    fn whole_batch(&self) -> Option<usize> {
        if self.batches.len() < pillion_wire::records::HEADER_BYTES {
            return None;
        }
        match BatchHeader::parse(&self.batches) {
            Ok(header) => Some(header.size()).filter(|size| *size <= self.batches.len()),
            Err(_) => Some(self.batches.len()),
        }
    }
}

/// The batch's next record at or after `offset`.
fn next_record(
    records: &mut RecordStream,
    offset: i64,
    limits: &ConsumerLimits,
) -> Result<Option<FetchedRecord>, RecordsError> {
    let header = *records.header();
    // The fields of an uncompressed record share the response's memory.
    let field_bytes = if is_compressed(&header) { limits.field_bytes } else { usize::MAX };
    let fields = FieldLimits::new(field_bytes, limits.headers.unwrap_or(0));
    while let Some(StreamedRecord { record, summary, is_truncated, .. }) =
        records.next_record(fields).map_err(failure)?
    {
        if record.offset < offset {
            continue;
        }
        if limits.headers.is_some_and(|headers| summary.header_count > headers) {
            let index = record.offset.wrapping_sub(header.base_offset) as i32;
            return Err(RecordsError::MalformedRecord { index, source: DecodeError::TooLarge });
        }
        if summary.key_bytes.max(summary.value_bytes) > Some(field_bytes) || is_truncated && limits.headers.is_some() {
            return Err(RecordsError::TooLarge(field_bytes));
        }
        let bytes = summary.size + record.headers.len() * HEADER_OVERHEAD_BYTES;
        let (leader_epoch, timestamp_type) = (header.leader_epoch, header.timestamp_type());
        return Ok(Some(FetchedRecord { record, leader_epoch, timestamp_type, bytes }));
    }
    Ok(None)
}

fn is_compressed(header: &BatchHeader) -> bool {
    !matches!(header.compression(), Ok(Compression::None))
}

fn failure(error: StreamError) -> RecordsError {
    match error {
        StreamError::Records(error) => error,
        other => RecordsError::Compression(std::io::Error::other(other)),
    }
}

#[cfg(test)]
mod tests;
