//! Shortening a follower's log to what it shares with its leader.
//!
//! The caller makes sure that the checkpoint files claim nothing that goes, that the journal has no entry for the log,
//! and that nothing else uses its files. Bytes are then removed from the end backwards, each step durably, so a crash
//! leaves a prefix of the old log. Recovery rebuilds the indexes, producers and leader epochs.

use std::io;

use super::scan::BatchScanner;
use super::{Log, LogError, LogPosition, Opening, ReadFrom, RecoveryPoint, Segments};
use crate::storage::discarded::DiscardedTail;
use crate::storage::disk::FileKind;

impl Log {
    /// The offset up to which this log may agree with a leader whose `epoch` ends at `end_offset` (KIP-279).
    pub(crate) fn divergence(&self, epoch: i32, end_offset: i64) -> i64 {
        end_offset.min(self.end_of_epoch(epoch).map_or(self.log_start_offset(), |(_, end)| end))
    }

    /// Whether that leader lacks some of the offsets below `high_watermark`. If it has them all in an earlier epoch, the
    /// local epoch is damaged: the checksum does not cover it.
    pub(crate) fn would_lose(&self, epoch: i32, end_offset: i64, high_watermark: i64) -> bool {
        self.divergence(epoch, end_offset).max(0) < high_watermark && end_offset < high_watermark
    }

    /// The batches that [`Log::truncate_to`] `offset` would remove. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`].
    pub(crate) fn tail_from(&self, offset: i64) -> Result<DiscardedTail, LogError> {
        let end = self.end_after_truncation(offset)?;
        let mut parts = Vec::new();
        for segment in self.segments.iter().filter(|one| end.is_none_or(|end| one.base_offset >= end.segment)) {
            let start = end.filter(|end| end.segment == segment.base_offset).map_or(0, |end| end.position);
            parts.push((segment.file(&self.files).map_err(|source| self.failed(source))?, start..segment.size));
        }
        let offset = end.map_or(self.log_start_offset(), |end| end.offset);
        Ok(DiscardedTail { directory: self.directory().to_owned(), offset, parts })
    }

    /// The end of the log after [`Log::truncate_to`] `offset`; `None` if that empties it. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`].
    pub(crate) fn end_after_truncation(&self, offset: i64) -> Result<Option<LogPosition>, LogError> {
        let Some(segment) = self.segments.get(self.segments.index_of(offset)) else { return Ok(None) };
        let position = segment.position_before(&self.files, offset - 1, ReadFrom::Disk)?;
        let mut end = LogPosition { offset: segment.base_offset, segment: segment.base_offset, position };
        let file = segment.file(&self.files).map_err(|source| self.failed(source))?;
        let mut scanner = BatchScanner::new(file, position, segment.size);
        while end.position < segment.size {
            match scanner.next_header().map_err(|source| self.failed(source))? {
                Some((_, header)) if header.next_offset() > offset => break,
                Some((_, header)) => (end.offset, end.position) = (header.next_offset(), scanner.position()),
                None => return Err(LogError::Damaged { path: self.directory().to_owned(), position: end.position }),
            }
        }
        Ok((self.log_start_offset()..=offset).contains(&end.offset).then_some(end))
    }

    /// Durably removes the batches that end after `offset` from a synced log. Blocks.
    ///
    /// # Errors
    /// [`LogError`]. The log must then be opened again.
    pub(crate) fn truncate_to(&mut self, offset: i64, now_ms: i64) -> Result<(), LogError> {
        let Some(end) = self.end_after_truncation(offset)? else { return self.restart_at(offset, now_ms) };
        let opening = Opening {
            clean: false,
            recovery_point: self.recovery_point.checkpointed().min(end.offset),
            // No checkpoint file covers the catalogue.
            is_known: !self.topic_id.is_nil(),
            log_start_offset: self.log_start_offset(),
            cleaned_to: self.cleaning_checkpoint().map(|cleaned| cleaned.min(end.offset)),
            now_ms,
        };
        let cut = |log: &mut Self| {
            log.remove_segments_after(end.segment)?;
            let file = log.files.disk().open_existing(&log.files.path(end.segment, FileKind::Log))?;
            file.truncate(end.position)?;
            file.sync()
        };
        cut(self).map_err(|source| self.failed(source))?;
        *self = self.unopened().recover(opening)?;
        // A crash must not bring back the index entries, snapshots and epochs of the removed batches.
        self.files.disk().sync_all(self.directory()).map_err(|source| self.failed(source))?;
        self.save_epochs()?;
        self.sync()
    }

    /// Durably replaces the log by an empty one that starts at `offset`. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`]. The log must then be opened again.
    pub(crate) fn restart_at(&mut self, offset: i64, now_ms: i64) -> Result<(), LogError> {
        let clear = |log: &mut Self| {
            log.remove_segments_after(i64::MIN)?;
            let (disk, directory) = (log.files.disk(), log.directory());
            let entries = disk.list(directory)?;
            entries.iter().try_for_each(|entry| disk.remove(&entry.path))?;
            if entries.is_empty() { Ok(()) } else { disk.sync_directory(directory) }
        };
        clear(self).map_err(|source| self.failed(source))?;
        self.segments = Segments::new(self.files.clone(), Vec::new(), offset, offset);
        self.begin_first_segment(now_ms)?;
        self.sync()?;
        self.recovery_point = RecoveryPoint::recovered(offset, 0, 0);
        Ok(())
    }

    /// Closes the log, which unmaps its indexes, and removes the `.log` files of the segments that begin after `base`.
    fn remove_segments_after(&mut self, base: i64) -> io::Result<()> {
        let later: Vec<i64> = self.segments.iter().map(|one| one.base_offset).filter(|one| *one > base).collect();
        self.forget_files();
        *self = self.unopened();
        later.into_iter().rev().try_for_each(|later| {
            self.files.disk().remove(&self.files.path(later, FileKind::Log))?;
            self.files.disk().sync_directory(self.directory())
        })
    }
}
