//! Deleting segments: from the log first, from the disk later.
//!
//! A deleted segment's files are renamed, so that no start takes them in, and removed after a while (Kafka's
//! `file.delete.delay.ms`); who still reads one has it open and finishes.

use std::io;
use std::path::PathBuf;

use super::files::LogFiles;
use super::format::names;
use super::{Log, LogError};
use crate::storage::disk::{Disk, FileKind};

/// Segments taken out while the log is held once, for others wait for it: renames take some microseconds each.
const TAKEN_OUT_AT_ONCE: usize = 32;

/// A deleted segment's file.
struct RenamedFile {
    path: PathBuf,
    /// When it may go, milliseconds since 1970.
    due_ms: i64,
}

/// What a deleted file's name ends with.
const DELETED: &str = "deleted";

/// Segments that have left the log and whose files still exist under another name.
///
/// Invariant: a removal counts as durable only after a sync of the directory that began after its renames.
#[derive(Default)]
pub(super) struct DeletedSegments {
    files: Vec<RenamedFile>,
    /// The segments removed below the log's start so far.
    removals: u64,
    durable_removals: u64,
}

impl DeletedSegments {
    /// About how many segments still have files.
    pub(super) fn segment_count(&self) -> usize {
        self.files.len() / 4
    }

    /// Whether a crash could bring a removed segment back.
    pub(super) fn may_return(&self) -> bool {
        self.durable_removals < self.removals
    }

    /// Counts a segment that was replaced by its trimmed copy.
    pub(super) fn count_removal(&mut self) {
        self.removals += 1;
    }

    /// Renames a segment's files, which may be removed at `due_ms`.
    fn rename(&mut self, files: &LogFiles, base: i64, due_ms: i64) -> io::Result<()> {
        let paths = FileKind::ALL.map(|kind| files.path(base, kind));
        for path in paths.into_iter().chain([files.path_of(&names::snapshot_file(base))]) {
            let aside = path.with_added_extension(DELETED);
            match files.disk().rename(&path, &aside) {
                Ok(()) => self.files.push(RenamedFile { path: aside, due_ms }),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        files.forget(base);
        Ok(())
    }
}

impl Log {
    /// Moves the log's start to `offset`, if that is further. The caller has written the new start down durably:
    /// what is below must not come back.
    pub(crate) fn advance_log_start(&mut self, offset: i64) {
        self.segments.advance_start(offset);
        self.epochs.start_at(self.log_start_offset());
        self.producers.truncate(self.log_start_offset());
    }

    /// Whether there are segments wholly below the log's start.
    pub(crate) fn has_segments_below_start(&self) -> bool {
        self.segments.get(1).is_some_and(|second| second.base_offset <= self.log_start_offset())
            || self.is_active_below_start()
    }

    /// Whether the active segment holds records, and only deleted ones. It must be rolled before it can be taken out.
    pub(crate) fn is_active_below_start(&self) -> bool {
        self.log_start_offset() >= self.next_offset() && self.segments.last().is_some_and(|active| active.size > 0)
    }

    /// Takes some segments wholly below the log's start out, but never the active one, nor one whose successor's name a
    /// crash could still take: the log would begin behind that. Answers how many, and 0 once there are no more. The caller then syncs the directory without holding the log, and tells
    /// [`Log::removals_are_durable`].
    ///
    /// # Errors
    /// [`LogError::Io`]; what was not renamed stays.
    pub(crate) fn take_out_segments_below_start(&mut self, now_ms: i64) -> Result<usize, LogError> {
        let start = self.log_start_offset();
        let below = self.segments.iter().skip(1).take_while(|next| next.base_offset <= start);
        let below = below.take(TAKEN_OUT_AT_ONCE).count();
        let mut removed = 0;
        let mut result = Ok(());
        while removed < below && result.is_ok() {
            let base = self.segments[removed].base_offset;
            // What compaction is about to put there would come back without it.
            if self.compaction.is_swapping(base) || self.dirty.has_unsynced_name(self.segments[removed + 1].base_offset)
            {
                break;
            }
            result = self.rename_deleted(base, now_ms);
            removed += usize::from(result.is_ok());
        }
        self.segments.remove_first(removed);
        self.deleted.removals += removed as u64;
        result.map(|()| removed).map_err(|source| self.failed(source))
    }

    /// Segments taken out so far.
    pub(crate) fn removals(&self) -> u64 {
        self.deleted.removals
    }

    /// The directory was synced when [`Log::removals`] was so many: these do not come back.
    pub(crate) fn removals_are_durable(&mut self, removals: u64) {
        self.deleted.durable_removals = self.deleted.durable_removals.max(removals);
    }

    /// Takes all segments wholly below the log's start out and syncs, for logs whose owner may block.
    ///
    /// # Errors
    /// As [`Log::take_out_segments_below_start`].
    #[cfg(test)]
    pub(crate) fn remove_segments_below_start(&mut self, now_ms: i64) -> Result<usize, LogError> {
        let before = self.deleted.removals;
        while self.take_out_segments_below_start(now_ms)? > 0 {}
        if self.deleted.removals > self.deleted.durable_removals {
            let synced = self.files.disk().sync_directory(self.files.directory());
            synced.map_err(|source| self.failed(source))?;
            self.removals_are_durable(self.deleted.removals);
        }
        Ok((self.deleted.removals - before) as usize)
    }

    /// Renames a segment's files.
    pub(super) fn rename_deleted(&mut self, base: i64, now_ms: i64) -> io::Result<()> {
        self.deleted.rename(&self.files, base, now_ms.saturating_add(self.config.file_delete_delay_ms))?;
        self.dirty.forget(base);
        Ok(())
    }

    /// Deleted segments' files whose time has come, to be removed without holding the log: a large file takes long.
    pub(crate) fn take_due(&mut self, now_ms: i64) -> Due {
        let is_due = |file: &RenamedFile| file.due_ms <= now_ms;
        if !self.deleted.files.iter().any(is_due) {
            return Due(Vec::new());
        }
        let (due, left) = std::mem::take(&mut self.deleted.files).into_iter().partition(is_due);
        self.deleted.files = left;
        Due(due)
    }

    /// Takes back what could not be removed, to be tried again.
    pub(crate) fn put_back(&mut self, due: Due) {
        self.deleted.files.extend(due.0);
    }

    /// Removes deleted segments' files whose time has come, for logs whose owner may block.
    ///
    /// # Errors
    /// What the disk says; the files stay.
    pub(crate) fn remove_due(&mut self, now_ms: i64) -> io::Result<()> {
        let mut due = self.take_due(now_ms);
        let removed = due.remove(self.files.disk());
        self.put_back(due);
        removed
    }
}

/// Files that are to be removed.
pub(crate) struct Due(Vec<RenamedFile>);

impl Due {
    /// Whether there are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes them; what is left could not be. Blocks.
    ///
    /// # Errors
    /// What the disk said last.
    pub(crate) fn remove(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let mut result = Ok(());
        self.0.retain(|file| match disk.remove(&file.path) {
            Ok(()) => false,
            Err(error) => {
                result = Err(error);
                true
            }
        });
        result
    }
}
