//! Decides whether a connector's lag and retained WAL are still being measured.

use std::time::Duration;

use super::State;

/// A failed connector reads its slot once for each retry, and retries are up to 30 seconds apart.
const READING_AGE_MAX: Duration = Duration::from_secs(60);

/// `reading_age` is the time since the slot was last read.
pub(super) fn is_current(state: State, reading_age: Option<Duration>) -> bool {
    match state {
        // A session ends when its server stops responding.
        State::Streaming => true,
        State::WaitingForBroker | State::Stopped => reading_age.is_some_and(|age| age <= READING_AGE_MAX),
        State::Starting | State::WaitingForPostgres | State::Standby => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Status;

    #[test]
    fn the_figures_are_unknown_while_the_database_is_unreachable() {
        let status = Status::default();
        status.set_retained(27_000);
        status.set_state(State::Streaming);
        let seen = status.snapshot();
        assert_eq!((seen.lag_bytes, seen.lag_ms(5000), seen.retained_bytes), (Some(0), Some(0), Some(27_000)));

        status.set_state(State::WaitingForPostgres);
        let seen = status.snapshot();
        assert_eq!((seen.lag_bytes, seen.lag_ms(5000), seen.retained_bytes), (None, None, None));

        status.received(1000);
        assert_eq!(status.snapshot().lag_ms(5000), Some(4000), "a change that is known to wait keeps ageing");
    }

    #[test]
    fn a_stopped_connector_has_figures_only_while_it_reads_its_slot() {
        assert!(is_current(State::Stopped, Some(Duration::from_secs(31))));
        assert!(!is_current(State::Stopped, Some(Duration::from_secs(61))));
        assert!(!is_current(State::Stopped, None));
    }
}
