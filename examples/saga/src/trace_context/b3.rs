//! Zipkin's B3 headers: `b3: {trace id}-{span id}[-{sampled}[-{parent}]]`, or one `x-b3-…` header for each.
//! Trace ids of 64 bits are filled up with zeroes. `b3: 0` and `x-b3-sampled: 0` alone ask that nothing be recorded.

use opentelemetry::trace::SpanContext;
use opentelemetry_sdk::trace::{IdGenerator as _, RandomIdGenerator};

/// All headers, in lower case.
pub(super) const FIELDS: [&str; 5] = ["b3", "x-b3-traceid", "x-b3-spanid", "x-b3-sampled", "x-b3-flags"];

/// The same as a `traceparent`; `None` when there are no ids, or what is there is malformed. The single header goes
/// before the several ones.
pub(super) fn as_traceparent<'a>(header: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let single = header("b3");
    let ids = [header("x-b3-traceid"), header("x-b3-spanid")];
    let is_refused = match single {
        Some(single) => single == "0",
        None => ids == [None, None] && header("x-b3-flags") != Some("1") && is_no(header("x-b3-sampled")),
    };
    if is_refused {
        return Some(unrecorded());
    }
    if let Some(single) = single {
        let mut parts = single.split('-');
        return traceparent(parts.next()?, parts.next()?, parts.next());
    }
    // The flag 1 is "debug", which is more than sampled.
    let sampled = if header("x-b3-flags") == Some("1") { Some("d") } else { header("x-b3-sampled") };
    let [trace_id, span_id] = ids;
    traceparent(trace_id?, span_id?, sampled)
}

/// What a span has in the header of this name, if that is one of B3's.
pub(super) fn header(name: &str, span: &SpanContext) -> Option<String> {
    let (trace_id, span_id, sampled) = (span.trace_id(), span.span_id(), u8::from(span.is_sampled()));
    match name {
        "b3" => Some(format!("{trace_id}-{span_id}-{sampled}")),
        "x-b3-traceid" => Some(trace_id.to_string()),
        "x-b3-spanid" => Some(span_id.to_string()),
        "x-b3-sampled" => Some(sampled.to_string()),
        _ => None,
    }
}

fn is_no(sampled: Option<&str>) -> bool {
    matches!(sampled, Some("0" | "false"))
}

/// A trace of its own that is not sampled, and so is not recorded by whoever joins it either.
fn unrecorded() -> String {
    let ids = RandomIdGenerator::default();
    format!("00-{}-{}-00", ids.new_trace_id(), ids.new_span_id())
}

fn traceparent(trace_id: &str, span_id: &str, sampled: Option<&str>) -> Option<String> {
    let is_id = |text: &str, lengths: &[usize]| {
        let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex && lengths.contains(&text.len()) && text.bytes().any(|byte| byte != b'0')
    };
    if !is_id(trace_id, &[16, 32]) || !is_id(span_id, &[16]) {
        return None;
    }
    let flags = match sampled {
        Some("1" | "d" | "true") => "01",
        // Left open is for us to decide; there is no such thing in a traceparent, and a trace we join is worth keeping.
        None => "01",
        Some(_) => "00",
    };
    Some(format!("00-{:0>32}-{}-{flags}", trace_id.to_ascii_lowercase(), span_id.to_ascii_lowercase()))
}
