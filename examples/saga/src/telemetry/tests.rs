use super::*;

fn endpoint_of(variables: &[(&str, &str)]) -> Option<String> {
    endpoint(|name| variables.iter().find(|(key, _)| *key == name).map_or(String::new(), |(_, value)| (*value).into()))
}

#[test]
fn nothing_is_exported_unless_asked_for() {
    let asked = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4317");
    assert_eq!(endpoint_of(&[]), None);
    assert_eq!(endpoint_of(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "")]), None);
    assert_eq!(endpoint_of(&[asked, ("OTEL_SDK_DISABLED", "TRUE")]), None);
    assert_eq!(endpoint_of(&[asked, ("OTEL_TRACES_EXPORTER", "none")]), None);
    assert_eq!(endpoint_of(&[asked]).as_deref(), Some("http://collector:4317"));
}

#[test]
fn endpoint_for_traces_goes_first_and_a_missing_scheme_is_http() {
    let both = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4317"),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "localhost:4317"),
    ];
    assert_eq!(endpoint_of(&both).as_deref(), Some("http://localhost:4317"));
    let by_http =
        [("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318/"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")];
    assert_eq!(endpoint_of(&by_http).as_deref(), Some("http://collector:4318/v1/traces"));
}

#[test]
fn http_is_spoken_when_a_variable_says_so() {
    let is_http_with = |variables: &[(&str, &str)]| {
        is_http("TRACES", |name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into()).unwrap_or_default()
        })
    };
    let (all, own) = ("OTEL_EXPORTER_OTLP_PROTOCOL", "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL");
    assert!(!is_http_with(&[]));
    assert!(is_http_with(&[(all, "http/protobuf")]));
    assert!(!is_http_with(&[(all, "http/protobuf"), (own, "grpc")]));
}

#[test]
fn metrics_and_logs_are_sent_only_when_asked_for() {
    for signal in ["METRICS", "LOGS"] {
        let is_asked_for_with = |variables: &[(&str, &str)]| {
            is_asked_for(signal, |name| {
                variables.iter().find(|(key, _)| *key == name).map_or(String::new(), |(_, value)| (*value).into())
            })
        };
        let (own, exporter) = (format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT"), format!("OTEL_{signal}_EXPORTER"));
        let own = (own.as_str(), "http://collector:4317");
        assert!(!is_asked_for_with(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4317")]));
        assert!(is_asked_for_with(&[own]));
        assert!(is_asked_for_with(&[(&exporter, "otlp")]));
        assert!(!is_asked_for_with(&[own, (&exporter, "none")]));
        assert!(!is_asked_for_with(&[own, ("OTEL_SDK_DISABLED", "true")]));
    }
}

#[test]
fn every_span_is_counted_that_a_collector_without_an_answer_costs() {
    use opentelemetry::trace::Tracer as _;
    use opentelemetry_sdk::{error::OTelSdkResult, trace};

    #[derive(Debug)]
    struct Silent;
    impl trace::SpanExporter for Silent {
        async fn export(&self, _batch: Vec<trace::SpanData>) -> OTelSdkResult {
            std::future::pending().await
        }
    }
    let provider = SdkTracerProvider::builder().with_span_processor(drops::counted(Silent, 10)).build();
    (0..100).for_each(|_| drop(provider.tracer("test").start("span")));
    let (said, log) = std::io::pipe().unwrap();
    tracing::subscriber::with_default(
        tracing_subscriber::fmt().with_writer(std::sync::Mutex::new(log)).finish(),
        || {
            provider.shutdown_with_timeout(FLUSH_LIMIT).unwrap_err();
        },
    );
    let said = std::io::read_to_string(said).unwrap();
    assert!(said.contains("100 spans were lost"), "{said}");
}

#[test]
fn attributes_are_as_few_and_as_short_as_the_variables_say() {
    use opentelemetry::KeyValue;
    use opentelemetry::trace::{Span as _, Tracer as _};

    let variable = |name: &str| match name {
        "OTEL_ATTRIBUTE_COUNT_LIMIT" => "1".to_owned(),
        "OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT" => "2".to_owned(),
        "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT" => "3".to_owned(),
        _ => String::new(),
    };
    let exporter = opentelemetry_sdk::trace::InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_span_limits(limits::counts(variable));
    let provider = provider.with_simple_exporter(limits::Shortening::new(exporter.clone(), variable)).build();
    let given = ["a", "b", "c"].map(|key| KeyValue::new(key, "gr\u{fc}n"));
    let mut span = provider.tracer("test").start("span");
    span.set_attributes(given.clone());
    span.add_event("event", given.to_vec());
    span.end();
    let span = exporter.get_finished_spans().unwrap().remove(0);
    let kept = ["a", "b"].map(|key| KeyValue::new(key, "gr\u{fc}"));
    assert_eq!((&span.attributes[..], &span.events[0].attributes[..]), (&kept[..1], &kept[..]));
}
