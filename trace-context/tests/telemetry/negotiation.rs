//! An endpoint works without `OTEL_EXPORTER_OTLP_PROTOCOL`, and its collector can tell processes apart.

use pillion_trace_context::telemetry::ExportCounts;

use crate::collector::Collector;
use crate::http::HttpCollector;
use crate::retries::export;

const DELIVERED: ExportCounts = ExportCounts { exported: 3, dropped: 0 };

#[tokio::test]
async fn the_first_spans_reach_an_endpoint_that_speaks_only_http() {
    for (base, own, path) in [
        ("", None, "/v1/traces"),
        ("/otlp/", None, "/otlp/v1/traces"),
        ("", Some("/v1/traces"), "/v1/traces"),
        ("", Some("/in"), "/in"),
    ] {
        let mut collector = HttpCollector::start(&[]).await;
        let url = |path| format!("http://{}{path}", collector.address);
        let own = own.map(url).unwrap_or_default();
        assert_eq!(export(&url(base), &[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &own)]).await, DELIVERED);
        let largest = std::iter::from_fn(|| collector.asked.try_recv().ok()).max_by_key(|it| it.body.len()).unwrap();
        let body = String::from_utf8_lossy(&largest.body);
        assert_eq!((largest.path.as_str(), body.matches("work").count()), (path, 3));
        assert!(body.contains("service.name"));
    }
}

#[tokio::test]
async fn a_process_has_an_instance_id_unless_it_is_given_one() {
    let mut collector = Collector::start().await;
    for attributes in ["", "service.instance.id=orders-0"] {
        assert_eq!(export(&collector.endpoint(), &[("OTEL_RESOURCE_ATTRIBUTES", attributes)]).await, DELIVERED);
    }
    let received = collector.received(6).await;
    assert_eq!(received[0].resource_attribute("service.instance.id").map(str::len), Some(32));
    assert_eq!(received[1].resource_attribute("service.instance.id"), Some("orders-0"));
}

#[tokio::test]
async fn a_process_names_its_host_unless_it_is_given_a_name() {
    let mut collector = Collector::start().await;
    for attributes in ["", "host.name=node-1"] {
        assert_eq!(export(&collector.endpoint(), &[("OTEL_RESOURCE_ATTRIBUTES", attributes)]).await, DELIVERED);
    }
    let received = collector.received(6).await;
    assert_eq!(received[0].resource_attribute("host.name"), rustix::system::uname().nodename().to_str().ok());
    assert_eq!(received[1].resource_attribute("host.name"), Some("node-1"));
}
