//! Logs on standard error and spans to an OpenTelemetry collector, both from the `tracing` crate.
//!
//! Spans leave by OTLP when `OTEL_EXPORTER_OTLP_ENDPOINT` is set: over gRPC, or over HTTP when
//! `OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf`; the other OTEL_* variables are read by the SDK. Metrics ([`measures`]) and
//! logs by OTLP ([`logs`]) are for whoever asks for them. Without an endpoint nothing is exported, but traces still have
//! ids and still travel with the events.

mod collector;
mod drops;
mod limits;
mod logs;
mod measures;

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use opentelemetry::Key;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::SdkLoggerProvider;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::Builder;
use tracing::warn;
use tracing_subscriber::filter::{EnvFilter, LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::log_format::LogFormat;
use collector::Collector;
use measures::Measures;

/// The log filter unless RUST_LOG gives one. What librdkafka logs by itself reaches the consumer as an error, too.
/// Lost spans are reported by `drops`, so the SDK's own diagnostics are off.
const LOG_DEFAULT: &str = "info,librdkafka=off,rdkafka::client=off,opentelemetry=off";

/// Spans that may wait for the collector: a second's worth at full speed. The specification's 2,048 are one hiccup's.
const QUEUE_DEFAULT: usize = 8192;

/// How long a stopping service waits for a collector that does not answer.
const FLUSH_LIMIT: Duration = Duration::from_millis(700);

/// How much longer it waits for metrics and log records, which are sent side by side with the spans.
const BESIDE_LIMIT: Duration = Duration::from_millis(200);

/// Runs a whole service with logs and traces, and sends the last spans when it has ended. `name` is the service's
/// unless OTEL_SERVICE_NAME says otherwise.
///
/// # Errors
/// The service's own, or when telemetry cannot be set up from the OTEL_* variables.
pub fn run(name: &'static str, service: impl Future<Output = Result<()>>) -> Result<()> {
    // The exporter has a runtime of its own: on the service's, the last flush would wait for itself.
    let exporter_runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    // HTTP clients ask for the process's cryptography when they are made, https or not.
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but it builds much faster than aws-lc")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let Providers { spans, metrics, logs } = {
        let _entered = exporter_runtime.enter();
        start(name)?
    };
    // One thread: a service mostly waits for its database, and handing work from core to core costs more than the work.
    let outcome = Builder::new_current_thread().enable_all().build()?.block_on(service);
    let beside = [
        std::thread::spawn(move || drop(metrics.map(|metrics| metrics.shutdown()))),
        std::thread::spawn(move || drop(logs.map(|logs| logs.shutdown_with_timeout(FLUSH_LIMIT)))),
    ];
    if let Err(error) = spans.shutdown_with_timeout(FLUSH_LIMIT) {
        warn!("cannot export the last spans: {error}");
    }
    // They have had the time the spans took; a collector that does not answer gets no more than the limit in all.
    let began = Instant::now();
    while beside.iter().any(|last| !last.is_finished()) && began.elapsed() < BESIDE_LIMIT {
        std::thread::sleep(Duration::from_millis(5));
    }
    exporter_runtime.shutdown_background();
    outcome
}

/// What is to be shut down at the end.
struct Providers {
    spans: SdkTracerProvider,
    metrics: Option<SdkMeterProvider>,
    logs: Option<SdkLoggerProvider>,
}

