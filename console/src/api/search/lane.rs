//! One partition's part of a search: the matches that wait for the merge, and the offsets that are still unread.
//!
//! Matches leave a lane in the order of their offsets, so one offset says which of them have been listed. A match's
//! *time* is the highest timestamp that was read up to it, as in Kafka's time index. A record with an old timestamp
//! therefore stays beside its neighbours, and does not hold back the rest of its partition. So does one with a timestamp
//! in the future, because a timestamp counts only as far as the next record confirms it.
//!
//! A log can only be read forwards. Newest first, a lane reads a window at the end of its unread offsets, and queues
//! the window's matches in reverse. The windows grow while they are cheap.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

use super::cursor::Place;
use super::pass::{Effort, Kind, Sighting};

/// The effort at which a window is given up for a shorter one. A search stops only between windows without losing work.
pub(super) const WINDOW_MAX: Effort = Effort { records: 20_000, bytes: 4 << 20 };
/// The fewest offsets of a window, of which one is its lead-in.
const SPAN_MIN: i64 = 2;
const SPAN_GROWTH: usize = 4;
/// The most offsets at a window's start that are read only for their timestamps.
const LEAD_IN_MAX: i64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    OldestFirst,
    NewestFirst,
}

/// A match, or a run of offsets that could not be searched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    pub(super) is_too_large: bool,
    time: i64,
}

#[derive(Debug)]
pub(super) struct Lane {
    partition: i32,
    direction: Direction,
    unread: Range<i64>,
    /// The time of the next unread record, as far as it is known.
    unread_time: Option<i64>,
    /// Oldest first, the timestamp of the last record that was read, which no later one has confirmed yet.
    unconfirmed: Option<i64>,
    /// The matches that come before all unread offsets, with the next one in front.
    queue: VecDeque<Entry>,
    window: Option<Window>,
    /// The offsets of the next window, once one has shown what they cost.
    span: Option<i64>,
    has_progressed: bool,
}

/// The offsets that are being read newest first. They end where the lane's unread offsets do.
#[derive(Debug)]
struct Window {
    /// The first offset that is read.
    lead_in: i64,
    /// The first offset whose match is kept. Earlier ones are left to the next window.
    start: i64,
    position: i64,
    time: Option<i64>,
    unconfirmed: Option<i64>,
    time_before_start: Option<i64>,
    matches: VecDeque<Entry>,
    has_overflowed: bool,
    effort: Effort,
}

impl Lane {
    /// `time` is that of the first record in the direction, if it is known.
    pub(super) fn new(partition: i32, direction: Direction, unread: Range<i64>, time: Option<i64>) -> Self {
        Self {
            partition,
            direction,
            unread,
            unread_time: time,
            unconfirmed: None,
            queue: VecDeque::new(),
            window: None,
            span: None,
            has_progressed: false,
        }
    }

    pub(super) fn partition(&self) -> i32 {
        self.partition
    }

    pub(super) fn unread(&self) -> Range<i64> {
        self.unread.clone()
    }

    pub(super) fn queued(&self) -> impl Iterator<Item = &Entry> {
        self.queue.iter()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.queue.is_empty() && self.unread.is_empty()
    }

    /// Whether the lane knows more than the place that it started from.
    pub(super) fn has_progressed(&self) -> bool {
        self.has_progressed
    }

    /// The place of the next match, or else of the next unread record.
    pub(super) fn place(&self) -> Place {
        let next = self.queue.front();
        let offset = match self.direction {
            Direction::OldestFirst => next.map_or(self.unread.start, |entry| entry.offsets.start),
            Direction::NewestFirst => next.map_or(self.unread.end, |entry| entry.offsets.end),
        };
        Place { offset, time: next.map(|entry| entry.time).or(self.unread_time) }
    }

