//! A tracer and its way to the collector. The process has one by [`init`](super::init); tests make their own.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{
    IdGenerator as _, RandomIdGenerator, Sampler, SdkTracer, SdkTracerProvider, SpanProcessor,
};
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

use super::TelemetryError;
use super::delivery::{Delivery, ExportCounts};
use super::layers;
use super::record_tracer::RecordTracerProvider;
use super::settings::{SamplerSetting, SpanLimits, TelemetrySettings};
use super::span_export::Processor;
use crate::conventions::{self, SERVICE_NAME};

/// Longest time a shutdown takes, the collector answering or not.
pub const SHUTDOWN_LIMIT: Duration = Duration::from_secs(1);

/// A tracer whose spans go to an OTLP collector, with their own thread. Ends itself when dropped.
#[derive(Debug)]
pub struct SpanPipeline {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    records: RecordTracerProvider,
    delivery: Arc<Delivery>,
    endpoint: String,
}

impl SpanPipeline {
    /// Starts the export, or answers `None` where the settings want none. Connects when the first spans are sent.
    pub fn start(settings: &TelemetrySettings) -> Result<Option<Self>, TelemetryError> {
        let Some(export) = &settings.export else {
            return Ok(None);
        };
        let (processor, delivery) = Processor::start(export, settings.limits, &resource(settings))?;
        let records = RecordTracerProvider::exporting(processor.clone(), settings.sampler, &settings.limits);
        let provider = provider(processor, sampler(settings.sampler), &settings.limits);
        let tracer = provider.tracer_with_scope(conventions::scope("pillion"));
        Ok(Some(Self { provider, tracer, records, delivery, endpoint: export.collector.endpoint.clone() }))
    }

    /// Starts spans without `tracing`, with the times the caller knows.
    pub fn tracer(&self) -> &SdkTracer {
        &self.tracer
    }

    /// The provider of tracers for individual records, with the same sampler and limits.
    pub fn record_tracer_provider(&self) -> &RecordTracerProvider {
        &self.records
    }

    /// What makes tracers of other scopes.
    pub fn provider(&self) -> &SdkTracerProvider {
        &self.provider
    }

    /// A `tracing` layer that makes spans of level `INFO` and above, with their events, spans of this pipeline, but for
    /// those of the libraries the export itself uses.
    pub fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: tracing::Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
    {
        layers::spans(self.tracer.clone())
    }

    /// Where spans go.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Spans delivered and dropped so far.
    pub fn counts(&self) -> ExportCounts {
        self.delivery.counts()
    }

    /// Waits until the spans ended so far are delivered or dropped; false if that took longer than a request may
    /// (`OTEL_EXPORTER_OTLP_TIMEOUT`) or the pipeline is shut down. Blocks the calling thread.
    pub fn flush(&self) -> bool {
        self.provider.force_flush().is_ok()
    }

    /// Sends what waits, for at most [`SHUTDOWN_LIMIT`], and ends the export thread. A second call does nothing.
    pub fn shutdown(&self) -> ExportCounts {
        // A failure means that the time ran out: what is left shows in the counts.
        let _ = self.provider.shutdown_with_timeout(SHUTDOWN_LIMIT);
        self.counts()
    }
}

impl Drop for SpanPipeline {
    fn drop(&mut self) {
        self.shutdown();
    }
}

pub(super) fn resource(settings: &TelemetrySettings) -> Resource {
    static INSTANCE_ID: LazyLock<String> = LazyLock::new(|| RandomIdGenerator::default().new_trace_id().to_string());
    let attributes = settings.resource_attributes.iter().map(|(key, value)| KeyValue::new(key.clone(), value.clone()));
    // Jaeger's v3 API reports no clock skew between spans of the same host. Its UI compares the attribute `ip` instead.
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attribute(KeyValue::new("service.instance.id", INSTANCE_ID.as_str()))
        .with_attribute(KeyValue::new("host.name", host_name))
        .with_attributes(attributes)
        .with_attribute(KeyValue::new(SERVICE_NAME, settings.service_name.clone()))
        .build()
}

/// Builds a provider without a resource: the exporter has its own.
pub(super) fn provider(
    processor: impl SpanProcessor + 'static,
    sampler: Sampler,
    limits: &SpanLimits,
) -> SdkTracerProvider {
    SdkTracerProvider::builder()
        .with_span_processor(processor)
        .with_sampler(sampler)
        .with_max_attributes_per_span(limits.attributes)
        .with_max_events_per_span(limits.events)
        .with_max_links_per_span(limits.links)
        .with_max_attributes_per_event(limits.event_attributes)
        .with_max_attributes_per_link(limits.link_attributes)
        .build()
}

fn sampler(setting: SamplerSetting) -> Sampler {
    let parent_based = |root| Sampler::ParentBased(Box::new(root));
    match setting {
        SamplerSetting::AlwaysOn => Sampler::AlwaysOn,
        SamplerSetting::AlwaysOff => Sampler::AlwaysOff,
        SamplerSetting::TraceIdRatio(ratio) => Sampler::TraceIdRatioBased(ratio),
        SamplerSetting::ParentBasedAlwaysOn => parent_based(Sampler::AlwaysOn),
        SamplerSetting::ParentBasedAlwaysOff => parent_based(Sampler::AlwaysOff),
        SamplerSetting::ParentBasedTraceIdRatio(ratio) => parent_based(Sampler::TraceIdRatioBased(ratio)),
    }
}
