//! Replaces the first segment by a copy of its batches from the log start on.
//!
//! The copy is an ordinary segment with a later base offset. It gets its name only after the log start is in the checkpoint
//! file. If a crash leaves both, the original is therefore a segment below the log start, which recovery deletes.

use std::io::{self, IoSlice};
use std::ops::Range;

use super::cleaning::{remove_cleaned, sync_cleaned, write_aborted};
use super::files::LogFiles;
use super::scan::BatchScanner;
use super::segment::Segment;
use super::{Log, LogError, LogView, ReadFrom};
use crate::storage::disk::FileKind;

/// The most bytes that are copied.
pub(crate) const TRIMMED_BYTES_MAX: u64 = 4 << 20;
const CHUNK_BYTES: usize = 64 << 10;

/// A closed segment and the offsets of it that remain.
pub(crate) struct TrimPlan {
    files: LogFiles,
    original: Segment,
    remaining: Range<i64>,
    index_interval_bytes: u32,
}

/// A synced copy, which begins under a temporary name.
pub(crate) struct TrimmedSegment {
    files: LogFiles,
    segment: Segment,
}

impl Log {
    /// Whether the log has the committed view, and starts inside a first segment that is closed or has no records left.
    pub(crate) fn has_deleted_prefix(&self) -> bool {
        let start = self.log_start_offset();
        self.config.has_committed_view
            && self.segments.first().is_some_and(|first| first.base_offset < start)
            && !self.has_segments_below_start()
            && (self.segments.len() > 1 || !self.has_records_from(start))
    }

    /// Records that the segments below `offset` have expired, although their last hidden batches may stay.
    pub(crate) fn note_expired(&mut self, offset: i64) {
        self.expired_end = offset;
    }

    /// The bytes of the batches in `offsets`, which must end with a segment. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`].
    pub(crate) fn bytes_in(&self, offsets: Range<i64>) -> Result<u64, LogError> {
        let first = self.segments.position_of(offsets.start, ReadFrom::Disk)?;
        let segments = self.segments.iter().filter(|one| (first.segment..offsets.end).contains(&one.base_offset));
        Ok(segments.map(|segment| segment.size).sum::<u64>().saturating_sub(first.position))
    }

    /// Returns `None` until the log start, the first segment's batches and its successor's name are all durable. The recovery
    /// point must have passed the segment too, or a start would rebuild the producers' state from the copy alone.
    pub(crate) fn plan_trim(&self, checkpointed_start: Option<i64>, durable_end: i64) -> Option<TrimPlan> {
        let [original, next, ..] = &self.segments[..] else { return None };
        let remaining = self.log_start_offset()..next.base_offset;
        let is_durable = checkpointed_start == Some(remaining.start)
            && remaining.end <= durable_end.min(self.recovery_point.checkpointed())
            && !self.dirty.has_unsynced_name(remaining.end);
        (is_durable && self.has_deleted_prefix()).then(|| TrimPlan {
            files: self.files.clone(),
            original: original.clone(),
            remaining,
            index_interval_bytes: self.config.index_interval_bytes,
        })
    }

    /// Deletes the first segment, once the name of its copy is durable. The caller then syncs the directory.
    ///
    /// # Errors
    /// The disk's error. The log must then be opened again.
    pub(crate) fn finish_trim(&mut self, copy: &TrimmedSegment, now_ms: i64) -> io::Result<()> {
        self.rename_deleted(self.segments[0].base_offset, now_ms)?;
        self.segments.replace(0..1, copy.segment.clone());
        self.deleted.count_removal();
        Ok(())
    }
}

impl TrimPlan {
    /// Writes the copy, unless it would be too large or would free nothing. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`]. The log is unchanged.
    pub(crate) fn copy(self, now_ms: i64) -> Result<Option<TrimmedSegment>, LogError> {
        let Range { start, end } = self.remaining;
        let (position, base) = match self.original.find(&self.files, start, ReadFrom::Disk)? {
            Some((position, header)) => (position, header.base_offset.min(start)),
            None => (self.original.size, start),
        };
        if position == 0 || self.original.size - position > TRIMMED_BYTES_MAX {
            return Ok(None);
        }
        let aborted = LogView::of(self.files.clone(), vec![self.original.clone()], 0).aborted(base, end)?;
        let temporary = self.files.cleaned();
        let mut segment = Segment::empty(base, now_ms);
        let mut write = || {
            remove_cleaned(&temporary, base)?;
            self.write_batches(&temporary, &mut segment, position)?;
            segment.aborted = write_aborted(&temporary, base, &aborted)?;
            sync_cleaned(&temporary, base)
        };
        if let Err(source) = write() {
            let _ = remove_cleaned(&temporary, base);
            return Err(LogError::Io { path: temporary.path(base, FileKind::Log), source });
        }
        segment.mark_sealed();
        Ok(Some(TrimmedSegment { files: self.files, segment }))
    }

    fn write_batches(&self, temporary: &LogFiles, segment: &mut Segment, from: u64) -> io::Result<()> {
        let source = self.original.file(&self.files)?;
        let target = temporary.open(segment.base_offset, FileKind::Log)?;
        let bytes = self.original.size - from;
        for position in (0..bytes).step_by(CHUNK_BYTES) {
            let mut chunk = vec![0; CHUNK_BYTES.min((bytes - position) as usize)];
            source.read_at(from + position, &mut chunk)?;
            target.write_at(position, &mut [IoSlice::new(&chunk)])?;
        }
        let mut scanner = BatchScanner::new(target, 0, bytes);
        while let Some((_, header)) = scanner.next_verified()? {
            segment.note(&header, self.index_interval_bytes);
        }
        if segment.size < bytes {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a batch is corrupt"));
        }
        segment.complete(temporary)?;
        // A copy that looked new would keep the later segments from expiring.
        let disk = self.files.disk();
        match disk.modified(&self.files.path(self.original.base_offset, FileKind::Log))? {
            Some(time) => disk.set_modified(&temporary.path(segment.base_offset, FileKind::Log), time),
            None => Ok(()),
        }
    }
}

impl TrimmedSegment {
    /// Gives the copy's files of these kinds their final names.
    pub(crate) fn rename(&self, kinds: &[FileKind]) -> io::Result<()> {
        let base = self.segment.base_offset;
        let temporary = self.files.cleaned();
        let mut existing = kinds.iter().filter(|kind| **kind != FileKind::TransactionIndex || self.segment.aborted > 0);
        existing
            .try_for_each(|kind| self.files.disk().rename(&temporary.path(base, *kind), &self.files.path(base, *kind)))
    }

    /// Removes a renamed copy that is not used.
    pub(crate) fn remove(&self) -> io::Result<()> {
        // Indexes without a `.log` file are harmless, and a crash must not leave that file without them.
        self.files.disk().remove(&self.files.path(self.segment.base_offset, FileKind::Log))
    }

    /// Makes the names in the log's directory durable. Blocks.
    pub(crate) fn sync_directory(&self) -> io::Result<()> {
        self.files.disk().sync_directory(self.files.directory())
    }
}
