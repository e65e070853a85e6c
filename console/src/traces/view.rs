//! Searches the stored traces and renders them as JSON. Times are microseconds from the start of the trace.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::any_value::Value as AnyValue;
use opentelemetry_proto::tonic::common::v1::{AnyValue as Wrapped, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link, SpanKind};
use pillion_trace_context::conventions::{CONNECTOR_ATTRIBUTE, SUBSCRIPTION_ATTRIBUTE};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::TraceStore;
use super::store::{StoredSpan, Trace, TraceId, label};

/// The largest integer that a browser reads exactly.
const EXACT_MAX: u64 = 1 << 53;
/// The most services, and the most event types, in a summary.
const NAMES_MAX: usize = 32;
/// The most services that a listing offers as filters.
const SERVICES_MAX: usize = 200;

/// The message for a trace id that is not in the store.
pub(crate) const NOT_FOUND: &str = "trace not found: its spans have not arrived yet, or newer traces have replaced it";

/// The conditions that a trace must meet. The default matches every trace.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TraceFilter {
    /// Words that must each occur in the trace id or in the text of a span, in any case.
    search: String,
    service: String,
    errors: bool,
    min_ms: Option<f64>,
    max_ms: Option<f64>,
}

impl TraceFilter {
    fn matches(&self, words: &[&str], summary: &Summary, trace: &Trace) -> bool {
        let duration_ms = summary.duration_us / 1e3;
        let has_word = |word: &&str| {
            summary.trace_id.starts_with(word) || trace.spans.iter().any(|span| span.search_text.contains(word))
        };
        (!self.errors || summary.errors > 0)
            && self.min_ms.is_none_or(|min| duration_ms >= min)
            && self.max_ms.is_none_or(|max| duration_ms <= max)
            && (self.service.is_empty() || trace.spans.iter().any(|span| *span.service == *self.service))
            && words.iter().all(has_word)
    }
}

/// Whether a line of a span's search text is the attribute `word`, has it as a key or id, or has it as a path segment.
fn identifies(line: &str, word: &str) -> bool {
    let Some((name, value)) = line.split_once('=') else { return false };
    let is_id = (name.ends_with("key") || name.ends_with("id"))
        && !["partition.id", "thread.id", ".pid", "transaction.id"].iter().any(|other| name.ends_with(other));
    line == word || (is_id && value == word) || value.split(['/', '?']).skip(1).any(|segment| segment == word)
}

/// One trace in a list.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    trace_id: String,
    root_service: Name,
    root_name: Name,
    /// In the order of their first spans.
    services: Vec<Name>,
    event_types: Vec<Name>,
    spans: usize,
    errors: usize,
    /// Milliseconds since the Unix epoch.
    start_ms: f64,
    pub(crate) duration_us: f64,
    /// Whether a word of the search identifies the trace.
    is_exact_match: bool,
    is_idle_poll: bool,
}

impl Summary {
    /// Exact matches are listed first, and idle polls last.
    pub(crate) fn rank(&self) -> (bool, bool) {
        (!self.is_exact_match, self.is_idle_poll)
    }
}

/// A name that is shared with the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(Arc<str>);

impl Serialize for Name {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The matching traces, newest first.
    pub(crate) traces: Vec<Summary>,
    /// The number of traces in the store, and their services.
    pub(crate) stored: usize,
    pub(crate) services: BTreeSet<Name>,
}

/// Searches the store. It may block.
pub(crate) fn list(traces: &TraceStore, filter: &TraceFilter) -> Listing {
    const WORDS_MAX: usize = 16;
    let search = filter.search.to_lowercase();
    let words: Vec<&str> = search.split_whitespace().take(WORDS_MAX).collect();
    let mut listing = Listing::default();
    for (id, trace) in traces.shared.store.lock().traces() {
        let summary = summary(id, trace);
        listing.stored += 1;
        listing.services.extend(summary.services.iter().take(SERVICES_MAX - listing.services.len()).cloned());
        if filter.matches(&words, &summary, trace) {
            let lines = || trace.spans.iter().flat_map(|span| span.search_text.lines());
            let is_exact_match = words.iter().any(|word| lines().any(|line| identifies(line, word)));
            listing.traces.push(Summary { is_exact_match, ..summary });
        }
    }
    listing.traces.sort_by(|left, right| right.start_ms.total_cmp(&left.start_ms));
    listing
}

/// A trace as JSON, with its spans under `all`. Spans beyond `bytes_max` are counted in `leftOut`. It may block.
pub(crate) fn trace(traces: &TraceStore, id: &str, bytes_max: usize) -> Option<String> {
    let id = parse_trace_id(id)?;
    let trace = traces.shared.store.lock().get(&id)?.clone();
    let start = trace.spans.first()?.start;
    let mut text = json!(summary(&id, &trace)).to_string();
    text.pop();
    text.push_str(",\"all\":[");
    let mut shown = 0;
    for span in trace.spans.iter().map(|span| span_view(span, start).to_string()) {
        if text.len() + span.len() > bytes_max {
            break;
        }
        text.extend([if shown > 0 { "," } else { "" }, &span]);
        shown += 1;
    }
    Some(text + &format!("],\"leftOut\":{}}}", trace.left_out + trace.spans.len() - shown))
}

