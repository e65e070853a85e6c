//! The event types that a worker handles, and the limits of its attempts.

use std::time::Duration;

use crate::Table;

const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(60);

/// The settings that a worker's heartbeat and all its sessions share.
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    pub(crate) table: Table,
    pub(crate) types: Vec<String>,
    /// One size for each of `types`.
    pub(crate) batch_sizes: Vec<i32>,
    pub(crate) given_up: Vec<String>,
    pub(crate) time_limit: Duration,
    pub(crate) concurrency: i32,
    pub(crate) isolation: Option<Isolation>,
}

/// A transaction's isolation level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// `READ COMMITTED`.
    ReadCommitted,
    /// `REPEATABLE READ`.
    RepeatableRead,
    /// `SERIALIZABLE`. It allows only one session, because several would keep aborting each other.
    Serializable,
}

impl WorkerOptions {
    /// For a subscription's table, which is `pillion.received_events` in a generated project.
    pub fn new(table: Table) -> Self {
        Self {
            table,
            types: Vec::new(),
            batch_sizes: Vec::new(),
            given_up: Vec::new(),
            time_limit: DEFAULT_TIME_LIMIT,
            concurrency: 1,
            isolation: None,
        }
    }

    /// Handles the events of this type, one at a time. An event without a type has its topic's name.
    #[must_use]
    pub fn handles(self, event_type: impl Into<String>) -> Self {
        self.handles_batches(event_type, 1)
    }

    /// Handles up to `max_events` events of this type in one transaction, with each key's events in order. A size of 0
    /// counts as 1. If a batch fails or is discarded, each of its events is then tried alone.
    #[must_use]
    pub fn handles_batches(mut self, event_type: impl Into<String>, max_events: u16) -> Self {
        let (event_type, size) = (event_type.into(), i32::from(max_events.max(1)));
        match self.types.iter().position(|known| *known == event_type) {
            Some(index) => self.batch_sizes[index] = size,
            None => {
                self.types.push(event_type);
                self.batch_sizes.push(size);
            }
        }
        self
    }

    /// Names a type whose handler the service has removed. Once no worker requests it, its waiting events are deleted,
    /// and later ones are only counted.
    #[must_use]
    pub fn gives_up(mut self, event_type: impl Into<String>) -> Self {
        self.given_up.push(event_type.into());
        self
    }

    /// Limits each statement of a handler, and each pause between two of them. The default is a minute. PostgreSQL
    /// enforces the limit five seconds later, so a timeout of this length around the handler comes first.
    #[must_use]
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = limit;
        self
    }

    /// Declares the number of sessions that the service opens, so that an unsuitable isolation level is refused. The
    /// default is 1.
    #[must_use]
    pub fn concurrency(mut self, sessions: u16) -> Self {
        self.concurrency = sessions.into();
        self
    }

    /// Runs the handlers at this level, instead of the connection's default.
    #[must_use]
    pub fn isolation(mut self, level: Isolation) -> Self {
        self.isolation = Some(level);
        self
    }

    /// The argument `batch_sizes` of the SQL functions. A take is cheaper without it.
    pub(crate) fn batches(&self) -> Option<&[i32]> {
        self.batch_sizes.iter().any(|size| *size > 1).then_some(&self.batch_sizes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_has_its_last_batch_size() {
        let single = WorkerOptions::new("events".parse().unwrap()).handles("Placed").handles_batches("Paid", 0);
        assert_eq!(single.batches(), None);
        let options = single.handles_batches("Placed", 50);
        assert_eq!((options.types.join(" "), options.batches()), ("Placed Paid".to_owned(), Some(&[50, 1][..])));
    }
}
