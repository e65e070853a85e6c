//! The time after a start in which an empty list of problems does not yet mean that nothing is wrong.

use std::time::{Duration, Instant};

/// The checks that run by themselves need this long for their first results.
const TIME_MIN: Duration = Duration::from_secs(10);
/// A condition that must last longer than this does not prolong the warm-up, because healthy processes have such conditions.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(120);
const TIME_MAX: Duration = Duration::from_secs(150);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WarmUp {
    /// The process is still starting its parts.
    #[default]
    Starting,
    Since(Instant),
    Ended,
}

impl WarmUp {
    /// The state after a check of a process that has started. `is_undecided` says that a critical problem may be about to appear.
    pub(super) fn after_check(self, is_undecided: bool, now: Instant) -> Self {
        let needed = if is_undecided { TIME_MAX } else { TIME_MIN };
        match self {
            Self::Starting => Self::Since(now),
            Self::Since(start) if now.duration_since(start) < needed => self,
            Self::Since(_) | Self::Ended => Self::Ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::delays::Delays;
    use super::super::{Problem, Subject, codes};
    use super::*;

    /// The second at which the warm-up ends, if `rule` gives the condition of each second.
    fn end(rule: impl Fn(u64) -> Option<Problem>) -> Option<u64> {
        let start = Instant::now();
        let mut delays = Delays::default();
        let mut warm_up = WarmUp::default();
        (0..3600).find(|&second| {
            let now = start + Duration::from_secs(second);
            delays.apply(Vec::from_iter(rule(second)), now);
            warm_up = warm_up.after_check(delays.is_undecided(), now);
            warm_up == WarmUp::Ended
        })
    }

    fn unhandled(delay_seconds: u64, progress: u64) -> Problem {
        let problem = codes::EVENTS_UNHANDLED.of(&Subject::named("subscription", "payments"), "1 pending event");
        problem.after(Duration::from_secs(delay_seconds), progress)
    }

    #[test]
    fn it_lasts_until_a_critical_condition_has_been_judged() {
        assert_eq!(end(|_| None), Some(10));
        assert_eq!(end(|second| (second >= 4).then(|| unhandled(10, 0))), Some(14));
        assert_eq!(end(|_| Some(unhandled(120, 0))), Some(120));
    }

    #[test]
    fn progress_warnings_and_long_delays_do_not_prolong_it() {
        assert_eq!(end(|second| Some(unhandled(30, second / 3))), Some(10));
        assert_eq!(end(|_| Some(unhandled(30, 0).critical_if(false))), Some(10));
        assert_eq!(end(|_| Some(unhandled(900, 0))), Some(10));
    }
}
