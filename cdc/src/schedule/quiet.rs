//! Decides when a table of scheduled events needs no query: a new event moves the WAL, which the stream shows.

use std::time::Duration;

use tokio::time::Instant;

use super::release::Released;

/// The longest time without a release, in case the stream is blocked or the server's clock has jumped.
const QUIET_MAX: Duration = Duration::from_secs(20);

/// A period in which a release would find nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Quiet {
    position: u64,
    pub(super) until: Instant,
}

impl Quiet {
    /// The period after a release that began when the stream was at `position`.
    pub(super) fn after(released: &Released, position: u64, now: Instant) -> Option<Self> {
        let until = now + released.next_in.map_or(QUIET_MAX, |next_in| next_in.min(QUIET_MAX));
        (released.is_settled && released.events == 0 && !released.has_more).then_some(Self { position, until })
    }

    pub(super) fn holds(&self, position: u64, now: Instant) -> bool {
        position == self.position && now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_with_new_wal_or_a_due_event_and_does_not_begin_beside_a_writer() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let after =
            |is_settled, next_in| Quiet::after(&Released { is_settled, next_in, ..Released::default() }, 7, now);
        assert_eq!(after(false, None), None);
        assert_eq!(after(true, None).unwrap().until, now + QUIET_MAX);
        let quiet = after(true, Some(second)).unwrap();
        assert_eq!([(7, now), (8, now), (7, now + second)].map(|(lsn, at)| quiet.holds(lsn, at)), [true, false, false]);
    }
}
