//! A trace context as it travels with a message: record headers, HTTP headers or the keys of a Properties text.
//!
//! Reading: names match in any case. Several `tracestate` or `baggage` headers form one list, as both specifications
//! require, and of any other name the last header wins. A valid `traceparent` comes first, then B3. A bad
//! `tracestate` or `baggage` is left out and never spoils the `traceparent`; without a valid `traceparent` a
//! `tracestate` means nothing and is not looked at. Baggage is independent of the trace:
//! [`Propagators::extract_baggage`](crate::Propagators::extract_baggage) reads it where there is none.

use std::borrow::Cow;

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, TraceContextExt};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator};

use crate::b3::{self, B3_FLAGS, B3_SAMPLED, B3_SINGLE, B3_SPAN_ID, B3_TRACE_ID, B3Fields};
use crate::traceparent::{SpanId, TraceId, TraceParent};
use crate::tracestate::TraceState;

/// Name of the record or HTTP header that names trace and parent span.
pub const TRACEPARENT: &str = "traceparent";
/// Name of the record or HTTP header that carries tracing systems' own state.
pub const TRACESTATE: &str = "tracestate";
/// Name of the record or HTTP header that carries the application's own key-value pairs.
pub const BAGGAGE: &str = "baggage";
/// Longest baggage carried, in bytes (W3C Baggage, 3.3.2). A longer one is dropped, not cut.
pub const MAX_BAGGAGE_BYTES: usize = 8192;

/// What travels with a message so that the next service's spans join the trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext {
    /// Trace and parent span.
    pub traceparent: TraceParent,
    /// State of tracing systems on the way.
    pub tracestate: Option<TraceState>,
    /// W3C Baggage as it came, at most [`MAX_BAGGAGE_BYTES`], without control characters, never empty.
    pub baggage: Option<String>,
}

/// What a carrier says about the trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Extraction {
    /// A trace to join.
    Found(TraceContext),
    /// No trace, and the wish that none be recorded (B3's lone `0`, or `X-B3-Sampled: 0` without ids).
    Denied {
        /// The application's own pairs, which are carried on all the same.
        baggage: Option<String>,
    },
    /// Nothing, or nothing valid: a span started for this message is a root.
    Absent,
}

impl Extraction {
    /// The trace to join, if there is one. A refusal is passed on as the beginning of a trace that nobody records, for a
    /// `traceparent` cannot say it without ids.
    pub fn into_context(self) -> Option<TraceContext> {
        match self {
            Self::Found(context) => Some(context),
            Self::Denied { baggage } => TraceContext::unrecorded(baggage),
            Self::Absent => None,
        }
    }
}

/// A comma-separated list that may be split over several headers.
#[derive(Default)]
pub(crate) struct ListHeader<'a>(Cow<'a, [u8]>);

impl<'a> ListHeader<'a> {
    /// No valid `tracestate` or `baggage` is longer.
    const BYTES_MAX: usize = 32 * 1024;

    /// Appends the members of one header.
    pub(crate) fn add(&mut self, value: Option<&'a [u8]>) {
        let Some(value) = value.filter(|value| !value.trim_ascii().is_empty()) else { return };
        if self.0.is_empty() {
            self.0 = value.into();
        } else if self.0.len() <= Self::BYTES_MAX {
            // A list that is cut here is still too long to be accepted.
            let joined = self.0.to_mut();
            joined.push(b',');
            joined.extend_from_slice(&value[..value.len().min(Self::BYTES_MAX)]);
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The value of each known name; empty where there was none.
#[derive(Default)]
struct Fields<'a> {
    traceparent: &'a [u8],
    tracestate: ListHeader<'a>,
    baggage: ListHeader<'a>,
    b3: B3Fields<'a>,
}

impl<'a> Fields<'a> {
    fn slot(&mut self, name: &str) -> Option<&mut &'a [u8]> {
        let slots = [
            (TRACEPARENT, &mut self.traceparent),
            (B3_SINGLE, &mut self.b3.single),
            (B3_TRACE_ID, &mut self.b3.trace_id),
            (B3_SPAN_ID, &mut self.b3.span_id),
            (B3_SAMPLED, &mut self.b3.sampled),
            (B3_FLAGS, &mut self.b3.flags),
        ];
        slots.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, slot)| slot)
    }
}

