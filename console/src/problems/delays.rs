//! Measures how long each condition has lasted without progress.

use std::collections::BTreeMap;
use std::time::Instant;

use super::problem::{Problem, Severity, Subject};
use super::warm_up;

#[derive(Default)]
pub(super) struct Delays {
    /// The delayed conditions of the last check, by code, subject and topic.
    starts: BTreeMap<(String, Subject, Option<String>), Start>,
    is_undecided: bool,
}

#[derive(Clone, Copy)]
struct Start {
    progress: u64,
    time: Instant,
    has_progressed: bool,
}

impl Delays {
    /// The problems among all current `conditions`.
    pub(super) fn apply(&mut self, conditions: Vec<Problem>, now: Instant) -> Vec<Problem> {
        let earlier = std::mem::take(&mut self.starts);
        self.is_undecided = false;
        let judge = |problem: Problem| {
            let Some(delay) = problem.delay else { return Some(problem) };
            let key = (problem.code.clone(), problem.subject.clone(), problem.reveals.topic.clone());
            let start = match earlier.get(&key) {
                Some(start) if start.progress == delay.progress => *start,
                start => Start { progress: delay.progress, time: now, has_progressed: start.is_some() },
            };
            self.starts.insert(key, start);
            let has_lasted = now.duration_since(start.time) >= delay.time;
            let is_listed = has_lasted || delay.warns_meanwhile;
            let is_soon_critical = problem.severity == Severity::Critical && delay.time <= warm_up::DELAY_MAX;
            self.is_undecided |= !is_listed && is_soon_critical && !start.has_progressed;
            is_listed.then(|| problem.critical_if(has_lasted))
        };
        conditions.into_iter().filter_map(judge).collect()
    }

    /// Whether the last check left out a condition that has shown no progress, and will soon be critical if that continues.
    pub(super) fn is_undecided(&self) -> bool {
        self.is_undecided
    }
}
