//! Waiting for a transaction's markers before the next one begins (version 2).
//!
//! Apache Kafka responds to EndTxn before it has written them. A Produce that arrives meanwhile is held by its broker
//! for `add.partitions.to.txn.retry.backoff.ms`, which is 20 ms, although the markers take about two milliseconds.
//! Asking the coordinator (KIP-664) is quicker.
//!
//! Invariant: only time is at stake. Whatever the coordinator reports, the transaction has ended as EndTxn said.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::calls::Calls;

/// The first transactions are all checked.
const FIRST_CHECKS: u64 = 8;
/// Later, one of this many is checked if the coordinator's markers have never been late, as with pillion's.
const SAMPLE_INTERVAL: u64 = 512;
/// The polls after one transaction, and the delay between them. Together they take about as long as the broker's backoff.
const POLLS_MAX: usize = 12;
const POLL_DELAY: Duration = Duration::from_micros(100);
/// A coordinator that does not respond keeps the outcome from the caller for at most this time.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for the markers of one producer's transactions.
#[derive(Default)]
pub(super) struct Markers {
    transactions: AtomicU64,
    have_been_late: AtomicBool,
}

impl Markers {
    /// Must be awaited once after each response to EndTxn.
    pub(super) async fn written(&self, calls: &Calls) {
        let ended = self.transactions.fetch_add(1, Relaxed);
        if self.have_been_late.load(Relaxed) || ended < FIRST_CHECKS || ended.is_multiple_of(SAMPLE_INTERVAL) {
            let _ = tokio::time::timeout(TIMEOUT, self.poll(calls)).await;
        }
    }

    async fn poll(&self, calls: &Calls) {
        for _ in 0..POLLS_MAX {
            if !calls.is_being_completed().await {
                break;
            }
            self.have_been_late.store(true, Relaxed);
            // This lasts until the timer's next tick, which comes each millisecond.
            tokio::time::sleep(POLL_DELAY).await;
        }
    }
}