fn start(name: &'static str) -> Result<Providers> {
    let resource = resource(name);
    let service_name = resource.get(&Key::from_static_str("service.name")).map_or(name.into(), |name| name.to_string());
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let metrics = measures::start(resource.clone(), variable)?;
    let records = logs::start(resource.clone(), variable)?;
    let mut provider = SdkTracerProvider::builder().with_resource(resource).with_span_limits(limits::counts(variable));
    if endpoint(variable).is_some() {
        let collector = Collector::of("TRACES", variable)?;
        let exporter = match is_http("TRACES", variable) {
            true => collector.by_http(SpanExporter::builder().with_http())?.build(),
            false => collector.by_grpc(SpanExporter::builder().with_tonic()).build(),
        };
        let exporter = exporter.context("spans cannot be exported: check the OTEL_EXPORTER_OTLP_* variables")?;
        let queue_max = variable("OTEL_BSP_MAX_QUEUE_SIZE").parse().unwrap_or(QUEUE_DEFAULT);
        let exporter = limits::Shortening::new(exporter, variable);
        provider = provider.with_span_processor(drops::counted(exporter, queue_max));
    }
    let provider = provider.build();

    // The exporter's own HTTP/2 spans must not be exported: each export would make more of them.
    let without_exporter = Targets::new().with_default(LevelFilter::INFO).with_targets(
        ["h2", "hyper", "hyper_util", "tonic", "tower", "opentelemetry"].map(|target| (target, LevelFilter::OFF)),
    );
    let bridge = records.as_ref().map(OpenTelemetryTracingBridge::new);
    let bridge = bridge.with_filter(without_exporter.clone());
    let spans = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("pillion-saga"))
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_tracked_inactivity(false)
        .with_filter(without_exporter);
    let logs = tracing_subscriber::fmt::layer()
        .event_format(LogFormat::new(service_name, std::env::var("LOG_FORMAT").is_ok_and(|format| format == "json")))
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_filter(EnvFilter::builder().parse(std::env::var("RUST_LOG").unwrap_or_else(|_| LOG_DEFAULT.into()))?)
        // A line names its span by id alone; given spans, this layer would format every field of each.
        .with_filter(filter_fn(|metadata| !metadata.is_span()));
    let measures = metrics.as_ref().map(Measures::new);
    tracing_subscriber::registry().with(spans).with(logs).with(bridge).with(measures).try_init()?;
    for name in crate::trace_context::unknown_propagators() {
        warn!("OTEL_PROPAGATORS names '{name}', which is not built in: use tracecontext, baggage, b3, b3multi or none");
    }
    let mut endpoints =
        ["TRACES", "METRICS", "LOGS"].into_iter().filter_map(|signal| setting(signal, "ENDPOINT", variable));
    if let Some(endpoint) = endpoints.find(|endpoint| !endpoint.contains("://")) {
        warn!(
            "the OTLP endpoint {endpoint} has no scheme, so http is assumed unless OTEL_EXPORTER_OTLP_INSECURE=false"
        );
    }
    Ok(Providers { spans: provider, metrics, logs: records })
}

/// Whether somebody asks for a signal that does not go out by itself: one endpoint for all is often Jaeger's, which
/// takes spans only.
fn is_asked_for(signal: &str, variable: impl Fn(&str) -> String) -> bool {
    if variable("OTEL_SDK_DISABLED").eq_ignore_ascii_case("true") {
        return false;
    }
    match variable(&format!("OTEL_{signal}_EXPORTER")).as_str() {
        "" => !variable(&format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT")).is_empty(),
        name => name == "otlp",
    }
}

/// Where spans go; `None` when nobody asked for them.
fn endpoint(variable: impl Fn(&str) -> String) -> Option<String> {
    if variable("OTEL_SDK_DISABLED").eq_ignore_ascii_case("true") || variable("OTEL_TRACES_EXPORTER") == "none" {
        return None;
    }
    let names = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];
    names.iter().any(|name| !variable(name).is_empty()).then(|| endpoint_of("TRACES", &variable))
}

/// Where a signal goes, by the rules of OTLP's specification; but `host:port` without a scheme is http by default.
fn endpoint_of(signal: &str, variable: impl Fn(&str) -> String) -> String {
    let (own, of_all) =
        (variable(&format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT")), variable("OTEL_EXPORTER_OTLP_ENDPOINT"));
    let endpoint = match (of_all.trim_end_matches('/'), is_http(signal, &variable)) {
        _ if !own.is_empty() => own,
        ("", false) => "localhost:4317".to_owned(),
        ("", true) => format!("localhost:4318/v1/{}", signal.to_lowercase()),
        (base, false) => base.to_owned(),
        (base, true) => format!("{base}/v1/{}", signal.to_lowercase()),
    };
    let is_secure = setting(signal, "INSECURE", variable).is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let scheme = if is_secure { "https" } else { "http" };
    if endpoint.contains("://") { endpoint } else { format!("{scheme}://{endpoint}") }
}

fn is_http(signal: &str, variable: impl Fn(&str) -> String) -> bool {
    setting(signal, "PROTOCOL", variable).is_some_and(|name| name == "http/protobuf")
}

/// A setting of the exporter; the variable for this signal alone comes before the one for every signal.
fn setting(signal: &str, name: &str, variable: impl Fn(&str) -> String) -> Option<String> {
    let names = [format!("OTEL_EXPORTER_OTLP_{signal}_{name}"), format!("OTEL_EXPORTER_OTLP_{name}")];
    names.iter().map(|name| variable(name)).find(|value| !value.is_empty())
}

/// The SDK reads OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES; `name` is for when they do not name the service.
fn resource(name: &'static str) -> Resource {
    let resource = Resource::builder().build();
    match resource.get(&Key::from_static_str("service.name")) {
        Some(given) if !given.as_str().starts_with("unknown_service") => resource,
        _ => Resource::builder().with_service_name(name).build(),
    }
}

#[cfg(test)]
mod tests;
