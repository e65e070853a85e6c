//! Spans that are lost, counted: those that a collector does not take, and those that find the queue full because it is slow.
//!
//! The log says once that it happens, and how many they were when the collector has caught up or the service ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor};
use tracing::warn;

/// The SDK's batches for `exporter`, with at most `queue_max` spans waiting.
pub(super) fn counted(exporter: impl SpanExporter + 'static, queue_max: usize) -> Counted<BatchSpanProcessor> {
    let counts = Arc::new(Counts { queue_max, ..Counts::default() });
    let batches = BatchSpanProcessor::builder(Counted { inner: exporter, counts: Arc::clone(&counts) });
    let config = BatchConfigBuilder::default().with_max_queue_size(queue_max).build();
    Counted { inner: batches.with_batch_config(config).build(), counts }
}

/// Stands at either end of the SDK's queue, which keeps its own count to itself.
#[derive(Debug)]
pub(super) struct Counted<T> {
    inner: T,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    queue_max: usize,
    queued: AtomicUsize,
    /// Being exported.
    under_way: AtomicUsize,
    dropped: AtomicUsize,
    has_warned: AtomicBool,
}

impl Counts {
    fn warn_once(&self, reason: impl std::fmt::Display) {
        if !self.has_warned.swap(true, Relaxed) {
            warn!("spans are being dropped because the export fails: {reason}");
        }
    }

    fn tell(&self) {
        self.has_warned.store(false, Relaxed);
        let spans = self.dropped.swap(0, Relaxed);
        if spans > 0 {
            warn!("{spans} spans were lost while the collector was unreachable or slow");
        }
    }
}

impl SpanProcessor for Counted<BatchSpanProcessor> {
    fn on_start(&self, _span: &mut Span, _context: &Context) {}

    fn on_end(&self, span: SpanData) {
        if !span.span_context.is_sampled() {
            return;
        }
        let Counts { queue_max, queued, dropped, .. } = &*self.counts;
        if queued.try_update(Relaxed, Relaxed, |queued| (queued < *queue_max).then_some(queued + 1)).is_ok() {
            self.inner.on_end(span);
        } else {
            // Nothing is logged here, in the middle of the subscriber's own work.
            dropped.fetch_add(1, Relaxed);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        let outcome = self.inner.shutdown_with_timeout(timeout);
        let Counts { queued, under_way, dropped, .. } = &*self.counts;
        dropped.fetch_add(queued.load(Relaxed) + under_way.load(Relaxed), Relaxed);
        self.counts.tell();
        outcome
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

impl<E: SpanExporter> SpanExporter for Counted<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let Counts { queue_max, queued, under_way, dropped, .. } = &*self.counts;
        under_way.store(batch.len(), Relaxed);
        queued.fetch_sub(batch.len(), Relaxed);
        let outcome = self.inner.export(batch).await;
        let spans = under_way.swap(0, Relaxed);
        match &outcome {
            Ok(()) if queued.load(Relaxed) <= queue_max / 2 => self.counts.tell(),
            Ok(()) if dropped.load(Relaxed) > 0 => self.counts.warn_once("the collector is too slow"),
            Ok(()) => (),
            Err(error) => {
                dropped.fetch_add(spans, Relaxed);
                self.counts.warn_once(error);
            }
        }
        outcome
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}
