//! The times by which rows had been published, from which `outbox.retention.ms` counts. Pure.
//!
//! A row does not record when it was published. So each run of pruning notes the transaction that the connector has
//! passed, and a run one retention later may delete the rows before that transaction. Losing a note only keeps rows longer.

use serde::{Deserialize, Serialize};

/// A row may outlive its retention by this fraction of it. More steps would enlarge every progress record.
const STEPS_PER_RETENTION: i64 = 7;
const ENTRIES_MAX: usize = 16;

/// Pairs of a time in milliseconds since 1970, and a transaction before which every row was published by then.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublicationTimes(Vec<(i64, i64)>);

impl PublicationTimes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that the rows before `xid` are published now. Returns the transaction before which they have been published
    /// for at least `retention_ms`.
    pub(crate) fn advance(&mut self, now_ms: i64, xid: i64, retention_ms: i64) -> Option<i64> {
        // A clock or a server that has gone back invalidates the later entries.
        self.0.retain(|&(time_ms, noted)| time_ms <= now_ms && noted <= xid);
        let expired = self.0.iter().rposition(|&(time_ms, _)| now_ms - time_ms >= retention_ms);
        let bound = expired.map(|index| self.0[index].1);
        self.0.drain(..expired.unwrap_or(0));
        if let [.., (previous_ms, _), _] = self.0[..]
            && (now_ms - previous_ms <= retention_ms / STEPS_PER_RETENTION || self.0.len() >= ENTRIES_MAX)
        {
            self.0.pop();
        }
        self.0.push((now_ms, xid));
        bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: i64 = 7 * 24;

    #[test]
    fn rows_are_released_between_seven_and_eight_days_after_their_publication() {
        let mut times = PublicationTimes::default();
        for hour in 0..10 * WEEK {
            match times.advance(hour, hour, WEEK) {
                Some(published) => assert!((WEEK..=WEEK + 24).contains(&(hour - published)), "{hour} {published}"),
                None => assert!(hour < WEEK),
            }
            assert!(times.0.len() <= ENTRIES_MAX);
        }
    }

    #[test]
    fn a_backlog_gets_the_whole_retention_and_reused_transaction_ids_release_nothing() {
        let mut times = PublicationTimes::default();
        for (now, xid, expected) in [
            (0, 10, None),
            (2 * WEEK, 50, Some(10)),
            (3 * WEEK - 1, 60, Some(10)),
            (3 * WEEK, 70, Some(50)),
            (4 * WEEK, 20, None),
        ] {
            assert_eq!(times.advance(now, xid, WEEK), expected, "{now}");
        }
    }
}
