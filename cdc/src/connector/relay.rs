//! The `outbox relay` span: from a row's commit to the broker's acknowledgement, child of the span the row was
//! written in, parent of whatever the consumer does.
//!
//! If nothing is exported or the trace is not sampled, no span is created and the record keeps the row's own context.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry::KeyValue;
use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status};
use opentelemetry_sdk::trace::Span;
use pillion_trace_context::conventions::CONNECTOR_ATTRIBUTE;
use pillion_trace_context::conventions::{self, operation_type};
use pillion_trace_context::telemetry::{self, RecordTracer, RecordTracerProvider};
use pillion_trace_context::{TraceContext, causes};

use super::row::RowPosition;
use crate::publish::{Delivered, PublishError};
use crate::router::OutboxEvent;

#[cfg(test)]
mod tests;

/// The most attributes that a span gets in addition to the common ones.
const ROW_ATTRIBUTES: usize = 10;
/// The description of a change's error, whose reason may quote a column's value.
const CHANGE_REJECTED: &str = "the change cannot be published";

/// Starts spans for one connector.
pub(super) struct Relay {
    /// `None` where nothing is exported.
    tracer: Option<RecordTracer>,
    /// The attributes of every span.
    common: Vec<KeyValue>,
}

/// A recorded row on its way: its span, which ends when this is dropped.
pub(super) struct RelaySpan {
    /// Boxed, because every row in flight has room for an `Option<RelaySpan>`.
    span: Box<Span>,
    transaction_rows: Arc<AtomicU64>,
    has_error: bool,
}

impl Relay {
    pub(super) fn new(name: Option<&str>, client_id: &str, bootstrap_servers: &[String]) -> Relay {
        // Made once: what is exported is decided before any connector starts.
        Relay::by(telemetry::record_tracer_provider(), name, client_id, bootstrap_servers)
    }

    fn by(
        provider: Option<&RecordTracerProvider>,
        name: Option<&str>,
        client_id: &str,
        bootstrap_servers: &[String],
    ) -> Relay {
        let mut common = vec![
            KeyValue::new(conventions::MESSAGING_SYSTEM, conventions::KAFKA),
            KeyValue::new(conventions::MESSAGING_OPERATION_NAME, "relay"),
            KeyValue::new(conventions::MESSAGING_OPERATION_TYPE, operation_type::SEND),
            KeyValue::new(conventions::MESSAGING_CLIENT_ID, Arc::<str>::from(client_id)),
        ];
        common.extend(name.map(|name| KeyValue::new(CONNECTOR_ATTRIBUTE, Arc::<str>::from(name))));
        common.extend(cluster(bootstrap_servers));
        Relay { tracer: provider.map(|provider| provider.tracer(conventions::scope("pillion-cdc"))), common }
    }

    /// Starts the span of a row that carries a context, and puts the span's context in its place. `None` where
    /// nothing is recorded.
    pub(super) fn start(
        &self,
        event: &mut OutboxEvent,
        position: &RowPosition,
        commit_time_micros: i64,
        transaction_rows: &Arc<AtomicU64>,
    ) -> Option<RelaySpan> {
        let commit_time = UNIX_EPOCH + Duration::from_micros(u64::try_from(commit_time_micros).unwrap_or(0));
        let mut span = self.start_span(event.trace.as_mut()?, commit_time, transaction_rows)?;
        describe(&mut span.span, event, position, commit_time);
        if let Some(reason) = dead_letter_reason(event) {
            span.set_error("dead_letter", reason.to_owned());
        }
        Some(span)
    }

    /// Records a row that is skipped or stops the connector. A table's change has no `reason`.
    pub(super) fn reject(&self, trace: Option<TraceContext>, position: &RowPosition, reason: Option<String>) {
        if let Some(mut span) =
            trace.and_then(|mut trace| self.start_span(&mut trace, SystemTime::now(), &Arc::default()))
        {
            span.span.set_attribute(KeyValue::new(conventions::PILLION_COMMIT_LSN, position.commit_lsn.to_string()));
            span.set_error("rejected", reason.unwrap_or_else(|| CHANGE_REJECTED.to_owned()));
        }
    }

    /// [`start`](Self::start) for a record of a table's change. Its key consists of column values, which a span omits.
    pub(super) fn start_change(
        &self,
        event: &mut OutboxEvent,
        position: &RowPosition,
        commit_time_micros: i64,
        transaction_rows: &Arc<AtomicU64>,
    ) -> Option<RelaySpan> {
        self.tracer.as_ref().and(event.trace.as_ref())?;
        let position = RowPosition { id: event.id().cloned(), ..position.clone() };
        // So may its headers, with `add.headers`.
        let (key, headers) = (event.key.take(), std::mem::take(&mut event.headers));
        let mut span = self.start(event, &position, commit_time_micros, transaction_rows);
        (event.key, event.headers) = (key, headers);
        if let (Some(span), Some(_)) = (&mut span, dead_letter_reason(event)) {
            span.set_error("dead_letter", CHANGE_REJECTED.to_owned());
        }
        span
    }

