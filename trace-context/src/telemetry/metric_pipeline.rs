//! Metrics and their way to the collector, when somebody asks for them.
//!
//! The SDK's periodic reader collects and exports on its own thread. A failed export is counted and logged; cumulative
//! totals make up for it in the next one.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::metrics::{Meter, MeterProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::metrics::{PeriodicReader, SdkMeterProvider, Temporality};

use super::delivery::Delivery;
use super::negotiation::Exporters;
use super::pipeline::resource;
use super::settings::{Signal, TelemetrySettings};
use super::{TelemetryError, exporter};
use crate::conventions;

/// Meters whose metrics go to a collector. Ends itself when dropped.
#[derive(Debug)]
pub struct MetricPipeline {
    provider: SdkMeterProvider,
    delivery: Arc<Delivery>,
}

impl MetricPipeline {
    /// Starts the export, or answers `None` where the settings want none.
    ///
    /// # Errors
    /// When the exporter refuses its settings, or no thread is to be had.
    pub fn start(settings: &TelemetrySettings) -> Result<Option<Self>, TelemetryError> {
        let Some(metrics) = &settings.metrics else { return Ok(None) };
        let (delivery, otlp) = Delivery::start(Signal::Metrics, &metrics.collector, exporter::metrics)?;
        let temporality = if metrics.is_delta { Temporality::Delta } else { Temporality::Cumulative };
        let exporter = Exporter { otlp, temporality, delivery: Arc::clone(&delivery) };
        let reader = PeriodicReader::builder(exporter).with_interval(metrics.interval).build();
        let provider = SdkMeterProvider::builder().with_resource(resource(settings)).with_reader(reader).build();
        Ok(Some(Self { provider, delivery }))
    }

    /// Makes pillion's instruments.
    pub fn meter(&self) -> Meter {
        self.provider.meter_with_scope(conventions::scope("pillion"))
    }

    /// What makes meters of other scopes.
    pub fn provider(&self) -> &SdkMeterProvider {
        &self.provider
    }

    /// Collects and exports now; false if the collector did not take it.
    pub fn flush(&self) -> bool {
        self.provider.force_flush().is_ok()
    }

    /// Exports delivered and not delivered so far.
    pub fn counts(&self) -> (u64, u64) {
        let counts = self.delivery.counts();
        (counts.exported, counts.dropped)
    }

    /// Exports a last time, for at most `limit`.
    pub fn shutdown(&self, limit: Duration) {
        self.delivery.stop_within(limit);
        // A failure has been told, or there is nothing to tell: it is shut down.
        let _ = self.provider.shutdown();
    }
}

impl Drop for MetricPipeline {
    fn drop(&mut self) {
        self.shutdown(super::SHUTDOWN_LIMIT * 4 / 5);
    }
}

struct Exporter {
    otlp: Exporters<opentelemetry_otlp::MetricExporter>,
    temporality: Temporality,
    delivery: Arc<Delivery>,
}

impl PushMetricExporter for Exporter {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        self.delivery.send(1, |protocol| self.otlp.get(protocol).export(metrics)).await
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _timeout: Duration) -> OTelSdkResult {
        Ok(())
    }

    fn temporality(&self) -> Temporality {
        self.temporality
    }
}
