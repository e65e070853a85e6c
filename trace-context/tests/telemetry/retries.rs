//! OTLP's retry rules: transient failures are retried with backoff; refusals and partial successes are not.

use std::time::{Duration, Instant};

use hyper::StatusCode;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTracePartialSuccess;
use pillion_trace_context::telemetry::ExportCounts;
use tokio::io::{AsyncReadExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tonic::Status;

use crate::collector::Collector;
use crate::export::{end_spans, flush_and_shut_down, start};
use crate::http::HttpCollector;

const HTTP: (&str, &str) = ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
const DELIVERED: ExportCounts = ExportCounts { exported: 3, dropped: 0 };
const DROPPED: ExportCounts = ExportCounts { exported: 0, dropped: 3 };

/// Exports three spans in one batch.
pub(crate) async fn export(endpoint: &str, variables: &[(&str, &str)]) -> ExportCounts {
    let pipeline = start(endpoint, &[variables, &[("OTEL_BSP_SCHEDULE_DELAY", "3600000")]].concat());
    end_spans(&pipeline, 3);
    flush_and_shut_down(pipeline).await
}

#[tokio::test]
async fn transient_grpc_errors_are_retried() {
    let mut collector = Collector::start_with_script(vec![Err(Status::unavailable("")), Err(Status::aborted(""))]);
    assert_eq!(export(&collector.endpoint(), &[]).await, DELIVERED);
    assert_eq!(collector.received(1).await.len(), 3);
}

#[tokio::test]
async fn permanent_grpc_errors_are_not_retried() {
    for status in [Status::invalid_argument(""), Status::unauthenticated(""), Status::resource_exhausted("")] {
        let mut collector = Collector::start_with_script(vec![Err(status)]);
        assert_eq!(export(&collector.endpoint(), &[]).await, DROPPED);
        assert_eq!(collector.received(1).await.len(), 1);
    }
}

#[tokio::test]
async fn a_connection_that_closes_without_a_response_is_retried() {
    let (http, grpc) = (HttpCollector::start(&[]).await, Collector::start().await);
    for (port, variables) in [(http.address.port(), &[HTTP][..]), (grpc.port(), &[])] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            listener.accept().await.unwrap().0.read_u8().await.unwrap();
            while let Ok((mut next, _)) = listener.accept().await {
                let mut collector = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                tokio::spawn(async move { copy_bidirectional(&mut next, &mut collector).await });
            }
        });
        assert_eq!(export(&endpoint, variables).await, DELIVERED, "{variables:?}");
    }
}

#[tokio::test]
async fn retry_after_zero_still_backs_off() {
    // The mock sends `Retry-After: 0` with every response.
    let collector = HttpCollector::start(&[
        (StatusCode::SERVICE_UNAVAILABLE, ""),
        (StatusCode::TOO_MANY_REQUESTS, ""),
        (StatusCode::BAD_GATEWAY, ""),
    ])
    .await;
    let started = Instant::now();
    assert_eq!(export(&format!("http://{}", collector.address), &[HTTP]).await, DELIVERED);
    assert!(started.elapsed() >= Duration::from_millis(100 + 200 + 400));
    assert_eq!(collector.asked.len(), 4);
}

#[tokio::test]
async fn the_timeout_ends_the_retries() {
    let collector = HttpCollector::start(&[(StatusCode::SERVICE_UNAVAILABLE, ""); 10]).await;
    let variables = [HTTP, ("OTEL_EXPORTER_OTLP_TIMEOUT", "300")];
    assert_eq!(export(&format!("http://{}", collector.address), &variables).await, DROPPED);
    assert!(collector.asked.len() <= 2);
}

#[tokio::test]
async fn rejected_spans_of_a_partial_success_are_counted_and_not_retried() {
    let partly = ExportCounts { exported: 2, dropped: 1 };
    let rejection = ExportTracePartialSuccess { rejected_spans: 1, error_message: String::new() };
    let mut grpc = Collector::start_with_script(vec![Ok(rejection)]);
    assert_eq!(export(&grpc.endpoint(), &[]).await, partly);
    assert_eq!(grpc.received(1).await.len(), 1);

    // The same response, encoded.
    let http = HttpCollector::start(&[(StatusCode::OK, "\x0a\x02\x08\x01")]).await;
    assert_eq!(export(&format!("http://{}", http.address), &[HTTP]).await, partly);
    assert_eq!(http.asked.len(), 1);
}
