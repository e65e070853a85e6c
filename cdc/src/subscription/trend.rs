//! Tells a backlog that is draining from one that grows although workers take events.

use std::time::{Duration, Instant};

/// A backlog is compared with its state between one and two of these intervals ago, which evens out bursts.
const INTERVAL: Duration = Duration::from_secs(120);

/// The backlog at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) time: Instant,
    pub(super) pending: u64,
    /// The age of the oldest event.
    pub(super) age_ms: u64,
}

#[derive(Default)]
pub(super) struct Trend {
    older: Option<Sample>,
    newer: Option<Sample>,
    is_growing: bool,
}

impl Trend {
    /// Returns whether both the size and the age have risen. A full table cannot show that, so it keeps its last result.
    pub(super) fn update(&mut self, sample: Sample, is_full: bool) -> bool {
        if self.newer.is_none_or(|newer| sample.time.duration_since(newer.time) >= INTERVAL) {
            self.older = self.newer.replace(sample);
        }
        if !is_full {
            self.is_growing =
                self.older.is_some_and(|older| sample.pending > older.pending && sample.age_ms > older.age_ms);
        }
        self.is_growing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after ten minutes, in a table for 1,000 events.
    fn is_growing(pending: fn(u64) -> u64, age_ms: fn(u64) -> u64) -> bool {
        let start = Instant::now();
        let mut trend = Trend::default();
        for second in 0..600 {
            let pending = pending(second).min(1000);
            trend.update(
                Sample { time: start + Duration::from_secs(second), pending, age_ms: age_ms(second) },
                pending == 1000,
            );
        }
        trend.is_growing
    }

    #[test]
    fn a_backlog_grows_unless_its_size_or_its_age_falls() {
        assert!(is_growing(|second| second, |second| second));
        assert!(is_growing(|second| 5 * second, |second| second));
        assert!(!is_growing(|second| 900 - second, |second| second));
        assert!(!is_growing(|second| second, |second| 900 - second));
        assert!(!is_growing(|_| 1000, |second| second));
    }
}
