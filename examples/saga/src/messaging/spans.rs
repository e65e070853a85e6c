//! The spans of consumers, by OpenTelemetry's semantic conventions for messaging (1.44).

use std::collections::BTreeSet;

use opentelemetry::trace::TraceContextExt as _;
use tracing::field::Empty;
use tracing::{Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use super::Event;
use crate::topics::first_server;
use crate::trace_context;

/// Links of one span; more are left out. The SDK's own limit.
pub const LINKS_MAX: usize = 128;

/// The span of one event worked on alone: a child of the span that created the event, and linked to it.
pub fn process_span(group: &str, event: &Event) -> Span {
    let topic = event.kind.topic();
    let (host, port) = first_server(&event.bootstrap_servers);
    let span = info_span!(
        "process",
        otel.name = format!("process {topic}"),
        otel.kind = "consumer",
        messaging.system = "kafka",
        messaging.operation.name = "process",
        messaging.operation.type = "process",
        messaging.destination.name = topic,
        messaging.destination.partition.id = event.partition.to_string(),
        messaging.kafka.offset = event.offset,
        messaging.kafka.message.key = event.key,
        messaging.consumer.group.name = group,
        messaging.client.id = group,
        messaging.message.id = %event.id,
        server.address = host,
        server.port = port,
        event.type = event.kind.name,
        error.type = Empty,
    );
    span.add_link(event.context.span().span_context().clone());
    // Refused only for a span that is filtered out, which then needs no parent either.
    let _ = span.set_parent(event.context.clone());
    span
}

/// The span of work that serves several events at once: linked to each, a child of none, for it belongs to none of
/// their traces more than to the others.
pub fn batch_span(group: &str, events: &[&Event]) -> Span {
    let topics: BTreeSet<String> = events.iter().map(|event| event.kind.topic()).collect();
    let destination = Vec::from_iter(topics).join(",");
    let (host, port) = events.first().map(|event| first_server(&event.bootstrap_servers)).unwrap_or_default();
    let span = info_span!(
        parent: None,
        "process",
        otel.name = format!("process {destination}"),
        otel.kind = "consumer",
        messaging.system = "kafka",
        messaging.operation.name = "process",
        messaging.operation.type = "process",
        messaging.destination.name = destination,
        messaging.consumer.group.name = group,
        messaging.client.id = group,
        messaging.batch.message_count = events.len(),
        server.address = host,
        server.port = port,
        error.type = Empty,
    );
    linked(span, events)
}

/// The span of a transaction shared by events that each have a [`process_span`], and are counted by that.
pub(super) fn shared_span(group: &str, events: &[&Event]) -> Span {
    let span = info_span!(
        parent: None,
        "shared transaction",
        messaging.consumer.group.name = group,
        messaging.batch.message_count = events.len(),
    );
    linked(span, events)
}

/// Links a root to the events it serves. Where none of their traces is kept, it is not either: a ratio that was set at
/// the first service holds for all.
fn linked(span: Span, events: &[&Event]) -> Span {
    let origins = || events.iter().map(|event| event.context.span().span_context().clone());
    if origins().all(|origin| origin.is_valid() && !origin.is_sampled()) {
        let _ = span.set_parent(trace_context::unsampled());
    }
    origins().take(LINKS_MAX).for_each(|origin| span.add_link(origin));
    span
}

#[cfg(test)]
mod tests;
