//! One partition's log: Kafka's segment files, written, read and recovered.
//!
//! The log is synchronous and knows neither tasks nor requests; its files are reached through [`crate::storage::disk::Disk`].
//! It has one writer, who holds it exclusively. Invariants: offsets in a log only grow; every byte below a segment's
//! `size` belongs to a whole batch with a right checksum; the log's end never comes from a file's length, for files
//! are grown ahead and end in zeroes; everything below the recovery point is on disk, with what is needed to read it.

mod append;
mod chain;
mod checkpoint;
mod cleaning;
pub(crate) mod compaction;
mod dirty;
mod epochs;
mod error;
mod files;
pub(crate) mod format;
mod index_file;
mod lookup;
mod producers;
mod read;
mod recovery;
mod removal;
mod retention;
mod scan;
mod segment;
#[cfg(test)]
mod simulation;
mod swapping;
#[cfg(test)]
mod tests;
mod timestamps;
mod transactions;

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

pub(crate) use crate::config::LogConfig;
pub(crate) use append::Appended;
pub use error::LogError;
pub(crate) use format::producer_snapshot::ProducerSnapshotEntry;
pub(crate) use format::transaction_index::AbortedTransaction;
pub(crate) use producers::{MarkerError, ProducerStates, SequenceError, Verdict};
pub(crate) use read::{LogSlice, LogView, ReadFrom, Viewed};
pub(crate) use recovery::Opening;
pub(crate) use removal::Due;
pub(crate) use swapping::CleanedGroup;
pub(crate) use timestamps::TimestampedOffset;

use uuid::Uuid;

use crate::storage::disk::OpenFiles;
use dirty::DirtyFile;
use epochs::LeaderEpochs;
use files::LogFiles;
use removal::RenamedFile;
use segment::Segment;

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

/// A partition's log.
pub(crate) struct Log {
    files: LogFiles,
    config: Arc<LogConfig>,
    /// In order of their base offsets; the last one is written to. Empty until the first append.
    segments: Vec<Segment>,
    log_start_offset: i64,
    next_offset: i64,
    /// Everything below it is on disk with its indexes, and a start need not look at it.
    recovery_point: i64,
    /// The recovery point that the next start will be given at least: what the checkpoint file says.
    recovery_point_written: i64,
    /// A recovery point that holds once what is dirty now is synced.
    recovery_point_pending: Option<i64>,
    /// Bytes appended since the recovery point was last moved, or is about to be.
    bytes_unchecked: u64,
    epochs: LeaderEpochs,
    producers: ProducerStates,
    /// Offset of the newest snapshot of `producers`; −1 without.
    snapshot_offset: i64,
    /// Offsets of older ones that begin no segment.
    superseded_snapshots: Vec<i64>,
    /// Files with bytes that no sync has covered, oldest first.
    dirty: Vec<DirtyFile>,
    /// Deleted segments' files that are still there under another name.
    renamed: Vec<RenamedFile>,
    /// Segments taken out below the log's start, and how many of them a crash does not bring back.
    removals: u64,
    removals_durable: u64,
    /// Base offsets of segments in whose place a cleaned one is being put.
    swapping: Option<RangeInclusive<i64>>,
    /// Everything below it was cleaned by compaction; `None` when that is not known.
    cleaned_to: Option<i64>,
    /// Set while the log has batches that compaction had to keep whole; see [`Log::hold_tombstones`].
    tombstone_hold: Option<std::ops::Range<i64>>,
    /// Counts changes of what stands behind a segment's name.
    generation: u64,
    /// The topic's id, written into the partition's directory when that is made.
    topic_id: Uuid,
    /// An append does not roll a segment smaller than this, whatever the settings say.
    roll_bytes_min: u64,
}

impl Log {
    /// A log without a segment, and nothing looked for on the disk.
    pub(crate) fn nothing(open: Arc<OpenFiles>, directory: &Path, topic_id: Uuid, config: Arc<LogConfig>) -> Self {
        Self {
            files: LogFiles::new(open, directory),
            config,
            segments: Vec::new(),
            log_start_offset: 0,
            next_offset: 0,
            recovery_point: 0,
            recovery_point_written: 0,
            recovery_point_pending: None,
            bytes_unchecked: 0,
            epochs: LeaderEpochs::default(),
            producers: ProducerStates::default(),
            snapshot_offset: -1,
            superseded_snapshots: Vec::new(),
            dirty: Vec::new(),
            renamed: Vec::new(),
            removals: 0,
            removals_durable: 0,
            swapping: None,
            cleaned_to: None,
            tombstone_hold: None,
            generation: 0,
            topic_id,
            roll_bytes_min: 0,
        }
    }

