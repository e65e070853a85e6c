//! The outcome of a handler's attempt.

use std::error::Error;
use std::time::Duration;

use crate::ReceivedEvent;
use crate::statement::without_nul;

/// The most causes of an error that its message includes.
const CAUSES_MAX: usize = 10;

/// A finished attempt, for the service's log and metrics.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Attempt {
    /// The events that the handler got. There is at least one, and all have the same type.
    pub events: Vec<ReceivedEvent>,
    /// `Ok` if the handler's transaction has committed.
    pub outcome: Result<(), Unhandled>,
}

/// The reason why a handler has not handled its events. Its changes are rolled back in each case.
///
/// The operator `?` turns any error into [`Failed`](Self::Failed).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unhandled {
    /// The event is retried after about a second, and the delay doubles up to about four minutes. Its key waits meanwhile.
    Failed(String),
    /// The events and their keys wait for this time, which is at least 100 ms and at most 366 days. It is not a failure.
    Postponed(Duration),
    /// No worker takes an event of this type for this time, as after a `Retry-After`. It is not a failure.
    Paused(Duration),
    /// The event is not retried. `pillion subscription discarded` lists it with this reason, and it can be redelivered.
    Discarded(String),
}

impl Unhandled {
    /// The arguments `outcome`, `reason` and `delay_seconds` of the SQL function `_report`.
    pub(crate) fn arguments(&self) -> (&'static str, Option<String>, Option<f64>) {
        match self {
            Self::Failed(reason) => ("failed", Some(without_nul(reason)), None),
            Self::Postponed(delay) => ("postponed", None, Some(delay.as_secs_f64())),
            Self::Paused(delay) => ("paused", None, Some(delay.as_secs_f64())),
            Self::Discarded(reason) => ("discarded", Some(without_nul(reason)), None),
        }
    }
}

impl<E: Into<Box<dyn Error>>> From<E> for Unhandled {
    /// A driver's own message says little, so the reason includes the error's causes.
    fn from(error: E) -> Self {
        let error = error.into();
        let causes = std::iter::successors(Some(&*error), |&error| error.source()).take(CAUSES_MAX);
        Self::Failed(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failures_reason_has_its_causes_and_no_nul() {
        let error = anyhow::anyhow!("no \0 stock").context("cannot reserve");
        assert_eq!(
            Unhandled::from(error).arguments(),
            ("failed", Some("cannot reserve: no \\0 stock".to_owned()), None)
        );
    }
}
