//! Telemetry of a program: log lines on standard error; spans, metrics and log records by OTLP, as the environment asks.
//!
//! ```text
//! tracing span ─ tracing-opentelemetry ─┐
//! tracer() ─────────────────────────────┼─ backlog ─ SDK batch processor ─ OTLP exporter ─ collector
//! record_tracer_provider() ─────────────┘
//! meter() ─ SDK periodic reader ─ OTLP exporter ─ collector (if enabled)
//! tracing event ─┬ log line ─ (log queue ─) standard error
//!                ├ log record ─ backlog ─ SDK batch processor ─ OTLP exporter ─ collector (if enabled)
//!                └ recent warnings
//! ```
//!
//! Most spans are `tracing` spans. Code that knows a span's start and end times uses [`tracer`]. Code that runs for every
//! record uses [`record_tracer_provider`], whose tracers sample before they allocate.
//!
//! Without a collector (see [`TelemetrySettings::from_lookup`]) nothing is recorded: no thread, no connection, no queue;
//! [`tracer`] answers `None` and messages keep the trace context they came with.
//!
//! Invariant: telemetry never holds up the program. Queue, requests and shutdown are bounded; what does not fit or
//! cannot be delivered is dropped and counted.

mod attribute_length;
mod backlog;
mod delivery;
mod diagnostics;
mod escape;
mod exporter;
mod failure;
mod layers;
mod log_line;
mod log_pipeline;
mod log_queue;
mod loggers;
mod metric_pipeline;
mod negotiation;
mod pipeline;
mod recent;
mod record_tracer;
mod repeats;
mod settings;
mod span_export;
mod tls;

use std::sync::OnceLock;

use opentelemetry::metrics::Meter;
use opentelemetry_sdk::trace::SdkTracer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

pub use delivery::ExportCounts;
pub use log_pipeline::LogPipeline;
pub use log_queue::{dropped_log_lines, flush_logs, queue_logs, write_stderr};
pub use loggers::{LoggerChange, LoggerError, ROOT as ROOT_LOGGER, change_loggers, loggers};
pub use metric_pipeline::MetricPipeline;
pub use pipeline::{SHUTDOWN_LIMIT, SpanPipeline};
pub use recent::{RecentWarning, recent_warnings};
pub use record_tracer::{Parent, RecordTracer, RecordTracerProvider};
pub use settings::{
    CollectorSettings, DEFAULT_ENDPOINT, ExportSettings, LogFormat, MetricSettings, Protocol, SamplerSetting,
    SettingsError, SpanLimits, TelemetrySettings, TlsSettings,
};

/// The process's tracer, once [`init`] has started an export.
static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// The process's provider of record tracers, once [`init`] has started an export.
static RECORD_TRACERS: OnceLock<RecordTracerProvider> = OnceLock::new();

/// The process's meter, once [`init`] has started an export of metrics.
static METER: OnceLock<Meter> = OnceLock::new();

/// Puts another filter of log lines in place, once [`init`] has set logs up.
static LOG_FILTER: OnceLock<Vec<layers::ReplaceFilter>> = OnceLock::new();