    /// An empty log with the same directory and settings, for [`Log::recover`].
    pub(crate) fn unopened(&self) -> Self {
        Self::nothing(self.files.pool(), self.directory(), self.topic_id, Arc::clone(&self.config))
    }

    /// Counts the parts that take more memory as the log grows.
    pub(crate) fn usage(&self) -> LogUsage {
        LogUsage {
            producers: self.producers.len(),
            segments: self.segments.len().saturating_sub(1) + self.renamed.len() / 4,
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
        if let Some(active) = self.segments.last_mut() {
            active.recent_from = u64::MAX;
        }
    }

    /// The partition's directory.
    pub(crate) fn directory(&self) -> &Path {
        self.files.directory()
    }

    /// The settings in force.
    pub(crate) fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Sets other settings.
    pub(crate) fn configure(&mut self, config: Arc<LogConfig>) {
        self.config = config;
    }

    /// The first offset there is.
    pub(crate) fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// The log's start, where its first segment begins before it, or may again after a crash, or be gone.
    pub(crate) fn moved_start(&self) -> Option<i64> {
        let first = self.segments.first().map_or(0, |segment| segment.base_offset);
        let is_uncertain = self.removals_durable < self.removals || self.has_unsynced_name(first);
        let is_told = self.log_start_offset > first || is_uncertain && self.log_start_offset > 0;
        is_told.then_some(self.log_start_offset)
    }

    /// The offset the next record gets.
    pub(crate) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Everything below it is on disk with its indexes, and a start need not look at it.
    pub(crate) fn recovery_point(&self) -> i64 {
        self.recovery_point
    }

    /// Takes note that a recovery point stands in the checkpoint file, durably.
    pub(crate) fn recovery_point_written(&mut self, recovery_point: i64) {
        self.recovery_point_written = self.recovery_point_written.max(recovery_point);
    }

    /// Whether a closed segment lies behind the recovery point that the next start will be given: damage in it would be
    /// taken for what a crash leaves of an append.
    pub(crate) fn has_closed_unwritten(&self) -> bool {
        self.segments.last().is_some_and(|active| active.base_offset > self.recovery_point_written)
            && self.segments.len() > 1
    }

    /// Where the log ends.
    pub(crate) fn end(&self) -> LogPosition {
        match self.segments.last() {
            Some(segment) => {
                LogPosition { offset: self.next_offset, segment: segment.base_offset, position: segment.size }
            }
            None => LogPosition { offset: self.next_offset, segment: self.next_offset, position: 0 },
        }
    }

    /// Bytes of all segments.
    pub(crate) fn size(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size).sum()
    }

    /// What is known of idempotent and transactional producers.
    pub(crate) fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Forgets producers that have been silent for `expiration_ms`.
    pub(crate) fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) {
        self.producers.expire(now_ms, expiration_ms);
    }

    /// Forgets producers without an open transaction that have not written since `active_ms`.
    pub(crate) fn evict_producers(&mut self, active_ms: i64) {
        self.producers.evict(active_ms);
    }

    /// Counts every producer as active at `now_ms`.
    pub(crate) fn touch_producers(&mut self, now_ms: i64) {
        self.producers.touch_all(now_ms);
    }

    /// Forgets a producer, unless it has an open transaction.
    pub(crate) fn forget_producer(&mut self, producer_id: i64) {
        self.producers.forget(producer_id);
    }

    /// The epoch of the last batch; −1 for an empty log.
    pub(crate) fn latest_epoch(&self) -> i32 {
        self.epochs.latest()
    }

    /// The largest epoch up to `epoch` and the offset behind its last record (KIP-320); `None` when no batch is so old.
    pub(crate) fn end_of_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        self.epochs.end_of(epoch, self.next_offset)
    }

    /// The epoch of the record at `offset`.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        self.epochs.at(offset)
    }

    fn failed(&self, source: std::io::Error) -> LogError {
        LogError::Io { path: self.files.directory().to_owned(), source }
    }
}
