//! The interface between a search's decisions, which are pure, and the reader that fetches the records for them.

use std::ops::{ControlFlow, Range};

/// A record that was read, or a run of offsets that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sighting {
    pub(super) offsets: Range<i64>,
    pub(super) timestamp: i64,
    pub(super) bytes: usize,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Match,
    Mismatch,
    /// The offsets are in a batch that does not fit into the request's memory.
    TooLarge,
}

/// One reading of some ranges of a topic.
pub(super) trait Pass {
    /// The offsets to read next, with the most urgent partition first. The pass has ended if there are none.
    fn wanted(&mut self) -> Vec<(i32, Range<i64>)>;

    /// Takes a partition's next record in the wanted range. `render` returns its JSON. After a break, the pass gets
    /// nothing more of this partition until `wanted` has been called again.
    fn visit(&mut self, partition: i32, sighting: Sighting, render: impl FnOnce() -> String) -> ControlFlow<()>;

    /// Notes that the wanted range has no further record before `offset`.
    fn reach(&mut self, partition: i32, offset: i64);
}

/// The amount that a pass has read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Effort {
    pub(super) records: usize,
    pub(super) bytes: usize,
}

impl Effort {
    pub(super) fn add(&mut self, sighting: &Sighting) {
        self.records += 1;
        self.bytes += sighting.bytes;
    }

    pub(super) fn exceeds(self, limit: Self) -> bool {
        self.records > limit.records || self.bytes > limit.bytes
    }

    /// The effort of reading `factor` times as much.
    pub(super) fn times(self, factor: usize) -> Self {
        Self { records: self.records.saturating_mul(factor), bytes: self.bytes.saturating_mul(factor) }
    }
}
