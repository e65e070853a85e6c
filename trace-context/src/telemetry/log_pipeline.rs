//! Log records and their way to the collector, when somebody asks for them.
//!
//! They are the lines of standard error, with the same filter, told by `opentelemetry-appender-tracing`, which takes
//! trace and span from the current context. Their text is masked and truncated like the printed lines. Messages about
//! the export itself go to standard error only.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::InstrumentationScope;
use opentelemetry::logs::{AnyValue, LogRecord as _, Logger as _, LoggerProvider as _};
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{
    BatchConfigBuilder, BatchLogProcessor, LogBatch, LogExporter, LogProcessor, SdkLogRecord, SdkLogger,
    SdkLoggerProvider,
};
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

use super::backlog::Backlog;
use super::delivery::{Delivery, ExportCounts};
use super::escape::shorten;
use super::log_line::{FIELD_BYTES_MAX, FIELDS_BYTES_MAX};
use super::negotiation::Exporters;
use super::pipeline::{SHUTDOWN_LIMIT, resource};
use super::settings::{Signal, TelemetrySettings};
use super::{TelemetryError, exporter, layers};

/// What makes log records of `tracing`'s events.
pub(super) type Bridge = OpenTelemetryTracingBridge<SdkLoggerProvider, SdkLogger>;

/// Log records that go to an OTLP collector, with their own thread. Ends itself when dropped.
#[derive(Debug)]
pub struct LogPipeline {
    provider: SdkLoggerProvider,
    delivery: Arc<Delivery>,
}

impl LogPipeline {
    /// Starts the export, or answers `None` where the settings want none. Connects when the first records are sent.
    ///
    /// # Errors
    /// When the exporter refuses its settings, or no thread is to be had.
    pub fn start(settings: &TelemetrySettings) -> Result<Option<Self>, TelemetryError> {
        let Some(logs) = &settings.logs else { return Ok(None) };
        let (delivery, mut otlp) = Delivery::start(Signal::Logs, &logs.collector, exporter::logs)?;
        otlp.iter_mut().for_each(|otlp| otlp.set_resource(&resource(settings)));
        let backlog = Backlog::new(Arc::clone(&delivery), logs, "OTEL_BLRP_MAX_QUEUE_SIZE");
        let config = BatchConfigBuilder::default()
            .with_max_queue_size(logs.queue_size)
            .with_max_export_batch_size(logs.batch_size)
            .with_scheduled_delay(logs.schedule_delay);
        let exporter = Exporter { otlp, backlog: Arc::clone(&backlog) };
        let batches = BatchLogProcessor::builder(exporter).with_batch_config(config.build()).build();
        let empty = SdkLoggerProvider::builder().build().logger("").create_log_record();
        let provider = SdkLoggerProvider::builder().with_log_processor(Processor { batches, backlog, empty }).build();
        Ok(Some(Self { provider, delivery }))
    }

    /// Makes every event a log record.
    pub(super) fn bridge(&self) -> Bridge {
        OpenTelemetryTracingBridge::new(&self.provider)
    }

    /// A `tracing` layer that makes log records of the events that `filter` lets through (as `info,pillion_cdc=debug`; one
    /// that cannot be read is `info`), but for those of the libraries the export itself uses.
    pub fn layer<S>(&self, filter: &str) -> impl Layer<S> + use<S>
    where
        S: tracing::Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
    {
        layers::log_records(self.bridge(), filter).0
    }

    /// Records delivered and dropped so far.
    pub fn counts(&self) -> ExportCounts {
        self.delivery.counts()
    }

    /// Sends what waits, for at most [`SHUTDOWN_LIMIT`], and ends the export thread. A second call does nothing.
    pub fn shutdown(&self) -> ExportCounts {
        // A failure means that the time ran out: what is left shows in the counts.
        let _ = self.provider.shutdown_with_timeout(SHUTDOWN_LIMIT);
        self.counts()
    }
}

impl Drop for LogPipeline {
    fn drop(&mut self) {
        self.shutdown();
    }
}

#[derive(Debug)]
struct Processor {
    batches: BatchLogProcessor,
    backlog: Arc<Backlog>,
    /// The SDK cannot change a record's attributes, so a masked record starts as a copy of this one.
    empty: SdkLogRecord,
}

impl Processor {
    fn masked(&self, record: &SdkLogRecord) -> SdkLogRecord {
        let mut bytes_left = FIELDS_BYTES_MAX;
        let mut mask = |value: &AnyValue| {
            let AnyValue::String(text) = value else { return value.clone() };
            let text = shorten(text.as_str(), bytes_left.min(FIELD_BYTES_MAX));
            bytes_left = bytes_left.saturating_sub(text.len());
            text.into()
        };
        let mut copy = self.empty.clone();
        record.body().into_iter().for_each(|body| copy.set_body(mask(body)));
        copy.add_attributes(record.attributes_iter().map(|(key, value)| (key.clone(), mask(value))));
        record.event_name().into_iter().for_each(|name| copy.set_event_name(name));
        record.target().into_iter().for_each(|target| copy.set_target(target.clone()));
        record.observed_timestamp().into_iter().for_each(|time| copy.set_observed_timestamp(time));
        record.severity_text().into_iter().for_each(|text| copy.set_severity_text(text));
        record.severity_number().into_iter().for_each(|number| copy.set_severity_number(number));
        if let Some(trace) = record.trace_context() {
            copy.set_trace_context(trace.trace_id, trace.span_id, trace.trace_flags);
        }
        copy
    }
}

impl LogProcessor for Processor {
    fn emit(&self, record: &mut SdkLogRecord, scope: &InstrumentationScope) {
        let mut record = self.masked(record);
        if self.backlog.admit(text_bytes(&record)) {
            self.batches.emit(&mut record, scope);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.backlog.flush(|| self.batches.force_flush())
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.backlog.shut_down(timeout, || self.batches.shutdown_with_timeout(timeout))
    }
}

#[derive(Debug)]
struct Exporter {
    otlp: Exporters<opentelemetry_otlp::LogExporter>,
    backlog: Arc<Backlog>,
}

impl LogExporter for Exporter {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let records: Vec<_> = batch.iter().collect();
        let bytes = records.iter().map(|(record, _)| text_bytes(record)).sum();
        self.backlog
            .send(records.len(), bytes, |protocol| self.otlp.get(protocol).export(LogBatch::new(&records)))
            .await;
        Ok(())
    }
}

fn text_bytes(record: &SdkLogRecord) -> usize {
    let values = record.attributes_iter().map(|(_, value)| value).chain(record.body());
    values.map(|value| if let AnyValue::String(text) = value { text.as_str().len() } else { 0 }).sum()
}
