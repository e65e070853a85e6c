use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use pillion_trace_context::telemetry::{RecordTracerProvider, SamplerSetting, SpanLimits};
use pillion_trace_context::{TracingSpanContext, conventions};
use prost::Message;

use super::Relay;
use crate::connector::row::RowPosition;
use crate::postgres::Lsn;
use crate::publish::{Delivered, PublishError};
use crate::router::{Header, OutboxEvent};

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const COMMIT_TIME_MICROS: i64 = 1_696_010_343_409_670;

fn event(context: Option<&str>) -> OutboxEvent {
    OutboxEvent {
        topic: "outbox.event.order".into(),
        partition: None,
        key: Some(Bytes::from_static(b"42")),
        value: Some(Bytes::from_static(b"{}")),
        headers: Vec::new(),
        trace: context.and_then(TracingSpanContext::parse),
        starts_trace: false,
        timestamp_ms: 0,
    }
}

fn position() -> RowPosition {
    let id = Some(Bytes::from_static(b"e-1"));
    RowPosition { table: "public.outbox".into(), commit_lsn: Lsn::new(0x153_0D60), ordinal: 1, id }
}

fn traceparent(event: &OutboxEvent) -> String {
    let headers = event.record_headers();
    let value = headers.iter().find(|header| &*header.key == "traceparent").and_then(|header| header.value.clone());
    String::from_utf8(value.expect("a traceparent").to_vec()).unwrap()
}

fn relay(spans: Option<&RecordTracerProvider>) -> Relay {
    Relay::by(spans, Some("orders"), "relay-1", &["[::1]:9092".to_owned(), "other:9093".to_owned()])
}

/// Relays one event with a recording sampler; the span's fate is up to `end`.
fn recorded(event: &mut OutboxEvent, end: impl FnOnce(super::RelaySpan)) -> Vec<Span> {
    recorded_by(SamplerSetting::ParentBasedAlwaysOn, event, end)
}

fn recorded_by(sampler: SamplerSetting, event: &mut OutboxEvent, end: impl FnOnce(super::RelaySpan)) -> Vec<Span> {
    let spans = RecordTracerProvider::in_memory(10, sampler, SpanLimits::DEFAULT);
    let rows = Arc::new(AtomicU64::new(3));
    if let Some(span) = relay(Some(&spans)).start(event, &position(), COMMIT_TIME_MICROS, &rows) {
        end(span);
    }
    exported(&spans)
}

fn exported(spans: &RecordTracerProvider) -> Vec<Span> {
    let request = ExportTraceServiceRequest::decode(spans.take_encoded()).unwrap();
    let scopes = request.resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
    scopes.flat_map(|scope| scope.spans).collect()
}

