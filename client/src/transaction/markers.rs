//! Waiting for a transaction's markers before the next one begins (version 2).
//!
//! Apache Kafka responds to EndTxn before it has written them. A Produce that arrives meanwhile is held by its broker
//! for `add.partitions.to.txn.retry.backoff.ms`, although the markers take about two milliseconds. Asking the coordinator
//! (KIP-664) avoids that, but costs a round trip. Over a network, the markers are usually written by the time the next
//! request arrives, so the producer asks only while that is expected to save time.
//!
//! Invariant: only time is at stake. Whatever the coordinator reports, the transaction has ended as EndTxn said.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::calls::Calls;

/// Kafka's default of `add.partitions.to.txn.retry.backoff.ms`.
const BROKER_BACKOFF: Duration = Duration::from_millis(20);
/// The first transactions are all checked, which gives the first estimate.
const FIRST_CHECKS: u64 = 8;
/// Later, one of this many transactions is checked to keep the estimate current.
const SAMPLE_INTERVAL: u64 = 16;
/// The same for a coordinator whose markers have never been late, such as pillion's.
const RARE_SAMPLE_INTERVAL: u64 = 512;
/// The estimate is a moving average over about this many checks.
const AVERAGED_CHECKS: u32 = 32;
/// The polls after one transaction, and the delay between them. Together they take about as long as the broker's backoff.
const POLLS_MAX: usize = 12;
const POLL_DELAY: Duration = Duration::from_micros(100);
/// A coordinator that does not respond keeps the outcome from the caller for at most this time.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for the markers of one producer's transactions.
#[derive(Default)]
pub(super) struct Markers {
    estimate: Mutex<Estimate>,
}

/// The results of the earlier checks. It is pure.
#[derive(Default)]
struct Estimate {
    transactions: u64,
    checks: u32,
    /// The share of the checks whose first request arrived before the markers were written.
    late_share: f64,
    /// The duration of the quickest request.
    round_trip: Option<Duration>,
}

impl Markers {
    /// Must be awaited once after each response to EndTxn.
    pub(super) async fn written(&self, calls: &Calls) {
        if self.estimate().should_check_next() {
            let _ = tokio::time::timeout(TIMEOUT, self.poll(calls)).await;
        }
    }

    async fn poll(&self, calls: &Calls) {
        let started = Instant::now();
        let mut is_late = calls.is_being_completed().await;
        self.estimate().record(is_late, started.elapsed());
        for _ in 1..POLLS_MAX {
            if !is_late {
                break;
            }
            // This lasts until the timer's next tick, which comes each millisecond.
            tokio::time::sleep(POLL_DELAY).await;
            is_late = calls.is_being_completed().await;
        }
    }

    fn estimate(&self) -> MutexGuard<'_, Estimate> {
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Estimate {
    /// Counts an ended transaction, and returns whether to check its markers.
    fn should_check_next(&mut self) -> bool {
        self.transactions += 1;
        let expected_backoff = BROKER_BACKOFF.mul_f64(self.late_share);
        let saves_time = self.round_trip.is_some_and(|round_trip| expected_backoff > round_trip);
        let interval = if self.late_share > 0.0 { SAMPLE_INTERVAL } else { RARE_SAMPLE_INTERVAL };
        saves_time || self.transactions <= FIRST_CHECKS || self.transactions.is_multiple_of(interval)
    }

    fn record(&mut self, is_late: bool, round_trip: Duration) {
        self.checks = AVERAGED_CHECKS.min(self.checks + 1);
        self.late_share += (f64::from(is_late) - self.late_share) / f64::from(self.checks);
        self.round_trip = Some(self.round_trip.map_or(round_trip, |quickest| quickest.min(round_trip)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ends 1,000 transactions, and returns the number of checks. `is_late` gets the number of each check, from 0.
    fn count_checks(estimate: &mut Estimate, round_trip: Duration, is_late: impl Fn(u32) -> bool) -> u32 {
        let mut checks = 0;
        for _ in 0..1000 {
            if estimate.should_check_next() {
                estimate.record(is_late(checks), round_trip);
                checks += 1;
            }
        }
        checks
    }

    #[test]
    fn markers_that_are_never_late_are_rarely_checked() {
        assert_eq!(count_checks(&mut Estimate::default(), Duration::from_micros(100), |_| false), 9);
    }

    #[test]
    fn occasionally_late_markers_are_checked_only_if_a_round_trip_is_short() {
        let is_late = |check| check % 20 == 0;
        assert_eq!(count_checks(&mut Estimate::default(), Duration::from_micros(100), is_late), 1000);
        assert!(count_checks(&mut Estimate::default(), Duration::from_millis(3), is_late) < 100);
    }

    #[test]
    fn the_checks_follow_a_change_of_the_cluster() {
        let round_trip = Duration::from_millis(2);
        let mut estimate = Estimate::default();
        assert_eq!(count_checks(&mut estimate, round_trip, |_| true), 1000);
        assert!(count_checks(&mut estimate, round_trip, |_| false) < 150);
        assert!(count_checks(&mut estimate, round_trip, |_| true) > 900);
    }
}
