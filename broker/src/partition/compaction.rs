//! Compaction of a partition, run by the maintenance thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::MutexGuard;

use super::{NO_HOLD, Partition, State};
use crate::config::MemoryBudget;
use crate::storage::log::compaction::CompactionError;
use crate::storage::log::compaction::plan::Cleanable;
use crate::storage::log::{CleanedGroup, LogError};

/// How long a round waits for the journal's checkpoint before it leaves the log to the next round.
const JOURNAL_RESET_WAIT: Duration = Duration::from_secs(5);
/// The interval at which a swap checks whether a backup has released its cut.
const CUT_POLL: Duration = Duration::from_millis(10);

/// The offsets from which compaction keeps what a reader has not seen.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompactionHold {
    pub(crate) records_from: i64,
    pub(crate) tombstones_from: i64,
}

impl CompactionHold {
    pub(crate) const NONE: Self = Self { records_from: NO_HOLD, tombstones_from: NO_HOLD };
}

impl Partition {
    /// The offset below which a follower's leader has compacted; `None` if this is not a follower.
    pub(crate) fn leaders_cleaned_offset(&self) -> Option<i64> {
        let state = self.state.lock();
        state.replica.as_ref().filter(|_| state.is_follower()).map(|replica| replica.leaders_cleaned_offset)
    }

    /// What can be compacted now below `held_from`, where it is time to.
    pub(crate) fn cleanable(&self, held_from: i64, now_ms: i64) -> Option<Cleanable> {
        let state = self.state.lock();
        if state.closed.is_some() {
            return None;
        }
        state.log.cleanable(state.cleanable_below().min(held_from), now_ms)
    }

    /// Is told before the checkpoint files are written that [`Partition::compact`] needs.
    pub(crate) fn expect_compaction(&self) {
        self.state.lock().log.expect_cleaning();
    }

    /// Compacts what is due, with a key map of at most `dedupe_buffer_bytes`; whether anything was done. Blocks, but
    /// holds the partition for some renames only.
    ///
    /// # Errors
    /// [`CompactionError`]; the log is whole all the same. [`CompactionError::Stopped`] also when retention was quicker:
    /// the next round does without what it deleted.
    pub(crate) fn compact(
        &self,
        dedupe_buffer_bytes: usize,
        hold: CompactionHold,
        now_ms: i64,
        stopping: &AtomicBool,
    ) -> Result<bool, CompactionError> {
        let _upkeep = self.upkeep.read();
        let round = {
            let state = self.state.lock();
            if state.closed.is_some() {
                return Ok(false);
            }
            state.log.begin_round(state.cleanable_below().min(hold.records_from), now_ms)
        };
        let Some(round) = round else { return Ok(false) };
        if !self.await_journal_reset(JOURNAL_RESET_WAIT) {
            let source = std::io::Error::other("the journal still has entries for this log. Check the disk");
            return Err(CompactionError::Write { source });
        }
        let round = round.within(&self.shared.decompression).keeping_tombstones_from(hold.tombstones_from);
        self.raise_cleaned_offset(round.bound()).map_err(|source| CompactionError::Write { source })?;
        // A follower that has connected meanwhile, or a truncation, ends the round.
        let is_allowed = || self.compacted().is_ok_and(|state| state.cleanable_below() >= round.bound());
        let may_go_on = || !stopping.load(Ordering::Relaxed) && is_allowed();
        let mut swap_in = |group: &CleanedGroup| {
            while is_allowed() {
                let state = self.compacted()?;
                if self.shared.may_remove_segments() {
                    return self.swap_in(state, group, now_ms);
                }
                drop(state);
                if stopping.load(Ordering::Relaxed) {
                    break;
                }
                // Giving up instead would starve a round that takes longer than the interval between backups.
                std::thread::sleep(CUT_POLL);
            }
            Ok(false)
        };
        let (end, statistics) = round.run(dedupe_buffer_bytes, &may_go_on, &mut swap_in)?;
        let mut state = self.state.lock();
        if let Some(until) = statistics.kept_whole_until {
            state.log.hold_tombstones(&round, until);
        }
        state.log.cleaned_to(end);
        drop(state);
        if let Some(until) = statistics.kept_whole_until {
            tracing::warn!(
                topic = %self.topic, partition = self.index, last_offset = until - 1,
                "compaction skipped batches that exceed its memory or decompress to more than 128 MiB, and keeps \
                 later tombstones so that deleted keys stay deleted. Raise {} and restart, or delete the records up \
                 to this offset",
                MemoryBudget::KEY
            );
        }
        tracing::info!(
            topic = %self.topic, partition = self.index, cleaned_to = end, bytes_before = statistics.bytes_read,
            bytes_after = statistics.bytes_written, records_removed = statistics.records_removed, "compacted"
        );
        Ok(true)
    }

    /// Records durably that a replica may lack records below `offset`, for the followers that connect later. Blocks.
    fn raise_cleaned_offset(&self, offset: i64) -> std::io::Result<()> {
        let mut state = self.state.lock();
        if state.replica.is_none() || state.closed.is_some() {
            return Ok(());
        }
        let unsaved = state.log.unsaved_cleaned_offset(offset);
        // A follower's appends write the same file.
        if state.is_follower() {
            unsaved.save()?
        } else {
            MutexGuard::unlocked(&mut state, || unsaved.save())?
        }
        state.log.cleaned_offset_saved(&unsaved);
        state.announce(true);
        Ok(())
    }

    /// Puts a cleaned group in its place; the partition is not held while names are synced. Blocks.
    fn swap_in(
        &self,
        mut state: MutexGuard<'_, State>,
        group: &CleanedGroup,
        now_ms: i64,
    ) -> Result<bool, CompactionError> {
        let failed = |source| CompactionError::Write { source };
        let failed_log = |error: LogError| failed(std::io::Error::other(error));
        if !state.log.begin_swap(group) {
            return Ok(false);
        }
        drop(state);
        let finish = || {
            group.note_down().or_else(|error| self.compacted().and(Err(failed(error))))?;
            self.compacted()?.log.finish_swap(group, now_ms).map_err(failed_log)?;
            group.strike_out().or_else(|error| self.compacted().and(Err(failed(error))))
        };
        let finished = finish();
        if matches!(finished, Err(CompactionError::Write { .. })) {
            self.go_offline("compaction replaced only some of the segments. Restart the broker to complete it");
        }
        finished.map(|()| true)
    }

    /// The state of a partition that is still there.
    fn compacted(&self) -> Result<MutexGuard<'_, State>, CompactionError> {
        let state = self.state.lock();
        if state.closed.is_some() { Err(CompactionError::Stopped) } else { Ok(state) }
    }
}
