//! The catalogue's log as the leader's fetch service and a follower's fetcher see it.

use std::sync::Arc;

use pillion_trace_context::clock::now_ms;

use super::CatalogueReplica;
use crate::metadata::catalogue::CatalogueError;
use crate::metadata::catalogue::applied::Applied;
use crate::partition::{
    Agreement, AppendError, Completion, FetchPosition, FollowerSession, ReplicaError, ReplicaLog, ReplicaPositions,
    WriteCheckpoints,
};
use crate::storage::in_words;
use crate::storage::log::{LogError, LogSlice, ReadFrom};

/// The most bytes in one response, unless a batch is larger. A follower syncs each batch, and must fetch again before
/// the leader takes it for silent.
const READ_BYTES_MAX: usize = 8 * 1024;

impl CatalogueReplica {
    /// Runs a change of a follower's log. Any failure takes the log offline.
    fn change(&self, change: impl FnOnce() -> Result<(), CatalogueError>) -> Result<(), ReplicaError> {
        if let Err(error) = change() {
            tracing::error!(error = in_words(&error), "cannot write this member's copy of the catalogue");
            self.fail();
            return Err(AppendError::Offline.into());
        }
        let end = self.store.end_offset();
        let mut progress = self.progress.lock();
        (progress.synced, progress.high_watermark) = (end, progress.high_watermark.min(end));
        drop(progress);
        self.publish_unapplied();
        Ok(())
    }

    /// Empties the log. Its entries stay in effect, from a snapshot, until the new copy reaches a high watermark.
    fn restart(&self, offset: i64) -> Result<(), CatalogueError> {
        let entries = self.store.entries.lock().clone();
        let applied = entries.is_empty().then_some(0);
        applied.map_or(Applied::Snapshot(entries), Applied::Prefix).save(&self.store)?;
        let mut progress = self.progress.lock();
        (progress.applied, progress.high_watermark) = (applied, 0);
        drop(progress);
        Ok(self.store.log()?.restart_at(offset, now_ms())?)
    }
}

impl ReplicaLog for CatalogueReplica {
    fn positions(&self) -> Result<ReplicaPositions, AppendError> {
        let log = self.store.log().map_err(|_| AppendError::Offline)?;
        Ok(ReplicaPositions::of(&log, self.progress.lock().high_watermark))
    }

    fn follower_reached(&self, session: &FollowerSession, position: FetchPosition) -> Result<Agreement, AppendError> {
        let log = self.store.log().map_err(|_| AppendError::Offline)?;
        let mut progress = self.progress.lock();
        let agreement = progress.followers.acknowledge(&log, &self.hub, session, position);
        self.advance(&mut progress);
        Ok(agreement)
    }

    fn agreement(&self, position: FetchPosition, is_protected: bool) -> Result<Agreement, AppendError> {
        Ok(Agreement::of(&*self.store.log().map_err(|_| AppendError::Offline)?, position, is_protected))
    }

    fn check_tail(&self, known_epoch: i32) -> bool {
        let _writing = self.store.writing.lock();
        let Ok(log) = self.store.log() else { return true };
        let (was_truncated, has_wrong_epochs) = (log.was_truncated(), log.has_wrong_epochs(known_epoch));
        drop(log);
        if has_wrong_epochs && !self.hub.is_leader() {
            tracing::error!("the catalogue's leader epochs are damaged. It is copied again from another member");
            self.keep_tail(-1, 0, true);
            // A failure takes the log offline.
            let _ = self.change(|| self.restart(0));
            return false;
        }
        !was_truncated
    }

    fn keep_tail(&self, epoch: i32, end_offset: i64, is_unclean: bool) {
        let Ok(log) = self.store.log() else { return };
        if is_unclean || !log.would_lose(epoch, end_offset, self.progress.lock().high_watermark) {
            let tail = log.tail_from(log.divergence(epoch, end_offset));
            drop(log);
            tail.iter().for_each(|tail| tail.keep(&*self.store.disk));
        }
    }

    fn read_for_follower(&self, offset: i64, bytes_max: usize, from: ReadFrom) -> Result<Option<LogSlice>, LogError> {
        let log = self.store.log().map_err(|error| LogError::Offline(error.to_string()))?;
        log.segments().read(offset, log.end(), bytes_max.min(READ_BYTES_MAX), from)
    }

    fn read_failed(&self, error: &LogError) {
        // The next term reads the whole log, and so finds the damage again.
        if error.is_damage() {
            self.hub.report_failed_log();
        }
    }

    fn refresh(&self) {
        self.advance(&mut self.progress.lock());
    }

    fn append_copies(self: Arc<Self>, batches: &[u8], cleaned_offset: i64) -> Result<i64, ReplicaError> {
        let _writing = self.store.writing.lock();
        let batches = self.store.log().map_err(|_| AppendError::Offline)?.copied_batches(batches, cleaned_offset);
        for batch in batches {
            let (batch, durable_end) = (batch?, self.store.end_offset());
            self.change(|| {
                self.store.log()?.append_copy(&batch, cleaned_offset, now_ms())?;
                self.store.sync(durable_end)
            })?;
        }
        Ok(self.store.end_offset())
    }

    fn when_synced(&self, offset: i64, completion: Completion) {
        let is_synced = self.progress.lock().synced >= offset;
        completion(if is_synced { Ok(()) } else { Err(AppendError::Offline) });
    }

    fn adopt(&self, high_watermark: i64, _log_start_offset: i64) -> bool {
        let mut progress = self.progress.lock();
        // A shorter prefix may lack keys whose only records, after compaction, come later.
        if (0..=progress.synced).contains(&high_watermark) {
            progress.has_adopted = true;
            progress.high_watermark = progress.high_watermark.max(high_watermark);
        }
        false
    }

    fn truncate(
        self: Arc<Self>,
        epoch: i32,
        end_offset: i64,
        is_unclean: bool,
        _: WriteCheckpoints<'_>,
    ) -> Result<(), ReplicaError> {
        let _writing = self.store.writing.lock();
        let log = self.store.log().map_err(|_| AppendError::Offline)?;
        let (offset, cleaned_offset) = (log.divergence(epoch, end_offset), log.cleaned_offset());
        let progress = self.progress.lock();
        let (applied, high_watermark) = (progress.applied, progress.high_watermark);
        let would_lose = log.would_lose(epoch, end_offset, high_watermark);
        drop((progress, log));
        if would_lose && !is_unclean {
            return Err(ReplicaError::BelowHighWatermark { offset, high_watermark });
        }
        self.progress.lock().has_gone_back |= offset < high_watermark;
        self.change(|| match applied {
            Some(applied) if offset >= applied.max(cleaned_offset) => {
                Ok(self.store.log()?.truncate_to(offset, now_ms())?)
            }
            // The remainder could lack records that compaction removed in favour of the truncated ones.
            _ => self.restart(0),
        })
    }

    fn restart_at(self: Arc<Self>, offset: i64, _: WriteCheckpoints<'_>) -> Result<(), ReplicaError> {
        let _writing = self.store.writing.lock();
        self.change(|| self.restart(offset))
    }
}
