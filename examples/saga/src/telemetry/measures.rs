//! Metrics from what the spans tell: how long requests and events take, how many there are, and how many fail.
//!
//! Off unless `OTEL_METRICS_EXPORTER=otlp` or `OTEL_EXPORTER_OTLP_METRICS_ENDPOINT` is set. A layer of `tracing` sees
//! every span, also those whose trace is not sampled, so that rates are true whatever the sampling. Names are those of
//! OpenTelemetry's semantic conventions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, MeterProvider as _};
use opentelemetry_otlp::MetricExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::metrics::{PeriodicReader, SdkMeterProvider, Temporality};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber, warn};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

use super::{Collector, is_asked_for, is_http};

/// Upper bounds of the histograms, seconds, as the conventions advise.
const BOUNDS: [f64; 14] = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0];

/// The fields of a span that are attributes of its metrics: few values each.
const KEPT: [&str; 10] = [
    "http.request.method",
    "http.route",
    "http.response.status_code",
    "messaging.system",
    "messaging.operation.name",
    "messaging.destination.name",
    "messaging.destination.partition.id",
    "messaging.consumer.group.name",
    "server.address",
    "server.port",
];

/// Sends metrics to a collector, if the environment asks for it. To be called inside of the exporter's runtime.
///
/// # Errors
/// When the `OTEL_EXPORTER_OTLP_*` variables cannot be used.
pub(super) fn start(resource: Resource, variable: impl Fn(&str) -> String) -> Result<Option<SdkMeterProvider>> {
    if !is_asked_for("METRICS", &variable) {
        return Ok(None);
    }
    let collector = Collector::of("METRICS", &variable)?;
    let exporter = match is_http("METRICS", &variable) {
        true => collector.by_http(MetricExporter::builder().with_http())?.build(),
        false => collector.by_grpc(MetricExporter::builder().with_tonic()).build(),
    };
    let exporter = exporter.context("metrics cannot be exported: check the OTEL_EXPORTER_OTLP_* variables")?;
    // Its interval is OTEL_METRIC_EXPORT_INTERVAL, a minute unless that is set.
    let reader = PeriodicReader::builder(WarnOnce { exporter, has_warned: AtomicBool::new(false) }).build();
    Ok(Some(SdkMeterProvider::builder().with_resource(resource).with_reader(reader).build()))
}

/// The layer that measures spans.
pub(super) struct Measures([Instruments; 3]);

/// What is measured of the spans of one name.
struct Instruments {
    span: &'static str,
    duration: Histogram<f64>,
    /// None for requests.
    messages: Option<Counter<u64>>,
}

impl Measures {
    pub(super) fn new(provider: &SdkMeterProvider) -> Measures {
        let meter = provider.meter("pillion-saga");
        let histogram = |name, description| {
            let builder = meter.f64_histogram(name).with_unit("s").with_description(description);
            builder.with_boundaries(BOUNDS.to_vec()).build()
        };
        let counter = |name| Some(meter.u64_counter(name).with_unit("{message}").build());
        Measures([
            Instruments {
                span: "request",
                duration: histogram("http.server.request.duration", "Duration of HTTP server requests."),
                messages: None,
            },
            Instruments {
                span: "process",
                duration: histogram("messaging.process.duration", "Duration of event processing."),
                messages: counter("messaging.client.consumed.messages"),
            },
            Instruments {
                span: "send",
                duration: histogram("messaging.client.operation.duration", "Duration of Kafka client operations."),
                messages: counter("messaging.client.sent.messages"),
            },
        ])
    }
}

/// What is known of a span so far.
struct Measured {
    /// Which of the [`Instruments`].
    index: usize,
    since: Instant,
    attributes: Vec<KeyValue>,
    messages: u64,
    error_type: Option<String>,
}

impl<S> Layer<S> for Measures
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(index) = self.0.iter().position(|known| known.span == attributes.metadata().name()) else { return };
        let mut measured =
            Measured { index, since: Instant::now(), attributes: Vec::new(), messages: 1, error_type: None };
        attributes.record(&mut measured);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(measured);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(measured) = span.extensions_mut().get_mut::<Measured>()
        {
            values.record(measured);
        }
    }

    /// Whoever logs an error within a span says that its work has failed.
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if *event.metadata().level() != Level::ERROR {
            return;
        }
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(measured) = span.extensions_mut().get_mut::<Measured>() {
                measured.error_type.get_or_insert_with(|| "_OTHER".to_owned());
            }
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let measured = context.span(&id).and_then(|span| span.extensions_mut().remove::<Measured>());
        let Some(mut measured) = measured else { return };
        let Instruments { duration, messages, .. } = &self.0[measured.index];
        measured.attributes.extend(measured.error_type.map(|kind| KeyValue::new("error.type", kind)));
        match messages {
            Some(messages) => messages.add(measured.messages, &measured.attributes),
            None => measured.attributes.push(KeyValue::new("url.scheme", "http")),
        }
        duration.record(measured.since.elapsed().as_secs_f64(), &measured.attributes);
    }
}

impl Measured {
    fn keep(&mut self, field: &Field, value: impl Into<opentelemetry::Value>) {
        if KEPT.contains(&field.name()) {
            self.attributes.push(KeyValue::new(field.name(), value));
        }
    }
}

impl Visit for Measured {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "error.type" {
            self.error_type = Some(value.to_owned());
        }
        self.keep(field, value.to_owned());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.keep(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        if field.name() == "messaging.batch.message_count" {
            self.messages = value;
        }
        self.keep(field, i64::try_from(value).unwrap_or(i64::MAX));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.keep(field, format!("{value:?}"));
    }
}

/// Says once that the collector does not take metrics; the service goes on without.
struct WarnOnce {
    exporter: MetricExporter,
    has_warned: AtomicBool,
}

impl PushMetricExporter for WarnOnce {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let outcome = self.exporter.export(metrics).await;
        if let Err(error) = &outcome
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            warn!("metrics are being dropped because the export fails: {error}");
        }
        outcome
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn temporality(&self) -> Temporality {
        self.exporter.temporality()
    }
}

#[cfg(test)]
mod tests;
