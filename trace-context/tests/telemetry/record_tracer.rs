//! Spans of individual records.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry::trace::{Span as _, SpanBuilder, SpanId as OtelSpanId, SpanKind, Status};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::{Span, span};
use pillion_trace_context::telemetry::{Parent, RecordTracerProvider, SamplerSetting, SpanLimits};
use pillion_trace_context::{TraceContext, TraceState, conventions};
use prost::Message;

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03";
const UNSAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-02";

static SCOPE: LazyLock<InstrumentationScope> = LazyLock::new(|| conventions::scope("direct"));

fn context(traceparent: &str) -> TraceContext {
    let tracestate = Some("vendor=1,other=2".parse::<TraceState>().unwrap());
    TraceContext { traceparent: traceparent.parse().unwrap(), tracestate, baggage: Some("k=v".to_owned()) }
}

fn template() -> SpanBuilder {
    let attributes = vec![KeyValue::new("system", "kafka"), KeyValue::new("port", 9092)];
    SpanBuilder::from_name("outbox relay")
        .with_kind(SpanKind::Producer)
        .with_attributes(attributes)
        .with_start_time(at())
}

fn kept(sampler: SamplerSetting, limits: SpanLimits) -> RecordTracerProvider {
    RecordTracerProvider::in_memory(10, sampler, limits)
}

fn at() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(1_700_000_000_123)
}

fn sent(spans: &RecordTracerProvider) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest::decode(spans.take_encoded()).unwrap()
}

fn only(request: &ExportTraceServiceRequest) -> &Span {
    &request.resource_spans[0].scope_spans[0].spans[0]
}

#[test]
fn a_span_has_its_templates_and_its_own_attributes() {
    let spans = kept(SamplerSetting::ParentBasedAlwaysOn, SpanLimits::DEFAULT);
    let mut span = spans.tracer(SCOPE.clone()).start_child(&mut context(PARENT), template).unwrap();
    span.set_attribute(KeyValue::new("text", ""));
    span.set_attribute(KeyValue::new("integer", -1));
    span.set_attribute(KeyValue::new("float", 0.5));
    span.set_attribute(KeyValue::new("boolean", false));
    span.set_status(Status::error("gone"));
    span.end();
    let request = sent(&spans);
    let span = only(&request);
    assert_eq!(
        (&*span.name, span.kind(), &*span.trace_state),
        ("outbox relay", span::SpanKind::Producer, "vendor=1,other=2")
    );
    assert_eq!(span.start_time_unix_nano, 1_700_000_000_123_000_000);
    assert!(span.end_time_unix_nano > span.start_time_unix_nano);
    assert_eq!(span.status.as_ref().unwrap().message, "gone");
    let attributes: Vec<_> =
        span.attributes.iter().map(|pair| (&*pair.key, pair.value.clone().unwrap().value.unwrap())).collect();
    let expected = [
        ("system", Value::StringValue("kafka".to_owned())),
        ("port", Value::IntValue(9092)),
        ("text", Value::StringValue(String::new())),
        ("integer", Value::IntValue(-1)),
        ("float", Value::DoubleValue(0.5)),
        ("boolean", Value::BoolValue(false)),
    ];
    assert_eq!(attributes, expected);
}

#[test]
fn an_unsampled_record_allocates_nothing() {
    for (sampler, parent) in [
        (SamplerSetting::ParentBasedAlwaysOn, UNSAMPLED),
        (SamplerSetting::TraceIdRatio(0.0), PARENT),
        (SamplerSetting::AlwaysOff, PARENT),
    ] {
        let tracer = RecordTracerProvider::in_memory(1, sampler, SpanLimits::DEFAULT).tracer(SCOPE.clone());
        let start = |context: &mut TraceContext| assert!(tracer.start_child(context, || unreachable!()).is_none());
        // The first span id of a thread seeds its random number generator.
        start(&mut context(parent));
        let mut context = context(parent);
        assert_eq!(allocation_counter::measure(|| start(&mut context)).count_total, 0, "{sampler:?}");
    }
}

