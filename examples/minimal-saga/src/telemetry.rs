//! Logs and traces with the standard OpenTelemetry SDK. Nothing here is specific to pillion.

use std::collections::HashMap;

use anyhow::Result;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::{LevelFilter, Targets, filter_fn};
use tracing_subscriber::prelude::*;

/// Logs to standard output, and exports spans as the `OTEL_*` variables specify (by default to `localhost:4318`).
///
/// Shut the provider down before the process exits, to export the last spans.
pub fn init(service: &'static str) -> Result<SdkTracerProvider> {
    // The exporter's HTTP client needs a TLS implementation. This fails only if one is already installed.
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but it builds much faster than aws-lc")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let provider = SdkTracerProvider::builder()
        .with_resource(Resource::builder().with_service_name(service).build())
        .with_batch_exporter(SpanExporter::builder().build()?)
        .build();

    let traces = tracing_opentelemetry::layer().with_tracer(provider.tracer(service));
    let logs = tracing_subscriber::fmt::layer().with_target(false).with_filter(filter_fn(|data| data.is_event()));
    let filter = Targets::new().with_default(LevelFilter::INFO).with_target("opentelemetry", LevelFilter::WARN);
    tracing_subscriber::registry().with(filter).with(traces).with(logs).init();
    Ok(provider)
}

/// Makes `span` a child of the span in the W3C Trace Context headers of an HTTP request or a Kafka record.
pub fn continue_trace<'a>(span: &Span, header: impl Fn(&str) -> Option<&'a str>) {
    let propagator = TraceContextPropagator::new();
    let headers: HashMap<String, String> =
        propagator.fields().filter_map(|name| Some((name.to_owned(), header(name)?.to_owned()))).collect();
    // This fails only for a disabled span, which needs no parent.
    let _ = span.set_parent(propagator.extract(&headers));
}
