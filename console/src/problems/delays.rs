//! Measures how long each condition has lasted without progress.

use std::collections::BTreeMap;
use std::time::Instant;

use super::problem::{Problem, Subject};

/// The delayed conditions of the last check, by code, subject and topic.
#[derive(Default)]
pub(super) struct Delays(BTreeMap<(String, Subject, Option<String>), Start>);

#[derive(Clone, Copy)]
struct Start {
    progress: u64,
    time: Instant,
}

impl Delays {
    /// The problems among all current `conditions`.
    pub(super) fn apply(&mut self, conditions: Vec<Problem>, now: Instant) -> Vec<Problem> {
        let earlier = std::mem::take(&mut self.0);
        let judge = |problem: Problem| {
            let Some(delay) = problem.delay else { return Some(problem) };
            let key = (problem.code.clone(), problem.subject.clone(), problem.reveals.topic.clone());
            let start = match earlier.get(&key) {
                Some(start) if start.progress == delay.progress => *start,
                _ => Start { progress: delay.progress, time: now },
            };
            self.0.insert(key, start);
            let has_lasted = now.duration_since(start.time) >= delay.time;
            (has_lasted || delay.warns_meanwhile).then(|| problem.critical_if(has_lasted))
        };
        conditions.into_iter().filter_map(judge).collect()
    }
}
