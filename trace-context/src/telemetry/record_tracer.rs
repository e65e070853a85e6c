//! Starts SDK spans for individual records and batches.
//!
//! The SDK samples only after the caller has built a parent context and the attributes, which allocates. These tracers
//! sample first, so an unsampled record costs no allocation. The provider behind them records every span.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanKind, TraceContextExt as _, TraceFlags, TraceState, Tracer as _,
    TracerProvider as _,
};
use opentelemetry::{Context, InstrumentationScope};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    IdGenerator as _, RandomIdGenerator, Sampler, SamplingDecision, SdkTracer, SdkTracerProvider, ShouldSample as _,
    Span, SpanData, SpanProcessor,
};
use parking_lot::Mutex;
use prost::Message as _;

use super::backlog::Backlog;
use super::pipeline::provider;
use super::settings::{SamplerSetting, SpanLimits};
use super::span_export::{Processor, sanitize};
use crate::extraction::TraceContext;
use crate::traceparent::{SpanId, TraceParent};

/// The parent of a span.
#[derive(Debug, Clone, Copy)]
pub enum Parent {
    /// The span starts a new trace.
    None,
    /// A span of another process.
    Remote(TraceParent),
    /// A span of this process.
    Local(TraceParent),
}

/// Creates [`RecordTracer`]s that share the pipeline's sampler, limits and queue.
#[derive(Debug, Clone)]
pub struct RecordTracerProvider {
    provider: SdkTracerProvider,
    sampler: SamplerSetting,
    /// Stays empty unless the provider is in-memory.
    ended: Arc<Mutex<Vec<SpanData>>>,
    /// `None` if it is.
    backlog: Option<Arc<Backlog>>,
}

impl RecordTracerProvider {
    fn new(processor: impl SpanProcessor + 'static, sampler: SamplerSetting, limits: &SpanLimits) -> Self {
        Self { provider: provider(processor, Sampler::AlwaysOn, limits), sampler, ended: Arc::default(), backlog: None }
    }

    pub(super) fn exporting(processor: Processor, sampler: SamplerSetting, limits: &SpanLimits) -> Self {
        Self { backlog: Some(Arc::clone(&processor.backlog)), ..Self::new(processor, sampler, limits) }
    }

    /// Gives the exporter time to make room for `spans` more spans. A caller that ends spans in bursts awaits this first.
    /// It returns at once if the collector does not keep up.
    pub async fn wait_for_room(&self, spans: usize) {
        if let Some(backlog) = self.backlog.as_ref().filter(|_| spans > 0) {
            backlog.wait_for_room(spans).await;
        }
    }

    /// Creates a provider for tests. It keeps up to `spans_max` ended spans for [`take_encoded`](Self::take_encoded).
    pub fn in_memory(spans_max: usize, sampler: SamplerSetting, limits: SpanLimits) -> Self {
        let ended = Arc::default();
        let processor = InMemory { ended: Arc::clone(&ended), spans_max, limits };
        Self { ended, ..Self::new(processor, sampler, &limits) }
    }

    /// Removes the ended spans of an in-memory provider and returns them as an encoded `ExportTraceServiceRequest`.
    pub fn take_encoded(&self) -> Bytes {
        let spans = std::mem::take(&mut *self.ended.lock());
        let resource_spans = group_spans_by_resource_and_scope(spans, &Default::default());
        ExportTraceServiceRequest { resource_spans }.encode_to_vec().into()
    }

    /// Creates a tracer for one instrumentation scope.
    pub fn tracer(&self, scope: InstrumentationScope) -> RecordTracer {
        RecordTracer { tracer: self.provider.tracer_with_scope(scope), sampler: self.sampler }
    }
}

/// Starts spans on the paths that every record takes.
#[derive(Debug, Clone)]
pub struct RecordTracer {
    tracer: SdkTracer,
    sampler: SamplerSetting,
}

impl RecordTracer {
    /// Starts a child of the span in `context`, and makes `context` refer to the child.
    ///
    /// Returns `None`, without calling `describe`, if the sampler drops the span. `context` is then unsampled.
    pub fn start_child(&self, context: &mut TraceContext, describe: impl FnOnce() -> SpanBuilder) -> Option<Span> {
        let parent = context.traceparent;
        let span =
            self.samples(&parent).then(|| self.tracer.build_with_context(describe(), &context.to_opentelemetry()));
        let id = match &span {
            Some(span) => span.span_context().span_id(),
            None if !parent.is_sampled() && self.sampler.heeds_parents() => return None,
            None => RandomIdGenerator::default().new_span_id(),
        };
        let id = SpanId::from_bytes(id.to_bytes()).unwrap_or(parent.parent_id);
        context.traceparent = parent.child(id, span.is_some());
        span
    }

    /// Starts a span that the caller has decided to record, for example because it was slow. Only the `always_off`
    /// sampler overrides that decision, and then this returns `None`.
    pub fn start_sampled(&self, builder: SpanBuilder, parent: Parent) -> Option<Span> {
        if self.sampler == SamplerSetting::AlwaysOff {
            return None;
        }
        let context = match parent {
            Parent::None => Context::new(),
            Parent::Remote(span) | Parent::Local(span) => Context::new().with_remote_span_context(SpanContext::new(
                span.trace_id.into(),
                span.parent_id.into(),
                TraceFlags::new(span.flags),
                matches!(parent, Parent::Remote(_)),
                TraceState::NONE,
            )),
        };
        Some(self.tracer.build_with_context(builder, &context))
    }

    fn samples(&self, parent: &TraceParent) -> bool {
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

#[derive(Debug)]
struct InMemory {
    ended: Arc<Mutex<Vec<SpanData>>>,
    spans_max: usize,
    limits: SpanLimits,
}

impl SpanProcessor for InMemory {
    fn on_start(&self, _span: &mut Span, _context: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        sanitize(&mut span, &self.limits);
        let mut ended = self.ended.lock();
        if ended.len() < self.spans_max {
            ended.push(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _timeout: Duration) -> OTelSdkResult {
        Ok(())
    }
}
