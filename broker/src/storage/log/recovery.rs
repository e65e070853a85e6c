//! Opening a log: what its files hold is found out by reading as little as can be trusted.
//!
//! After a clean stop, and below the recovery point, files are believed: only the end of the last segment is looked
//! for, from its last index entry on. Beyond the recovery point every checksum is recomputed, and the log ends before
//! the first batch that is not whole; indexes, transaction indexes, producers and leader epochs are made again from
//! there on. A log that ends below its recovery point was damaged, which is never papered over.

mod cut_off;
mod damage;
mod directory;
mod load;
mod loss;
mod replay;
mod sync_failed;
#[cfg(test)]
mod tests;

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::recovery_point::Findings;
use super::{CleanedOffset, Log, LogConfig, LogError, RecordEnd, RecoveryPoint, Segments};
use crate::storage::disk::{OpenFiles, is_out_of_space};
use directory::Found;
use load::{SegmentLoader, Trust};

/// In a partition's directory after a failed sync: the offset up to which the log was durable.
const SYNC_FAILED: &str = "sync-failed";

/// What is known of a log before it is opened.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Opening {
    /// The last stop was clean.
    pub(crate) clean: bool,
    /// Everything below this offset is on disk with its indexes.
    pub(crate) recovery_point: i64,
    /// Whether that is known; else the log may have been compacted up to anywhere, whatever its policy is now.
    pub(crate) is_known: bool,
    /// The log starts here at least.
    pub(crate) log_start_offset: i64,
    /// Everything below this offset was compacted.
    pub(crate) cleaned_to: Option<i64>,
    /// The clock, milliseconds since 1970.
    pub(crate) now_ms: i64,
}

impl Log {
    /// Opens the log in `directory`, which need not exist yet.
    ///
    /// After an unclean stop the caller must sync the disk ([`crate::storage::disk::Disk::sync_all`]) before it shows anyone
    /// what the log holds: a batch that is only in the page cache would be shown and lost by the next crash.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`], or [`LogError::Shortened`] when what is there ends elsewhere than it did.
    pub(crate) fn open(
        open: Arc<OpenFiles>,
        directory: &Path,
        topic_id: Uuid,
        config: Arc<LogConfig>,
        opening: Opening,
    ) -> Result<Self, LogError> {
        Self::nothing(open, directory, topic_id, config).recover(opening)
    }

