//! Collects what `opentelemetry-otlp` reports only as internal log events: a partial success, and why a request failed.
//!
//! This subscriber is active only while an export is polled, so those events, which may quote credentials, are never
//! printed as they are.

use std::fmt;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// The details of one export.
#[derive(Debug, Default)]
pub(super) struct Details {
    /// The number of rejected items, if the response was a partial success.
    pub(super) rejected: Option<u64>,
    /// The collector's last message, or the last network error.
    pub(super) message: String,
}

/// Records the [`Details`] of the export that it is attached to.
#[derive(Debug, Default)]
pub(super) struct Diagnostics(Mutex<Details>);

impl Diagnostics {
    pub(super) fn take(&self) -> Details {
        std::mem::take(&mut self.0.lock())
    }
}

impl Subscriber for Diagnostics {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target() == "opentelemetry-otlp"
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn event(&self, event: &Event<'_>) {
        // A success response without a protobuf body is still a success.
        if !event.metadata().name().ends_with("ResponseParseError") {
            event.record(&mut *self.0.lock());
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Visit for Details {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name().starts_with("rejected_") {
            self.rejected = Some(value.try_into().unwrap_or(0));
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let message = match field.name() {
            "error" | "error_message" | "grpc_message" => value,
            "response_body" => value.strip_prefix("b\"").and_then(|body| body.strip_suffix('"')).unwrap_or(value),
            _ => return,
        };
        message.clone_into(&mut self.message);
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}
