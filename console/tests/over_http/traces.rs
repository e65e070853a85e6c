//! Spans that are sent to the receiver are found in the console.

use std::net::SocketAddr;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{
    ResourceSpans, ScopeSpans, Span, Status, span::SpanKind, status::StatusCode,
};
use pillion_console::{Console, TraceStore, serve_routes};
use prost::Message as _;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::scene::{console, get};

/// A console that shows traces, and the address of its receiver.
async fn start() -> (Console, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (console, traces) = (console(&[]).await, TraceStore::new(address));
    console.show_traces(&traces);
    tokio::spawn(serve_routes(listener, traces.receiver_routes(), TaskTracker::new(), CancellationToken::new()));
    (console, address)
}

async fn send(receiver: SocketAddr, request: &str, headers: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(receiver).await.unwrap();
    let length = body.len();
    let head = format!(
        "{request} HTTP/1.1\r\nhost: {receiver}\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

fn attribute(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

/// A trace of one span. Its id consists of the byte `number`, which is also its start in seconds.
fn export(number: u8, service: &str, event: &str, duration_ms: u64, code: StatusCode) -> Vec<u8> {
    let start = u64::from(number) * 1_000_000_000;
    let span = Span {
        trace_id: vec![number; 16],
        span_id: vec![1; 8],
        name: "process".to_owned(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + duration_ms * 1_000_000,
        attributes: vec![attribute("pillion.outbox.event_type", event), attribute("order.id", &format!("A-{number}"))],
        status: Some(Status { code: code as i32, message: String::new() }),
        ..Span::default()
    };
    request(service, vec![span])
}

fn request(service: &str, spans: Vec<Span>) -> Vec<u8> {
    let spans = ResourceSpans {
        resource: Some(Resource { attributes: vec![attribute("service.name", service)], ..Resource::default() }),
        scope_spans: vec![ScopeSpans { spans, ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest { resource_spans: vec![spans] }.encode_to_vec()
}

#[tokio::test]
async fn traces_are_searched_filtered_and_sorted() {
    let (console, receiver) = start().await;
    for body in [
        export(1, "order", "OrderPlaced", 900, StatusCode::Ok),
        export(2, "payment", "PaymentDeclined", 20, StatusCode::Error),
        export(3, "order", "OrderConfirmed", 5, StatusCode::Unset),
    ] {
        assert!(send(receiver, "POST /v1/traces", "", &body).await.starts_with("HTTP/1.1 200"));
    }
    for (query, expected) in [
        ("", &["03", "02", "01"][..]),
        ("sort=slowest&limit=2", &["01", "02"]),
        ("service=order", &["03", "01"]),
        ("errors=true", &["02"]),
        ("minMs=20", &["02", "01"]),
        ("minMs=10&maxMs=100", &["02"]),
        ("search=declined", &["02"]),
        ("search=order.id%3Da-3", &["03"]),
        ("search=process%20OrderPlaced", &["01"]),
        ("search=020202", &["02"]),
        ("search=declined&service=order", &[]),
    ] {
        let found = get(&console, &format!("/api/traces?{query}")).await.json();
        let traces = found["traces"].as_array().unwrap_or_else(|| panic!("{query}: {found}"));
        let ids: Vec<&str> = traces.iter().map(|trace| &trace["traceId"].as_str().unwrap()[..2]).collect();
        assert_eq!(ids, expected, "{query}");
        assert_eq!((&found["stored"], &found["services"]), (&json!(3), &json!(["order", "payment"])));
    }
    let trace = get(&console, &format!("/api/trace?id={}", "02".repeat(16))).await.json();
    assert_eq!((&trace["eventTypes"], &trace["all"][0]["isError"]), (&json!(["PaymentDeclined"]), &json!(true)));
    assert_eq!(get(&console, &format!("/api/trace?id={}", "09".repeat(16))).await.status, 404);
    assert_eq!(get(&console, "/api/traces?minMs=slow").await.status, 400);
    console.stop().await;
}

#[tokio::test]
async fn the_receiver_redirects_to_the_console_and_refuses_web_pages() {
    let (console, receiver) = start().await;
    let (id, address) = ("ab".repeat(16), console.address());
    for (path, target) in
        [("/traces".to_owned(), "#/traces".to_owned()), (format!("/traces/{id}"), format!("?trace={id}"))]
    {
        let response = send(receiver, &format!("GET {path}"), "", b"").await;
        assert!(response.contains(&format!("location: http://{address}/{target}\r\n")), "{response}");
    }
    let body = export(1, "order", "OrderPlaced", 1, StatusCode::Ok);
    assert!(
        send(receiver, "POST /v1/traces", "origin: http://other.example\r\n", &body).await.starts_with("HTTP/1.1 403")
    );
    assert!(send(receiver, "POST /v1/traces", "", br#"{"resourceSpans":[]}"#).await.contains("http/protobuf"));
    assert!(send(receiver, "POST /v1/metrics", "", b"").await.starts_with("HTTP/1.1 200"));
    assert_eq!(get(&console, "/api/traces").await.json()["stored"], 0);
    console.stop().await;
}

#[tokio::test]
async fn a_console_without_a_receiver_says_so() {
    let console = console(&[]).await;
    assert_eq!(get(&console, "/api/overview").await.json()["hasTraces"], false);
    assert_eq!(get(&console, "/api/traces").await.json()["endpoint"], json!(null));
    assert!(get(&console, "/api/trace?id=1").await.body.contains("pillion dev"));
    console.stop().await;
}

/// The only span of a trace. A higher number starts later and takes longer.
fn root(number: u64, kind: SpanKind, name: &str) -> Span {
    Span {
        trace_id: u128::from(number).to_be_bytes().into(),
        span_id: vec![1; 8],
        name: name.to_owned(),
        kind: kind as i32,
        start_time_unix_nano: number,
        end_time_unix_nano: 2 * number,
        ..Span::default()
    }
}

#[tokio::test]
async fn idle_polls_neither_evict_nor_bury_a_real_trace() {
    let (console, receiver) = start().await;
    let mut spans = vec![root(1, SpanKind::Server, "POST /orders")];
    spans.extend((2..600).map(|number| root(number, SpanKind::Consumer, "recv")));
    spans.extend((600..1_200).map(|number| root(number, SpanKind::Client, "SELECT")));
    send(receiver, "POST /v1/traces", "", &request("order", spans)).await;
    for sort in ["newest", "slowest"] {
        let found = get(&console, &format!("/api/traces?sort={sort}")).await.json();
        assert_eq!((&found["stored"], &found["traces"][0]["rootName"]), (&json!(500), &json!("POST /orders")));
    }
    console.stop().await;
}

#[tokio::test]
async fn a_search_lists_exact_matches_first() {
    let (console, receiver) = start().await;
    let attributes = [
        ("messaging.kafka.message.key", "42"),
        ("url.path", "/orders/42"),
        ("order.id", "15042"),
        ("messaging.kafka.offset", "42"),
        ("messaging.destination.partition.id", "42"),
    ];
    let span = |(number, (key, value))| Span {
        attributes: vec![attribute(key, value)],
        ..root(number, SpanKind::Server, key)
    };
    send(receiver, "POST /v1/traces", "", &request("order", (1..).zip(attributes).map(span).collect())).await;
    let found = get(&console, "/api/traces?search=42").await.json();
    let names: Vec<_> = found["traces"].as_array().unwrap().iter().map(|trace| &trace["rootName"]).collect();
    assert_eq!(names, [1, 0, 4, 3, 2].map(|index| attributes[index].0));
    console.stop().await;
}
