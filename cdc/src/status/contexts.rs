//! Counts the trace contexts that a connector could not read.

use std::fmt::Display;

use pillion_trace_context::clock::now_ms;

use super::Status;

/// The contexts that were ignored in whole or in part since the process started.
#[derive(Debug, Clone, Default)]
pub struct UnreadableContexts {
    /// Their number.
    pub count: u64,
    /// The time of the last one, in milliseconds since the Unix epoch.
    pub last_time_ms: i64,
    /// Its place and its fault, without its content.
    pub last_reason: String,
}

impl Status {
    /// Counts a context. Logs the first, and then at each doubling of their number.
    pub(crate) fn add_unreadable_context(&self, place: impl Display, error: impl Display) {
        let mut seen = self.shared.unreadable_contexts.lock();
        *seen = UnreadableContexts {
            count: seen.count + 1,
            last_time_ms: now_ms(),
            last_reason: format!("{place}: {error}"),
        };
        if seen.count.is_power_of_two() {
            tracing::warn!(count = seen.count, "cannot read the trace context of {}", seen.last_reason);
        }
    }

    /// The contexts that the connector could not read.
    pub fn unreadable_contexts(&self) -> UnreadableContexts {
        self.shared.unreadable_contexts.lock().clone()
    }
}
