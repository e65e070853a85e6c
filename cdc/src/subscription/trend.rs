//! Tells a backlog that is draining from one that grows although workers take events.

use std::time::{Duration, Instant};

/// A backlog is compared with its state between one and two of these intervals ago, which evens out bursts.
const INTERVAL: Duration = Duration::from_secs(120);

/// The backlog at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) time: Instant,
    /// The number of events in the table.
    pub(super) pending: u64,
    /// The offsets that wait in the topics, if that is known.
    pub(super) lag: Option<u64>,
    /// The time for which the longest waiting event has waited.
    pub(super) age_ms: u64,
}

#[derive(Default)]
pub(super) struct Trend {
    older: Option<Sample>,
    newer: Option<Sample>,
}

impl Trend {
    /// Returns whether the backlog has grown. The size and the age of a full table stay level, so its topics decide.
    pub(super) fn update(&mut self, sample: Sample, is_full: bool) -> bool {
        if self.newer.is_none_or(|newer| sample.time.duration_since(newer.time) >= INTERVAL) {
            self.older = self.newer.replace(sample);
        }
        let Some(older) = self.older else { return false };
        if is_full {
            return sample
                .lag
                .zip(older.lag)
                .is_some_and(|(lag, older_lag)| sample.pending + lag > older.pending + older_lag);
        }
        sample.pending > older.pending && sample.age_ms > older.age_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after ten minutes, with a table for 1,000 events.
    fn is_growing(backlog: fn(u64) -> u64, age_ms: fn(u64) -> u64) -> bool {
        let start = Instant::now();
        let mut trend = Trend::default();
        let mut result = false;
        for second in 0..600 {
            let time = start + Duration::from_secs(second);
            let pending = backlog(second).min(1000);
            let lag = Some(backlog(second) - pending);
            result = trend.update(Sample { time, pending, lag, age_ms: age_ms(second) }, pending == 1000);
        }
        result
    }

    #[test]
    fn a_backlog_grows_unless_its_size_or_its_age_falls() {
        assert!(is_growing(|second| second, |second| second));
        assert!(!is_growing(|second| 900 - second, |second| second));
        assert!(!is_growing(|second| second, |second| 900 - second));
    }

    #[test]
    fn the_topics_show_whether_the_backlog_of_a_full_table_grows() {
        assert!(is_growing(|second| 2000 + second, |_| 7));
        assert!(!is_growing(|second| (7 * second).min(2400 - second), |second| second));
    }
}
