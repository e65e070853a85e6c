//! The in-flight offsets of a share partition, as runs of offsets with the same state.
//!
//! Invariants: the runs cover the offsets from the start offset to the end without holes, and neighbours differ.
//! Everything below the start offset is finished, and everything from the end on is available and was never delivered.

use std::collections::BTreeMap;

use crate::coordinator::runtime::moment::MonotonicMs;

/// The holder of locks: one member of a group, for as long as it has a share session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner(pub(crate) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Available,
    Acquired {
        owner: Owner,
        until: MonotonicMs,
    },
    /// Has failed, and becomes available when its backoff ends.
    Delayed {
        until: MonotonicMs,
    },
    Accepted,
    /// Waits for its dead letter, because it was rejected or ran out of attempts.
    Archiving {
        is_rejected: bool,
    },
    Archived,
}

/// The offsets `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) state: State,
    /// How often they were delivered.
    pub(crate) count: i16,
}

impl Run {
    fn undelivered(first: i64, last: i64) -> Self {
        Self { first, last, state: State::Available, count: 0 }
    }

    pub(crate) fn offsets(&self) -> i64 {
        self.last - self.first + 1
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.state, State::Accepted | State::Archived)
    }
}

#[derive(Debug)]
pub(super) struct Window {
    start: i64,
    /// By first offset.
    runs: BTreeMap<i64, Run>,
}

impl Window {
    pub(super) fn new(start: i64) -> Self {
        Self { start, runs: BTreeMap::new() }
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.runs.last_key_value().map_or(self.start, |(_, run)| run.last + 1)
    }

    pub(super) fn runs(&self) -> impl ExactSizeIterator<Item = Run> {
        self.runs.values().copied()
    }

    /// The runs cut to `first..=last`, including the offsets from the end on.
    pub(super) fn within(&self, first: i64, last: i64) -> impl Iterator<Item = Run> {
        let from = self.runs.range(..=first).next_back().map_or(first, |(from, _)| *from);
        let runs = self.runs.range(from..).map(|(_, run)| *run).chain([Run::undelivered(self.end(), last)]);
        runs.take_while(move |run| run.first <= last)
            .map(move |run| Run { first: run.first.max(first), last: run.last.min(last), ..run })
            .filter(|run| run.first <= run.last)
    }

    /// Lets `change` set the state and count of the offsets `first..=last`, then moves the start past finished offsets.
    pub(super) fn update(&mut self, first: i64, last: i64, mut change: impl FnMut(&mut Run)) {
        let (first, end) = (first.max(self.start), self.end());
        if first > last {
            return;
        }
        if last >= end {
            self.runs.insert(end, Run::undelivered(end, last));
        }
        self.split(first);
        self.split(last + 1);
        self.runs.range_mut(first..=last).for_each(|(_, run)| change(run));
        let edges: Vec<Run> = self.runs.range(first.min(end)..=last + 1).map(|(_, run)| *run).collect();
        for run in edges {
            if let Some((_, before)) = self.runs.range_mut(..run.first).next_back()
                && (before.state, before.count) == (run.state, run.count)
            {
                before.last = run.last;
                self.runs.remove(&run.first);
            }
        }
        while let Some(finished) = self.runs.first_entry().filter(|entry| entry.get().is_finished()) {
            self.start = finished.remove().last + 1;
        }
    }

    /// The number of runs that an update of `first..=last` splits.
    pub(super) fn splits(&self, first: i64, last: i64) -> usize {
        let is_inside = |offset: &i64| (self.start..self.end()).contains(offset) && !self.runs.contains_key(offset);
        [first, last.saturating_add(1)].into_iter().filter(is_inside).count()
    }

    /// Forgets everything from `end` on.
    pub(super) fn truncate(&mut self, end: i64) {
        self.split(end);
        self.runs.split_off(&end);
        self.start = self.start.min(end);
    }

    /// Makes a run begin at `offset`, if one contains it.
    fn split(&mut self, offset: i64) {
        if let Some((_, run)) = self.runs.range_mut(..offset).next_back().filter(|(_, run)| run.last >= offset) {
            let rest = Run { first: offset, ..*run };
            run.last = offset - 1;
            self.runs.insert(offset, rest);
        }
    }
}
