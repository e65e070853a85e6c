//! Builds a log from the bytes of its segments, with its indexes, producers and leader epochs, in one pass.
//!
//! Framing and offsets are checked, and checksums are left to the caller. The caller also syncs the whole disk afterwards.
//!
//! The indexes are built while the bytes are written, because leaving them to recovery would read every log a second
//! time.

use std::io::{self, IoSlice};
use std::sync::Arc;

use pillion_wire::records::{BatchHeader, HEADER_BYTES};

use super::scan::has_valid_offsets;
use super::{Log, LogError, SequenceError, Verdict};
use crate::storage::disk::{DiskFile, FileKind};

/// The leader epochs that the original may have used after its newest backup. Subscriptions detect a restore by this step.
pub(crate) const SKIPPED_EPOCHS: i32 = 10_000;
const CONTROL_BATCH_BYTES_MAX: usize = 64 << 10;
/// A long log may name far more producers than its broker ever tracked at once. Idle ones are forgotten above this count.
const PRODUCERS_MAX: usize = 20_000;
const PRODUCER_IDLE_MS: i64 = 5 * 60 * 1000;

/// A log that is being restored.
pub(crate) struct RestoringLog {
    log: Log,
    start: i64,
    end: i64,
    now_ms: i64,
    /// The received part of the next batch's header, or of a whole control batch.
    front: Vec<u8>,
    /// The bytes of the current batch that are still to come after its `front`.
    remaining: usize,
    /// The length of the last segment's file.
    written: u64,
    /// The end of the last gap that compaction has left.
    cleaned_offset: i64,
    producers_max: usize,
    has_descending_epochs: bool,
}

impl RestoringLog {
    /// `log` has no files yet, and 0 ≤ `start` ≤ `end`.
    pub(crate) fn new(log: Log, start: i64, end: i64, now_ms: i64) -> Self {
        Self {
            log,
            start,
            end,
            now_ms,
            front: Vec::new(),
            remaining: 0,
            written: 0,
            cleaned_offset: 0,
            producers_max: PRODUCERS_MAX,
            has_descending_epochs: false,
        }
    }

    pub(crate) fn add_segment(&mut self, base_offset: i64) -> Result<(), LogError> {
        self.check_whole()?;
        let previous = self.log.segments.last().map(|segment| segment.base_offset);
        let limit = if previous.is_some() { self.end } else { self.start };
        if previous == Some(base_offset) || !(self.log.next_offset()..=limit).contains(&base_offset) {
            return Err(self.invalid("a segment is missing or out of order"));
        }
        if previous.is_some() && base_offset > self.log.next_offset() {
            self.cleaned_offset = base_offset;
        }
        self.log.segments.advance_end(base_offset);
        match previous {
            Some(_) => self.log.roll(self.now_ms)?,
            None => self.log.begin_first_segment(self.now_ms)?,
        }
        // Files stay open until they count as synced.
        self.log.synced(&self.log.dirty());
        self.written = 0;
        Ok(())
    }

    /// Appends to the last segment, and returns its file and length. A batch may be split anywhere.
    pub(crate) fn write(&mut self, mut bytes: &[u8]) -> Result<(Arc<dyn DiskFile>, u64), LogError> {
        let segment = self.log.segments.last().ok_or_else(|| self.invalid("records precede the first segment"))?;
        let file = self.log.files.open_existing(segment.base_offset, FileKind::Log);
        let file = file.map_err(|source| self.log.failed(source))?;
        if !bytes.is_empty() {
            file.write_at(self.written, &mut [IoSlice::new(bytes)]).map_err(|source| self.log.failed(source))?;
        }
        self.written += bytes.len() as u64;
        while let Some(header) = self.next_batch(&mut bytes)? {
            self.note(&header)?;
            self.remaining = header.size() - self.front.len();
            self.front.clear();
        }
        Ok((file, self.written))
    }

    /// Whether a batch has a lower leader epoch than an earlier one, as only Kafka writes it.
    pub(crate) fn has_descending_epochs(&self) -> bool {
        self.has_descending_epochs
    }

