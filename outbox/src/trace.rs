//! The text of `tracingspancontext`: the span of an OpenTelemetry context as Java `Properties`, one `name=value` a line.
//!
//! Invariant: no `traceparent` without valid ids, no empty `tracestate`, and Java's `Properties.load` reads it back.

use std::fmt::Write as _;

use opentelemetry::Context;
use opentelemetry::baggage::{BaggageExt as _, KeyValueMetadata};
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId};

/// Bytes of baggage that are sent (W3C Baggage, limits); more than that is left out, for a cut list would be a lie.
const BAGGAGE_BYTES_MAX: usize = 8192;

/// `traceparent` and `tracestate` of the active span, if it has valid ids, and the context's `baggage`; `None` if there
/// is neither.
pub(crate) fn tracing_span_context(context: &Context) -> Option<String> {
    let span = context.span();
    let span = span.span_context();
    let mut text = String::new();
    if span.is_valid() {
        let flags = span.trace_flags().to_u8();
        text = format!("traceparent=00-{}-{}-{flags:02x}", span.trace_id(), span.span_id());
        push_line(&mut text, "tracestate", &span.trace_state().header());
    }
    let baggage = context.baggage().to_string();
    if baggage.len() <= BAGGAGE_BYTES_MAX {
        push_line(&mut text, "baggage", &baggage);
    }
    (!text.is_empty()).then_some(text)
}

/// Reads the text that a subscription writes, and ignores its invalid parts.
pub(crate) fn parse(text: &str) -> Context {
    let value = |name: &str| {
        let escaped = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();
        // Valid W3C headers need only these two escapes.
        escaped.split("\\\\").map(|part| part.replace("\\t", "\t")).collect::<Vec<_>>().join("\\")
    };
    let context = Context::new().with_baggage(value("baggage").split(',').filter_map(baggage_member));
    match span_context(&value("traceparent"), &value("tracestate")) {
        Some(span) => context.with_remote_span_context(span),
        None => context,
    }
}

fn span_context(traceparent: &str, tracestate: &str) -> Option<SpanContext> {
    let mut parts = traceparent.split('-').skip(1);
    let (trace_id, span_id) = (TraceId::from_hex(parts.next()?).ok()?, SpanId::from_hex(parts.next()?).ok()?);
    let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
    let state = tracestate.split(',').map(str::trim).collect::<Vec<_>>().join(",").parse().unwrap_or_default();
    Some(SpanContext::new(trace_id, span_id, flags, true, state)).filter(SpanContext::is_valid)
}

/// Reads `key=value;metadata`, whose value is percent-encoded.
fn baggage_member(member: &str) -> Option<KeyValueMetadata> {
    let (pair, metadata) = member.split_once(';').unwrap_or((member, ""));
    let (key, encoded) = pair.split_once('=')?;
    let mut parts = encoded.trim().split('%');
    let mut value = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        value.push(u8::from_str_radix(digits, 16).ok()?);
        value.extend(rest.bytes());
    }
    Some(KeyValueMetadata::new(key.trim().to_owned(), String::from_utf8_lossy(&value).into_owned(), metadata))
}

fn push_line(text: &mut String, name: &str, value: &str) {
    if value.is_empty() {
        return;
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text.push_str(name);
    text.push('=');
    for character in value.trim().chars() {
        match character {
            '\\' => text.push_str("\\\\"),
            ' '..='~' => text.push(character),
            // As Java's Properties.store does.
            _ => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    // Writing to a string cannot fail.
                    let _ = write!(text, "\\u{unit:04X}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