/// Why telemetry could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The environment asks for something impossible.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The OTLP exporter refused its settings.
    #[error("cannot set up the OTLP exporter for {}", crate::redact::url(.endpoint))]
    Exporter {
        /// Where spans were to go.
        endpoint: String,
        /// What the exporter said.
        source: opentelemetry_otlp::ExporterBuildError,
    },
    /// The endpoint is no URL with a host.
    #[error("the OTLP endpoint {} is not a valid URL; use http://host:port or https://host:port", crate::redact::url(.endpoint))]
    Endpoint {
        /// What was asked for.
        endpoint: String,
    },
    /// A certificate or key of `OTEL_EXPORTER_OTLP_CERTIFICATE` and its like cannot be read.
    #[error("cannot load the TLS certificate or key {path} for the OTLP collector")]
    Certificate {
        /// The file.
        path: std::path::PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The system gave no thread or no event loop for the export.
    #[error("cannot start the OTLP export thread")]
    Thread(#[source] std::io::Error),
    /// The process has a `tracing` subscriber already.
    #[error("logging is already initialized; initialize telemetry once, before any other logger")]
    AlreadyInitialised,
}

/// Keeps telemetry running; ends it, within [`SHUTDOWN_LIMIT`], when dropped.
#[derive(Debug)]
#[must_use = "telemetry ends when its guard is dropped"]
pub struct TelemetryGuard {
    pipeline: Option<SpanPipeline>,
    metrics: Option<MetricPipeline>,
    logs: Option<LogPipeline>,
}

impl Drop for TelemetryGuard {
    fn drop(&mut self) {
        self.end();
        flush_logs();
    }
}

impl TelemetryGuard {
    /// Where spans go, or `None` where nothing is exported.
    pub fn endpoint(&self) -> Option<&str> {
        self.pipeline.as_ref().map(SpanPipeline::endpoint)
    }

    /// Sends what waits, for at most [`SHUTDOWN_LIMIT`], and ends the export. Spans ended later are dropped. Blocks the
    /// calling thread; the export does not run on it, so it is safe in an asynchronous task too.
    pub fn shutdown(self) -> ExportCounts {
        self.end()
    }

    fn end(&self) -> ExportCounts {
        // Side by side: each may take the whole time when its collector does not answer.
        std::thread::scope(|scope| {
            if let Some(metrics) = &self.metrics {
                scope.spawn(|| metrics.shutdown(SHUTDOWN_LIMIT * 4 / 5));
            }
            if let Some(logs) = &self.logs {
                scope.spawn(|| logs.shutdown());
            }
            self.pipeline.as_ref().map(SpanPipeline::shutdown).unwrap_or_default()
        })
    }
}

/// Sets up logs and spans for the whole process from its environment. Call it once, first, and keep the guard.
///
/// # Errors
/// [`TelemetryError::Settings`] names every variable that cannot be used, with what to do.
pub fn init(service_name: &str, service_version: &str) -> Result<TelemetryGuard, TelemetryError> {
    init_with(&TelemetrySettings::from_environment(service_name, service_version)?)
}

/// [`init`] with settings read elsewhere.
pub fn init_with(settings: &TelemetrySettings) -> Result<TelemetryGuard, TelemetryError> {
    settings.propagators.put_in_force();
    let mut warnings = settings.warnings.clone();
    let pipeline = or_disabled(SpanPipeline::start(settings), &mut warnings)?;
    let metrics = or_disabled(MetricPipeline::start(settings), &mut warnings)?;
    let logs = or_disabled(LogPipeline::start(settings), &mut warnings)?;
    let (lines, replace_filter, filter_warning) = layers::logs(settings);
    let records = logs.as_ref().map(|logs| layers::log_records(logs.bridge(), &settings.log_filter));
    let (records, replace_records_filter) = records.unzip();
    tracing_subscriber::registry()
        .with(pipeline.as_ref().map(SpanPipeline::layer))
        .with(recent::layer())
        .with(lines)
        .with(records)
        .try_init()
        .map_err(|_| TelemetryError::AlreadyInitialised)?;
    loggers::begin(if filter_warning.is_some() { "info" } else { &settings.log_filter });
    LOG_FILTER.get_or_init(|| std::iter::once(replace_filter).chain(replace_records_filter).collect());
    for warning in warnings.iter().chain(&filter_warning) {
        tracing::warn!("{warning}");
    }
    if let Some(pipeline) = &pipeline {
        TRACER.get_or_init(|| pipeline.tracer().clone());
        RECORD_TRACERS.get_or_init(|| pipeline.record_tracer_provider().clone());
        // Libraries that know only OpenTelemetry's API find the export here.
        opentelemetry::global::set_tracer_provider(pipeline.provider().clone());
        tracing::debug!(endpoint = crate::redact::url(pipeline.endpoint()), "exporting spans over OTLP");
    }
    if let Some(metrics) = &metrics {
        METER.get_or_init(|| metrics.meter());
        opentelemetry::global::set_meter_provider(metrics.provider().clone());
    }
    Ok(TelemetryGuard { pipeline, metrics, logs })
}

/// An exporter can fail with valid settings, for example on a system without CA certificates.
fn or_disabled<P>(
    started: Result<Option<P>, TelemetryError>,
    warnings: &mut Vec<String>,
) -> Result<Option<P>, TelemetryError> {
    let Err(error @ TelemetryError::Exporter { .. }) = started else { return started };
    warnings.push(format!(
        "{}; nothing is exported to it. For https, install CA certificates or set OTEL_EXPORTER_OTLP_CERTIFICATE",
        crate::causes::text(&error)
    ));
    Ok(None)
}

/// Checks a filter of log lines, as `info,pillion_cdc=debug`.
///
/// # Errors
/// What is wrong with it, in words.
pub fn check_log_filter(filter: &str) -> Result<(), String> {
    layers::parsed(filter).map(drop)
}

/// Puts another filter of log lines in place while the program runs, below what [`change_loggers`] has changed; nothing is
/// filtered where no logs were set up.
///
/// # Errors
/// As [`check_log_filter`]; the one before stays.
pub fn set_log_filter(filter: &str) -> Result<(), String> {
    loggers::rebase(filter)
}

fn replace_filters(filter: &str) -> Result<(), String> {
    LOG_FILTER.get().into_iter().flatten().try_for_each(|replace| replace(filter))
}

/// The process's tracer for hot paths, or `None` where nothing is exported. One atomic load.
///
/// After shutdown its spans have no valid ids: pass on what `TraceContext::continued_by` makes of them.
pub fn tracer() -> Option<&'static SdkTracer> {
    TRACER.get()
}

/// The provider of tracers for individual records, or `None` if no spans are exported.
pub fn record_tracer_provider() -> Option<&'static RecordTracerProvider> {
    RECORD_TRACERS.get()
}

/// The process's meter, or `None` where no metrics are exported: then nothing is measured.
pub fn meter() -> Option<&'static Meter> {
    METER.get()
}