    fn start_span(&self, trace: &mut TraceContext, at: SystemTime, rows: &Arc<AtomicU64>) -> Option<RelaySpan> {
        let span = self.tracer.as_ref()?.start_child(trace, || {
            let mut attributes = Vec::with_capacity(self.common.len() + ROW_ATTRIBUTES);
            attributes.extend_from_slice(&self.common);
            let builder = SpanBuilder::from_name(conventions::OUTBOX_RELAY).with_kind(SpanKind::Producer);
            // The database's clock may be ahead.
            builder.with_start_time(at.min(SystemTime::now())).with_attributes(attributes)
        })?;
        Some(RelaySpan { span: Box::new(span), transaction_rows: Arc::clone(rows), has_error: false })
    }
}

fn dead_letter_reason(event: &OutboxEvent) -> Option<&str> {
    text(event.headers.iter().find(|header| &*header.key == "pillion.dead-letter.reason")?.value.as_deref())
}

fn describe(span: &mut Span, event: &OutboxEvent, position: &RowPosition, commit_time: SystemTime) {
    let waited = SystemTime::now().duration_since(commit_time).unwrap_or_default();
    span.set_attributes([
        KeyValue::new(conventions::MESSAGING_DESTINATION_NAME, Arc::clone(&event.topic)),
        KeyValue::new(conventions::PILLION_COMMIT_LSN, position.commit_lsn.to_string()),
        KeyValue::new(conventions::PILLION_WAL_WAIT_MS, waited.as_secs_f64() * 1000.0),
    ]);
    if let Some(id) = text(position.id.as_deref()) {
        span.set_attribute(KeyValue::new(conventions::MESSAGING_MESSAGE_ID, id.to_owned()));
    }
    if let Some(key) = text(event.key.as_deref()) {
        span.set_attribute(KeyValue::new(conventions::MESSAGING_KAFKA_MESSAGE_KEY, key.to_owned()));
    }
    let event_type = event.headers.iter().find(|header| matches!(&*header.key, "type" | "eventType"));
    if let Some(name) = text(event_type.and_then(|header| header.value.as_deref())) {
        span.set_attribute(KeyValue::new(conventions::PILLION_EVENT_TYPE, name.to_owned()));
    }
    span.set_attribute(match &event.value {
        Some(value) => {
            KeyValue::new(conventions::MESSAGING_MESSAGE_BODY_SIZE, i64::try_from(value.len()).unwrap_or(i64::MAX))
        }
        None => KeyValue::new(conventions::MESSAGING_KAFKA_MESSAGE_TOMBSTONE, true),
    });
}

impl RelaySpan {
    /// The memory of a span and of its row's place in the queue, which can be many times that of a small record.
    pub(super) const BYTES: usize = 2048;

    /// Ends the span of a stored record.
    pub(super) fn delivered(mut self, delivered: &Delivered) {
        // How many rows its transaction had so far: the batch as the service wrote it.
        let rows = i64::try_from(self.transaction_rows.load(Ordering::Relaxed)).unwrap_or(i64::MAX);
        self.span.set_attributes([
            KeyValue::new(conventions::MESSAGING_DESTINATION_PARTITION_ID, delivered.partition.to_string()),
            KeyValue::new(conventions::MESSAGING_KAFKA_OFFSET, delivered.offset),
            KeyValue::new(conventions::PILLION_TRANSACTION_ROWS, rows),
        ]);
        self.span.end();
    }

    /// Ends the span of a record that was not stored.
    pub(super) fn failed(mut self, error: &PublishError) {
        self.set_error(error.kind(), causes::text(error));
    }

    /// The first error stays.
    fn set_error(&mut self, kind: &'static str, description: String) {
        if !std::mem::replace(&mut self.has_error, true) {
            self.span.set_attribute(KeyValue::new(conventions::ERROR_TYPE, kind));
            self.span.set_status(Status::error(description));
        }
    }
}

impl Drop for RelaySpan {
    fn drop(&mut self) {
        if self.span.is_recording() {
            self.set_error("given_up", "the session ended before the record was acknowledged".to_owned());
        }
    }
}

/// The cluster by the server it is found through: which of its brokers leads a partition is the client's affair.
pub(super) fn cluster(bootstrap_servers: &[String]) -> Vec<KeyValue> {
    let Some((host, port)) = bootstrap_servers.first().and_then(|server| pillion_settings::address::split(server))
    else {
        return Vec::new();
    };
    let mut attributes = vec![KeyValue::new(conventions::SERVER_ADDRESS, Arc::<str>::from(host))];
    attributes.push(KeyValue::new(conventions::SERVER_PORT, i64::from(port)));
    attributes
}

fn text(bytes: Option<&[u8]>) -> Option<&str> {
    bytes.and_then(|bytes| std::str::from_utf8(bytes).ok())
}
