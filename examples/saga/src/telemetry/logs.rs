//! The lines of the log as records by OTLP, too, for whoever keeps them beside the traces.
//!
//! Off unless `OTEL_LOGS_EXPORTER=otlp` or `OTEL_EXPORTER_OTLP_LOGS_ENDPOINT` is set. Each has the trace and the span it
//! was written in.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use opentelemetry_otlp::LogExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{LogBatch, SdkLoggerProvider};
use tracing::warn;

use super::{Collector, is_asked_for, is_http};

/// Sends log records to a collector, if the environment asks for it. To be called inside of the exporter's runtime.
///
/// # Errors
/// When the `OTEL_EXPORTER_OTLP_*` variables cannot be used.
pub(super) fn start(resource: Resource, variable: impl Fn(&str) -> String) -> Result<Option<SdkLoggerProvider>> {
    if !is_asked_for("LOGS", &variable) {
        return Ok(None);
    }
    let collector = Collector::of("LOGS", &variable)?;
    let exporter = match is_http("LOGS", &variable) {
        true => collector.by_http(LogExporter::builder().with_http())?.build(),
        false => collector.by_grpc(LogExporter::builder().with_tonic()).build(),
    };
    let exporter = exporter.context("logs cannot be exported: check the OTEL_EXPORTER_OTLP_* variables")?;
    let exporter = WarnOnce { exporter, has_warned: AtomicBool::new(false) };
    Ok(Some(SdkLoggerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build()))
}

/// Says once that the collector does not take log records; they stand on standard error anyway.
#[derive(Debug)]
struct WarnOnce {
    exporter: LogExporter,
    has_warned: AtomicBool,
}

impl opentelemetry_sdk::logs::LogExporter for WarnOnce {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let outcome = self.exporter.export(batch).await;
        if let Err(error) = &outcome
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            warn!("log records are being dropped because the export fails: {error}");
        }
        outcome
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
