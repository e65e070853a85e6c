//! The recent usage of clients, as leaky buckets. Pure: the time comes from outside.

use std::time::{Duration, Instant};

use lru::LruCache;

/// Beyond this, the usage of the client that was idle longest is forgotten. The buckets take less than 512 KiB.
const BUCKETS_MAX: usize = 4_096;
/// The longest delay that a response can report.
const DELAY_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// A quota that applies to a client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Limit {
    /// The hash of the quota's kind and of the names that share it.
    pub(super) bucket: u64,
    /// Units per second.
    pub(super) rate: f64,
}

#[derive(Debug)]
pub(super) struct Buckets {
    /// The level of each bucket in its quota's unit, and the time at which it had that level.
    levels: LruCache<u64, (f64, Instant)>,
    /// A bucket holds this many seconds of its rate before the client is delayed.
    burst_seconds: f64,
}

impl Buckets {
    pub(super) fn new(burst_seconds: f64) -> Self {
        Self { levels: LruCache::unbounded(), burst_seconds }
    }

    /// The amount that an idle client may use at once.
    pub(super) fn burst(&self, limit: Limit) -> f64 {
        limit.rate * self.burst_seconds
    }

    /// Adds usage, and returns the time until the client is within its quota again. Usage that would make that time
    /// longer than `delay_max` is forgiven.
    pub(super) fn add(&mut self, limit: Limit, amount: f64, delay_max: Option<Duration>, now: Instant) -> Duration {
        let (burst, delay_max) = (self.burst(limit), delay_max.map_or(DELAY_MAX, |delay| delay.min(DELAY_MAX)));
        let (level, at) = self.levels.get_or_insert_mut(limit.bucket, || (0.0, now));
        let drained = (*level - now.saturating_duration_since(*at).as_secs_f64() * limit.rate).max(0.0);
        (*level, *at) = ((drained + amount).min(burst + delay_max.as_secs_f64() * limit.rate), now.max(*at));
        let delay = Duration::try_from_secs_f64(((*level - burst) / limit.rate).max(0.0));
        if self.levels.len() > BUCKETS_MAX {
            self.levels.pop_lru();
        }
        delay.map_or(delay_max, |delay| delay.min(delay_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit { bucket: 0, rate: 100.0 };

    #[test]
    fn a_client_that_waits_as_told_gets_its_burst_and_then_its_rate() {
        let (mut buckets, start) = (Buckets::new(10.0), Instant::now());
        let end = (0..100).fold(start, |now, _| now + buckets.add(LIMIT, 50.0, None, now));
        assert_eq!(end - start, Duration::from_secs(40));
        let idle = end + Duration::from_secs(3_600);
        assert_eq!(buckets.add(LIMIT, 1_100.0, None, idle), Duration::from_secs(1), "idle time earns only one burst");
    }

    #[test]
    fn a_delay_is_capped_and_the_excess_is_forgiven() {
        let (mut buckets, now, second) = (Buckets::new(10.0), Instant::now(), Duration::from_secs(1));
        assert_eq!(buckets.add(LIMIT, 1e9, Some(second), now), second);
        assert_eq!(buckets.add(LIMIT, 0.0, Some(second), now + second), Duration::ZERO);
        assert_eq!(buckets.add(Limit { bucket: 1, rate: 1.0 }, 1e30, None, now), DELAY_MAX);
        assert_eq!(buckets.add(Limit { bucket: 2, rate: f64::MAX }, 1e30, None, now), Duration::ZERO);
    }

    #[test]
    fn changing_client_ids_stay_bounded_and_do_not_reset_an_active_client() {
        let (mut buckets, now) = (Buckets::new(10.0), Instant::now());
        buckets.add(LIMIT, 1_100.0, None, now);
        for bucket in 1..3 * BUCKETS_MAX as u64 {
            buckets.add(Limit { bucket, ..LIMIT }, 1.0, None, now);
            assert_eq!(buckets.add(LIMIT, 0.0, None, now), Duration::from_secs(1));
        }
        assert_eq!(buckets.levels.len(), BUCKETS_MAX);
    }
}