/// The attribute's value as text.
fn attribute(span: &Span, name: &str) -> String {
    let found = span.attributes.iter().find(|attribute| attribute.key == name);
    match found.and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) {
        None => String::new(),
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::DoubleValue(number)) => number.to_string(),
        Some(Value::BoolValue(is_so)) => is_so.to_string(),
        Some(other) => panic!("{name} is {other:?}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

#[test]
fn the_span_lasts_from_commit_to_acknowledgement_and_is_the_rows_child() {
    let mut event = event(Some(&format!("00-{TRACE_ID}-00f067aa0ba902b7-01")));
    event.headers.push(Header { key: "type".into(), value: Some("OrderPlaced".into()) });
    let spans = recorded(&mut event, |span| span.delivered(&Delivered { partition: 2, offset: 9 }));
    let span = &spans[0];
    assert_eq!(span.name, "outbox relay");
    assert_eq!(span.kind(), SpanKind::Producer);
    assert_eq!(hex(&span.trace_id), TRACE_ID);
    assert_eq!(hex(&span.parent_span_id), "00f067aa0ba902b7");
    assert_eq!(span.start_time_unix_nano, COMMIT_TIME_MICROS as u64 * 1000);
    assert!(span.end_time_unix_nano > span.start_time_unix_nano);
    for (name, value) in [
        ("messaging.system", "kafka"),
        ("messaging.destination.name", "outbox.event.order"),
        ("messaging.destination.partition.id", "2"),
        ("messaging.kafka.offset", "9"),
        ("messaging.message.id", "e-1"),
        ("messaging.kafka.message.key", "42"),
        ("pillion.outbox.event_type", "OrderPlaced"),
        ("messaging.client.id", "relay-1"),
        ("pillion.connector.name", "orders"),
        ("server.address", "::1"),
        ("server.port", "9092"),
        ("messaging.batch.message_count", ""),
        ("pillion.outbox.transaction_rows", "3"),
        ("pillion.outbox.commit_lsn", "0/1530D60"),
    ] {
        assert_eq!(attribute(span, name), value, "{name}");
    }
    assert!(!attribute(span, "pillion.outbox.wal_wait_ms").is_empty());
}

#[test]
fn the_record_carries_the_span_and_keeps_tracestate_and_baggage() {
    let properties = format!("traceparent=00-{TRACE_ID}-00f067aa0ba902b7-01\ntracestate=vendor=1\nbaggage=k=v");
    let mut event = event(Some(&properties));
    let spans = recorded(&mut event, drop);
    assert_eq!(traceparent(&event), format!("00-{TRACE_ID}-{}-01", hex(&spans[0].span_id)));
    let header = |key: &str, value: &'static str| Header { key: key.into(), value: Some(value.into()) };
    assert_eq!(event.record_headers()[1..], [header("tracestate", "vendor=1"), header("baggage", "k=v")]);
}

#[test]
fn a_record_that_is_not_stored_ends_the_span_in_error() {
    let mut event = event(Some(&format!("00-{TRACE_ID}-00f067aa0ba902b7-01")));
    let spans = recorded(&mut event, |span| span.failed(&PublishError::Unavailable("connection reset".into())));
    let message = "the broker is unavailable: connection reset".to_owned();
    assert_eq!(spans[0].status, Some(Status { message, code: StatusCode::Error.into() }));
    assert_eq!(attribute(&spans[0], "error.type"), "unavailable");
}

#[test]
fn a_trace_that_is_not_sampled_records_nothing_and_goes_on_as_it_came() {
    let context = format!("00-{TRACE_ID}-00f067aa0ba902b7-00");
    let mut unsampled = event(Some(&context));
    assert!(recorded(&mut unsampled, drop).is_empty());
    assert_eq!(traceparent(&unsampled), context);
}

#[test]
fn a_sampler_that_heeds_no_parent_decides_about_unsampled_traces_too() {
    let context = format!("00-{TRACE_ID}-00f067aa0ba902b7-00");
    let mut unsampled = event(Some(&context));
    let spans = recorded_by(SamplerSetting::AlwaysOn, &mut unsampled, drop);
    assert_eq!(traceparent(&unsampled), format!("00-{TRACE_ID}-{}-01", hex(&spans[0].span_id)));
    let mut unsampled = event(Some(&context));
    assert!(recorded_by(SamplerSetting::TraceIdRatio(0.0), &mut unsampled, drop).is_empty());
    assert!(traceparent(&unsampled).ends_with("-00"));
}

#[test]
fn without_a_context_there_is_no_span_and_no_header() {
    let mut event = event(None);
    assert!(recorded(&mut event, drop).is_empty());
    assert!(event.record_headers().is_empty());
}

#[test]
fn without_telemetry_the_rows_own_context_goes_on_unchanged() {
    let context = format!("00-{TRACE_ID}-00f067aa0ba902b7-03");
    let mut event = event(Some(&format!("traceparent={context}\ntracestate=a=1,b=2\nbaggage=k=v")));
    let before = event.clone();
    let relay = relay(None);
    assert!(relay.start(&mut event, &position(), COMMIT_TIME_MICROS, &Arc::default()).is_none());
    assert_eq!(event, before);
    assert_eq!(traceparent(&event), context);
}

#[test]
fn the_span_of_a_change_has_its_id_and_no_column_value() {
    let spans = RecordTracerProvider::in_memory(10, SamplerSetting::ParentBasedAlwaysOn, SpanLimits::DEFAULT);
    let mut event = event(Some(&format!("00-{TRACE_ID}-00f067aa0ba902b7-01")));
    let header = |key: &str, value: &'static str| Header { key: key.into(), value: Some(value.into()) };
    event.headers = vec![header("id", "0/1530D60:1:0"), header("type", "from a column")];
    let before = event.clone();
    drop(relay(Some(&spans)).start_change(&mut event, &position(), COMMIT_TIME_MICROS, &Arc::default()));
    let span = exported(&spans).pop().unwrap();
    let names =
        [conventions::MESSAGING_MESSAGE_ID, conventions::MESSAGING_KAFKA_MESSAGE_KEY, conventions::PILLION_EVENT_TYPE];
    assert_eq!(names.map(|name| attribute(&span, name)), ["0/1530D60:1:0", "", ""]);
    assert_eq!((&event.key, &event.headers), (&before.key, &before.headers));
    assert_ne!(traceparent(&event), traceparent(&before));
}

#[test]
fn a_dead_letter_a_rejected_row_and_an_unacknowledged_record_are_errors() {
    let spans = RecordTracerProvider::in_memory(10, SamplerSetting::ParentBasedAlwaysOn, SpanLimits::DEFAULT);
    let (relay, stored) = (relay(Some(&spans)), Delivered { partition: 0, offset: 0 });
    let mut event = event(Some(&format!("00-{TRACE_ID}-00f067aa0ba902b7-01")));
    relay.start(&mut event, &position(), COMMIT_TIME_MICROS, &Arc::default()).unwrap().delivered(&stored);
    drop(relay.start(&mut event, &position(), COMMIT_TIME_MICROS, &Arc::default()));
    relay.reject(event.trace.clone(), &position(), None);
    event.headers.push(Header { key: "pillion.dead-letter.reason".into(), value: Some("a value".into()) });
    for start in [Relay::start, Relay::start_change] {
        start(&relay, &mut event, &position(), COMMIT_TIME_MICROS, &Arc::default()).unwrap().delivered(&stored);
    }
    let spans = exported(&spans);
    let kinds: Vec<_> = spans.iter().map(|span| attribute(span, "error.type")).collect();
    assert_eq!(kinds, ["", "given_up", "rejected", "dead_letter", "dead_letter"]);
    let statuses: Vec<_> = spans.into_iter().map(|span| span.status.unwrap()).collect();
    assert_eq!(statuses[0].code(), StatusCode::Unset);
    assert!(statuses[1..].iter().all(|status| status.code() == StatusCode::Error));
    assert_eq!([&statuses[3].message, &statuses[4].message], ["a value", "the change cannot be published"]);
}

#[test]
fn a_commit_time_in_the_future_gives_no_negative_duration() {
    let spans = RecordTracerProvider::in_memory(10, SamplerSetting::ParentBasedAlwaysOn, SpanLimits::DEFAULT);
    let mut event = event(Some(&format!("00-{TRACE_ID}-00f067aa0ba902b7-01")));
    drop(relay(Some(&spans)).start(&mut event, &position(), 4 * COMMIT_TIME_MICROS, &Arc::default()));
    let span = exported(&spans).pop().unwrap();
    assert!((span.start_time_unix_nano..4000 * COMMIT_TIME_MICROS as u64).contains(&span.end_time_unix_nano));
}
