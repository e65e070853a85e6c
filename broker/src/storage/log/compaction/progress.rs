//! How far a log has been compacted, and what compaction needs to stay in place.

use std::ops::{Range, RangeInclusive};

/// The state of compaction between and during its rounds.
///
/// Invariant: while batches that were kept whole are in the log, the checkpoint does not pass the first tombstone that
/// is held for them, so a restart holds it too.
#[derive(Debug, Default)]
pub(crate) struct CompactionProgress {
    /// Everything below this offset was compacted; `None` if the log has never been.
    cleaned_to: Option<i64>,
    /// Tombstones from its start on are kept until the log's start has passed its end.
    tombstone_hold: Option<Range<i64>>,
    /// The base offsets of the segments that a compacted one is about to replace.
    swapping: Option<RangeInclusive<i64>>,
}

impl CompactionProgress {
    pub(crate) fn cleaned_to(&self) -> Option<i64> {
        self.cleaned_to
    }

    pub(crate) fn set_cleaned_to(&mut self, offset: Option<i64>) {
        self.cleaned_to = offset;
    }

    /// The offset from which a restart continues.
    pub(crate) fn checkpoint(&self, log_start_offset: i64) -> Option<i64> {
        self.tombstones_held_from(log_start_offset).or(self.cleaned_to)
    }

    /// Extends the hold on tombstones to cover `hold`.
    pub(crate) fn hold_tombstones(&mut self, hold: Range<i64>, log_start_offset: i64) {
        let from = self.tombstones_held_from(log_start_offset).unwrap_or(hold.start);
        let until = self.tombstone_hold.as_ref().map_or(hold.end, |earlier| earlier.end.max(hold.end));
        self.tombstone_hold = Some(from..until);
    }

    /// The offset from which no tombstone may be removed.
    pub(crate) fn tombstones_held_from(&self, log_start_offset: i64) -> Option<i64> {
        self.tombstone_hold.as_ref().filter(|hold| hold.end > log_start_offset).map(|hold| hold.start)
    }

    /// Protects the segments with these base offsets from deletion; `None` ends the protection.
    pub(crate) fn set_swapping(&mut self, bases: Option<RangeInclusive<i64>>) {
        self.swapping = bases;
    }

    pub(crate) fn is_swapping(&self, base: i64) -> bool {
        self.swapping.as_ref().is_some_and(|bases| bases.contains(&base))
    }
}
