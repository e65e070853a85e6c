//! Spans of individual records, mostly through the deprecated wrappers, which cover `RecordTracer` too.

#![allow(deprecated)]

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry::trace::{SpanId as OtelSpanId, SpanKind};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::{Span, span};
use pillion_trace_context::telemetry::{
    DirectSpans, Parent, RecordTracerProvider, SamplerSetting, SpanLimits, SpanTemplate,
};
use pillion_trace_context::{TraceContext, TraceState, conventions};
use prost::Message;

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03";
const UNSAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-02";

static SCOPE: LazyLock<InstrumentationScope> = LazyLock::new(|| conventions::scope("direct"));

fn context(traceparent: &str) -> TraceContext {
    let tracestate = Some("vendor=1,other=2".parse::<TraceState>().unwrap());
    TraceContext { traceparent: traceparent.parse().unwrap(), tracestate, baggage: Some("k=v".to_owned()) }
}

fn template() -> SpanTemplate {
    let attributes = vec![KeyValue::new("system", "kafka"), KeyValue::new("port", 9092)];
    SpanTemplate { scope: &SCOPE, name: "outbox relay", kind: SpanKind::Producer, attributes }
}

fn kept(sampler: SamplerSetting, limits: SpanLimits) -> DirectSpans {
    DirectSpans::kept(10, sampler, limits)
}

fn at() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(1_700_000_000_123)
}

fn sent(spans: &DirectSpans) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest::decode(spans.unsent()).unwrap()
}

fn only(request: &ExportTraceServiceRequest) -> &Span {
    &request.resource_spans[0].scope_spans[0].spans[0]
}

#[test]
fn a_span_has_its_templates_and_its_own_attributes() {
    let spans = kept(SamplerSetting::ParentBasedAlwaysOn, SpanLimits::DEFAULT);
    let mut span = spans.tracer(template()).start(&mut context(PARENT), at()).unwrap();
    span.text("text", "");
    span.printed("printed", 7);
    span.integer("integer", -1);
    span.float("float", 0.5);
    span.boolean("boolean", false);
    span.failed("gone");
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
        ("printed", Value::StringValue("7".to_owned())),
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
    drop(spans.tracer(template()).start(&mut context, at()));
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
        let is_recorded = spans.tracer(template()).start(&mut after, at()).is_some();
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
    let mut span = spans.tracer(template()).start(&mut context(PARENT), at()).unwrap();
    span.text("text", "ééééé");
    span.integer("too many", 1);
    span.end();
    let request = sent(&spans);
    let span = only(&request);
    let text = |index: usize| format!("{:?}", span.attributes[index]);
    assert_eq!((span.attributes.len(), span.dropped_attributes_count), (3, 1));
    assert!(text(0).contains("\"kafk\"") && text(2).contains("\"éééé\""), "{:?}", span.attributes);
    let fewer = kept(SamplerSetting::AlwaysOn, SpanLimits { attributes: 1, ..SpanLimits::DEFAULT });
    drop(fewer.tracer(template()).start(&mut context(PARENT), at()));
    let request = sent(&fewer);
    assert_eq!((only(&request).attributes.len(), only(&request).dropped_attributes_count), (1, 1));
}

#[test]
fn a_span_that_somebody_has_decided_on_is_sent_whatever_the_ratio_unless_the_sampler_says_never() {
    let spans = kept(SamplerSetting::TraceIdRatio(0.0), SpanLimits { links: 2, ..SpanLimits::DEFAULT });
    let (mut span, own) = spans.tracer(template()).start_decided("orders", Parent::None, at()).unwrap();
    span.link(&[context(PARENT).traceparent; 3]);
    span.end_at(at() + Duration::from_nanos(7));
    let request = sent(&spans);
    let span = only(&request);
    assert_eq!((span.name.as_str(), span.parent_span_id.len()), ("outbox relay orders", 0));
    assert_eq!(span.trace_id, own.trace_id.to_bytes());
    assert_eq!((span.links.len(), span.dropped_links_count), (2, 1));
    assert_eq!(span.end_time_unix_nano - span.start_time_unix_nano, 7);

    let never = kept(SamplerSetting::AlwaysOff, SpanLimits::DEFAULT);
    assert!(never.tracer(template()).start_decided("orders", Parent::None, at()).is_none());
}
