//! Log records on their way to a collector: what they hold, and a collector that never answers.

use std::net::TcpListener;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::logs::v1::logs_service_server::{LogsService, LogsServiceServer};
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use pillion_trace_context::telemetry::{ExportCounts, LogPipeline, TelemetrySettings};
use prost::Message;
use tokio::sync::mpsc;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tracing_subscriber::layer::SubscriberExt;

use crate::collector::string_of;
use crate::http::HttpCollector;

/// How long a condition may take to come true before the test fails.
const PATIENCE: Duration = Duration::from_secs(30);

fn settings(endpoint: &str, protocol: &str) -> TelemetrySettings {
    let settings = TelemetrySettings::from_lookup("pillion", "1.2.3", |name| match name {
        "OTEL_LOGS_EXPORTER" => Some("otlp".to_owned()),
        "OTEL_EXPORTER_OTLP_ENDPOINT" => Some(endpoint.to_owned()),
        "OTEL_EXPORTER_OTLP_PROTOCOL" => Some(protocol.to_owned()),
        "OTEL_BLRP_SCHEDULE_DELAY" => Some("1".to_owned()),
        _ => None,
    });
    settings.unwrap()
}

fn start(endpoint: &str, protocol: &str) -> LogPipeline {
    LogPipeline::start(&settings(endpoint, protocol)).unwrap().expect("logs are asked for")
}

/// Logs within a span of a pipeline that sends its spans nowhere; that span's trace and own id.
fn log_in_a_span(logs: &LogPipeline, filter: &str) -> (Vec<u8>, Vec<u8>) {
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let spans = crate::export::start(&format!("http://{closed}"), &[("OTEL_EXPORTER_OTLP_TIMEOUT", "1")]);
    let subscriber = tracing_subscriber::registry().with(spans.layer()).with(logs.layer(filter));
    tracing::subscriber::with_default(subscriber, || {
        tracing::debug!("not asked for");
        tracing::warn!(target: "h2::client", "of the export itself");
        tracing::info_span!("work").in_scope(|| {
            tracing::warn!(lag = 7, topic = "orders", "behind");
            opentelemetry::Context::map_current(|context| {
                use opentelemetry::trace::TraceContextExt as _;
                let span = context.span().span_context().clone();
                (span.trace_id().to_bytes().to_vec(), span.span_id().to_bytes().to_vec())
            })
        })
    })
}

/// The only record of a request, with its resource's and its scope's name.
fn only_record(request: &ExportLogsServiceRequest) -> (&LogRecord, &str, &str) {
    let [resource_logs] = &request.resource_logs[..] else { panic!("one resource: {request:?}") };
    let [scope_logs] = &resource_logs.scope_logs[..] else { panic!("one scope: {request:?}") };
    let [record] = &scope_logs.log_records[..] else { panic!("one record: {request:?}") };
    let service = string_of(&resource_logs.resource.as_ref().unwrap().attributes, "service.name");
    (record, service.unwrap(), &scope_logs.scope.as_ref().unwrap().name)
}

fn check(request: &ExportLogsServiceRequest, (trace_id, span_id): (Vec<u8>, Vec<u8>)) {
    let (record, service, scope) = only_record(request);
    assert_eq!((service, scope), ("pillion", module_path!()));
    let body = record.body.as_ref().unwrap().value.as_ref().unwrap();
    assert_eq!(body, &Value::StringValue("behind".to_owned()));
    assert_eq!(record.severity_text, "WARN");
    assert_eq!((&record.trace_id, &record.span_id), (&trace_id, &span_id));
    assert_eq!(string_of(&record.attributes, "topic"), Some("orders"));
    let lag = record.attributes.iter().find(|attribute| attribute.key == "lag").unwrap();
    assert_eq!(lag.value.as_ref().unwrap().value, Some(Value::IntValue(7)));
    assert!(record.observed_time_unix_nano > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_arrives_by_http_at_the_path_for_logs_with_its_trace() {
    let mut collector = HttpCollector::start(&[]).await;
    let pipeline = start(&format!("http://{}", collector.address), "http/protobuf");
    let span = log_in_a_span(&pipeline, "info");
    let asked = tokio::time::timeout(PATIENCE, collector.asked.recv()).await.unwrap().unwrap();
    assert_eq!(asked.path, "/v1/logs");
    check(&ExportLogsServiceRequest::decode(&asked.body[..]).unwrap(), span);
    let counts = tokio::task::spawn_blocking(move || pipeline.shutdown()).await.unwrap();
    assert_eq!(counts, ExportCounts { exported: 1, dropped: 0 });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exported_records_are_masked_and_truncated_like_printed_lines() {
    const URL: &str = "postgres://u:hunter2@db/shop";
    let mut collector = HttpCollector::start(&[]).await;
    let pipeline = start(&format!("http://{}", collector.address), "http/protobuf");
    tracing::subscriber::with_default(tracing_subscriber::registry().with(pipeline.layer("info")), || {
        let error: &dyn std::error::Error = &std::io::Error::other(URL);
        tracing::warn!(text = URL, debug = ?URL, error, long = "x".repeat(1 << 20), "cannot reach {URL}");
    });
    let asked = tokio::time::timeout(PATIENCE, collector.asked.recv()).await.unwrap().unwrap();
    assert!(asked.body.len() < 16 << 10);
    let sent = String::from_utf8_lossy(&asked.body);
    assert!(!sent.contains("hunter2") && sent.matches("postgres://u:***@db/shop").count() == 4, "{sent}");
    tokio::task::spawn_blocking(move || drop(pipeline)).await.unwrap();
}

struct Service(mpsc::UnboundedSender<ExportLogsServiceRequest>);

#[tonic::async_trait]
impl LogsService for Service {
    async fn export(
        &self,
        request: Request<ExportLogsServiceRequest>,
    ) -> Result<Response<ExportLogsServiceResponse>, Status> {
        let _ = self.0.send(request.into_inner());
        Ok(Response::new(ExportLogsServiceResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_arrives_by_grpc_with_its_trace() {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap();
    let (sender, mut received) = mpsc::unbounded_channel();
    let server = Server::builder().add_service(LogsServiceServer::new(Service(sender)));
    tokio::spawn(server.serve_with_incoming(incoming));
    let pipeline = start(&format!("http://{address}"), "grpc");
    let span = log_in_a_span(&pipeline, "info");
    let request = tokio::time::timeout(PATIENCE, received.recv()).await.unwrap().unwrap();
    check(&request, span);
    tokio::task::spawn_blocking(move || drop(pipeline)).await.unwrap();
}

#[test]
fn lines_nobody_takes_are_counted_and_the_end_does_not_wait_for_them() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for address in [closed, silent.local_addr().unwrap()] {
        for protocol in ["grpc", "http/protobuf"] {
            let pipeline = start(&format!("http://{address}"), protocol);
            log_in_a_span(&pipeline, "info");
            assert_eq!(pipeline.shutdown(), ExportCounts { exported: 0, dropped: 1 }, "{address} {protocol}");
        }
    }
}

#[test]
fn nothing_is_started_unless_asked_for() {
    let settings = TelemetrySettings::from_lookup("pillion", "1.2.3", |_| None).unwrap();
    assert!(LogPipeline::start(&settings).unwrap().is_none());
}
