//! Waiting for a transaction's markers before the next one begins (version 2).
//!
//! Apache Kafka answers EndTxn before it has written them. A Produce that comes meanwhile is not refused but held by its
//! broker for `add.partitions.to.txn.retry.backoff.ms`, 20 ms, where the markers take two. By then the next transaction is
//! full and meets the same fate. Asking the coordinator (KIP-664) is quicker.
//!
//! Invariant: only time is at stake. Whatever is answered, or not, the transaction has ended as EndTxn said.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::calls::Calls;

/// Of a coordinator that was never found behind, as pillion's never is: the first ends are looked after, then one in many.
const FIRST_ENDS: u64 = 8;
const ONE_END_IN: u64 = 512;
/// Looks after one end, and the pause between them: together about what the broker's own wait takes.
const LOOKS_MAX: usize = 12;
const PAUSE: Duration = Duration::from_micros(100);
/// A coordinator that falls silent keeps the outcome from the caller no longer.
const PATIENCE: Duration = Duration::from_secs(1);

/// What is known of the coordinator's habits.
#[derive(Default)]
pub(super) struct Markers {
    ends: AtomicU64,
    follow_the_answer: AtomicBool,
}

impl Markers {
    /// To be awaited once after each EndTxn that was answered.
    pub(super) async fn written(&self, calls: &Calls) {
        let ends = self.ends.fetch_add(1, Relaxed);
        if !(self.follow_the_answer.load(Relaxed) || ends < FIRST_ENDS || ends.is_multiple_of(ONE_END_IN)) {
            return;
        }
        let looks = async {
            for _ in 0..LOOKS_MAX {
                if !calls.is_being_completed().await {
                    break;
                }
                self.follow_the_answer.store(true, Relaxed);
                // Until the timer's next tick, which comes each millisecond.
                tokio::time::sleep(PAUSE).await;
            }
        };
        let _ = tokio::time::timeout(PATIENCE, looks).await;
    }
}
