//! Spans for the hottest paths, written as OTLP's bytes while they happen.
//!
//! The SDK keeps a span's attributes as values, each with a place of its own in memory, and hands them to another thread
//! to be encoded and freed there. At a span a row that costs as much as the row. Here a span is one buffer: what is known
//! at its start is written at its start, what is known at its end is added, and the export only copies it. Sampler, limits
//! and queue are the pipeline's, so that every `OTEL_*` variable means the same.
//!
//! Invariant: what is written is sampled, and ends once, at the latest when it is dropped.

use std::fmt::Display;
use std::io::Write as _;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use opentelemetry::trace::SpanKind;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, Sampler, SamplingDecision, ShouldSample};

use super::attribute_length;
use super::export_queue::ExportQueue;
use super::protobuf::{delimited, fixed32, fixed64, message, number, tagged_fixed64, tagged_varint, text};
use super::settings::{SamplerSetting, SpanLimits};
use super::span_encoding::{EndedSpan, SpanEncoder, key_value, kind, nanoseconds, span_flags};
use crate::extraction::TraceContext;
use crate::traceparent::{FLAG_SAMPLED, SpanId, TraceId, TraceParent};

/// Room made for a span at its start, in bytes: most need no more.
const SPAN_BYTES: usize = 768;
/// Field numbers of a span (opentelemetry/proto/trace/v1/trace.proto).
const ATTRIBUTES: u32 = 9;
const DROPPED_ATTRIBUTES: u32 = 10;
const LINKS: u32 = 13;
const DROPPED_LINKS: u32 = 14;

/// An ended span.
#[derive(Debug)]
pub(super) struct DirectBytes {
    pub(super) scope: &'static InstrumentationScope,
    /// The fields of its message, without the message's own tag and length.
    pub(super) bytes: Vec<u8>,
}

/// Makes tracers of direct spans.
#[derive(Debug, Clone)]
pub struct DirectSpans {
    queue: Arc<ExportQueue<EndedSpan>>,
    sampler: SamplerSetting,
    limits: SpanLimits,
}

/// What all spans of a direct tracer have in common.
#[derive(Debug)]
pub struct SpanTemplate {
    /// Whose spans they are.
    pub scope: &'static InstrumentationScope,
    /// Their name.
    pub name: &'static str,
    /// Their kind.
    pub kind: SpanKind,
    /// The attributes that each begins with.
    pub attributes: Vec<KeyValue>,
}

/// Starts spans of one template.
#[derive(Debug)]
pub struct DirectTracer(Arc<Template>);

/// What a tracer's spans go by.
#[derive(Debug)]
struct Template {
    spans: DirectSpans,
    ids: RandomIdGenerator,
    scope: &'static InstrumentationScope,
    name: &'static str,
    /// Kind and common attributes, encoded.
    bytes: Vec<u8>,
    /// How many attributes are in it, and how many the limit kept out.
    attributes: (u32, u32),
}

/// What a span is part of.
#[derive(Debug, Clone, Copy)]
pub enum Parent {
    /// Nothing: it begins a trace.
    None,
    /// A span of another process.
    Remote(TraceParent),
    /// A span of this one.
    Local(TraceParent),
}

/// A span that is recorded. Ends when dropped.
#[derive(Debug)]
pub struct DirectSpan {
    template: Arc<Template>,
    /// Empty once it has ended.
    bytes: Vec<u8>,
    /// Attributes written, and kept out by the limit.
    attributes: (u32, u32),
}

impl DirectSpans {
    pub(super) fn new(queue: Arc<ExportQueue<EndedSpan>>, sampler: SamplerSetting, limits: SpanLimits) -> Self {
        Self { queue, sampler, limits }
    }

    /// Some whose spans wait, at most `spans_max` of them, until [`unsent`](Self::unsent) asks: for tests of whoever
    /// makes them.
    pub fn kept(spans_max: usize, sampler: SamplerSetting, limits: SpanLimits) -> Self {
        Self::new(Arc::new(ExportQueue::new(spans_max, spans_max)), sampler, limits)
    }