#[test]
fn it_takes_its_parents_place_in_the_context_and_leaves_the_rest() {
    let spans = kept(SamplerSetting::ParentBasedAlwaysOn, SpanLimits::DEFAULT);
    let mut context = context(PARENT);
    let before = context.clone();
    drop(spans.tracer(SCOPE.clone()).start_child(&mut context, template));
    let request = sent(&spans);
    let span = only(&request);
    assert_eq!(span.span_id, context.traceparent.parent_id.to_bytes());
    assert_eq!(span.parent_span_id, before.traceparent.parent_id.to_bytes());
    assert_ne!(OtelSpanId::from(context.traceparent.parent_id), OtelSpanId::from(before.traceparent.parent_id));
    assert!(context.traceparent.is_random() && context.traceparent.is_sampled());
    assert_eq!((context.tracestate, context.baggage), (before.tracestate, before.baggage));
}

#[test]
fn the_sampler_decides_as_it_does_for_other_spans() {
    let decided = |sampler, traceparent: &str| {
        let spans = kept(sampler, SpanLimits::DEFAULT);
        let mut after = context(traceparent);
        let is_recorded = spans.tracer(SCOPE.clone()).start_child(&mut after, template).is_some();
        (is_recorded, after.traceparent.is_sampled(), after == context(traceparent))
    };
    let (recorded, refused, unchanged) = ((true, true, false), (false, false, false), (false, false, true));
    for heeds in [
        SamplerSetting::ParentBasedAlwaysOn,
        SamplerSetting::ParentBasedAlwaysOff,
        SamplerSetting::ParentBasedTraceIdRatio(0.0),
    ] {
        assert_eq!(decided(heeds, PARENT), recorded, "{heeds:?}");
        assert_eq!(decided(heeds, UNSAMPLED), unchanged, "{heeds:?}");
    }
    assert_eq!(decided(SamplerSetting::AlwaysOff, PARENT), refused);
    assert_eq!(decided(SamplerSetting::AlwaysOff, UNSAMPLED), unchanged);
    for traceparent in [PARENT, UNSAMPLED] {
        assert_eq!(decided(SamplerSetting::AlwaysOn, traceparent), recorded);
        assert_eq!(decided(SamplerSetting::TraceIdRatio(1.0), traceparent), recorded);
        assert_eq!(decided(SamplerSetting::TraceIdRatio(0.0), traceparent), refused);
    }
}

#[test]
fn limits_keep_attributes_out_and_cut_texts() {
    let limits = SpanLimits { attributes: 3, value_characters: Some(4), ..SpanLimits::DEFAULT };
    let spans = kept(SamplerSetting::AlwaysOn, limits);
    let mut span = spans.tracer(SCOPE.clone()).start_child(&mut context(PARENT), template).unwrap();
    span.set_attribute(KeyValue::new("text", "ééééé"));
    span.set_attribute(KeyValue::new("too many", 1));
    span.end();
    let request = sent(&spans);
    let span = only(&request);
    let text = |index: usize| format!("{:?}", span.attributes[index]);
    assert_eq!((span.attributes.len(), span.dropped_attributes_count), (3, 1));
    assert!(text(0).contains("\"kafk\"") && text(2).contains("\"éééé\""), "{:?}", span.attributes);
    let fewer = kept(SamplerSetting::AlwaysOn, SpanLimits { attributes: 1, ..SpanLimits::DEFAULT });
    drop(fewer.tracer(SCOPE.clone()).start_child(&mut context(PARENT), template));
    let request = sent(&fewer);
    assert_eq!((only(&request).attributes.len(), only(&request).dropped_attributes_count), (1, 1));
}

#[test]
fn a_span_that_somebody_has_decided_on_is_sent_whatever_the_ratio_unless_the_sampler_says_never() {
    let spans = kept(SamplerSetting::TraceIdRatio(0.0), SpanLimits { links: 2, ..SpanLimits::DEFAULT });
    let mut span = spans.tracer(SCOPE.clone()).start_sampled(template(), Parent::None).unwrap();
    let trace_id = span.span_context().trace_id();
    for _ in 0..3 {
        span.add_link(context(PARENT).traceparent.to_span_context(), Vec::new());
    }
    span.end_with_timestamp(at() + Duration::from_nanos(7));
    let request = sent(&spans);
    let span = only(&request);
    assert_eq!((span.name.as_str(), span.parent_span_id.len()), ("outbox relay", 0));
    assert_eq!(span.trace_id, trace_id.to_bytes());
    assert_eq!((span.links.len(), span.dropped_links_count), (2, 1));
    assert_eq!(span.end_time_unix_nano - span.start_time_unix_nano, 7);

    let never = kept(SamplerSetting::AlwaysOff, SpanLimits::DEFAULT);
    assert!(never.tracer(SCOPE.clone()).start_sampled(template(), Parent::None).is_none());
}