    /// Loads the files of a log that is still empty in memory.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub(crate) fn recover(self, opening: Opening) -> Result<Self, LogError> {
        let mut log = self;
        let directory = &*log.files.shared_directory();
        let failed = |source| LogError::Io { path: directory.to_owned(), source };
        let found = Found::list(&log.files, opening.log_start_offset).map_err(failed)?;
        let start = opening.log_start_offset.max(found.bases.first().copied().unwrap_or(0));
        let first_offset = found.bases.first().copied().unwrap_or(start);
        log.compaction.set_cleaned_to(opening.cleaned_to);
        log.is_damaged = found.is_damaged;
        if found.has_cleaned_offset {
            log.cleaned = CleanedOffset::load(&log.files).map_err(failed)?;
        }
        let durable_end = if found.sync_failed { log.sync_failed_at().map_err(failed)? } else { None };
        if let Some(end) = durable_end
            && log.config.is_async
        {
            loss::record(&log.files, end, None, "A sync had failed with log.durability=async.").map_err(failed)?;
        }
        // What is deleted needs no recovery.
        let below = opening.recovery_point.min(durable_end.unwrap_or(i64::MAX)).max(first_offset);
        let everything = opening.clean && durable_end.is_none();
        // Compaction keeps below the recovery point; Kafka's may be ahead of the file that says where that is.
        let compacted_below = if opening.is_known { below.max(opening.cleaned_to.unwrap_or(0)) } else { i64::MAX };
        let trust = Trust {
            everything,
            below,
            end: durable_end.unwrap_or(i64::MAX),
            may_miss_below: if everything { i64::MAX } else { compacted_below.max(log.cleaned.between_segments) },
            may_skip_below: log.cleaned.within_segments,
            is_gapless: opening.is_known
                && opening.cleaned_to.is_none()
                && !log.config.compact
                && !found.has_cleaned_offset,
            has_aborted: found.has_aborted,
            quarantined: found.quarantined.clone(),
        };
        let loader = SegmentLoader::new(&log.files, &log.config, &mut log.epochs, &mut log.dirty, first_offset);
        let loaded = loader.load(&found.bases, &trust, opening.now_ms).map_err(failed)?;
        log.segments = Segments::new(log.files.clone(), loaded.segments, start, loaded.next_offset);
        let expected = if trust.everything { trust.below.max(start) } else { trust.below };
        // A clean stop writes down where the log ends.
        let is_longer = everything && opening.recovery_point > 0 && log.next_offset() > below;
        if log.next_offset() < expected || is_longer {
            return Err(LogError::Shortened { path: directory.to_owned(), found: log.next_offset(), expected });
        }
        if log.next_offset() < start || start > 0 && log.segments.is_empty() {
            log.begin_at(start, opening.now_ms)?;
        }
        log.replay(&found, &trust)?;
        log.limit_cleaned_offset()?;
        log.record_end = RecordEnd::find(&log.files, &log.segments);
        if !opening.clean && !log.segments.is_empty() {
            // Only Kafka's tools read this file.
            unless_full(log.write_metadata()).map_err(failed)?;
        }
        let synced = if trust.everything { log.next_offset() } else { trust.below };
        log.recovery_point = RecoveryPoint::recovered(synced, opening.recovery_point, loaded.bytes_verified);
        if !trust.everything && !opening.is_known {
            // The next start is to know that again: offsets are missing up to anywhere.
            let checked_in = log.check_in();
            // No checkpoint file covers the catalogue, which has no topic id: every start reads all of it.
            if log.topic_id.is_nil() { unless_full(checked_in) } else { checked_in }.map_err(failed)?;
        }
        if durable_end.is_some() {
            log.files.disk().remove(&log.files.path_of(SYNC_FAILED)).map_err(failed)?;
        }
        let has_wrong_epoch = loaded.last_epoch.is_some_and(|epoch| epoch != log.latest_epoch());
        log.recovery_point.findings = Findings { was_truncated: loaded.was_truncated, has_wrong_epoch };
        Ok(log)
    }

    /// Whether opening the log has removed bytes that may have been batches.
    pub(crate) fn was_truncated(&self) -> bool {
        self.recovery_point.findings.was_truncated
    }

    /// Whether the leader epochs of a log that was just opened contradict its last batch, or go beyond `known_epoch`. No
    /// checksum covers them, and logs are compared by them.
    pub(crate) fn has_wrong_epochs(&self, known_epoch: i32) -> bool {
        self.recovery_point.findings.has_wrong_epoch || self.latest_epoch() > known_epoch
    }

    /// Gives up what there is for an empty log that begins at `start`: all of it was deleted, with records behind it that
    /// no sync had covered, and that a crash took.
    fn begin_at(&mut self, start: i64, now_ms: i64) -> Result<(), LogError> {
        tracing::warn!(
            directory = %self.files.directory().display(), log_end_offset = self.next_offset(), log_start_offset = start,
            "the log ends before its log start offset, so it restarts empty at that offset"
        );
        while let Some(base) = self.segments.first().map(|segment| segment.base_offset) {
            self.rename_deleted(base, now_ms).map_err(|source| self.failed(source))?;
            self.segments.remove_first(1);
        }
        self.segments.advance_end(start);
        self.remove_due(i64::MAX).map_err(|source| self.failed(source))?;
        self.begin_first_segment(now_ms)
    }

    /// Notes down that a sync failed, and the offset up to which the log is durable: what is behind it in the page
    /// cache, and perhaps in the file, is no evidence. The next start cuts the log there.
    ///
    /// Where not even this can be synced it is written all the same: a start that no power cut comes before sees it, and
    /// behind one the page cache deceives nobody.
    pub(crate) fn mark_sync_failed(&self, durable_end: i64) -> Result<(), LogError> {
        let (disk, path) = (self.files.disk(), self.files.path_of(SYNC_FAILED));
        let content = sync_failed::encode(durable_end);
        let written = disk.replace_small(&path, content.as_bytes()).or_else(|_| {
            let file = disk.open(&path)?;
            // A longer one may be left of a crash.
            file.truncate(0)?;
            file.write_at(0, &mut [IoSlice::new(content.as_bytes())])
        });
        written.map_err(|source| LogError::Io { path, source })
    }

    fn sync_failed_at(&self) -> std::io::Result<Option<i64>> {
        let content = self.files.disk().read_small(&self.files.path_of(SYNC_FAILED), 64)?;
        Ok(content.and_then(|content| sync_failed::decode(&content)))
    }
}

/// Ignores a full disk, for a write that a start can do without.
fn unless_full(written: std::io::Result<()>) -> std::io::Result<()> {
    written.or_else(|error| if is_out_of_space(&error) { Ok(()) } else { Err(error) })
}
