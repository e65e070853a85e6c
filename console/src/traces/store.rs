//! The most recent traces.
//!
//! Invariant: the number of traces, the spans of each trace and the total size are bounded. Spans are kept encoded,
//! because a decoded span can take forty times its encoded size.

use std::collections::{HashMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use pillion_trace_context::conventions::PILLION_EVENT_TYPE;
use prost::Message as _;

const TRACES_MAX: usize = 500;
/// The newest traces that resemble idle polls are not evicted early, because more of their spans may arrive.
const POLLS_KEPT: usize = 50;
/// Further spans of a trace are counted and dropped.
const SPANS_OF_TRACE_MAX: usize = 1_000;
const BYTES_MAX: usize = 32 << 20;
/// A larger span is counted and dropped.
const SPAN_BYTES_MAX: usize = 256 << 10;
/// The memory of a span apart from its texts, rounded up.
const SPAN_OVERHEAD_BYTES: usize = 300;
/// The longest name of a service, span or event in a summary.
const LABEL_BYTES_MAX: usize = 200;
/// The attributes that name the event that a span publishes or processes.
const EVENT_TYPE_KEYS: [&str; 2] = [PILLION_EVENT_TYPE, "cloudevents.event_type"];

pub(crate) type TraceId = [u8; 16];
pub(super) type SpanId = [u8; 8];

/// An encoded span, with the fields that lists and searches need.
#[derive(Debug)]
pub(super) struct StoredSpan {
    pub(super) id: SpanId,
    pub(super) parent: Option<SpanId>,
    pub(super) service: Arc<str>,
    pub(super) name: Arc<str>,
    pub(super) event_type: Option<Arc<str>>,
    /// Nanoseconds since the Unix epoch.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) is_error: bool,
    /// Whether it is a consumer or client span without links.
    may_be_poll: bool,
    /// The names, the status message and the attributes as `key=value`, in lower case.
    pub(super) search_text: Box<str>,
    encoded: Box<[u8]>,
}

impl StoredSpan {
    /// `None` if the span's id is invalid.
    pub(super) fn new(service: &Arc<str>, span: &Span) -> Option<Self> {
        let event_type = span.attributes.iter().find_map(|attribute| match value_of(attribute)? {
            Value::StringValue(name) if EVENT_TYPE_KEYS.contains(&attribute.key.as_str()) => Some(label(name)),
            _ => None,
        });
        Some(Self {
            id: SpanId::try_from(&*span.span_id).ok()?,
            parent: SpanId::try_from(&*span.parent_span_id).ok(),
            service: Arc::clone(service),
            name: label(&span.name),
            event_type,
            start: span.start_time_unix_nano,
            end: span.end_time_unix_nano,
            is_error: span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error),
            may_be_poll: matches!(span.kind(), SpanKind::Consumer | SpanKind::Client) && span.links.is_empty(),
            search_text: search_text(service, span).into(),
            encoded: span.encode_to_vec().into(),
        })
    }

    pub(super) fn decode(&self) -> Span {
        // The bytes were encoded from a decoded span.
        Span::decode(&*self.encoded).unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        let labels = self.service.len() + self.name.len() + self.event_type.as_deref().map_or(0, str::len);
        SPAN_OVERHEAD_BYTES + labels + self.search_text.len() + self.encoded.len()
    }
}

/// The beginning of a name.
pub(super) fn label(name: &str) -> Arc<str> {
    name[..name.floor_char_boundary(LABEL_BYTES_MAX)].into()
}

fn value_of(attribute: &KeyValue) -> Option<&Value> {
    attribute.value.as_ref()?.value.as_ref()
}

