//! Transaction metadata, heartbeats, and a transaction's context.

use serde_json::json;

use super::*;
use crate::router::context::ContextError;

const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[test]
fn events_are_numbered_between_begin_and_end() {
    let mut fixture = Fixture::new("provide.transaction.metadata=true", &table(CUSTOMERS));
    let snapshot = value(&fixture.records(Rows::Read(&row("1|Anne|-")))[0]);
    assert_eq!((&snapshot["transaction"], &snapshot["source"]["snapshot"]), (&Json::Null, &json!("true")));
    assert_eq!(fixture.capture.end(&fixture.transaction, Lsn::new(300), 4), None);
    let begin = fixture.capture.begin(&fixture.transaction).unwrap();
    assert_eq!((&*begin.topic, text(&begin.key)), ("pillion.transaction", r#"{"id":"9:150"}"#));
    let expected =
        r#"{"status":"BEGIN","id":"9:150","event_count":null,"data_collections":null,"ts_ms":1700000000123}"#;
    assert_eq!(text(&begin.value), expected);
    fixture.update(Some(old_key("1|-|-")), "2|Anne|-");
    let orders = CapturedTable { name: "public.orders".parse().unwrap(), ..table(CUSTOMERS) };
    fixture.layout = Fixture::new("provide.transaction.metadata=true", &orders).layout;
    let block = value(&fixture.insert("3|Bob|-"))["transaction"].take();
    assert_eq!(block, json!({"id": "9:200", "total_order": 3, "data_collection_order": 1}));
    let end = fixture.capture.end(&fixture.transaction, Lsn::new(300), 4).unwrap();
    let expected = r#"{"status":"END","id":"9:300","event_count":3,"data_collections":[{"data_collection":"public.customers","event_count":2},{"data_collection":"public.orders","event_count":1}],"ts_ms":1700000000123}"#;
    assert_eq!((text(&end.value), header(&end, "id")), (expected, Some("0/100:4:0")));
}

#[test]
fn a_heartbeat_names_the_connector_and_the_time() {
    let record = Fixture::new("heartbeat.interval.ms=1000", &table(CUSTOMERS)).capture.heartbeat(NOW_MICROS);
    assert_eq!(&*record.topic, "__debezium-heartbeat.pillion");
    assert_eq!([text(&record.key), text(&record.value)], [r#"{"serverName":"pillion"}"#, r#"{"ts_ms":1700000001654}"#]);
}

#[test]
fn a_context_gives_later_changes_a_trace_and_headers() {
    for (content, user) in [
        (TRACEPARENT.to_owned(), None),
        (format!("#comment\ntraceparent={TRACEPARENT}\nuser=anne"), Some("anne")),
        (format!(r#"{{"traceparent": "{TRACEPARENT}", "user": 7, "tracestate": null}}"#), Some("7")),
    ] {
        let mut fixture = Fixture::new("", &table(CUSTOMERS));
        assert_eq!(fixture.transaction.set_context(content.as_bytes()), Ok(()));
        let record = fixture.insert("1|Anne|-");
        assert_eq!(record.trace.as_ref().unwrap().traceparent.to_string(), TRACEPARENT);
        assert_eq!((header(&record, "user"), header(&record, "traceparent")), (user, None));
    }
}

#[test]
fn a_faulty_context_is_reported_and_replaces_the_earlier_one() {
    let many: String = (0..33).map(|number| format!("h{number}=x\n")).collect();
    for (content, error, user) in [
        ("garbage", ContextError::Malformed, None),
        (r#"{"user": {"name": "bob"}}"#, ContextError::NestedMember, None),
        (r#"{"roles": ["a"], "user": "bob"}"#, ContextError::NestedMember, Some("bob")),
        (&format!("user={}", "x".repeat(20_000)), ContextError::TooLarge, None),
        (&many, ContextError::TooLarge, None),
        ("traceparent=00-1\nuser=bob", ContextError::TraceParent, Some("bob")),
        ("ID=1\npillion.unavailable=x\n__op=d\n__debezium.oldkey=1\nuser=bob", ContextError::HeaderName, Some("bob")),
    ] {
        let mut fixture = Fixture::new("extended.headers.enabled=false", &table(CUSTOMERS));
        fixture.transaction.set_context(format!("traceparent={TRACEPARENT}\nuser=anne").as_bytes()).unwrap();
        assert_eq!(fixture.transaction.set_context(content.as_bytes()), Err(error));
        let record = fixture.insert("1|Anne|-");
        assert_eq!((header(&record, "user"), &record.trace), (user, &None));
        assert_eq!(record.headers.len(), 1 + usize::from(user.is_some()));
    }
}
