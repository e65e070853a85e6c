//! Receives a record and continues its trace.

use std::collections::HashMap;

use anyhow::Result;
use opentelemetry::propagation::{TextMapCompositePropagator, TextMapPropagator as _};
use opentelemetry_sdk::propagation::{BaggagePropagator, TraceContextPropagator};
use rdkafka::consumer::StreamConsumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message as _};
use tracing::{Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::{TOPIC, header};

/// Returns the next record. It waits for the topic, which does not exist until its first event is published.
///
/// # Errors
/// When the consumer reports any other error.
pub async fn receive(consumer: &StreamConsumer) -> Result<BorrowedMessage<'_>> {
    loop {
        match consumer.recv().await {
            Err(KafkaError::MessageConsumption(RDKafkaErrorCode::UnknownTopicOrPartition)) => {
                eprintln!("waiting for {TOPIC}");
            }
            received => return Ok(received?),
        }
    }
}

/// Creates a span that continues the record's trace.
#[must_use]
pub fn consumer_span(record: &BorrowedMessage<'_>) -> Span {
    let propagator = TextMapCompositePropagator::new(vec![
        Box::new(TraceContextPropagator::new()),
        Box::new(BaggagePropagator::new()),
    ]);
    let headers: HashMap<String, String> =
        propagator.fields().filter_map(|name| Some((name.to_owned(), header(record, name).ok()?.to_owned()))).collect();
    let span = info_span!("process", otel.name = format!("process {}", record.topic()), otel.kind = "consumer");
    // This fails only for a disabled span, which needs no parent.
    let _ = span.set_parent(propagator.extract(&headers));
    span
}
