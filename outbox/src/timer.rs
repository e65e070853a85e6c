//! The arguments for scheduled events: a due time, and a selection of waiting events.

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use uuid::Uuid;

/// The earliest time at which a scheduled event is published, by PostgreSQL's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Due {
    /// A delay, counted from the statement that sets it.
    After(Duration),
    /// A point in time. One in the past is due at once.
    At(SystemTime),
}

impl Due {
    /// The SQL expression of this time, whose parameter has this number and the value of [`Due::microseconds`].
    pub(crate) fn expression(self, parameter: usize) -> String {
        let start = match self {
            Self::After(_) => "statement_timestamp()",
            Self::At(_) => "timestamptz 'epoch'",
        };
        format!("{start} + ${parameter} * interval '1 microsecond'")
    }

    /// Rounds up, so that the event is never early. PostgreSQL rejects a value that has saturated.
    pub(crate) fn microseconds(self) -> i64 {
        let offset = match self {
            Self::After(delay) => delay,
            Self::At(time) => time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default(),
        };
        offset.as_nanos().div_ceil(1000).try_into().unwrap_or(i64::MAX)
    }
}

/// The scheduled events to move or cancel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selector {
    pub(crate) condition: &'static str,
    /// The condition's parameters, numbered from 1.
    pub(crate) values: Vec<String>,
}

impl Selector {
    /// Selects every event that [`Event::new`](crate::Event::new) created from these arguments, so the service need not
    /// store an id.
    pub fn new(aggregate_type: impl Into<String>, aggregate_id: impl Display, event_type: impl Into<String>) -> Self {
        let values = vec![aggregate_type.into(), aggregate_id.to_string(), event_type.into()];
        Self { condition: "aggregatetype = $1 AND aggregateid = $2 AND type = $3", values }
    }

    /// Selects the event with this id.
    pub fn id(id: Uuid) -> Self {
        Self { condition: "id = $1::uuid", values: vec![id.to_string()] }
    }
}