    /// What waits, as an `ExportTraceServiceRequest` without a resource.
    pub fn unsent(&self) -> Bytes {
        SpanEncoder::new(&Resource::builder_empty().build()).encode(&self.queue.take_batch())
    }

    /// A tracer of such spans.
    pub fn tracer(&self, mut template: SpanTemplate) -> DirectTracer {
        if let Some(characters) = self.limits.value_characters {
            attribute_length::limit(&mut template.attributes, characters as usize);
        }
        let wanted = u32::try_from(template.attributes.len()).unwrap_or(u32::MAX);
        let taken = wanted.min(self.limits.attributes);
        let mut bytes = Vec::new();
        number(&mut bytes, 6, kind(&template.kind));
        for attribute in template.attributes.iter().take(taken as usize) {
            key_value(&mut bytes, ATTRIBUTES, attribute.key.as_str(), &attribute.value);
        }
        DirectTracer(Arc::new(Template {
            spans: self.clone(),
            ids: RandomIdGenerator::default(),
            scope: template.scope,
            name: template.name,
            bytes,
            attributes: (taken, wanted - taken),
        }))
    }

    fn is_recorded(&self, parent: &TraceParent) -> bool {
        match self.sampler {
            SamplerSetting::AlwaysOn => true,
            SamplerSetting::AlwaysOff => false,
            SamplerSetting::TraceIdRatio(ratio) => {
                let sampler = Sampler::TraceIdRatioBased(ratio);
                let result = sampler.should_sample(None, parent.trace_id.into(), "", &SpanKind::Internal, &[], &[]);
                result.decision == SamplingDecision::RecordAndSample
            }
            SamplerSetting::ParentBasedAlwaysOn
            | SamplerSetting::ParentBasedAlwaysOff
            | SamplerSetting::ParentBasedTraceIdRatio(_) => parent.is_sampled(),
        }
    }
}

impl DirectTracer {
    /// Starts a child of the span that `context` came from and puts the child in its place. `None` where it is not
    /// recorded: `context` then goes on as it came if its trace is not sampled anyway, else as one that is not.
    pub fn start(&self, context: &mut TraceContext, at: SystemTime) -> Option<DirectSpan> {
        let parent = context.traceparent;
        let is_recorded = self.0.spans.is_recorded(&parent);
        if !is_recorded && !parent.is_sampled() && self.0.spans.sampler.heeds_parents() {
            return None;
        }
        // No id in 2^64 is all zeros.
        let own_id = SpanId::from_bytes(self.0.ids.new_span_id().to_bytes()).unwrap_or(parent.parent_id);
        context.traceparent = parent.child(own_id, is_recorded);
        let tracestate = context.tracestate.as_ref().map(|state| state.as_str()).unwrap_or_default();
        is_recorded.then(|| {
            let mut span = self.begin(&context.traceparent, Parent::Remote(parent), at);
            text(&mut span.bytes, 3, tracestate);
            text(&mut span.bytes, 5, self.0.name);
            span
        })
    }

    /// Starts the span `{name} {destination}` whatever the sampler would say of it, for those who have decided already:
    /// by a sampled record in a batch, or by how long something took. Answers it with its context; `None` with the
    /// sampler `always_off`.
    pub fn start_decided(
        &self,
        destination: &str,
        parent: Parent,
        at: SystemTime,
    ) -> Option<(DirectSpan, TraceParent)> {
        if self.0.spans.sampler == SamplerSetting::AlwaysOff {
            return None;
        }
        let parent_id = SpanId::from_bytes(self.0.ids.new_span_id().to_bytes())?;
        let own = match parent {
            Parent::Remote(parent) | Parent::Local(parent) => parent.child(parent_id, true),
            Parent::None => {
                let trace_id = TraceId::from_bytes(self.0.ids.new_trace_id().to_bytes())?;
                TraceParent { trace_id, parent_id, flags: FLAG_SAMPLED }
            }
        };
        let mut span = self.begin(&own, parent, at);
        message(&mut span.bytes, 5, |out| {
            [self.0.name, " ", destination].iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
        });
        Some((span, own))
    }