    /// The lane with the lowest rank is next. One whose time is unknown must be read before any other can continue.
    pub(super) fn rank(&self) -> (Option<i64>, i32) {
        let time = self.place().time;
        match self.direction {
            Direction::OldestFirst => (time, self.partition),
            Direction::NewestFirst => (time.map(i64::saturating_neg), -self.partition),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Entry> {
        self.queue.pop_front()
    }

    /// Undoes the latest [`Lane::pop`] that has not been undone.
    pub(super) fn put_back(&mut self, entry: Entry) {
        self.queue.push_front(entry);
    }

    /// The offsets to read, if no match is queued. `first_span` is the number of offsets in the lane's first window.
    pub(super) fn wanted(&mut self, first_span: i64) -> Option<Range<i64>> {
        if !self.queue.is_empty() || self.unread.is_empty() {
            return None;
        }
        if self.direction == Direction::OldestFirst {
            return Some(self.unread());
        }
        // A window that has not begun is planned again, because other lanes may have found the records to be large.
        let begun = self.window.take().filter(|window| window.position > window.lead_in);
        let window = begun.unwrap_or_else(|| Window::at_end_of(&self.unread, self.span.unwrap_or(first_span)));
        Some(self.window.insert(window).position..self.unread.end)
    }

    /// Takes the next record, and keeps at most `capacity` matches. It breaks when the wanted offsets have changed.
    pub(super) fn visit(&mut self, sighting: &Sighting, capacity: usize) -> ControlFlow<()> {
        match &mut self.window {
            Some(window) => window.add(self.partition, sighting, capacity),
            None => {
                let time = confirm(&mut self.unread_time, self.unconfirmed.take(), self.queue.back_mut(), sighting);
                // A full lane reads one more record, only for its timestamp.
                if self.queue.len() >= capacity {
                    return ControlFlow::Break(());
                }
                self.unconfirmed = Some(sighting.timestamp);
                self.queue.extend(Entry::of(self.partition, sighting, time));
            }
        }
        self.reach(sighting.offsets.end);
        let continues = match self.direction {
            Direction::OldestFirst => !self.unread.is_empty(),
            Direction::NewestFirst => self.window.is_some(),
        };
        if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// Notes that every wanted record before `offset` has been visited.
    pub(super) fn reach(&mut self, offset: i64) {
        if self.direction == Direction::OldestFirst {
            self.has_progressed |= offset > self.unread.start;
            self.unread.start = self.unread.start.max(offset);
            return;
        }
        let Some(mut window) = self.window.take() else { return };
        window.position = window.position.max(offset);
        let remaining = self.unread.end - window.position;
        if remaining <= 0 {
            self.finish(window);
        } else if remaining > SPAN_MIN && window.effort.exceeds(WINDOW_MAX) {
            self.span = Some(remaining.min(window.position - window.lead_in) / 2);
        } else {
            self.window = Some(window);
        }
    }

    fn finish(&mut self, window: Window) {
        let span = self.unread.end - window.lead_in;
        let may_grow = !window.has_overflowed && !window.effort.times(SPAN_GROWTH).exceeds(WINDOW_MAX);
        self.span = Some(if may_grow { span.saturating_mul(SPAN_GROWTH as i64) } else { span });
        self.unread.end = window.start;
        self.unread_time = window.time_before_start.or(self.unread_time);
        self.queue = window.matches;
        self.has_progressed = true;
    }
}

impl Window {
    fn at_end_of(unread: &Range<i64>, span: i64) -> Self {
        let span = span.max(SPAN_MIN);
        let lead_in = unread.end.saturating_sub(span).max(unread.start);
        let start = if lead_in == unread.start { lead_in } else { lead_in + (span / 2).min(LEAD_IN_MAX) };
        Self {
            lead_in,
            start,
            position: lead_in,
            time: None,
            unconfirmed: None,
            time_before_start: None,
            matches: VecDeque::new(),
            has_overflowed: false,
            effort: Effort::default(),
        }
    }

    fn add(&mut self, partition: i32, sighting: &Sighting, capacity: usize) {
        self.effort.add(sighting);
        let previous = self.unconfirmed.replace(sighting.timestamp);
        let time = confirm(&mut self.time, previous, self.matches.front_mut(), sighting);
        if sighting.offsets.start < self.start || self.time_before_start.is_none() {
            self.time_before_start = Some(time);
        }
        let Some(mut entry) = Entry::of(partition, sighting, time) else { return };
        entry.offsets.start = entry.offsets.start.max(self.start);
        if entry.offsets.is_empty() {
            return;
        }
        if self.matches.len() == capacity
            && let Some(oldest) = self.matches.pop_back()
        {
            self.start = oldest.offsets.end;
            self.time_before_start = Some(oldest.time);
            self.has_overflowed = true;
        }
        self.matches.push_front(entry);
    }
}

/// Advances `confirmed` to the `previous` record's timestamp, but not beyond that of the `next` record, whose time it
/// returns. The latest match, which may be the previous record, is then no later than that.
fn confirm(confirmed: &mut Option<i64>, previous: Option<i64>, latest: Option<&mut Entry>, next: &Sighting) -> i64 {
    *confirmed = (*confirmed).max(previous.map(|timestamp| timestamp.min(next.timestamp)));
    let time = confirmed.map_or(next.timestamp, |time| time.max(next.timestamp));
    if let Some(entry) = latest {
        entry.time = entry.time.min(time);
    }
    time
}

impl Entry {
    /// `None` for a record that does not match.
    fn of(partition: i32, sighting: &Sighting, time: i64) -> Option<Self> {
        (sighting.kind != Kind::Mismatch).then(|| Self {
            partition,
            offsets: sighting.offsets.clone(),
            is_too_large: sighting.kind == Kind::TooLarge,
            time,
        })
    }
}
