//! One partition's log: Kafka's segment files, written, read and recovered.
//!
//! The log is synchronous and knows neither tasks nor requests; its files are reached through [`crate::storage::disk::Disk`].
//! It has one writer, who holds it exclusively. Invariants: offsets in a log only grow, unless a follower truncates it; every byte below a segment's
//! `size` belongs to a whole batch with a right checksum; the log's end never comes from a file's length, for files
//! are grown ahead and end in zeroes; everything below the recovery point is on disk, with what is needed to read it.

mod append;
mod chain;
mod checkpoint;
mod cleaning;
pub(crate) mod compaction;
mod copying;
mod dirty;
mod epochs;
mod error;
mod files;
pub(crate) mod format;
mod index_file;
mod listing;
mod lookup;
mod producers;
mod record_end;
mod recovery;
mod recovery_point;
mod removal;
mod restoring;
mod scan;
mod segment;
mod segments;
#[cfg(test)]
mod simulation;
mod snapshots;
mod swapping;
mod tail;
#[cfg(test)]
mod tests;
mod trimming;
mod truncation;
mod verifying;

use std::path::Path;
use std::sync::Arc;

pub(crate) use crate::config::LogConfig;
pub(crate) use append::Appended;
pub(crate) use copying::CLEANED_OFFSET;
pub(crate) use copying::CopyError;
pub use error::LogError;
pub(crate) use format::producer_snapshot::ProducerSnapshotEntry;
pub(crate) use format::transaction_index::AbortedTransaction;
pub(crate) use listing::LogRange;
pub(crate) use producers::{MarkerError, ProducerStates, SequenceError, Verdict};
pub(crate) use recovery::Opening;
pub(crate) use removal::Due;
pub(crate) use restoring::{RestoringLog, SKIPPED_EPOCHS};
pub(crate) use segments::Segments;
pub(crate) use segments::read::{LogSlice, LogView, ReadFrom, Viewed};
pub(crate) use segments::timestamps::TimestampedOffset;
pub(crate) use swapping::CleanedGroup;
pub(crate) use tail::LogTail;
pub(crate) use trimming::TRIMMED_BYTES_MAX;
pub(crate) use verifying::{Cursor, OpenSegment, Verified};

use uuid::Uuid;

use crate::storage::disk::OpenFiles;
use compaction::progress::CompactionProgress;
use copying::CleanedOffset;
use dirty::DirtyFiles;
use epochs::LeaderEpochs;
use files::LogFiles;
use record_end::RecordEnd;
use recovery_point::RecoveryPoint;
use removal::DeletedSegments;
use snapshots::ProducerSnapshots;

/// A place in the log: an offset, and where its batch begins or will begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogPosition {
    /// The offset.
    pub(crate) offset: i64,
    /// Base offset of the segment.
    pub(crate) segment: i64,
    /// Bytes from the segment's start.
    pub(crate) position: u64,
}

/// The parts of a log that take more memory as it grows, as counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogUsage {
    pub(crate) producers: usize,
    /// Closed segments, and deleted ones whose files are still there.
    pub(crate) segments: usize,
    /// Index entries that are not written yet.
    pub(crate) index_entries: usize,
}

/// A partition's log. Each part guards its own invariant; the log orders the steps that involve several of them.
pub(crate) struct Log {
    files: LogFiles,
    config: Arc<LogConfig>,
    segments: Segments,
    dirty: DirtyFiles,
    recovery_point: RecoveryPoint,
    epochs: LeaderEpochs,
    producers: ProducerStates,
    snapshots: ProducerSnapshots,
    deleted: DeletedSegments,
    compaction: CompactionProgress,
    cleaned: CleanedOffset,
    record_end: RecordEnd,
    /// See [`Log::note_expired`].
    expired_end: i64,
    /// The topic's id, written into the partition's directory when that is made.
    topic_id: Uuid,
    /// An append does not roll a segment smaller than this, whatever the settings say.
    roll_bytes_min: u64,
    /// See [`Log::snapshot_retries`].
    snapshots_retries: bool,
    /// See [`Log::mark_damaged`].
    is_damaged: bool,
}

impl Log {
    /// A log without a segment, and nothing looked for on the disk.
    pub(crate) fn nothing(open: Arc<OpenFiles>, directory: &Path, topic_id: Uuid, config: Arc<LogConfig>) -> Self {
        let files = LogFiles::new(open, directory);
        Self {
            config,
            segments: Segments::new(files.clone(), Vec::new(), 0, 0),
            dirty: DirtyFiles::new(files.shared_directory()),
            recovery_point: RecoveryPoint::default(),
            epochs: LeaderEpochs::default(),
            producers: ProducerStates::default(),
            snapshots: ProducerSnapshots::default(),
            deleted: DeletedSegments::default(),
            compaction: CompactionProgress::default(),
            cleaned: CleanedOffset::default(),
            record_end: RecordEnd::default(),
            expired_end: 0,
            files,
            topic_id,
            roll_bytes_min: 0,
            snapshots_retries: false,
            is_damaged: false,
        }
    }

    /// An empty log with the same directory and settings, for [`Log::recover`].
    pub(crate) fn unopened(&self) -> Self {
        let log = Self::nothing(self.files.pool(), self.directory(), self.topic_id, Arc::clone(&self.config));
        Self { snapshots_retries: self.snapshots_retries, ..log }
    }

