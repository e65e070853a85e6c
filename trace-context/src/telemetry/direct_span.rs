//! Deprecated wrappers over [`RecordTracer`] and the SDK's spans.

#![allow(deprecated)]

use std::fmt::Display;
use std::time::SystemTime;

use bytes::Bytes;
use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::Span;

use super::record_tracer::{Parent, RecordTracer, RecordTracerProvider};
use super::settings::{SamplerSetting, SpanLimits};
use crate::extraction::TraceContext;
use crate::traceparent::TraceParent;

/// Creates [`DirectTracer`]s.
#[deprecated(note = "use RecordTracerProvider")]
#[derive(Debug, Clone)]
pub struct DirectSpans(pub(super) RecordTracerProvider);

/// The properties that all spans of a [`DirectTracer`] share.
#[deprecated(note = "use opentelemetry::trace::SpanBuilder")]
#[derive(Debug)]
pub struct SpanTemplate {
    /// The instrumentation scope.
    pub scope: &'static InstrumentationScope,
    /// The span name.
    pub name: &'static str,
    /// The span kind.
    pub kind: SpanKind,
    /// The initial attributes.
    pub attributes: Vec<KeyValue>,
}

/// Starts spans from one template.
#[deprecated(note = "use RecordTracer")]
#[derive(Debug)]
pub struct DirectTracer {
    tracer: RecordTracer,
    template: SpanBuilder,
}

/// A recorded span. It ends when it is dropped.
#[deprecated(note = "use opentelemetry_sdk::trace::Span")]
#[derive(Debug)]
pub struct DirectSpan(Span);

impl DirectSpans {
    /// See [`RecordTracerProvider::in_memory`].
    pub fn kept(spans_max: usize, sampler: SamplerSetting, limits: SpanLimits) -> Self {
        Self(RecordTracerProvider::in_memory(spans_max, sampler, limits))
    }

    /// See [`RecordTracerProvider::take_encoded`].
    pub fn unsent(&self) -> Bytes {
        self.0.take_encoded()
    }

    /// Creates a tracer for the template.
    pub fn tracer(&self, template: SpanTemplate) -> DirectTracer {
        let SpanTemplate { scope, name, kind, attributes } = template;
        let template = SpanBuilder::from_name(name).with_kind(kind).with_attributes(attributes);
        DirectTracer { tracer: self.0.tracer(scope.clone()), template }
    }
}

impl DirectTracer {
    /// See [`RecordTracer::start_child`].
    pub fn start(&self, context: &mut TraceContext, at: SystemTime) -> Option<DirectSpan> {
        self.tracer.start_child(context, || self.template.clone().with_start_time(at)).map(DirectSpan)
    }

    /// Starts the span `{name} {destination}` and returns it with its context. See [`RecordTracer::start_sampled`].
    pub fn start_decided(
        &self,
        destination: &str,
        parent: Parent,
        at: SystemTime,
    ) -> Option<(DirectSpan, TraceParent)> {
        let mut builder = self.template.clone().with_start_time(at);
        builder.name = format!("{} {destination}", builder.name).into();
        let span = self.tracer.start_sampled(builder, parent)?;
        let context = TraceParent::from_span_context(span.span_context())?;
        Some((DirectSpan(span), context))
    }
}

impl DirectSpan {
    /// Adds a string attribute.
    pub fn text(&mut self, key: &'static str, value: &str) {
        self.0.set_attribute(KeyValue::new(key, value.to_owned()));
    }

    /// Adds the first 100 bytes of the formatted value as a string attribute.
    pub fn printed(&mut self, key: &'static str, value: impl Display) {
        let text = value.to_string();
        self.text(key, &text[..text.floor_char_boundary(100)]);
    }

    /// Adds an integer attribute.
    pub fn integer(&mut self, key: &'static str, value: i64) {
        self.0.set_attribute(KeyValue::new(key, value));
    }

    /// Adds a floating-point attribute.
    pub fn float(&mut self, key: &'static str, value: f64) {
        self.0.set_attribute(KeyValue::new(key, value));
    }

    /// Adds a boolean attribute.
    pub fn boolean(&mut self, key: &'static str, value: bool) {
        self.0.set_attribute(KeyValue::new(key, value));
    }

    /// Sets the status to error.
    pub fn failed(&mut self, description: &str) {
        self.0.set_status(Status::error(description.to_owned()));
    }

    /// Links the span to spans of other processes, up to the link limit.
    pub fn link(&mut self, contexts: &[TraceParent]) {
        contexts.iter().for_each(|context| self.0.add_link(context.to_span_context(), Vec::new()));
    }

    /// Ends the span now.
    pub fn end(mut self) {
        self.0.end();
    }

    /// Ends the span at the given time.
    pub fn end_at(mut self, at: SystemTime) {
        self.0.end_with_timestamp(at);
    }
}