    /// Leaves the files as a clean stop does.
    pub(crate) fn finish(mut self) -> Result<(), LogError> {
        self.check_whole()?;
        if self.log.segments.is_empty() {
            self.add_segment(self.start)?;
        }
        if self.log.next_offset() != self.end {
            return Err(self.invalid("records are missing"));
        }
        self.log.advance_log_start(self.start);
        // This permits the gaps under any cleanup policy. The cleaner's own progress is unknown, so it starts again.
        self.log.raise_cleaned_offset(self.cleaned_offset)?;
        self.log.prepare_checkpoint()?;
        self.log.prepare_close(true).map(drop)
    }

    /// Consumes `bytes` until `front` is complete.
    fn next_batch(&mut self, bytes: &mut &[u8]) -> Result<Option<BatchHeader>, LogError> {
        let skipped = self.remaining.min(bytes.len());
        (*bytes, self.remaining) = (&bytes[skipped..], self.remaining - skipped);
        if !self.fill_front(bytes, HEADER_BYTES) {
            return Ok(None);
        }
        let header = BatchHeader::parse(&self.front).ok().filter(|header| self.continues_with(header));
        let header = header.ok_or_else(|| self.invalid("a batch is malformed or out of order"))?;
        Ok((!header.is_control() || self.fill_front(bytes, header.size())).then_some(header))
    }

    fn fill_front(&mut self, bytes: &mut &[u8], length: usize) -> bool {
        let (taken, rest) = bytes.split_at(length.saturating_sub(self.front.len()).min(bytes.len()));
        self.front.extend_from_slice(taken);
        *bytes = rest;
        self.front.len() >= length
    }

    fn continues_with(&self, header: &BatchHeader) -> bool {
        let bytes_max = if header.is_control() { CONTROL_BATCH_BYTES_MAX } else { usize::MAX };
        has_valid_offsets(header)
            && header.base_offset >= self.log.next_offset()
            && header.next_offset() <= self.end
            && (HEADER_BYTES..=bytes_max).contains(&header.size())
    }

    fn note(&mut self, header: &BatchHeader) -> Result<(), LogError> {
        let (log, next_offset) = (&mut self.log, header.next_offset());
        if i64::from(header.record_count) < next_offset - log.next_offset() {
            self.cleaned_offset = next_offset;
        }
        if log.segments.active_mut().is_some_and(|segment| segment.note(header, log.config.index_interval_bytes)) {
            log.flush_indexes().map_err(|source| log.failed(source))?;
        }
        if (0..log.latest_epoch()).contains(&header.leader_epoch) {
            self.has_descending_epochs = true;
            log.epochs.forget_from_epoch(header.leader_epoch);
        }
        log.epochs.note(header.leader_epoch, header.base_offset);
        log.segments.advance_end(next_offset);
        if header.is_control() {
            log.replay_marker(header, &self.front, 0)?;
            log.producers.high_watermark_moved(next_offset);
            log.producers.durable_end_moved(next_offset);
        } else {
            log.producers.note(header);
        }
        if log.producers.len() > self.producers_max {
            log.producers.expire(header.max_timestamp, PRODUCER_IDLE_MS);
            self.producers_max = PRODUCERS_MAX.max(2 * log.producers.len());
        }
        Ok(())
    }

    fn check_whole(&self) -> Result<(), LogError> {
        if self.remaining == 0 && self.front.is_empty() { Ok(()) } else { Err(self.invalid("a batch is incomplete")) }
    }

    fn invalid(&self, what: &str) -> LogError {
        let message = format!("{what} near offset {}", self.log.next_offset());
        self.log.failed(io::Error::new(io::ErrorKind::InvalidData, message))
    }
}

impl Log {
    /// Checks a batch's sequence. An idempotent producer's first batch after a restore may skip the sequences that were lost,
    /// because the error is fatal to librdkafka.
    pub(crate) fn check_sequence(&self, header: &BatchHeader, leader_epoch: i32) -> Result<Verdict, SequenceError> {
        let is_restored = |offset| (0..=leader_epoch - SKIPPED_EPOCHS).contains(&self.epoch_at(offset));
        match self.producers.check(header) {
            Err(SequenceError::OutOfOrder { sequence, expected })
                if sequence > expected
                    && !header.is_transactional()
                    && self.producers.last_offset_outside_transaction(header.producer_id).is_some_and(is_restored) =>
            {
                Ok(Verdict::Append)
            }
            verdict => verdict,
        }
    }
}
