//! Waiting between attempts: a delay that doubles, with jitter, and one line of log for each reason however long it takes.

use std::time::Duration;

use futures_util::FutureExt;
use rand::RngExt;
use tokio::time::Instant;

use crate::backoff::{Backoff, REASONS_MAX};

/// The first delay; a server that is merely restarting is back within a few of them.
const DELAY_MIN: Duration = Duration::from_millis(50);
/// The longest: streaming goes on within about a second of the server's return, and a server under siege hears from
/// each connector at most once a second.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// A failure this long after the one before is a new story, and the delays start over.
const QUIET: Duration = Duration::from_secs(10);

/// Attempts at one thing.
pub(super) struct Waiting {
    what: &'static str,
    backoff: Backoff,
    /// The end of the latest delay.
    retry_at: Instant,
}

impl Waiting {
    /// `what` names the peer, for the log.
    pub(super) fn new(what: &'static str) -> Waiting {
        Waiting { what, backoff: Backoff::default(), retry_at: Instant::now() }
    }

    /// An attempt failed: says so unless it said just that before, and returns how long to wait.
    pub(super) fn failed(&mut self, reason: String) -> Duration {
        if self.is_news(&reason) {
            tracing::warn!(reason, "waiting for {}", self.what);
        } else {
            tracing::debug!(reason, "still waiting for {}", self.what);
        }
        if self.retry_at.elapsed() > QUIET {
            self.backoff.reset_delay();
        }
        let delay = self.backoff.next_delay(DELAY_MIN, DELAY_MAX);
        self.retry_at = Instant::now() + delay;
        delay.mul_f64(rand::rng().random_range(0.5..=1.0))
    }

    fn is_news(&mut self, reason: &str) -> bool {
        self.backoff.reasons_logged() < REASONS_MAX && self.backoff.should_log(reason)
    }

    /// Waits for what the peer has to do, and says so if it takes longer than `silence`.
    pub(super) async fn patiently<F: Future>(&mut self, silence: Duration, doing: F) -> F::Output {
        let mut doing = std::pin::pin!(doing);
        if let Some(done) = doing.as_mut().now_or_never() {
            return done;
        }
        if let Ok(done) = tokio::time::timeout(silence, doing.as_mut()).await {
            return done;
        }
        if !self.has_said() {
            self.failed(format!("no response for {} s", silence.as_secs()));
        }
        doing.await
    }

    /// Whether the log knows that it is being waited for.
    pub(super) fn has_said(&self) -> bool {
        self.backoff.reasons_logged() > 0
    }

    /// It works again. The delays start over only when it stays so: a peer that comes and goes is no reason to
    /// hurry.
    pub(super) fn recovered(&mut self) {
        if self.has_said() {
            self.backoff.reset_reasons();
            tracing::info!("{} is available again", self.what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delays_double_up_to_the_longest_and_start_over_after_quiet() {
        let mut waiting = Waiting::new("a peer");
        let mut nominal = DELAY_MIN;
        for _ in 0..10 {
            let delay = waiting.failed("down".to_owned());
            assert!(delay <= nominal && delay >= nominal / 2, "{delay:?} of {nominal:?}");
            nominal = (nominal * 2).min(DELAY_MAX);
            waiting.recovered();
        }
        tokio::time::advance(QUIET * 2).await;
        assert!(waiting.failed("down".to_owned()) <= DELAY_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn reasons_that_take_turns_are_said_once_each_until_the_peer_is_back() {
        let mut waiting = Waiting::new("a peer");
        let reasons = ["reset".to_owned(), "closed".to_owned()];
        for reason in &reasons {
            assert!(waiting.is_news(reason));
            waiting.failed(reason.clone());
        }
        assert!(reasons.iter().all(|reason| !waiting.is_news(reason)));
        for number in 0..REASONS_MAX {
            waiting.failed(format!("reason {number}"));
        }
        assert!(!waiting.is_news("another"), "there is an end to it");
        waiting.recovered();
        assert!(waiting.is_news(&reasons[0]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_takes_long_is_said_once_and_waited_for() {
        let mut waiting = Waiting::new("the broker");
        assert_eq!(waiting.patiently(Duration::from_secs(5), async { 1 }).await, 1);
        assert!(!waiting.has_said());
        let soon = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            2
        };
        assert_eq!(waiting.patiently(Duration::from_secs(5), soon).await, 2);
        assert!(!waiting.has_said());
        let late = async {
            tokio::time::sleep(Duration::from_secs(6)).await;
            3
        };
        assert_eq!(waiting.patiently(Duration::from_secs(5), late).await, 3);
        assert!(waiting.has_said());
    }
}