impl TraceContext {
    /// Reads the context from headers in the order in which they were sent. A header without a value adds
    /// nothing to a list, and otherwise counts as the last of its name.
    pub fn extract<'a>(headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>) -> Extraction {
        let mut fields = Fields::default();
        for (name, value) in headers {
            if name.eq_ignore_ascii_case(TRACESTATE) {
                fields.tracestate.add(value);
            } else if name.eq_ignore_ascii_case(BAGGAGE) {
                fields.baggage.add(value);
            } else if let Some(slot) = fields.slot(name) {
                *slot = value.unwrap_or_default();
            }
        }
        let mut extraction = match TraceParent::parse(fields.traceparent) {
            Ok(traceparent) => Extraction::Found(Self {
                traceparent,
                tracestate: std::str::from_utf8(fields.tracestate.as_bytes())
                    .ok()
                    .and_then(|text| TraceState::parse(text).ok()),
                baggage: None,
            }),
            Err(_) => b3::extract(&fields.b3),
        };
        if let Extraction::Found(TraceContext { baggage, .. }) | Extraction::Denied { baggage } = &mut extraction {
            *baggage = valid_baggage(fields.baggage.as_bytes());
        }
        extraction
    }

    /// [`TraceContext::extract`], and a refusal passed on as [`Extraction::into_context`] does.
    pub fn from_headers<'a>(headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>) -> Option<Self> {
        Self::extract(headers).into_context()
    }

    /// New ids, not sampled.
    fn unrecorded(baggage: Option<String>) -> Option<Self> {
        let ids = RandomIdGenerator::default();
        let trace_id = TraceId::from_bytes(ids.new_trace_id().to_bytes())?;
        let parent_id = SpanId::from_bytes(ids.new_span_id().to_bytes())?;
        Some(Self { traceparent: TraceParent { trace_id, parent_id, flags: 0 }, tracestate: None, baggage })
    }

    /// Calls `set` with the name and value of each header to send. Whoever writes them into existing headers replaces
    /// those of the same name.
    pub fn inject(&self, mut set: impl FnMut(&'static str, &[u8])) {
        set(TRACEPARENT, &self.traceparent.to_bytes());
        if let Some(tracestate) = &self.tracestate {
            set(TRACESTATE, tracestate.as_str().as_bytes());
        }
        if let Some(baggage) = &self.baggage {
            set(BAGGAGE, baggage.as_bytes());
        }
    }

    /// The value of a `b3` header, for consumers that read nothing else.
    pub fn to_b3(&self) -> String {
        b3::format_single(&self.traceparent)
    }

    /// The same in OpenTelemetry's terms: a remote parent.
    pub fn to_span_context(&self) -> SpanContext {
        let trace_state = self.tracestate.as_ref().map(TraceState::to_opentelemetry).unwrap_or_default();
        self.traceparent.to_span_context_with(trace_state)
    }

    /// The span of an OpenTelemetry context without baggage, or `None` if that has no valid ids.
    pub fn from_span_context(context: &SpanContext) -> Option<Self> {
        Some(Self {
            traceparent: TraceParent::from_span_context(context)?,
            tracestate: TraceState::from_opentelemetry(context.trace_state()),
            baggage: None,
        })
    }

    /// A context to start spans in: children of this one. Baggage does not go along; it stays in the headers.
    pub fn to_opentelemetry(&self) -> Context {
        Context::new().with_remote_span_context(self.to_span_context())
    }

    /// The active span of `context` without baggage, or `None` if it has none with valid ids.
    pub fn from_opentelemetry(context: &Context) -> Option<Self> {
        Self::from_span_context(context.span().span_context())
    }

    /// What to send once `span` has been started as a child of this context: the span's ids and state, and this
    /// context's baggage. A span without valid ids (telemetry is shut down) changes nothing, so that the trace is
    /// carried on.
    pub fn continued_by(&self, span: &SpanContext) -> Self {
        match Self::from_span_context(span) {
            // The SDK cannot represent every key, so a state that it did not change is taken from here.
            Some(child) if span.trace_state() == self.to_span_context().trace_state() => {
                Self { traceparent: child.traceparent, ..self.clone() }
            }
            Some(child) => Self { baggage: self.baggage.clone(), ..child },
            None => self.clone(),
        }
    }
}

impl From<TraceParent> for TraceContext {
    fn from(traceparent: TraceParent) -> Self {
        Self { traceparent, tracestate: None, baggage: None }
    }
}

/// The baggage as text if it may be sent on: not empty, not too long, no control characters that would end a header.
pub(crate) fn valid_baggage(value: &[u8]) -> Option<String> {
    if value.len() > MAX_BAGGAGE_BYTES {
        return None;
    }
    let text = std::str::from_utf8(value).ok()?.trim_matches([' ', '\t']);
    let is_clean = !text.chars().any(|character| character.is_control() && character != '\t');
    (!text.is_empty() && is_clean).then(|| text.to_owned())
}

#[cfg(test)]
mod tests;
