//! A partition's part in a backup's consistent cut.
//!
//! A cut begins when its number is stored in [`Cuts`]. Every change of a log's start or end first reads that number under the
//! partition's lock, and notes the log's range if the number is new. A change that depends on another begins after it, and so
//! reads the same number or a later one: a cut never has an effect without its cause.
//!
//! While a cut is held, no segment is removed and no swap begins. A swap that began earlier was planned from records that
//! are all in the cut, so the cut waits for its result.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{AppendError, Partition, PartitionShared, State};
use crate::storage::log::{Log, LogRange};

const NONE: u64 = 0;

/// The broker's cuts, of which at most one is held.
#[derive(Default)]
pub(crate) struct Cuts {
    begun: AtomicU64,
    held: AtomicU64,
}

impl Cuts {
    /// Fixes the instant of a cut, which replaces any earlier one, and returns its number. Calls must not overlap.
    pub(crate) fn begin(&self) -> u64 {
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        self.held.store(number, Ordering::SeqCst);
        number
    }

    pub(crate) fn latest(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    pub(crate) fn held(&self) -> Option<u64> {
        Some(self.held.load(Ordering::SeqCst)).filter(|number| *number != NONE)
    }
}

impl PartitionShared {
    /// Releases a cut if it is held, and has maintenance remove the segments that waited for it.
    pub(crate) fn release_cut(&self, number: u64) {
        if self.cuts.held.compare_exchange(number, NONE, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
            self.maintenance.segment_closed();
        }
    }

    /// Whether the caller may remove or replace segments of the partition that it has locked. On a nearly full disk, this
    /// abandons a cut that is in the way.
    pub(super) fn may_remove_segments(&self) -> bool {
        if let Some(number) = self.cuts.held().filter(|_| self.space.was_low()) {
            self.release_cut(number);
        }
        self.cuts.held().is_none()
    }
}

impl Partition {
    /// Must precede each change of a leader's log start or end, under the same lock. Returns the log's range in the held cut.
    pub(super) fn note_cut(&self, state: &mut State) -> Option<LogRange> {
        let number = self.shared.cuts.held()?;
        if state.cut.is_none_or(|(noted, _)| noted != number) {
            state.cut = Some((number, state.log.range()));
        }
        state.cut.map(|(_, range)| range)
    }

    /// Calls `list` with the log's range in the held cut, unless that is not durable yet or a swap is unfinished. The caller
    /// must check afterwards that its own cut is still held.
    ///
    /// # Errors
    /// The partition is offline, or was deleted before the range was ready.
    pub(crate) fn list_cut<T>(&self, list: impl FnOnce(&Log, LogRange) -> T) -> Result<Option<T>, AppendError> {
        let mut state = self.state.lock();
        let range = self.note_cut(&mut state);
        let is_ready =
            |range: &LogRange| range.end.offset <= state.durable_range().end.offset && !state.log.is_swapping();
        match (range.filter(is_ready), &state.closed) {
            (Some(range), None | Some(AppendError::Deleted)) => Ok(Some(list(&state.log, range))),
            (_, Some(reason)) => Err(reason.clone()),
            (None, None) => Ok(None),
        }
    }

    /// Calls `list` with the range that is both synced and committed.
    ///
    /// # Errors
    /// The partition is offline or deleted.
    pub(crate) fn list_durable<T>(&self, list: impl FnOnce(&Log, LogRange) -> T) -> Result<T, AppendError> {
        let state = self.state.lock();
        state.closed.clone().map_or_else(|| Ok(list(&state.log, state.durable_range())), Err)
    }
}

impl State {
    fn durable_range(&self) -> LogRange {
        let end = std::cmp::min_by_key(self.high_watermark, self.sync.durable(), |position| position.offset);
        // With `log.durability=async`, unsynced records may have been deleted already.
        LogRange { start: self.log.log_start_offset().min(end.offset), end }
    }
}
