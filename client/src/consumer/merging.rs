//! Merges the partitions' backlogs by the latest timestamp of each batch, within bounded memory.
//!
//! A batch is returned only when every other partition has a later batch next, or was read to its end.

use std::time::{Duration, Instant};

use super::{Assigned, Consumer};

/// A partition that was at its end is fetched again first if another has been fetched this much later.
const END_VALIDITY: Duration = Duration::from_secs(2);
const FETCH_BYTES_MIN: i32 = 16 << 10;

/// The knowledge about a partition's unread batches, as of its last fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backlog {
    pub(super) requested_at: Instant,
    pub(super) end: i64,
    /// The time of the next batch, if that was dropped to save memory.
    pub(super) dropped_ms: Option<i64>,
}

/// A partition's next batch, in the order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Next {
    Open,
    Unknown,
    At(i64),
    Nothing,
}

impl Consumer {
    /// Each partition's next batch; empty unless the consumer merges.
    pub(super) fn next_batches(&self) -> Vec<Next> {
        if !self.is_merging {
            return Vec::new();
        }
        let newest = self.assigned.iter().filter_map(|it| Some(it.backlog?.requested_at)).max();
        let next = |assigned: &Assigned| match (&assigned.fetched, assigned.backlog) {
            (Some(fetched), _) => fetched.next_time_ms().map_or(Next::Open, Next::At),
            (_, Some(Backlog { dropped_ms: Some(time), .. })) => Next::At(time),
            (_, Some(it)) if assigned.position() >= Some(it.end) && Some(it.requested_at + END_VALIDITY) >= newest => {
                Next::Nothing
            }
            _ => Next::Unknown,
        };
        self.assigned.iter().map(next).collect()
    }

    /// The partition to read now, which will stop at another's turn. `None` if a fetch must come first.
    pub(super) fn earliest(&mut self) -> Option<usize> {
        let mut next = self.next_batches();
        let index = (0..next.len()).min_by_key(|index| (next[*index], self.assigned[*index].fetched.is_none()))?;
        next.swap_remove(index);
        self.assigned[index].fetched.as_mut()?.until_ms = match next.into_iter().min() {
            Some(Next::Open | Next::Unknown) => Some(i64::MIN),
            Some(Next::At(time)) => Some(time),
            Some(Next::Nothing) | None => None,
        };
        Some(index)
    }

    /// Shrinks the waiting batches to the size of two fetches. Returns a partition's share of the next fetch.
    pub(super) fn make_room(&mut self) -> i32 {
        let active = self.next_batches().into_iter().filter(|next| *next != Next::Nothing).count();
        let share = self.config.fetch_max_bytes / active.max(1) as i32;
        for assigned in &mut self.assigned {
            if let (Some(fetched), Some(backlog)) = (&mut assigned.fetched, &mut assigned.backlog)
                && let Some(time) = fetched.next_time_ms()
            {
                fetched.shrink(2 * share as usize);
                if fetched.is_exhausted() {
                    (assigned.fetched, backlog.dropped_ms) = (None, Some(time));
                }
            }
        }
        share.max(FETCH_BYTES_MIN)
    }

    /// Makes polls return older batches first, across partitions. An unavailable partition then holds up the others.
    pub fn merge_by_time(&mut self) {
        self.is_merging = true;
    }
}
