//! Limits the rate of failed logins from each address, in constant memory.
//!
//! Addresses share a fixed number of token buckets through a hash with a random key. Many addresses therefore cannot
//! evict a bucket, and the total rate of guesses is bounded too.
//!
//! The attempts of a bucket take turns, so one that is still being checked never counts against another.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The time in which an address regains one attempt.
pub(super) const INTERVAL: Duration = Duration::from_secs(6);
/// The attempts that an address may make at once.
const BURST: u32 = 10;
const BUCKETS: usize = 256;

pub(super) struct Throttle {
    hasher: RandomState,
    buckets: Vec<Mutex<Bucket>>,
}

impl Throttle {
    pub(super) fn new(now: Instant) -> Self {
        let buckets = (0..BUCKETS).map(|_| Mutex::new(Bucket { full_at: now })).collect();
        Self { hasher: RandomState::new(), buckets }
    }

    /// Waits until the earlier attempts of an address have been checked.
    pub(super) async fn turn(&self, host: IpAddr) -> MutexGuard<'_, Bucket> {
        let network = match host.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            // One machine usually has a whole /64.
            IpAddr::V6(address) => address.to_bits() >> 64 << 64,
        };
        self.buckets[self.hasher.hash_one(network) as usize % BUCKETS].lock().await
    }
}

pub(super) struct Bucket {
    full_at: Instant,
}

impl Bucket {
    /// Takes one attempt; `false` if none is left.
    pub(super) fn charge(&mut self, now: Instant) -> bool {
        let charged = now.max(self.full_at) + INTERVAL;
        let is_allowed = charged <= now + INTERVAL * BURST;
        if is_allowed {
            self.full_at = charged;
        }
        is_allowed
    }

    /// Returns an attempt that did not fail.
    pub(super) fn refund(&mut self) {
        self.full_at = self.full_at.checked_sub(INTERVAL).unwrap_or(self.full_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_failures_use_up_the_attempts_of_a_network() {
        let now = Instant::now();
        let throttle = Throttle::new(now);
        let host = |last: u16| IpAddr::from([0xfd00, 0, 0, 1, 0, 0, 0, last]);
        for _ in 0..100 {
            let mut bucket = throttle.turn(host(0)).await;
            assert!(bucket.charge(now));
            bucket.refund();
        }
        for last in 0..100 {
            assert_eq!(throttle.turn(host(last)).await.charge(now), u32::from(last) < BURST);
        }
        let mut bucket = throttle.turn(host(0)).await;
        assert_eq!((0..100).filter(|_| bucket.charge(now + 2 * INTERVAL)).count(), 2);
    }
}
