//! Telemetry of a whole process: one subscriber, one tracer. One test, because both are global.

use crate::collector::Collector;
use crate::http::HttpCollector;
use crate::retries::export;
use hyper::StatusCode;
use opentelemetry::trace::{Span as _, Tracer};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTracePartialSuccess;
use pillion_trace_context::telemetry::{self, ExportCounts, TelemetryError, TelemetrySettings};
use tonic::Status;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_has_one_tracer_from_init_and_none_before() {
    let mut collector = Collector::start().await;
    let endpoint = collector.endpoint();
    let settings = TelemetrySettings::from_lookup("pillion", "1.2.3", |name| match name {
        "OTEL_EXPORTER_OTLP_ENDPOINT" => Some(endpoint.trim_start_matches("http://").to_owned()),
        "OTEL_BSP_SCHEDULE_DELAY" => Some("1".to_owned()),
        "OTEL_SERVICE_NAME" => Some("named".to_owned()),
        "PILLION_LOG" => Some("not=a=filter".to_owned()),
        _ => None,
    })
    .unwrap();
    assert!(telemetry::tracer().is_none());

    let guard = telemetry::init_with(&settings).unwrap();
    assert_eq!(guard.endpoint(), Some(endpoint.as_str()));
    assert!(matches!(telemetry::init_with(&settings), Err(TelemetryError::AlreadyInitialised)));
    tracing::info_span!("through tracing").in_scope(|| tracing::info!("hello"));
    telemetry::tracer().unwrap().start("directly").end();
    opentelemetry::global::tracer("a library").start("by the API alone").end();
    let received = collector.received(3).await;
    assert_eq!(received[0].resource_attribute("service.name"), Some("named"));
    let names: Vec<_> = received.iter().flat_map(|request| request.spans()).map(|span| span.name.as_str()).collect();
    assert_eq!(names, ["through tracing", "directly", "by the API alone"]);

    let counts = tokio::task::spawn_blocking(|| guard.shutdown()).await.unwrap();

    assert_eq!(counts, ExportCounts { exported: 3, dropped: 0 });
    let late = telemetry::tracer().unwrap().start("after shutdown");
    assert!(!late.span_context().is_valid());
    check_export_warnings().await;
    check_refusals_without_a_protocol().await;
}

/// A failed export logs one warning, with the collector's reason and without the credentials that it quotes.
async fn check_export_warnings() {
    let rejection = ExportTracePartialSuccess { rejected_spans: 2, error_message: "too old".to_owned() };
    let partial = Collector::start_with_script(vec![Ok(rejection)]).endpoint();
    let grpc = Collector::start_with_script(vec![Err(Status::unauthenticated("bad key hunter2"))]).endpoint();
    let http = HttpCollector::start(&[(StatusCode::UNAUTHORIZED, "bad key hunter2")]).await;
    for (endpoint, protocol, expected) in [
        (partial, "grpc", r#"rejected=2 reason="too old""#),
        (grpc, "grpc", r#"reason="gRPC code: Unauthenticated: bad key ***""#),
        (format!("http://{}", http.address), "http/protobuf", r#"reason="status code: 401: bad key ***""#),
    ] {
        export(&endpoint, &[("OTEL_EXPORTER_OTLP_PROTOCOL", protocol), ("OTEL_EXPORTER_OTLP_HEADERS", "key=hunter2")])
            .await;
        let warnings = telemetry::recent_warnings();
        let matching =
            warnings.iter().filter(|warning| warning.text.contains(&endpoint) && warning.text.contains(expected));
        assert_eq!(matching.count(), 1, "{expected}: {warnings:?}");
        assert!(warnings.iter().all(|warning| !warning.target.starts_with("opentelemetry")), "{warnings:?}");
    }
}

/// The warning has the collector's status and the variable to check, whichever protocol the collector speaks.
async fn check_refusals_without_a_protocol() {
    let http = async |responses| format!("http://{}", HttpCollector::start(responses).await.address);
    let grpc = Collector::start_with_script(vec![Err(Status::permission_denied("no"))]);
    for (endpoint, reason, variable) in [
        (http(&[(StatusCode::UNAUTHORIZED, ""); 9]).await, "status code: 401", "OTLP_HEADERS"),
        (http(&[(StatusCode::FORBIDDEN, ""); 9]).await, "status code: 403", "OTLP_HEADERS"),
        (http(&[(StatusCode::NOT_FOUND, ""); 9]).await, "status code: 404", "OTLP_ENDPOINT"),
        (grpc.endpoint(), "gRPC code: PermissionDenied", "OTLP_HEADERS"),
    ] {
        export(&endpoint, &[]).await;
        let warnings = telemetry::recent_warnings();
        let is_expected = |text: &str| {
            [&endpoint, reason, variable].iter().all(|part| text.contains(part)) && !text.contains("http2")
        };
        assert!(warnings.iter().any(|warning| is_expected(&warning.text)), "{reason}: {warnings:?}");
    }
}
