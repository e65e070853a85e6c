//! Notices that a service writes its events without a trace context.

use pillion_trace_context::clock::now_ms;
use pillion_trace_context::{Propagators, telemetry};

use super::Status;

/// The time for which an event counts as recent.
const RECENT_MS: i64 = 3_600_000;
/// The number of consecutive events without a context that outweighs an earlier one with it. A traced service may also
/// write a few events from a script or a background job.
const CONSECUTIVE_MIN: u32 = 10;

/// The outbox events since the last one that had a context.
#[derive(Debug, Default)]
pub(super) struct UntracedEvents {
    count: u32,
    last_time_ms: i64,
    has_seen_context: bool,
}

impl UntracedEvents {
    fn add(&mut self, has_context: bool, time_ms: i64) {
        self.count = if has_context { 0 } else { self.count.saturating_add(1) };
        self.has_seen_context |= has_context;
        self.last_time_ms = time_ms;
    }

    fn need_advice(&self, now_ms: i64) -> bool {
        let count_min = if self.has_seen_context { CONSECUTIVE_MIN } else { 1 };
        self.count >= count_min && now_ms.saturating_sub(self.last_time_ms) < RECENT_MS
    }
}

impl Status {
    /// Notes whether an outbox event had a context. One that is unsampled or unreadable counts as present.
    pub(crate) fn note_trace_context(&self, has_context: bool, commit_time_ms: i64) {
        if telemetry::record_tracer_provider().is_some() && Propagators::in_force().reads_trace_context() {
            self.shared.untraced_events.lock().add(has_context, commit_time_ms);
        }
    }

    /// Whether this process exports spans, and the connector's recent outbox events have had no trace context.
    pub fn lacks_trace_context(&self) -> bool {
        self.shared.untraced_events.lock().need_advice(now_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_lasts_from_the_first_event_until_one_has_a_context_or_none_is_recent() {
        let mut events = UntracedEvents::default();
        assert!(!events.need_advice(0));
        events.add(false, 0);
        assert!(events.need_advice(RECENT_MS - 1));
        assert!(!events.need_advice(RECENT_MS));
        events.add(true, 0);
        assert!(!events.need_advice(0));
    }

    #[test]
    fn a_traced_service_may_write_a_few_events_without_a_context() {
        let mut events = UntracedEvents::default();
        events.add(true, 0);
        for _ in 0..CONSECUTIVE_MIN {
            assert!(!events.need_advice(0));
            events.add(false, 0);
        }
        assert!(events.need_advice(0));
    }

    #[test]
    fn a_process_that_exports_no_spans_gives_no_advice() {
        let status = Status::default();
        status.note_trace_context(false, now_ms());
        assert!(!status.lacks_trace_context());
    }
}
