//! Limits the rate of failed logins from each address, in constant memory.
//!
//! Addresses share a fixed number of token buckets through a hash with a random key. Many addresses therefore cannot
//! evict a bucket, and the total rate of guesses is bounded too.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The time in which an address regains one attempt.
pub(super) const INTERVAL: Duration = Duration::from_secs(6);
/// The attempts that an address may make at once.
const BURST: u32 = 10;
const BUCKETS: usize = 256;

pub(super) struct Throttle {
    hasher: RandomState,
    /// For each bucket, the time at which it is full again.
    full_at: Vec<Instant>,
}

impl Throttle {
    pub(super) fn new(now: Instant) -> Self {
        Self { hasher: RandomState::new(), full_at: vec![now; BUCKETS] }
    }

    /// Takes one attempt; `false` if the address has none left.
    pub(super) fn charge(&mut self, host: IpAddr, now: Instant) -> bool {
        let full_at = self.bucket(host);
        let charged = now.max(*full_at) + INTERVAL;
        let is_allowed = charged <= now + INTERVAL * BURST;
        if is_allowed {
            *full_at = charged;
        }
        is_allowed
    }

    /// Returns an attempt that did not fail.
    pub(super) fn refund(&mut self, host: IpAddr) {
        let full_at = self.bucket(host);
        *full_at = full_at.checked_sub(INTERVAL).unwrap_or(*full_at);
    }

    fn bucket(&mut self, host: IpAddr) -> &mut Instant {
        let network = match host.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            // One machine usually has a whole /64.
            IpAddr::V6(address) => address.to_bits() >> 64 << 64,
        };
        &mut self.full_at[self.hasher.hash_one(network) as usize % BUCKETS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_use_up_the_attempts_of_a_network() {
        let now = Instant::now();
        let mut throttle = Throttle::new(now);
        let host = |last: u16| IpAddr::from([0xfd00, 0, 0, 1, 0, 0, 0, last]);
        for _ in 0..100 {
            assert!(throttle.charge(host(0), now));
            throttle.refund(host(0));
        }
        assert_eq!((0..100).filter(|last| throttle.charge(host(*last), now)).count(), BURST as usize);
        assert_eq!((0..100).filter(|_| throttle.charge(host(0), now + 2 * INTERVAL)).count(), 2);
    }
}