    /// Makes snapshots keep all batches that producers may retry. A replica is reopened to become the leader while they
    /// are in flight, and they may be too large for recovery to find in the log's tail.
    pub(crate) fn snapshot_retries(&mut self) {
        self.snapshots_retries = true;
    }

    /// Counts the parts that take more memory as the log grows.
    pub(crate) fn usage(&self) -> LogUsage {
        LogUsage {
            producers: self.producers.len(),
            segments: self.segments.len().saturating_sub(1) + self.deleted.segment_count(),
            index_entries: self.segments.last().map_or(0, |active| active.offsets.buffered() + active.times.buffered()),
        }
    }

    /// The number of files that stay open until the next sync.
    pub(crate) fn unsynced_files(&self) -> usize {
        self.dirty.len()
    }

    /// Keeps appends from rolling a segment smaller than `bytes`; 0 leaves rolling to the settings.
    pub(crate) fn defer_rolls_below(&mut self, bytes: u64) {
        self.roll_bytes_min = bytes;
    }

    /// Ends the exemption of recent appends from the checks of [`chain`].
    pub(crate) fn age_appends(&mut self) {
        if let Some(active) = self.segments.active_mut() {
            active.recent_from = u64::MAX;
        }
    }

    /// The partition's directory.
    pub(crate) fn directory(&self) -> &Path {
        self.files.directory()
    }

    /// The id of its topic; nil for the catalogue.
    pub(crate) fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// The settings in force.
    pub(crate) fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Sets other settings.
    pub(crate) fn configure(&mut self, config: Arc<LogConfig>) {
        self.config = config;
    }

    /// The segments, for reading.
    pub(crate) fn segments(&self) -> &Segments {
        &self.segments
    }

    /// The first offset there is.
    pub(crate) fn log_start_offset(&self) -> i64 {
        self.segments.log_start_offset()
    }

    /// The log's start, where its first segment begins before it, or may again after a crash, or be gone.
    pub(crate) fn moved_start(&self) -> Option<i64> {
        let first = self.segments.first().map_or(0, |segment| segment.base_offset);
        let is_uncertain = self.deleted.may_return() || self.dirty.has_unsynced_name(first);
        let is_told = self.log_start_offset() > first || is_uncertain && self.log_start_offset() > 0;
        is_told.then_some(self.log_start_offset())
    }

    /// Whether there are records from `offset` on, other than transaction markers and aborted ones. Reads no file.
    pub(crate) fn has_records_from(&self, offset: i64) -> bool {
        self.record_end.offset() > offset.max(self.log_start_offset())
    }

    /// The offset after the last record that is neither a transaction marker nor aborted.
    pub(crate) fn records_end(&self) -> i64 {
        self.record_end.offset()
    }

    /// The offset after the last committed or non-transactional record, and at least the log's start. It includes unsynced
    /// batches, and is `None` if only a read can determine it.
    pub(crate) fn committed_end(&self) -> Option<i64> {
        let end = self.record_end.committed()?;
        // Compaction may have removed a record that is not in the active segment.
        let is_exact = end <= self.log_start_offset() || end > self.end().segment;
        is_exact.then_some(end.max(self.log_start_offset()))
    }

    /// The offset the next record gets.
    pub(crate) fn next_offset(&self) -> i64 {
        self.segments.next_offset()
    }

    /// Everything below it is on disk with its indexes, and a start need not look at it.
    pub(crate) fn recovery_point(&self) -> i64 {
        self.recovery_point.synced()
    }

    /// Takes note that a recovery point stands in the checkpoint file, durably.
    pub(crate) fn recovery_point_written(&mut self, recovery_point: i64) {
        self.recovery_point.note_checkpoint(recovery_point);
    }

    /// Whether a closed segment lies behind the recovery point that the next start will be given: damage in it would be
    /// taken for what a crash leaves of an append.
    pub(crate) fn has_closed_unwritten(&self) -> bool {
        self.segments.last().is_some_and(|active| active.base_offset > self.recovery_point.checkpointed())
            && self.segments.len() > 1
    }

    /// Where the log ends.
    pub(crate) fn end(&self) -> LogPosition {
        self.segments.end()
    }

    /// Bytes of all segments.
    pub(crate) fn size(&self) -> u64 {
        self.segments.size()
    }

    /// What is known of idempotent and transactional producers.
    pub(crate) fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// The producers, for expiring them and for settling their transactions.
    pub(crate) fn producers_mut(&mut self) -> &mut ProducerStates {
        &mut self.producers
    }

    /// The epoch of the last batch; −1 for an empty log.
    pub(crate) fn latest_epoch(&self) -> i32 {
        self.epochs.latest()
    }

    /// The largest epoch up to `epoch` and the offset behind its last record (KIP-320); `None` when no batch is so old.
    pub(crate) fn end_of_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        self.epochs.end_of(epoch, self.next_offset())
    }

    /// The epoch of the record at `offset`.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        self.epochs.at(offset)
    }

    /// An I/O error of this log.
    pub(crate) fn failed(&self, source: std::io::Error) -> LogError {
        LogError::Io { path: self.files.directory().to_owned(), source }
    }
}