    fn begin(&self, own: &TraceParent, parent: Parent, at: SystemTime) -> DirectSpan {
        let mut bytes = Vec::with_capacity(SPAN_BYTES);
        ids(&mut bytes, own);
        if let Parent::Remote(parent) | Parent::Local(parent) = parent {
            delimited(&mut bytes, 4, &parent.parent_id.to_bytes());
        }
        fixed32(&mut bytes, 16, span_flags(own.flags, matches!(parent, Parent::Remote(_))));
        fixed64(&mut bytes, 7, nanoseconds(at));
        bytes.extend_from_slice(&self.0.bytes);
        DirectSpan { template: Arc::clone(&self.0), bytes, attributes: self.0.attributes }
    }
}

/// The first two fields of a span, and of a link.
fn ids(out: &mut Vec<u8>, context: &TraceParent) {
    delimited(out, 1, &context.trace_id.to_bytes());
    delimited(out, 2, &context.parent_id.to_bytes());
}

impl DirectSpan {
    /// Adds a text.
    pub fn text(&mut self, key: &'static str, value: &str) {
        let characters_max = self.template.spans.limits.value_characters;
        let value = match characters_max.and_then(|characters| value.char_indices().nth(characters as usize)) {
            Some((end, _)) => &value[..end],
            None => value,
        };
        self.attribute(key, |out| delimited(out, 1, value.as_bytes()));
    }

    /// Adds what is printed, of which the first 100 bytes count.
    pub fn printed(&mut self, key: &'static str, value: impl Display) {
        let mut printed = [0; 100];
        let mut free = &mut printed[..];
        // Longer ones are cut.
        let _ = write!(free, "{value}");
        let length = 100 - free.len();
        self.text(key, std::str::from_utf8(&printed[..length]).unwrap_or_default());
    }

    /// Adds an integer.
    pub fn integer(&mut self, key: &'static str, value: i64) {
        self.attribute(key, |out| tagged_varint(out, 3, value.cast_unsigned()));
    }

    /// Adds a number.
    pub fn float(&mut self, key: &'static str, value: f64) {
        self.attribute(key, |out| tagged_fixed64(out, 4, value.to_bits()));
    }

    /// Adds a truth value.
    pub fn boolean(&mut self, key: &'static str, value: bool) {
        self.attribute(key, |out| tagged_varint(out, 2, u64::from(value)));
    }

    /// Says that what it stands for failed; at most once.
    pub fn failed(&mut self, description: &str) {
        message(&mut self.bytes, 15, |out| {
            text(out, 2, description);
            number(out, 3, 2);
        });
    }

    /// Links it to spans of other processes, as many as the limit allows; at most once.
    pub fn link(&mut self, contexts: &[TraceParent]) {
        let taken = contexts.len().min(self.template.spans.limits.links as usize);
        for context in &contexts[..taken] {
            message(&mut self.bytes, LINKS, |out| {
                ids(out, context);
                fixed32(out, 6, span_flags(context.flags, true));
            });
        }
        number(&mut self.bytes, DROPPED_LINKS, (contexts.len() - taken) as u64);
    }

    /// Ends it now.
    pub fn end(self) {}

    /// Ends it at a time that the caller knows.
    pub fn end_at(mut self, at: SystemTime) {
        self.export(at);
    }

    fn export(&mut self, ended_at: SystemTime) {
        let mut bytes = std::mem::take(&mut self.bytes);
        fixed64(&mut bytes, 8, nanoseconds(ended_at));
        number(&mut bytes, DROPPED_ATTRIBUTES, self.attributes.1.into());
        self.template.spans.queue.push(EndedSpan::Direct(DirectBytes { scope: self.template.scope, bytes }));
    }

    fn attribute(&mut self, key: &'static str, value: impl FnOnce(&mut Vec<u8>)) {
        let (written, kept_out) = &mut self.attributes;
        if *written >= self.template.spans.limits.attributes {
            *kept_out += 1;
            return;
        }
        *written += 1;
        message(&mut self.bytes, ATTRIBUTES, |out| {
            delimited(out, 1, key.as_bytes());
            message(out, 2, value);
        });
    }
}

impl Drop for DirectSpan {
    fn drop(&mut self) {
        if !self.bytes.is_empty() {
            self.export(SystemTime::now());
        }
    }
}

#[cfg(test)]
mod tests;
