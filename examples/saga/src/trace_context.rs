//! Carrying a trace across HTTP and Kafka headers, as W3C Trace Context and Baggage; callers that still send Zipkin's B3
//! headers are understood, too. `OTEL_PROPAGATORS` chooses otherwise.
//!
//! Invariants: what arrives malformed starts a new trace instead of joining a wrong one. What leaves is printable ASCII,
//! whatever came: a NUL would be refused by the database, with everything in its transaction.

mod b3;
mod formats;

use std::collections::HashMap;
use std::sync::LazyLock;

use opentelemetry::propagation::{TextMapCompositePropagator, TextMapPropagator as _};
use opentelemetry::trace::{SpanContext, TraceContextExt as _, TraceState};
use opentelemetry::{Context, TraceFlags, TraceId};
use opentelemetry_sdk::propagation::{BaggagePropagator, TraceContextPropagator};
use opentelemetry_sdk::trace::{IdGenerator as _, RandomIdGenerator};

use formats::{CHOSEN, DEFAULT, Formats};

/// Sampled, and "the trace id is random" (Trace Context level 2), which the SDK's propagator drops in both directions.
const KNOWN_FLAGS: u8 = 0b11;
/// Where the flags stand in a `traceparent`.
const FLAGS: std::ops::Range<usize> = 53..55;

/// Reads and writes W3C's headers.
static PROPAGATOR: LazyLock<TextMapCompositePropagator> = LazyLock::new(|| {
    TextMapCompositePropagator::new(vec![Box::new(TraceContextPropagator::new()), Box::new(BaggagePropagator::new())])
});

/// The context that headers carry. Of several headers with one name the last counts; without a valid `traceparent`, or
/// B3's headers in its place, the context holds no span, and what is started under it begins a new trace.
pub fn remote<'a>(headers: impl IntoIterator<Item = (&'a str, &'a str)>) -> Context {
    extract(&CHOSEN, headers)
}

/// A parent that is not sampled. With the default sampler, no span below it is exported, here or in a called service.
pub fn unsampled() -> Context {
    let ids = RandomIdGenerator::default();
    let parent =
        SpanContext::new(ids.new_trace_id(), ids.new_span_id(), TraceFlags::NOT_SAMPLED, true, TraceState::NONE);
    Context::new().with_remote_span_context(parent)
}

/// The current span's context as headers: `traceparent` first. None outside of any span; an empty one is never sent.
pub fn current_fields() -> Vec<(&'static str, String)> {
    fields(&CHOSEN, &Context::current())
}

/// The same for an outbox row's `tracingspancontext`: Java's `Properties`, a line each.
pub fn as_properties() -> String {
    let lines = current_fields().into_iter().map(|(name, value)| format!("{name}={}", value.replace('\\', "\\\\")));
    lines.collect::<Vec<_>>().join("\n")
}

/// What `OTEL_PROPAGATORS` names and is not built in.
pub fn unknown_propagators() -> &'static [String] {
    &CHOSEN.unknown
}

/// The trace the current span belongs to; `None` outside of any span.
pub fn current_trace_id() -> Option<TraceId> {
    let context = Context::current();
    let span_context = context.span().span_context().clone();
    span_context.is_valid().then(|| span_context.trace_id())
}

/// The current span as a text to be kept in a table: [`kept`] reads it. Empty outside of any span.
pub fn to_keep() -> String {
    let lines = fields(&DEFAULT, &Context::current()).into_iter().map(|(name, value)| format!("{name}: {value}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// The context that [`to_keep`] wrote.
pub fn kept(text: &str) -> Context {
    extract(&DEFAULT, text.lines().filter_map(|line| line.split_once(": ")))
}

fn extract<'a>(formats: &Formats, headers: impl IntoIterator<Item = (&'a str, &'a str)>) -> Context {
    let mut carrier: HashMap<String, String> = headers
        .into_iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
        .filter(|(name, _)| formats.read.contains(&name.as_str()))
        .collect();
    if !carrier.get("traceparent").is_some_and(|value| is_well_formed(value)) {
        match b3::as_traceparent(|name| carrier.get(name).map(String::as_str)) {
            Some(traceparent) => carrier.insert("traceparent".to_owned(), traceparent),
            None => carrier.remove("traceparent"),
        };
    }
    if let Some(baggage) = carrier.get_mut("baggage") {
        *baggage = with_properties_escaped(baggage);
    }
    let context = PROPAGATOR.extract_with_context(&Context::new(), &carrier);
    let span = context.span().span_context().clone();
    let flags = carrier.get("traceparent").and_then(|value| u8::from_str_radix(value.get(FLAGS)?, 16).ok());
    let Some(flags) = flags.filter(|_| span.is_valid()) else { return context };
    let (flags, state) = (TraceFlags::new(flags & KNOWN_FLAGS), span.trace_state().clone());
    context.with_remote_span_context(SpanContext::new(span.trace_id(), span.span_id(), flags, true, state))
}

fn fields(formats: &Formats, context: &Context) -> Vec<(&'static str, String)> {
    let mut carrier = HashMap::<String, String>::new();
    PROPAGATOR.inject_context(context, &mut carrier);
    let Some(traceparent) = carrier.get_mut("traceparent") else { return Vec::new() };
    traceparent.replace_range(FLAGS, &format!("{:02x}", context.span().span_context().trace_flags()));
    let mut value = |name| carrier.remove(name).or_else(|| b3::header(name, context.span().span_context()));
    let is_fit = |value: &String| !value.is_empty() && value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    formats.written.iter().filter_map(|name| Some((*name, value(*name).filter(is_fit)?))).collect()
}

/// The SDK decodes the properties of a baggage's members and writes them as they are then: escaped once more they pass
/// unchanged.
fn with_properties_escaped(baggage: &str) -> String {
    let escaped = |member: &str| match member.split_once(';') {
        Some((pair, properties)) => format!("{pair};{}", properties.replace('%', "%25")),
        None => member.to_owned(),
    };
    baggage.split(',').map(escaped).collect::<Vec<_>>().join(",")
}

/// The shape the specification asks for, which the SDK's parser is lax about: `00-<32 hex>-<16 hex>-<2 hex>`, lower
/// case. A version above 00 may be followed by more fields.
fn is_well_formed(traceparent: &str) -> bool {
    let bytes = traceparent.as_bytes();
    let shaped = bytes.len() >= 55
        && bytes[..55].iter().enumerate().all(|(position, byte)| match position {
            2 | 35 | 52 => *byte == b'-',
            _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
        });
    shaped
        && !traceparent.starts_with("ff")
        && match bytes.get(55) {
            None => true,
            Some(next) => *next == b'-' && !traceparent.starts_with("00"),
        }
}

#[cfg(test)]
mod tests;
