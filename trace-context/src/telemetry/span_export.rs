//! Connects the SDK's batch span processor to the OTLP exporter, with masking, limits and counts.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::trace::{Event, Link, Status};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor};

use super::backlog::Backlog;
use super::delivery::Delivery;
use super::negotiation::Exporters;
use super::settings::{ExportSettings, Protocol, Signal, SpanLimits};
use super::{TelemetryError, attribute_length, exporter};
use crate::redact;

/// A batch is split into requests of about this size, because encoding needs several copies of a request.
const REQUEST_BYTES: usize = 1 << 20;

/// The span processor. Its clones share one queue.
#[derive(Debug, Clone)]
pub(super) struct Processor {
    batches: Arc<BatchSpanProcessor>,
    pub(super) backlog: Arc<Backlog>,
    limits: SpanLimits,
}

impl Processor {
    pub(super) fn start(
        settings: &ExportSettings,
        limits: SpanLimits,
        resource: &Resource,
    ) -> Result<(Self, Arc<Delivery>), TelemetryError> {
        let (delivery, mut otlp) = Delivery::start(Signal::Traces, &settings.collector, exporter::spans)?;
        otlp.iter_mut().for_each(|otlp| otlp.set_resource(resource));
        let backlog = Backlog::new(Arc::clone(&delivery), settings, "OTEL_BSP_MAX_QUEUE_SIZE");
        let config = BatchConfigBuilder::default()
            .with_max_queue_size(settings.queue_size)
            .with_max_export_batch_size(settings.batch_size)
            .with_scheduled_delay(settings.schedule_delay);
        let exporter = Exporter { otlp, backlog: Arc::clone(&backlog) };
        let batches = BatchSpanProcessor::new(exporter, config.build());
        Ok((Self { batches: Arc::new(batches), backlog, limits }, delivery))
    }
}

impl SpanProcessor for Processor {
    fn on_start(&self, _span: &mut Span, _context: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        if span.span_context.is_sampled() {
            sanitize(&mut span, &self.limits);
            if self.backlog.admit(heap_bytes(&span)) {
                self.batches.on_end(span);
            }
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
    otlp: Exporters<opentelemetry_otlp::SpanExporter>,
    backlog: Arc<Backlog>,
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let mut spans = batch.into_iter();
        while spans.len() > 0 {
            let (mut request, mut bytes) = (Vec::with_capacity(spans.len()), 0);
            while bytes < REQUEST_BYTES
                && let Some(span) = spans.next()
            {
                bytes += heap_bytes(&span);
                request.push(span);
            }
            let count = request.len();
            let export = |protocol| match protocol {
                Protocol::Grpc => self.otlp.get(protocol).export(request.clone()),
                Protocol::HttpProtobuf => self.otlp.get(protocol).export(std::mem::take(&mut request)),
            };
            self.backlog.send(count, bytes, export).await;
        }
        Ok(())
    }
}

/// Masks the credentials of URLs, as in log lines, and applies the attribute length limit.
pub(super) fn sanitize(span: &mut SpanData, limits: &SpanLimits) {
    // The system clock may have been set back.
    span.end_time = span.end_time.max(span.start_time);
    // On short texts, the search for one byte is much quicker.
    let masked = |text: &str| (text.as_bytes().contains(&b':') && text.contains("://")).then(|| redact::text(text));
    let mask_all = |attributes: &mut [KeyValue]| {
        for attribute in attributes {
            if let Value::String(text) = &attribute.value
                && let Some(text) = masked(text.as_str())
            {
                attribute.value = text.into();
            }
        }
    };
    mask_all(&mut span.attributes);
    for event in &mut span.events.events {
        mask_all(&mut event.attributes);
        if let Some(name) = masked(&event.name) {
            event.name = name.into();
        }
    }
    if let Status::Error { description } = &mut span.status
        && let Some(text) = masked(description)
    {
        *description = text.into();
    }
    if let Some(characters) = limits.value_characters {
        attribute_length::limit(&mut span.attributes, characters as usize);
    }
}

/// Estimates the memory that a span owns, from the parts that outside input can enlarge.
fn heap_bytes(span: &SpanData) -> usize {
    let text_bytes = |pair: &KeyValue| if let Value::String(text) = &pair.value { text.as_str().len() } else { 0 };
    let attributes = |pairs: &[KeyValue]| size_of_val(pairs) + pairs.iter().map(text_bytes).sum::<usize>();
    let events = span.events.iter().map(|event| size_of::<Event>() + event.name.len() + attributes(&event.attributes));
    attributes(&span.attributes) + events.sum::<usize>() + span.links.len() * size_of::<Link>()
}
