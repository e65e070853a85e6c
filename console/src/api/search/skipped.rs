//! Counts the matches that are left after a page, which the live tail skips.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use super::lane::Lane;
use super::pass::{Effort, Kind, Pass, Sighting};

/// The tail polls every second, so counting must stay cheap on a busy topic.
const EFFORT_MAX: Effort = Effort { records: 20_000, bytes: 16 << 20 };

#[derive(Debug)]
pub(super) struct Skipped {
    unread: BTreeMap<i32, Range<i64>>,
    matches: i64,
    too_large: i64,
    effort: Effort,
}

impl Skipped {
    pub(super) fn after(lanes: &[Lane]) -> Self {
        let unread = lanes.iter().map(|lane| (lane.partition(), lane.unread())).collect();
        let mut skipped = Self { unread, matches: 0, too_large: 0, effort: Effort::default() };
        for entry in lanes.iter().flat_map(Lane::queued) {
            skipped.count(&entry.offsets, if entry.is_too_large { Kind::TooLarge } else { Kind::Match });
        }
        skipped
    }

    /// The number of matches that were counted.
    pub(super) fn at_least(&self) -> i64 {
        self.matches
    }

    /// That number, if every offset that was not read is a match too. Some may be markers or other records.
    pub(super) fn at_most(&self) -> i64 {
        let unread = self.unread.values().map(|offsets| (offsets.end - offsets.start).max(0));
        unread.fold(self.matches + self.too_large, i64::saturating_add)
    }

    fn count(&mut self, offsets: &Range<i64>, kind: Kind) {
        match kind {
            Kind::Match => self.matches += 1,
            Kind::TooLarge => self.too_large += offsets.end - offsets.start,
            Kind::Mismatch => {}
        }
    }
}

impl Pass for Skipped {
    fn wanted(&mut self) -> Vec<(i32, Range<i64>)> {
        if self.effort.exceeds(EFFORT_MAX) {
            return Vec::new();
        }
        let unread = self.unread.iter().filter(|(_, offsets)| !offsets.is_empty());
        unread.map(|(partition, offsets)| (*partition, offsets.clone())).collect()
    }

    fn visit(&mut self, partition: i32, sighting: Sighting, _: impl FnOnce() -> String) -> ControlFlow<()> {
        self.effort.add(&sighting);
        self.count(&sighting.offsets, sighting.kind);
        self.reach(partition, sighting.offsets.end);
        if self.effort.exceeds(EFFORT_MAX) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn reach(&mut self, partition: i32, offset: i64) {
        if let Some(offsets) = self.unread.get_mut(&partition) {
            offsets.start = offsets.start.max(offset);
        }
    }
}
