//! The forms in which services store a trace context.

use super::*;
use crate::router::context::{Context, ContextError};

#[test]
fn a_carrier_in_any_form_gives_the_trace_and_its_other_headers() {
    let json = format!(r#"{{"traceparent": "{CONTEXT}", "baggage": "k=v", "sentry-trace": "1", "type": "Other"}}"#);
    let properties = format!("traceparent={CONTEXT}\nbaggage=k=v\nsentry-trace=1\nid=other");
    let expected =
        [("traceparent", CONTEXT), ("baggage", "k=v"), ("sentry-trace", "1"), ("id", ID), ("type", "OrderCreated")];
    for text in [serde_json::to_string(&json).unwrap(), json, properties] {
        let event = Table::new().with("tracingspancontext", JSONB, Some(text.leak())).route(&[]).unwrap();
        assert_eq!(event.record_headers(), expected.map(|(name, value)| header(name, value)));
    }
}

#[test]
fn a_column_named_traceparent_gives_the_trace_and_one_header() {
    for placement in ["", "traceparent:header"] {
        for table in [Table::new().without("tracingspancontext"), Table::new().with("tracingspancontext", TEXT, None)] {
            let table = table.with("traceparent", TEXT, Some(CONTEXT));
            let mut event = table.route(&[("table.fields.additional.placement", placement)]).unwrap();
            assert!(event.trace.is_some());
            assert_eq!(event.take_record_headers(), [header("traceparent", CONTEXT), header("id", ID)]);
        }
    }
}

#[test]
fn an_empty_context_starts_a_new_trace_although_another_column_has_one() {
    for (kind, empty) in [(TEXT, ""), (JSONB, r#""""#)] {
        let table = Table::new().with("tracingspancontext", kind, Some(empty)).with("traceparent", TEXT, Some(CONTEXT));
        let event = table.route(&[]).unwrap();
        assert!(event.starts_trace);
        assert_eq!(event.record_headers(), [header("id", ID), header("type", "OrderCreated")]);
    }
    assert!(!Table::new().with("tracingspancontext", TEXT, None).route(&[]).unwrap().starts_trace);
}

#[test]
fn an_unreadable_part_is_reported_and_a_valid_trace_is_kept() {
    let with = |rest: &str| format!("traceparent={CONTEXT}\n{rest}");
    for (text, has_trace, expected) in [
        ("", false, None),
        ("null", false, None),
        ("{}", false, None),
        (&CONTEXT[1..], false, Some(ContextError::Malformed)),
        ("{\"traceparent\":", false, Some(ContextError::Malformed)),
        ("traceparent=1", false, Some(ContextError::TraceParent)),
        ("b3=12", false, Some(ContextError::TraceParent)),
        (r#"{"traceId": "1"}"#, false, Some(ContextError::TraceParent)),
        (&with("a=\\uZ"), true, Some(ContextError::Malformed)),
        (&with(&"a".repeat(20_000)), true, Some(ContextError::TooLarge)),
        (&with(&format!("baggage=k={}", "v".repeat(9000))), true, Some(ContextError::Baggage)),
    ] {
        let mut reported = None;
        let context = Context::of_column(text.as_bytes(), |error| reported = Some(error));
        assert_eq!((context.trace.is_some(), reported), (has_trace, expected), "{text:.80}");
    }
}

#[test]
fn a_librarys_headers_keep_springs_type_and_survive_a_nested_member() {
    let mut reported = None;
    let column = br#"{"__TypeId__": "shop.Placed", "claims": {"a": 1}, "tenant": "t"}"#;
    let context = Context::of_column(column, |error| reported = Some(error));
    assert_eq!(context.headers, [header("__TypeId__", "shop.Placed"), header("tenant", "t")]);
    assert_eq!(reported, Some(ContextError::NestedMember));
}
