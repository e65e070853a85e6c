//! The ordered segments of a log, and everything that can be read from them.
//!
//! Invariants: base offsets ascend; only the last segment is appended to; the start and end offsets never decrease; the
//! generation changes whenever a segment's file name comes to mean other bytes.

pub(super) mod aborted;
pub(super) mod read;
mod retention;
pub(super) mod timestamps;

use std::ops::{Deref, Range};

use super::LogPosition;
use super::files::LogFiles;
use super::segment::Segment;

/// The segments of one log. It dereferences to a slice, oldest first, which is empty until the first append.
pub(crate) struct Segments {
    files: LogFiles,
    segments: Vec<Segment>,
    log_start_offset: i64,
    next_offset: i64,
    generation: u64,
    /// No abort marker is at or after this offset, so a read from there on needs no transaction index.
    aborts_end: i64,
}

impl Segments {
    pub(super) fn new(files: LogFiles, segments: Vec<Segment>, log_start_offset: i64, next_offset: i64) -> Self {
        Self { files, segments, log_start_offset, next_offset, generation: 0, aborts_end: next_offset }
    }

    pub(super) fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    pub(super) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// The position of the next append.
    pub(super) fn end(&self) -> LogPosition {
        let (segment, position) = self.last().map_or((self.next_offset, 0), |active| (active.base_offset, active.size));
        LogPosition { offset: self.next_offset, segment, position }
    }

    /// The bytes of all segments.
    pub(super) fn size(&self) -> u64 {
        self.iter().map(|segment| segment.size).sum()
    }

    /// The index of the segment that may hold `offset`: the last one that begins at or before it.
    pub(super) fn index_of(&self, offset: i64) -> usize {
        self.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    /// Whether a segment begins at `offset`.
    pub(super) fn has_base(&self, offset: i64) -> bool {
        self.binary_search_by_key(&offset, |segment| segment.base_offset).is_ok()
    }

    /// The segment that is appended to.
    pub(super) fn active_mut(&mut self) -> Option<&mut Segment> {
        self.segments.last_mut()
    }

    /// Records that the active segment now ends before `next_offset`.
    pub(super) fn advance_end(&mut self, next_offset: i64) {
        debug_assert!(next_offset >= self.next_offset, "the end of a log only grows");
        self.next_offset = next_offset;
    }

    /// Moves the start to `offset`, if that is later.
    pub(super) fn advance_start(&mut self, offset: i64) {
        self.log_start_offset = self.log_start_offset.max(offset);
    }

    /// Seals the active segment, if there is one, and adds an empty one at the end offset.
    pub(super) fn push_empty(&mut self, now_ms: i64) {
        self.active_mut().into_iter().for_each(Segment::mark_sealed);
        self.segments.push(Segment::empty(self.next_offset, now_ms));
    }

    /// Drops the first `count` segments, whose files have been renamed.
    pub(super) fn remove_first(&mut self, count: usize) {
        self.segments.drain(..count);
        if self.segments.len() < self.segments.capacity() / 4 {
            self.segments.shrink_to_fit();
        }
    }

    /// The indexes of the consecutive segments with these base offsets, if all of them still exist.
    pub(super) fn indexes_of(&self, bases: &[i64]) -> Option<Range<usize>> {
        let first = self.iter().position(|segment| Some(&segment.base_offset) == bases.first())?;
        let found = self[first..].iter().map(|segment| segment.base_offset).take(bases.len());
        found.eq(bases.iter().copied()).then_some(first..first + bases.len())
    }

    /// Puts a compacted segment in the place of those it was made from.
    pub(super) fn replace(&mut self, indexes: Range<usize>, compacted: Segment) {
        self.segments.splice(indexes, [compacted]);
        self.generation += 1;
    }

    /// Closes the open files and invalidates all views, because another log may get the directory next.
    pub(super) fn close_files(&mut self) {
        self.generation += 1;
        // Forgetting a whole log visits every open file, which is too slow for each of many small partitions.
        match &self.segments[..] {
            [] => {}
            [only] => self.files.forget(only.base_offset),
            _ => self.files.forget_all(),
        }
    }
}

impl Deref for Segments {
    type Target = [Segment];

    fn deref(&self) -> &[Segment] {
        &self.segments
    }
}