fn search_text(service: &str, span: &Span) -> String {
    let status = span.status.as_ref().map_or("", |status| &status.message);
    let mut text = format!("{service}\n{}\n{status}", span.name);
    for event in &span.events {
        text.extend(["\n", &event.name]);
    }
    for attribute in span.attributes.iter().chain(span.events.iter().flat_map(|event| &event.attributes)) {
        let value: &dyn std::fmt::Display = match value_of(attribute) {
            Some(Value::StringValue(value)) => value,
            Some(Value::IntValue(value)) => value,
            Some(Value::BoolValue(value)) => value,
            Some(Value::DoubleValue(value)) => &format!("{value:?}"),
            _ => continue,
        };
        // Writing to a String does not fail.
        let _ = write!(text, "\n{}={value}", attribute.key);
    }
    text.to_lowercase()
}

/// The spans of a trace that have arrived so far.
#[derive(Debug, Default, Clone)]
pub(super) struct Trace {
    /// Ordered by start time; a longer span comes before a shorter one with the same start.
    pub(super) spans: Vec<Arc<StoredSpan>>,
    /// The number of spans that were dropped.
    pub(super) left_out: usize,
    bytes: usize,
}

impl Trace {
    /// Whether this is a single successful call to a broker or database, which nothing caused and nothing followed.
    pub(super) fn is_idle_poll(&self) -> bool {
        let [span] = &self.spans[..] else { return false };
        span.may_be_poll && span.parent.is_none() && span.event_type.is_none() && !span.is_error
    }

    /// Adds a span. It replaces one with the same id, because an exporter may retry a request.
    fn add(&mut self, span: StoredSpan, bytes_max: usize) {
        if let Some(index) = self.spans.iter().position(|known| known.id == span.id) {
            self.bytes -= self.spans.remove(index).bytes();
        }
        let is_full = self.spans.len() >= SPANS_OF_TRACE_MAX || self.bytes + span.bytes() > bytes_max;
        if is_full || span.encoded.len() > SPAN_BYTES_MAX {
            self.left_out += 1;
            return;
        }
        self.bytes += span.bytes();
        let order = |span: &StoredSpan| (span.start, std::cmp::Reverse(span.end));
        self.spans.insert(self.spans.partition_point(|known| order(known) <= order(&span)), Arc::new(span));
    }
}

#[derive(Debug)]
pub(super) struct Store {
    traces: HashMap<TraceId, Trace>,
    /// The keys of `traces` in order of arrival.
    order: VecDeque<TraceId>,
    bytes: usize,
    bytes_max: usize,
}

impl Default for Store {
    fn default() -> Self {
        Self { traces: HashMap::new(), order: VecDeque::new(), bytes: 0, bytes_max: BYTES_MAX }
    }
}

impl Store {
    pub(super) fn add(&mut self, trace_id: TraceId, span: StoredSpan) {
        let trace = self.traces.entry(trace_id).or_insert_with(|| {
            self.order.push_back(trace_id);
            Trace::default()
        });
        self.bytes -= trace.bytes;
        trace.add(span, self.bytes_max);
        self.bytes += trace.bytes;
        self.evict();
    }

    pub(super) fn limit_to(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max.min(BYTES_MAX);
        self.evict();
    }

    fn evict(&mut self) {
        while self.order.len() > TRACES_MAX || self.bytes > self.bytes_max {
            let is_poll = |index: &usize| self.traces.get(&self.order[*index]).is_some_and(Trace::is_idle_poll);
            let mut polls = (0..self.order.len()).filter(is_poll);
            let index = polls.next().filter(|_| polls.nth(POLLS_KEPT - 1).is_some()).unwrap_or(0);
            let Some(oldest) = self.order.remove(index) else { break };
            self.bytes -= self.traces.remove(&oldest).map_or(0, |trace| trace.bytes);
        }
    }

    pub(super) fn get(&self, trace_id: &TraceId) -> Option<&Trace> {
        self.traces.get(trace_id)
    }

    /// All traces that have a span, in no particular order.
    pub(super) fn traces(&self) -> impl Iterator<Item = (&TraceId, &Trace)> {
        self.traces.iter().filter(|(_, trace)| !trace.spans.is_empty())
    }
}

#[cfg(test)]
mod tests;
