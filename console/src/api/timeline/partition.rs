//! The order in which a timeline reads a partition: in windows, from its newest offsets backwards.

use std::ops::Range;

/// The offsets in the first window. Each later one is twice as large, up to 32,000.
const WINDOW_MIN: i64 = 250;
const DOUBLINGS_MAX: u32 = 7;

pub(super) struct Partition {
    pub(super) index: i32,
    /// The offsets that are being read, and the next of them.
    pub(super) window: Range<i64>,
    pub(super) position: i64,
    pub(super) has_match: bool,
    /// The weighted number of its turns.
    pub(super) cost: usize,
    offsets: i64,
    /// The offsets that no window has covered.
    unread: Range<i64>,
    finished_windows: u32,
}

impl Partition {
    pub(super) fn new(index: i32, log: Range<i64>) -> Self {
        let mut partition = Self {
            index,
            window: 0..0,
            position: 0,
            has_match: false,
            cost: 0,
            offsets: log.end - log.start,
            unread: log,
            finished_windows: 0,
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

    pub(super) fn is_due(&self) -> bool {
        !self.window.is_empty()
    }

    /// The number of offsets that were searched, and of all.
    pub(super) fn progress(&self) -> (i64, i64) {
        let left = (self.unread.end - self.unread.start) + (self.window.end - self.position);
        (self.offsets - left, self.offsets)
    }

    fn open_window(&mut self) {
        let Range { start, end } = self.unread;
        self.unread.end = (end - (WINDOW_MIN << self.finished_windows.min(DOUBLINGS_MAX))).max(start);
        self.window = self.unread.end..end;
        self.position = self.window.start;
    }
}
