//! What is done to a partition from time to time: checkpoints, retention, deletion of records, other settings.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::replica::Rewind;
use super::{AppendError, Partition, State};
use crate::partition::sync::SyncJob;
use crate::storage::log::{Due, Log, LogConfig, LogError, OpenSegment};

/// The hold of a partition whose records no reader needs.
pub(crate) const NO_HOLD: i64 = i64::MAX;
/// Bytes behind the recovery point that a start may have to look at: fewer are not worth a checkpoint. Ten thousand
/// partitions with as many each are read in about a second on two cores.
const UNCHECKED_BYTES: u64 = 256 * 1024;
/// The smallest active segment that is rolled for compaction when the disk is nearly full.
const COMPACTED_ROLL_BYTES: u64 = 256 * 1024;
/// How often work on a segment is repeated because retention or compaction has replaced the segment.
const SEGMENT_ATTEMPTS_MAX: usize = 8;

/// What of a partition is written down in the data directory's checkpoint files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionCheckpoint {
    /// Everything below it is on disk with its indexes.
    pub(crate) recovery_point: i64,
    /// The first offset there is, where that is not just the first segment's.
    pub(crate) log_start_offset: Option<i64>,
    /// Everything below it was compacted, where that is known.
    pub(crate) cleaned_to: Option<i64>,
}

impl State {
    pub(super) fn checkpoint(&self) -> PartitionCheckpoint {
        if let Some(offline) = &self.unreadable {
            return offline.checkpoint;
        }
        // A member records every start, so that it can tell lost segments from deleted ones.
        let own = self.replica.as_ref().map(|_| self.log.log_start_offset()).filter(|start| *start > 0);
        let (planned, moved) = (self.planned_start, own.or(self.log.moved_start()));
        let start = planned.map_or(moved, |planned| Some(planned.max(self.log.log_start_offset())));
        let rewind = self.replica.as_ref().and_then(|replica| replica.rewind()).unwrap_or(Rewind::UNLIMITED);
        PartitionCheckpoint {
            recovery_point: self.log.recovery_point().min(rewind.end_offset),
            log_start_offset: start.map(|start| start.min(rewind.log_start_offset)),
            cleaned_to: self.log.cleaning_checkpoint().map(|cleaned| cleaned.min(rewind.end_offset)),
        }
    }
}

impl Partition {
    /// What the checkpoint files are to say; of a partition that is offline, what they said.
    pub(crate) fn checkpoint(&self) -> PartitionCheckpoint {
        self.state.lock().checkpoint()
    }

    /// Takes note that the checkpoint files say this, durably. A follower's log start then moves to its leader's.
    pub(crate) fn checkpoint_written(&self, checkpoint: &PartitionCheckpoint) {
        let mut state = self.state.lock();
        state.log.recovery_point_written(checkpoint.recovery_point);
        state.trimming.checkpointed_start = checkpoint.log_start_offset;
        if let Some(start) = state.planned_start.min(checkpoint.log_start_offset).filter(|_| state.is_follower()) {
            state.log.advance_log_start(start);
            state.planned_start.take_if(|planned| *planned == start);
            if state.log.has_segments_below_start() || self.awaits_trimming(&state) {
                self.shared.maintenance.segment_closed();
            }
        }
    }

    /// Whether a closed segment lies behind the recovery point that is written down.
    pub(crate) fn has_closed_unwritten(&self) -> bool {
        self.state.lock().log.has_closed_unwritten()
    }

