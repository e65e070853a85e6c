//! Retention in the committed view.
//!
//! A consumer that has read everything rests on the marker after the last record. If retention deleted that marker, the
//! consumer's offset would be out of range, and a reset to `latest` would skip new records. So the log start moves only to
//! the end of the last expired record, and the segment is then replaced by a copy of its remaining batches.

use std::ops::Range;
use std::sync::Arc;

use super::{Partition, State};
use crate::storage::disk::FileKind;
use crate::storage::log::{LogError, ReadFrom, TRIMMED_BYTES_MAX};

impl Partition {
    /// The new log start, given the whole segments that have `expired`. Blocks.
    pub(super) fn start_after_expiry(&self, expired: Range<i64>) -> i64 {
        if expired.is_empty() || !self.has_view() || expired.end > self.offsets().last_stable_offset {
            return expired.end;
        }
        // An unreadable segment must not fill the disk.
        let Ok(end) = self.end_within(expired.clone(), ReadFrom::Disk) else { return expired.end };
        let resting = end.unwrap_or(expired.start);
        let mut state = self.state.lock();
        state.log.note_expired(expired.end);
        let is_small = state.log.bytes_in(resting..expired.end).is_ok_and(|bytes| bytes <= TRIMMED_BYTES_MAX);
        let needs_space = state.trimming.has_failed && self.shared.space.was_low();
        if is_small && !needs_space { resting } else { expired.end }
    }

    /// Whether the first segment has deleted records, and is not going to be deleted as a whole.
    pub(super) fn awaits_trimming(&self, state: &State) -> bool {
        !self.internal && state.log.has_deleted_prefix()
    }

    /// Frees the deleted records of the first segment, if little of it remains. Blocks.
    pub(super) fn trim_first_segment(self: &Arc<Self>, now_ms: i64) -> Result<(), LogError> {
        if !self.awaits_trimming(&self.state.lock()) {
            return Ok(());
        }
        // If compaction or verification is reading the log, the next retention check tries again.
        let Some(_upkeep) = self.upkeep.try_write() else { return Ok(()) };
        let trimmed = self
            .roll_if(now_ms, |log| log.has_deleted_prefix() && log.segments().len() == 1)
            .and_then(|()| self.replace_first_segment(now_ms));
        let mut state = self.state.lock();
        state.trimming.has_failed = trimmed.is_err();
        // The topic may just have been deleted.
        if state.closed.is_some() { Ok(()) } else { trimmed }
    }

    fn replace_first_segment(&self, now_ms: i64) -> Result<(), LogError> {
        let state = self.state.lock();
        let durable_end = state.high_watermark.offset.min(state.sync.durable().offset);
        let plan = state.log.plan_trim(state.trimming.checkpointed_start, durable_end);
        let Some(plan) = plan.filter(|_| self.shared.may_remove_segments()) else { return Ok(()) };
        drop(state);
        let Some(copy) = plan.copy(now_ms)? else { return Ok(()) };
        let replace = || {
            // The indexes come first: without its transaction index, a segment's aborted records would count as committed.
            for kinds in
                [&[FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex][..], &[FileKind::Log]]
            {
                // The lock ensures that the directory does not belong to a new topic of the same name.
                let state = self.state.lock();
                if state.closed.is_some() {
                    return Ok(());
                }
                copy.rename(kinds)?;
                drop(state);
                copy.sync_directory()?;
            }
            let mut state = self.state.lock();
            if state.closed.is_some() {
                return Ok(());
            }
            if self.shared.may_remove_segments() {
                state.log.finish_trim(&copy, now_ms)?
            } else {
                copy.remove()?
            }
            let removals = state.log.removals();
            drop(state);
            copy.sync_directory()?;
            self.state.lock().log.removals_are_durable(removals);
            Ok(())
        };
        replace().map_err(|source| {
            if !self.is_deleted() {
                self.go_offline("an expired segment was only partly replaced. Restart the broker to complete it");
            }
            self.state.lock().log.failed(source)
        })
    }
}

/// The state that a partition keeps between attempts.
#[derive(Default)]
pub(super) struct Trimming {
    /// The log start in the checkpoint file.
    pub(super) checkpointed_start: Option<i64>,
    /// Whether the last attempt failed. On a full disk, freeing the space then takes precedence over the marker.
    has_failed: bool,
}
