//! Remembers the ListOffsets lookups that failed because a transaction was open.
//!
//! A client repeats such a lookup. If each attempt waited for the transactions that were open at its own arrival, none would
//! succeed while long transactions overlap. A retry therefore fails only for those of the first attempt, and otherwise gets the
//! present visible end. It is recognized by its connection, so that another client's lookup still waits for all transactions.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uuid::Uuid;

/// The longest time between a failure and its retry. A later lookup is a new one.
const RETRY_TIME: Duration = Duration::from_secs(5);
/// Beyond this number, a retry waits like a first attempt.
const FAILURES_MAX: usize = 3_000;

/// A connection's lookup in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Lookup {
    pub(crate) peer: SocketAddr,
    pub(crate) topic: Uuid,
    pub(crate) partition: i32,
}

/// The high watermark at the first attempt of each failed lookup, and the time of its last failure.
#[derive(Default)]
pub(crate) struct OffsetRetries(Mutex<HashMap<Lookup, (i64, Instant)>>);

impl OffsetRetries {
    pub(crate) fn note_failure(&self, lookup: Lookup, first_end: i64, now: Instant) {
        let mut failures = self.0.lock();
        if failures.len() >= FAILURES_MAX {
            failures.retain(|_, (_, failed_at)| now < *failed_at + RETRY_TIME);
        }
        if failures.len() < FAILURES_MAX {
            failures.insert(lookup, (first_end, now));
        }
    }

    /// The high watermark at the first attempt, if the lookup is a retry. Each failure applies to one retry.
    pub(crate) fn take_first_end(&self, lookup: &Lookup, now: Instant) -> Option<i64> {
        let (first_end, failed_at) = self.0.lock().remove(lookup)?;
        (now < failed_at + RETRY_TIME).then_some(first_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(port: u16) -> Lookup {
        Lookup { peer: ([127, 0, 0, 1], port).into(), topic: Uuid::nil(), partition: 0 }
    }

    #[test]
    fn a_failure_applies_to_one_prompt_retry_on_its_connection() {
        let (retries, now) = (OffsetRetries::default(), Instant::now());
        retries.note_failure(lookup(1), 7, now);
        assert_eq!([2, 1, 1].map(|port| retries.take_first_end(&lookup(port), now)), [None, Some(7), None]);
        retries.note_failure(lookup(1), 7, now);
        assert_eq!(retries.take_first_end(&lookup(1), now + RETRY_TIME), None);
    }

    #[test]
    fn only_expired_failures_make_room_for_new_ones() {
        let (retries, now) = (OffsetRetries::default(), Instant::now());
        (1..).take(FAILURES_MAX).for_each(|port| retries.note_failure(lookup(port), 7, now));
        for (time, expected) in [(now, None), (now + RETRY_TIME, Some(8))] {
            retries.note_failure(lookup(0), 8, time);
            assert_eq!(retries.take_first_end(&lookup(0), time), expected);
        }
    }
}