/// Parses a trace id of 32 hexadecimal digits.
pub(super) fn parse_trace_id(text: &str) -> Option<TraceId> {
    if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
}

fn summary(id: &TraceId, trace: &Trace) -> Summary {
    let spans = &trace.spans;
    let start = spans.first().map_or(0, |span| span.start);
    let ids: HashSet<_> = spans.iter().map(|span| span.id).collect();
    let root = spans.iter().find(|span| span.parent.is_none_or(|parent| !ids.contains(&parent))).or(spans.first());
    Summary {
        trace_id: format!("{:032x}", u128::from_be_bytes(*id)),
        root_service: root.map(|root| Name(Arc::clone(&root.service))).unwrap_or_default(),
        root_name: root.map(|root| Name(Arc::clone(&root.name))).unwrap_or_default(),
        services: distinct(spans.iter().map(|span| &span.service)),
        event_types: distinct(spans.iter().filter_map(|span| span.event_type.as_ref())),
        spans: spans.len(),
        errors: spans.iter().filter(|span| span.is_error).count(),
        start_ms: start as f64 / 1e6,
        duration_us: microseconds(start, spans.iter().map(|span| span.end).max().unwrap_or(start)),
        is_exact_match: false,
        is_idle_poll: trace.is_idle_poll(),
    }
}

fn distinct<'a>(names: impl Iterator<Item = &'a Arc<str>>) -> Vec<Name> {
    let mut seen = HashSet::new();
    names.filter(|name| seen.insert(*name)).take(NAMES_MAX).cloned().map(Name).collect()
}

fn span_view(stored: &StoredSpan, start: u64) -> Value {
    let span = stored.decode();
    let kind = match span.kind() {
        SpanKind::Server => "server",
        SpanKind::Client => "client",
        SpanKind::Producer => "producer",
        SpanKind::Consumer => "consumer",
        SpanKind::Internal | SpanKind::Unspecified => "internal",
    };
    json!({
        "spanId": hex::encode(&span.span_id),
        "parentSpanId": hex::encode(&span.parent_span_id),
        "service": *stored.service,
        "name": span.name,
        "eventType": stored.event_type.as_deref(),
        "route": span.attributes.iter().find_map(route),
        "kind": kind,
        "startUs": microseconds(start, stored.start),
        "durationUs": microseconds(stored.start, stored.end),
        "isError": stored.is_error,
        "status": span.status.as_ref().map_or("", |status| &status.message),
        "attributes": attributes(&span.attributes),
        "events": span.events.iter().map(|event| event_view(event, start)).collect::<Vec<_>>(),
        "links": span.links.iter().map(link_view).collect::<Vec<_>>(),
    })
}

/// The label that distinguishes spans of the same name: a relay's service, or a delivery's subscription.
fn route(attribute: &KeyValue) -> Option<String> {
    let direction = match attribute.key.as_str() {
        CONNECTOR_ATTRIBUTE => "from",
        SUBSCRIPTION_ATTRIBUTE => "to",
        _ => return None,
    };
    Some(format!("{direction} {}", label(value(attribute.value.as_ref()).as_str()?)))
}

fn event_view(event: &Event, start: u64) -> Value {
    json!({
        "name": event.name,
        "us": microseconds(start, event.time_unix_nano),
        "attributes": attributes(&event.attributes),
    })
}

fn link_view(link: &Link) -> Value {
    json!({
        "traceId": hex::encode(&link.trace_id),
        "spanId": hex::encode(&link.span_id),
        "attributes": attributes(&link.attributes),
    })
}

/// From one time to another, both in nanoseconds since 1970; 0 where the clocks disagree about the order.
fn microseconds(from: u64, to: u64) -> f64 {
    to.saturating_sub(from) as f64 / 1e3
}

fn attributes(list: &[KeyValue]) -> Map<String, Value> {
    list.iter().map(|attribute| (attribute.key.clone(), value(attribute.value.as_ref()))).collect()
}

/// Nesting is bounded by the protobuf decoder.
fn value(wrapped: Option<&Wrapped>) -> Value {
    match wrapped.and_then(|wrapped| wrapped.value.as_ref()) {
        None => Value::Null,
        Some(AnyValue::StringValue(text)) => text.as_str().into(),
        Some(AnyValue::BoolValue(truth)) => (*truth).into(),
        Some(AnyValue::IntValue(number)) if number.unsigned_abs() > EXACT_MAX => number.to_string().into(),
        Some(AnyValue::IntValue(number)) => (*number).into(),
        Some(AnyValue::DoubleValue(number)) if !number.is_finite() => number.to_string().into(),
        Some(AnyValue::DoubleValue(number)) => (*number).into(),
        Some(AnyValue::ArrayValue(array)) => array.values.iter().map(|one| value(Some(one))).collect(),
        Some(AnyValue::KvlistValue(list)) => Value::Object(attributes(&list.values)),
        Some(AnyValue::BytesValue(bytes)) => hex::encode(bytes).into(),
        Some(_) => Value::Null,
    }
}

#[cfg(test)]
mod tests;
