//! The broker's own spans: what a produced batch waited for, its write and its sync.
//!
//! ```text
//! append orders   from the produce request until the batch is durable and those who waited for it are answered
//! └ fsync orders  from the write until then; left out with log.durability=async
//! ```
//! Off unless asked for (`telemetry.broker.spans`): then one atomic load a batch. `sampled` makes them for batches that
//! hold a record of a sampled trace, told by the record's header without decompressing anything; `slow` for whatever
//! took longer than `telemetry.broker.slow.ms`. Where all sampled records are of one trace the span is part of it;
//! otherwise it is a trace of its own, linked to each.
//!
//! Invariant: no span is made before its batch's producer and waiting consumers have been answered, and none for a
//! batch that was refused.

mod peek;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use opentelemetry::KeyValue;
use opentelemetry::trace::{Link, Span, SpanBuilder, Status};
use pillion_trace_context::telemetry::{self, Parent, RecordTracer, RecordTracerProvider};
use pillion_trace_context::{TraceParent, conventions};
use pillion_wire::records::BatchHeader;

use crate::config::{BrokerConfig, BrokerSpanMode, Durability};
use crate::partition::{AppendError, Partition};
use crate::storage::log::Appended;

/// Which batches get spans, and what makes them.
pub(crate) struct BrokerSpans {
    /// A [`BrokerSpanMode`]; off where there is no tracer.
    mode: AtomicU8,
    slow_ms: AtomicU64,
    /// `None` where nothing is exported.
    tracer: Option<Arc<BatchTracer>>,
}

struct BatchTracer {
    spans: RecordTracer,
    durability: Durability,
}

/// A batch that may get spans, before it is appended.
pub(crate) struct Begun {
    tracer: Arc<BatchTracer>,
    since: Instant,
    /// Shorter times make no span.
    slower_than: Duration,
    /// Of the sampled records, in their order.
    contexts: Vec<TraceParent>,
    records: i32,
    bytes: usize,
}

/// A batch that has been written.
pub(crate) struct Written {
    begun: Begun,
    partition: Arc<Partition>,
    appended: Appended,
    took: Duration,
}

impl BrokerSpans {
    /// As the settings say, by the process's tracer.
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self::by(config, telemetry::record_tracer_provider())
    }

    fn by(config: &BrokerConfig, provider: Option<&RecordTracerProvider>) -> Self {
        let tracer = provider.map(|provider| provider.tracer(conventions::scope("pillion")));
        let spans = Self {
            mode: AtomicU8::new(BrokerSpanMode::Off as u8),
            slow_ms: AtomicU64::new(0),
            tracer: tracer.map(|spans| Arc::new(BatchTracer { spans, durability: config.durability })),
        };
        spans.apply(config);
        spans
    }

    /// Takes over settings that have been changed.
    pub(crate) fn apply(&self, config: &BrokerConfig) {
        let wanted = config.span_mode;
        if self.tracer.is_none() && wanted != BrokerSpanMode::Off {
            tracing::warn!(
                "telemetry.broker.spans has no effect: no spans are exported; set OTEL_EXPORTER_OTLP_ENDPOINT"
            );
            return;
        }
        self.slow_ms.store(config.span_slow.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        self.mode.store(wanted as u8, Ordering::Relaxed);
    }

    /// Looks at a batch that is about to be appended; `None` where it gets no spans.
    pub(crate) fn begin(&self, header: &BatchHeader, batch: &[u8]) -> Option<Begun> {
        let mode = self.mode.load(Ordering::Relaxed);
        if mode == BrokerSpanMode::Off as u8 {
            return None;
        }
        let contexts = peek::sampled(header, batch);
        let is_slow_mode = mode == BrokerSpanMode::Slow as u8;
        if !is_slow_mode && contexts.is_empty() {
            return None;
        }
        let slow = Duration::from_millis(self.slow_ms.load(Ordering::Relaxed));
        let slower_than = if is_slow_mode { slow } else { Duration::ZERO };
        let tracer = Arc::clone(self.tracer.as_ref()?);
        let (records, bytes) = (header.record_count, batch.len());
        Some(Begun { tracer, since: Instant::now(), slower_than, contexts, records, bytes })
    }
}

impl Begun {
    /// The batch is in the page cache.
    pub(crate) fn written(self, partition: &Arc<Partition>, appended: Appended) -> Written {
        let took = self.since.elapsed();
        Written { begun: self, partition: Arc::clone(partition), appended, took }
    }

    /// The parent, where there is one trace to be part of.
    fn parent(&self) -> Parent {
        match self.contexts.as_slice() {
            [first, rest @ ..] if rest.iter().all(|context| context.trace_id == first.trace_id) => {
                Parent::Remote(*first)
            }
            _ => Parent::None,
        }
    }
}

impl Written {
    /// Makes the spans once the batch is durable, or never will be.
    pub(crate) fn finish_when_durable(self) {
        let partition = Arc::clone(&self.partition);
        partition.when_answered(self.appended.next_offset, Box::new(move |result| self.finish(result)));
    }

    fn finish(self, result: Result<(), AppendError>) {
        let Self { begun, partition, appended, took } = self;
        let took_in_all = begun.since.elapsed();
        if took_in_all < begun.slower_than {
            return;
        }
        let (topic, ended_at) = (partition.topic(), SystemTime::now());
        let begun_at = ended_at - took_in_all;
        let attributes = [
            KeyValue::new(conventions::MESSAGING_SYSTEM, conventions::KAFKA),
            KeyValue::new(conventions::MESSAGING_OPERATION_NAME, conventions::BROKER_APPEND),
            KeyValue::new(conventions::MESSAGING_DESTINATION_NAME, topic.to_string()),
            KeyValue::new(conventions::MESSAGING_DESTINATION_PARTITION_ID, partition.index().to_string()),
            KeyValue::new(conventions::MESSAGING_KAFKA_OFFSET, appended.base_offset),
            KeyValue::new(conventions::MESSAGING_BATCH_MESSAGE_COUNT, i64::from(begun.records)),
            KeyValue::new(conventions::PILLION_BATCH_BYTES, i64::try_from(begun.bytes).unwrap_or(i64::MAX)),
        ];
        let links = begun.contexts.iter().map(|context| Link::with_context(context.to_span_context())).collect();
        let span = |name: &str, at: SystemTime| SpanBuilder::from_name(format!("{name} {topic}")).with_start_time(at);
        let append = span(conventions::BROKER_APPEND, begun_at).with_attributes(attributes).with_links(links);
        let BatchTracer { spans, durability } = &*begun.tracer;
        let Some(append) = spans.start_sampled(append, begun.parent()) else { return };
        if *durability == Durability::Sync
            && let Some(own) = TraceParent::from_span_context(append.span_context())
            && let Some(sync) =
                spans.start_sampled(span(conventions::BROKER_FSYNC, begun_at + took), Parent::Local(own))
        {
            end(sync, &result, ended_at);
        }
        end(append, &result, ended_at);
    }
}

fn end(mut span: impl Span, result: &Result<(), AppendError>, at: SystemTime) {
    if let Err(error) = result {
        span.set_attribute(KeyValue::new(conventions::ERROR_TYPE, "sync_failed"));
        span.set_status(Status::error(error.to_string()));
    }
    span.end_with_timestamp(at);
}