    /// Writes index entries, producers and leader epochs down when a start would have much to look at. The recovery
    /// point moves with the next sync. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn write_checkpoint(self: &Arc<Self>) -> Result<(), LogError> {
        let _upkeep = self.upkeep.read();
        let needs_recovery_point = |state: &State| {
            let delays_trimming = self.awaits_trimming(state) && state.log.recovery_point() < state.log.end().segment;
            delays_trimming || state.log.bytes_unchecked() >= UNCHECKED_BYTES
        };
        let unsaved = {
            let state = self.state.lock();
            let is_due = needs_recovery_point(&state) || state.log.waits_for_epochs();
            if state.closed.is_some() || !is_due {
                return Ok(());
            }
            state.log.unsaved_epochs()
        };
        if let Some(unsaved) = unsaved {
            let saved = unsaved.save(self.shared.disk());
            let mut state = self.state.lock();
            match saved {
                Ok(()) => state.log.epochs_saved(&unsaved),
                // The topic may just have been deleted.
                Err(_) if state.closed.is_some() => return Ok(()),
                Err(source) => return Err(LogError::Io { path: state.log.directory().to_owned(), source }),
            }
        }
        let mut state = self.state.lock();
        if state.closed.is_some() {
            return Ok(());
        }
        if needs_recovery_point(&state) {
            state.log.prepare_checkpoint()?;
        }
        if !state.log.awaits_sync() {
            return Ok(());
        }
        let schedule = state.sync.claim();
        drop(state);
        if schedule {
            self.schedule_sync();
        }
        Ok(())
    }

    /// Forgets producers that have been silent for `expiration_ms`, and removes files deleted long enough ago.
    pub(crate) fn expire(&self, now_ms: i64, expiration_ms: i64) {
        let _upkeep = self.upkeep.read();
        let due = {
            let mut state = self.state.lock();
            state.log.producers_mut().expire(now_ms, expiration_ms);
            state.log.age_appends();
            self.shared.memory.recharge(&mut state);
            state.log.take_due(now_ms)
        };
        // What cannot be removed now is tried again in the next round.
        let _ = self.remove(due);
    }

    /// Removes files deleted long enough ago. Blocks, without holding the partition.
    fn remove(&self, mut due: Due) -> io::Result<()> {
        if due.is_empty() {
            return Ok(());
        }
        let removed = due.remove(self.shared.disk());
        let mut state = self.state.lock();
        state.log.put_back(due);
        self.shared.memory.recharge(&mut state);
        removed
    }

    /// Queues a sync when `flush.ms` says that it is time.
    pub(crate) fn flush_when_due(self: &Arc<Self>, now_ms: i64) {
        let mut state = self.state.lock();
        let is_due =
            state.closed.is_none() && state.sync.has_unsynced_bytes() && state.is_sync_due(&self.shared.dirty, now_ms);
        if !is_due || !state.sync.claim() {
            return;
        }
        drop(state);
        self.schedule_sync();
    }

    /// The offsets that retention would delete now, if a reader needs those from `held_from` on. A follower has none.
    /// Blocks.
    pub(crate) fn expiring(&self, held_from: i64, now_ms: i64) -> Range<i64> {
        let expired = self.expired(held_from, now_ms);
        expired.start..self.start_after_expiry(expired)
    }

    /// As [`Partition::expiring`], but with the hidden batches at the end on which a consumer may rest.
    pub(crate) fn expired(&self, held_from: i64, now_ms: i64) -> Range<i64> {
        let state = self.state.lock();
        let start = state.log.log_start_offset();
        if state.closed.is_some() || state.is_follower() {
            return start..start;
        }
        start..state.log.segments().retained_from(state.log.config(), state.high_watermark.offset, held_from, now_ms)
    }

    /// The size of the batches from the start of `offsets` to the end of its last segment; 0 if they cannot be read. Blocks.
    pub(crate) fn bytes_in(&self, offsets: Range<i64>) -> u64 {
        self.state.lock().log.bytes_in(offsets).unwrap_or(0)
    }

    /// Moves the log's start to the end of [`Partition::expiring`]; whether segments are to go. The caller writes the new
    /// start down durably before [`Partition::remove_segments`].
    pub(crate) fn apply_retention(&self, start: i64) -> bool {
        let mut state = self.state.lock();
        if state.closed.is_some() {
            return false;
        }
        if start > state.log.log_start_offset() {
            self.note_cut(&mut state);
            state.log.advance_log_start(start);
            state.announce(true);
        }
        state.log.has_segments_below_start()
    }

    /// Deletes the segments below the log's start, the active one included, and files deleted long enough ago.
    /// Blocks, and holds the partition
    /// for some renames at a time.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn remove_segments(self: &Arc<Self>, now_ms: i64) -> Result<usize, LogError> {
        let upkeep = self.upkeep.read();
        // The closed segments go even if the roll fails, and make room for the next attempt.
        let rolled = self.roll_if(now_ms, Log::is_active_below_start);
        let removed = self.remove_closed_segments(now_ms)?;
        drop(upkeep);
        rolled.and_then(|()| self.trim_first_segment(now_ms)).map(|()| removed)
    }

    /// Whether [`Partition::remove_segments`] has something to do.
    pub(crate) fn has_segments_below_start(&self) -> bool {
        let state = self.state.lock();
        state.closed.is_none() && (state.log.has_segments_below_start() || self.awaits_trimming(&state))
    }

    /// Frees what a nearly full disk cannot wait for: removes deleted segments' files, unless `file.delete.delay.ms` was
    /// changed, and rolls a compacted log so that its active segment can be compacted. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn free_space(self: &Arc<Self>, now_ms: i64) -> Result<(), LogError> {
        let _upkeep = self.upkeep.read();
        let due = {
            let mut state = self.state.lock();
            let is_default = state.log.config().file_delete_delay_ms == LogConfig::default().file_delete_delay_ms;
            state.log.take_due(if is_default { i64::MAX } else { now_ms })
        };
        // What cannot be removed now is tried again in the next round.
        let _ = self.remove(due);
        self.roll_if(now_ms, |log| log.config().compact && log.end().position >= COMPACTED_ROLL_BYTES)
    }

    /// Rolls the active segment if `is_due`, and syncs the roll unless a sync thread is about to. Blocks.
    pub(super) fn roll_if(self: &Arc<Self>, now_ms: i64, is_due: impl FnOnce(&Log) -> bool) -> Result<(), LogError> {
        let mut state = self.state.lock();
        if state.closed.is_some() || !is_due(&state.log) {
            return Ok(());
        }
        state.log.roll(now_ms)?;
        self.room.store(0, Ordering::Relaxed);
        if !state.sync.claim() {
            return Ok(());
        }
        drop(state);
        // Syncing here keeps the open files bounded when thousands of partitions expire at once.
        if Arc::clone(self).run() {
            self.schedule_sync();
        }
        Ok(())
    }

    fn remove_closed_segments(&self, now_ms: i64) -> Result<usize, LogError> {
        let mut removed = 0;
        let (directory, removals) = loop {
            let mut state = self.state.lock();
            if state.closed.is_some() {
                return Ok(removed);
            }
            let may_remove = state.log.has_segments_below_start() && self.shared.may_remove_segments();
            let taken = if may_remove { state.log.take_out_segments_below_start(now_ms)? } else { 0 };
            match taken {
                0 => break (state.log.directory().to_owned(), state.log.removals()),
                some => removed += some,
            }
        };
        let failed = |source| LogError::Io { path: directory.clone(), source };
        if removed > 0 {
            let synced = self.shared.disk().sync_directory(&directory);
            let mut state = self.state.lock();
            match synced {
                Ok(()) => state.log.removals_are_durable(removals),
                // The topic may just have been deleted.
                Err(_) if state.closed.is_some() => return Ok(removed),
                Err(source) => return Err(failed(source)),
            }
        }
        let due = self.state.lock().log.take_due(now_ms);
        self.remove(due).map_err(failed)?;
        Ok(removed)
    }

    /// Plans to have the log start at `offset`, −1 for the high watermark; answers where it will start. From now on
    /// [`Partition::checkpoint`] says so. Readers see it with [`Partition::end_plan`], once that is durable.
    ///
    /// # Errors
    /// [`LogError::OffsetOutOfRange`] beyond the high watermark, [`LogError::Offline`], [`LogError::Deleted`].
    pub(crate) fn plan_start(&self, offset: i64) -> Result<i64, LogError> {
        let mut state = self.state.lock();
        match &state.closed {
            Some(AppendError::Deleted) => return Err(LogError::Deleted),
            Some(reason) => return Err(LogError::Offline(reason.to_string())),
            None => {}
        }
        let high_watermark = state.high_watermark.offset;
        let offset = if offset == -1 { high_watermark } else { offset };
        if !(0..=high_watermark).contains(&offset) {
            let log_start_offset = state.log.log_start_offset();
            return Err(LogError::OffsetOutOfRange { offset, log_start_offset, next_offset: high_watermark });
        }
        let held = state.log.log_start_offset();
        let planned = offset.max(state.planned_start.unwrap_or(held));
        if planned > held {
            state.planned_start = Some(planned);
        }
        Ok(planned.max(held))
    }

    /// Ends what [`Partition::plan_start`] planned: the log starts there if that was written down durably, and else where
    /// it did.
    pub(crate) fn end_plan(&self, is_durable: bool) {
        let mut state = self.state.lock();
        if let Some(planned) = state.planned_start.take().filter(|_| is_durable) {
            self.note_cut(&mut state);
            state.log.advance_log_start(planned);
            state.announce(true);
        }
    }

    /// Runs `work` on the segment that holds `offset`, without holding the partition; `None` if there is none, or the
    /// partition is closed. Blocks.
    pub(crate) fn with_segment<T>(&self, offset: i64, work: impl Fn(&OpenSegment<'_>) -> T) -> Option<T> {
        let _upkeep = self.upkeep.read();
        let open_state = || Some(self.state.lock()).filter(|state| state.closed.is_none());
        for _ in 0..SEGMENT_ATTEMPTS_MAX {
            let snapshot = open_state()?.log.segment_snapshot(offset)?;
            let is_current = || open_state().is_some_and(|state| snapshot.is_current(&state.log));
            let segment = snapshot.open();
            if let Some(result) = is_current().then(|| work(&segment)).filter(|_| is_current()) {
                return Some(result);
            }
        }
        None
    }

    /// Sets other settings, which hold from the next append on.
    pub(crate) fn configure(&self, config: Arc<LogConfig>) {
        self.state.lock().log.configure(config);
    }
}
