//! Chooses the records of one page, by merging the partitions in the order of time. It keeps only their offsets.
//!
//! Invariant: each partition's part of the page is a run of its next matches, without a gap. The cursor after a page
//! therefore loses and repeats nothing, whatever the timestamps are and wherever the page ends.

use std::ops::{ControlFlow, Range};

use super::cursor::Cursor;
use super::lane::{Entry, Lane, WINDOW_MAX};
use super::pass::{Effort, Pass, Sighting};

/// A page ends after this effort, unless its cursor would still be the one that it began with.
const EFFORT_MAX: Effort = Effort { records: 100_000, bytes: 64 << 20 };
/// The matches that all lanes together may queue.
const QUEUED_MAX: usize = 4_000;
/// The fewest offsets that a lane's first window is meant to list.
const FIRST_WINDOW_MIN: usize = 32;

#[derive(Debug)]
pub(super) struct Merge {
    /// Sorted by partition.
    lanes: Vec<Lane>,
    page: Vec<Entry>,
    limit: usize,
    effort: Effort,
    has_progressed: bool,
}

impl Merge {
    /// `limit` is at least 1.
    pub(super) fn new(mut lanes: Vec<Lane>, limit: usize) -> Self {
        lanes.sort_unstable_by_key(Lane::partition);
        Self { lanes, page: Vec::new(), limit, effort: Effort::default(), has_progressed: false }
    }

    pub(super) fn page(&self) -> &[Entry] {
        &self.page
    }

    pub(super) fn lanes(&self) -> &[Lane] {
        &self.lanes
    }

    /// Whether the next page would begin with another cursor than this one did.
    pub(super) fn has_progressed(&self) -> bool {
        self.has_progressed
    }

    /// Leaves the entries after the first `length` to the next page.
    pub(super) fn truncate(&mut self, length: usize) {
        for entry in self.page.split_off(length).into_iter().rev() {
            if let Some(lane) = self.lane(entry.partition) {
                lane.put_back(entry);
            }
        }
    }

    /// The cursor of the next page; `None` at the end.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        let places = self.lanes.iter().map(|lane| (lane.partition(), lane.place()));
        (!self.lanes.iter().all(Lane::is_finished)).then(|| places.collect())
    }

    /// The time up to which all partitions have been searched, if it is known.
    pub(super) fn reached_time(&self) -> Option<i64> {
        self.lanes.iter().filter(|lane| !lane.is_finished()).min_by_key(|lane| lane.rank())?.place().time
    }

    fn lane(&mut self, partition: i32) -> Option<&mut Lane> {
        let index = self.lanes.binary_search_by_key(&partition, Lane::partition).ok()?;
        self.lanes.get_mut(index)
    }

    /// Moves matches to the page until it is full, or until the lane that is next must be read.
    fn fill_page(&mut self) {
        while self.page.len() < self.limit {
            let next = self.lanes.iter_mut().filter(|lane| !lane.is_finished()).min_by_key(|lane| lane.rank());
            let Some(entry) = next.and_then(Lane::pop) else { return };
            self.page.push(entry);
        }
    }

    fn is_spent(&self) -> bool {
        self.has_progressed && self.effort.exceeds(EFFORT_MAX)
    }

    /// The offsets of a first window: its share of the page and as many for its lead-in, unless the records are large.
    fn first_span(&self) -> i64 {
        let share = (self.limit / self.lanes.len().max(1) + 1).max(FIRST_WINDOW_MIN);
        let record_bytes = self.effort.bytes / self.effort.records.max(1);
        (2 * share).min(WINDOW_MAX.bytes / 2 / record_bytes.max(1)) as i64
    }
}

impl Pass for Merge {
    fn wanted(&mut self) -> Vec<(i32, Range<i64>)> {
        self.fill_page();
        if self.page.len() == self.limit || self.is_spent() {
            return Vec::new();
        }
        let first_span = self.first_span();
        let mut lanes: Vec<_> = self.lanes.iter_mut().collect();
        lanes.sort_unstable_by_key(|lane| lane.rank());
        lanes.into_iter().filter_map(|lane| Some((lane.partition(), lane.wanted(first_span)?))).collect()
    }

    fn visit(&mut self, partition: i32, sighting: Sighting, _: impl FnOnce() -> String) -> ControlFlow<()> {
        self.effort.add(&sighting);
        let capacity = (QUEUED_MAX / self.lanes.len().max(1)).clamp(1, self.limit + 1);
        let Some(lane) = self.lane(partition) else { return ControlFlow::Break(()) };
        let flow = lane.visit(&sighting, capacity);
        self.has_progressed |= lane.has_progressed();
        if self.is_spent() { ControlFlow::Break(()) } else { flow }
    }

    fn reach(&mut self, partition: i32, offset: i64) {
        let Some(lane) = self.lane(partition) else { return };
        lane.reach(offset);
        self.has_progressed |= lane.has_progressed();
    }
}
