//! Appending a batch: its place is stamped into it, the rest is written as it came.

use pillion_wire::records::{BatchHeader, EndTransactionMarker, STAMPED_BYTES};

use super::dirty::FileName;
use super::producers::CompletedTransaction;
use super::{AbortedTransaction, Log, LogError};
use crate::storage::disk::FileKind;

/// Where a batch went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Appended {
    /// Offset of its first record.
    pub(crate) base_offset: i64,
    /// Offset behind its last record.
    pub(crate) next_offset: i64,
}

impl Log {
    /// Appends a valid batch of records, whose header is `header`, with the next offset and `leader_epoch` stamped
    /// into it.
    ///
    /// # Errors
    /// [`LogError::Io`]; the log is then as it was before.
    pub(crate) fn append(
        &mut self,
        batch: &[u8],
        header: BatchHeader,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Appended, LogError> {
        let header = self.write(batch, header, leader_epoch, now_ms)?;
        self.record_end.note(&header);
        self.producers.note(&header);
        self.producers.touch(header.producer_id, now_ms);
        Ok(Appended { base_offset: header.base_offset, next_offset: self.next_offset() })
    }

    /// Appends a control batch that ends a transaction.
    ///
    /// # Errors
    /// [`LogError::Io`]; the batch may have been appended, and the log must be opened anew.
    pub(crate) fn append_marker(
        &mut self,
        batch: &[u8],
        header: BatchHeader,
        marker: &EndTransactionMarker,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Appended, LogError> {
        let header = self.write(batch, header, leader_epoch, now_ms)?;
        self.record_end.end_transaction(header.producer_id, marker.commit);
        if let Some(completed) = self.producers.note_marker(&header, marker) {
            self.note_completed(&completed).map_err(|source| self.failed(source))?;
        }
        Ok(Appended { base_offset: header.base_offset, next_offset: self.next_offset() })
    }

    /// Adds a transaction whose marker is in the log to the transaction index, if it was aborted.
    pub(super) fn note_completed(&mut self, completed: &CompletedTransaction) -> std::io::Result<()> {
        let CompletedTransaction { producer_id, first_offset, last_offset, aborted: true } = *completed else {
            return Ok(());
        };
        // During recovery the log continues after the marker, so its end offset is of no use here.
        let last_stable_offset = self.producers.last_stable_offset_after(completed, last_offset + 1);
        let entry = AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
        self.segments.add_aborted(entry, &mut self.dirty)
    }

    /// Bytes that can be appended before a file has to be grown ahead, or a full one closed.
    pub(crate) fn room(&self) -> u64 {
        let Some(active) = self.segments.last() else { return 0 };
        let grown = if self.config.grow_ahead_bytes > 0 { active.grown } else { u64::MAX };
        grown.min(self.config.segment_bytes).saturating_sub(active.size)
    }

    /// Writes a batch; answers its header as it stands in the log.
    fn write(
        &mut self,
        batch: &[u8],
        mut header: BatchHeader,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<BatchHeader, LogError> {
        let base_offset = self.next_offset();
        let front = header.stamp(base_offset, leader_epoch);
        (header.base_offset, header.leader_epoch) = (base_offset, leader_epoch);
        self.write_stamped(&header, &front, &batch[STAMPED_BYTES..], now_ms)?;
        Ok(header)
    }

    /// Writes a batch that has its offsets and epoch, given as its stamped front and the rest.
    pub(super) fn write_stamped(
        &mut self,
        header: &BatchHeader,
        front: &[u8],
        rest: &[u8],
        now_ms: i64,
    ) -> Result<(), LogError> {
        self.make_writable(header, now_ms)?;
        let files = self.files.clone();
        let failed = |source| LogError::Io { path: files.directory().to_owned(), source };
        let Some(segment) = self.segments.active_mut() else { return Err(failed(std::io::ErrorKind::NotFound.into())) };
        let file = segment.file(&files).map_err(failed)?;
        segment.recent_from = segment.recent_from.min(segment.size);
        let should_flush = segment.append(&*file, header, front, rest, &self.config).map_err(failed)?;
        let segment_base = segment.base_offset;
        self.dirty.mark(FileName::Segment(segment_base, FileKind::Log), file, false);
        if should_flush {
            // The indexes can be made again from the log: that they cannot be written is not this batch's fault.
            let _ = self.flush_indexes();
        }
        self.epochs.note(header.leader_epoch, header.base_offset);
        self.segments.advance_end(header.next_offset());
        self.recovery_point.add_bytes(header.size() as u64);
        Ok(())
    }

    /// Sees to it that the last segment takes the batch: makes the first one, or rolls.
    fn make_writable(&mut self, header: &BatchHeader, now_ms: i64) -> Result<(), LogError> {
        let jitter_ms = self.config.segment_jitter_ms.min(self.config.segment_ms) / 1024 * self.files.spread();
        match self.segments.last() {
            Some(segment) if !segment.must_roll(header, &self.config, jitter_ms, now_ms) => Ok(()),
            Some(segment) if segment.size < self.roll_bytes_min && segment.can_index(header) => Ok(()),
            Some(_) => self.roll(now_ms),
            None => self.begin_first_segment(now_ms),
        }
    }

    /// Makes the directory and the first segment, whose name tells from then on where the log begins.
    pub(super) fn begin_first_segment(&mut self, now_ms: i64) -> Result<(), LogError> {
        let created = self.files.disk().create_directory(self.files.directory());
        created.and_then(|()| self.write_metadata()).map_err(|source| self.failed(source))?;
        self.begin_segment(now_ms)
    }

    /// Closes the active segment and begins the next.
    ///
    /// # Errors
    /// [`LogError::Io`]; the active segment is still written to then.
    pub(crate) fn roll(&mut self, now_ms: i64) -> Result<(), LogError> {
        let files = self.files.clone();
        let failed = |source| LogError::Io { path: files.directory().to_owned(), source };
        let Some(segment) = self.segments.active_mut() else { return Ok(()) };
        let base = segment.base_offset;
        segment.complete(&files).map_err(failed)?;
        for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
            let file = files.open_existing(base, kind).map_err(failed)?;
            self.dirty.mark(FileName::Segment(base, kind), file, kind != FileKind::Log);
        }
        self.write_snapshot().map_err(failed)?;
        self.begin_segment(now_ms)?;
        // Once all that is synced, a start need not look behind the roll.
        self.recovery_point.prepare(self.next_offset());
        Ok(())
    }

    fn begin_segment(&mut self, now_ms: i64) -> Result<(), LogError> {
        let base = self.next_offset();
        let file = self.files.open(base, FileKind::Log).map_err(|source| self.failed(source))?;
        self.dirty.mark(FileName::Segment(base, FileKind::Log), file, true);
        self.segments.push_empty(now_ms);
        Ok(())
    }

    /// As [`Log::flush_indexes`], for a caller that syncs the whole disk afterwards: no file is kept open.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) fn flush_indexes_unsynced(&mut self) -> std::io::Result<()> {
        let Some(segment) = self.segments.active_mut() else { return Ok(()) };
        segment.times.flush(&self.files, segment.base_offset)?;
        segment.offsets.flush(&self.files, segment.base_offset).map(|_| ())
    }

    /// Writes index entries that are only in memory.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) fn flush_indexes(&mut self) -> std::io::Result<()> {
        let files = self.files.clone();
        let Some(segment) = self.segments.active_mut() else { return Ok(()) };
        let base = segment.base_offset;
        let (is_new_index, is_new_times) = segment.indexes_are_new();
        // What one of them wrote needs a sync, whatever becomes of the other.
        let offsets = segment.offsets.flush(&files, base);
        let times = segment.times.flush(&files, base);
        for (written, kind, is_new) in
            [(&offsets, FileKind::OffsetIndex, is_new_index), (&times, FileKind::TimeIndex, is_new_times)]
        {
            if matches!(written, Ok(true)) {
                let file = files.open_existing(base, kind)?;
                self.dirty.mark(FileName::Segment(base, kind), file, is_new);
            }
        }
        offsets.and(times).map(|_| ())
    }
}
