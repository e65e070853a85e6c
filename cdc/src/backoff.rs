//! The delays between attempts, and the choice of the failures to log, for every part that retries.

use std::time::Duration;

use tokio::time::Instant;

/// The number of reasons that are remembered. The attempts of one outage fail in two or three ways by turns.
pub(crate) const REASONS_MAX: usize = 8;
/// The interval at which an unchanged failure is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);

/// A series of failed attempts. Replace it with the default after a success.
#[derive(Debug, Default)]
pub struct Backoff {
    delay: Duration,
    logged: Vec<(String, Instant)>,
}

impl Backoff {
    /// Returns twice the previous delay, within these bounds. If they conflict, `max` takes precedence.
    pub fn next_delay(&mut self, min: Duration, max: Duration) -> Duration {
        self.delay = self.delay.saturating_mul(2).max(min).min(max);
        self.delay
    }

    /// Whether `reason` has not been logged recently. From now on, it counts as logged.
    pub fn should_log(&mut self, reason: &str) -> bool {
        self.logged.retain(|(_, at)| at.elapsed() < REMINDER_INTERVAL);
        let is_new = self.logged.iter().all(|(logged, _)| logged != reason);
        if is_new {
            self.logged.insert(0, (reason.to_owned(), Instant::now()));
            self.logged.truncate(REASONS_MAX);
        }
        is_new
    }

    pub(crate) fn reasons_logged(&self) -> usize {
        self.logged.len()
    }

    pub(crate) fn reset_reasons(&mut self) {
        self.logged.clear();
    }

    pub(crate) fn reset_delay(&mut self) {
        self.delay = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_within_the_bounds_of_each_failure() {
        let mut backoff = Backoff::default();
        let next = |(min, max)| backoff.next_delay(Duration::from_secs(min), Duration::from_secs(max)).as_secs();
        assert_eq!([(2, 9), (2, 9), (2, 9), (2, 9), (2, 1), (1, 9), (7, 9)].map(next), [2, 4, 8, 9, 1, 2, 7]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_reason_is_always_logged_and_a_repeated_one_only_as_a_reminder() {
        let mut backoff = Backoff::default();
        assert!((0..100).all(|number| backoff.should_log(&number.to_string())));
        assert_eq!(backoff.reasons_logged(), REASONS_MAX);
        assert_eq!(["a", "b", "a", "b"].map(|reason| backoff.should_log(reason)), [true, true, false, false]);
        tokio::time::advance(REMINDER_INTERVAL).await;
        assert_eq!(["a", "a"].map(|reason| backoff.should_log(reason)), [true, false]);
    }
}
