//! Reads the records that were chosen for a page, and ends the page where their JSON would exceed its memory.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use super::lane::Entry;
use super::pass::{Kind, Pass, Sighting};

/// The result for one entry of the page.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Row {
    Json(Box<str>),
    TooLarge,
    /// The record was deleted or compacted after it had been chosen.
    Gone,
}

#[derive(Debug)]
pub(super) struct Rendering {
    rows: Vec<Row>,
    /// The index in `rows` of each partition and offset that has not been read yet.
    pending: BTreeMap<(i32, i64), usize>,
    bytes: usize,
    bytes_max: usize,
}

impl Rendering {
    pub(super) fn new(page: &[Entry], bytes_max: usize) -> Self {
        let rows = page.iter().map(|entry| if entry.is_too_large { Row::TooLarge } else { Row::Gone }).collect();
        let matches = page.iter().enumerate().filter(|(_, entry)| !entry.is_too_large);
        let pending = matches.map(|(index, entry)| ((entry.partition, entry.offsets.start), index)).collect();
        Self { rows, pending, bytes: 0, bytes_max }
    }

    /// The rows of the page's first entries, up to one that was not read in time or does not fit.
    pub(super) fn into_rows(mut self) -> Vec<Row> {
        self.rows.truncate(self.pending.into_values().min().unwrap_or(usize::MAX));
        self.rows
    }

    fn pending_range(&self, partition: i32) -> Option<Range<i64>> {
        let mut offsets = self.pending.range((partition, 0)..=(partition, i64::MAX)).map(|((_, offset), _)| *offset);
        let first = offsets.next()?;
        Some(first..offsets.next_back().unwrap_or(first) + 1)
    }

    /// Removes the pending entries with these offsets, and returns their indexes.
    fn take_pending(&mut self, partition: i32, offsets: Range<i64>) -> Vec<usize> {
        let keys = (partition, offsets.start)..(partition, offsets.end);
        self.pending.extract_if(keys, |_, _| true).map(|(_, index)| index).collect()
    }

    fn add(&mut self, index: usize, json: String) {
        self.bytes += json.len();
        self.rows[index] = Row::Json(json.into());
        while self.bytes > self.bytes_max && self.rows.len() > 1 {
            if let Some(Row::Json(json)) = self.rows.pop() {
                self.bytes -= json.len();
            }
        }
        self.pending.retain(|_, index| *index < self.rows.len());
    }
}

impl Pass for Rendering {
    fn wanted(&mut self) -> Vec<(i32, Range<i64>)> {
        let mut first_rows = BTreeMap::new();
        for ((partition, _), index) in &self.pending {
            let first = first_rows.entry(*partition).or_insert(*index);
            *first = (*first).min(*index);
        }
        let mut partitions: Vec<_> = first_rows.keys().copied().collect();
        partitions.sort_unstable_by_key(|partition| first_rows[partition]);
        partitions.into_iter().filter_map(|partition| Some((partition, self.pending_range(partition)?))).collect()
    }

    fn visit(&mut self, partition: i32, sighting: Sighting, render: impl FnOnce() -> String) -> ControlFlow<()> {
        let indexes = self.take_pending(partition, sighting.offsets.clone());
        if sighting.kind == Kind::TooLarge {
            indexes.into_iter().for_each(|index| self.rows[index] = Row::TooLarge);
        } else if let Some(index) = indexes.first() {
            self.add(*index, render());
        }
        self.reach(partition, sighting.offsets.end);
        if self.pending_range(partition).is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn reach(&mut self, partition: i32, offset: i64) {
        self.take_pending(partition, 0..offset);
    }
}
