//! The order in which a timeline reads a partition: its newest offsets, its oldest, then the rest backwards.

use std::ops::Range;

/// The offsets in the first two windows. Each later one is twice as large, up to 32,000.
const WINDOW_MIN: i64 = 250;
const DOUBLINGS_MAX: u32 = 7;
/// The number of the window with the oldest offsets.
const OLDEST: u32 = 1;
/// If partitions were added, each key stayed in its partition with a probability of at most a half.
const OLDEST_KEYS_MIN: u32 = 20;

pub(super) struct Partition {
    pub(super) index: i32,
    /// The offsets that are being read, and the next of them.
    pub(super) window: Range<i64>,
    pub(super) position: i64,
    pub(super) has_match: bool,
    pub(super) is_skipped: bool,
    /// The weighted number of its turns.
    pub(super) cost: usize,
    offsets: i64,
    /// The offsets that no window has covered.
    unread: Range<i64>,
    finished_windows: u32,
    /// A bit for each key in the oldest window, by its hash.
    oldest_keys: u64,
}

impl Partition {
    pub(super) fn new(index: i32, log: Range<i64>) -> Self {
        let mut partition = Self {
            index,
            window: 0..0,
            position: 0,
            has_match: false,
            is_skipped: false,
            cost: 0,
            offsets: log.end - log.start,
            unread: log,
            finished_windows: 0,
            oldest_keys: 0,
        };
        partition.open_window();
        partition
    }

    pub(super) fn advance_to(&mut self, offset: i64) {
        self.position = self.position.max(offset);
        if self.position >= self.window.end {
            self.finished_windows += 1;
            self.open_window();
        }
    }

    pub(super) fn count_key(&mut self, hash: u32) {
        if self.finished_windows == OLDEST {
            // The keys of a partition may have the same low bits.
            self.oldest_keys |= 1 << (hash >> 26);
        }
    }

    pub(super) fn is_due(&self) -> bool {
        !self.window.is_empty() && !self.is_skipped
    }

    /// Whether both of its ends have been read.
    pub(super) fn is_sampled(&self) -> bool {
        self.window.is_empty() || self.finished_windows > OLDEST
    }

    /// Whether offsets are left, and its oldest records have enough keys to reveal an earlier number of partitions.
    pub(super) fn can_be_skipped(&self) -> bool {
        !self.window.is_empty() && !self.has_match && self.oldest_keys.count_ones() >= OLDEST_KEYS_MIN
    }

    /// The number of offsets that were searched, and of all.
    pub(super) fn progress(&self) -> (i64, i64) {
        let left = (self.unread.end - self.unread.start) + (self.window.end - self.position);
        (self.offsets - left, self.offsets)
    }

    fn open_window(&mut self) {
        let Range { start, end } = self.unread;
        if self.finished_windows == OLDEST {
            self.unread.start = start.saturating_add(WINDOW_MIN).min(end);
            self.window = start..self.unread.start;
        } else {
            let length = WINDOW_MIN << self.finished_windows.saturating_sub(OLDEST).min(DOUBLINGS_MAX);
            self.unread.end = (end - length).max(start);
            self.window = self.unread.end..end;
        }
        self.position = self.window.start;
    }
}
