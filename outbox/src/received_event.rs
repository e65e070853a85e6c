//! An event that a subscription has delivered.

use std::time::{Duration, SystemTime};

use opentelemetry::Context;
use serde::Deserialize;

/// A row that was taken from a subscription's table. Its key and payload are the record's bytes, never Base64.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ReceivedEvent {
    /// The row's number in its table.
    pub seq: i64,
    /// The event's id, if the record has one.
    pub id: Option<String>,
    /// The record's `type` header.
    pub event_type: Option<String>,
    /// The record's key, which is an outbox event's aggregate id.
    pub key: Option<Vec<u8>>,
    /// The record's value, or `None` for a tombstone.
    pub payload: Option<Vec<u8>>,
    /// The JSON array in the column `headers`.
    pub headers: serde_json::Value,
    /// The record's topic.
    pub topic: String,
    /// The number of failures that have been recorded for this event.
    pub attempts: i32,
    /// The record's timestamp, or the time of its delivery if it has none.
    pub sent_at: SystemTime,
    pub(crate) trace_context: Option<String>,
}

impl ReceivedEvent {
    /// Returns the key, unless it is missing or is not UTF-8.
    pub fn key_text(&self) -> Option<&str> {
        str::from_utf8(self.key.as_deref()?).ok()
    }

    /// Parses the payload as JSON. A tombstone is parsed as `null`.
    ///
    /// # Errors
    /// When the payload is not JSON of this type.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(self.payload.as_deref().unwrap_or(b"null"))
    }

    /// Returns the event's trace context and baggage. It needs no SDK and no propagator.
    ///
    /// Make it the parent of the handler's span. A handler without spans continues the trace by passing it to
    /// [`Event::traced_by`](crate::Event::traced_by).
    pub fn context(&self) -> Context {
        crate::trace::parse(self.trace_context.as_deref().unwrap_or_default())
    }
}

/// Converts seconds since 1970, which are exact only to PostgreSQL's microseconds. A time out of range becomes 1970.
pub(crate) fn time_of(seconds: f64) -> SystemTime {
    SystemTime::UNIX_EPOCH
        .checked_add(Duration::from_micros((seconds * 1e6).round() as u64))
        .unwrap_or(SystemTime::UNIX_EPOCH)
}
