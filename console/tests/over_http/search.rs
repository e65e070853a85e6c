//! A search finds what the console shows, and reports what it cannot see.

use pillion_client::{Acl, AclOperation, AclPatternType, AclResource, AclResourceType};
use pillion_client::{ProducerConfig, ProducerRecord, TransactionalConfig};
use serde_json::{Value, json};

use crate::scene::Scene;
use crate::secured::{Secured, send_as};

/// A change of a table whose `total` is a decimal with two places.
fn change(operation: &str, before: &Value, after: &Value) -> Vec<u8> {
    let total = json!({ "field": "total", "parameters": { "scale": "2" } });
    let schema = json!({ "fields": [{ "field": "after", "fields": [total] }] });
    let payload = json!({ "source": {}, "op": operation, "before": before, "after": after });
    json!({ "schema": schema, "payload": payload }).to_string().into()
}

fn listed(found: &Value, pointer: &str) -> Value {
    found["records"].as_array().unwrap().iter().map(|record| record.pointer(pointer).cloned()).collect()
}

#[tokio::test]
async fn a_decimal_is_found_by_its_digits_and_a_delete_shows_no_placeholders() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    let [row, placeholders] = ["B88=", "AA=="].map(|total| json!({ "id": 42, "total": total }));
    scene.produce("orders", r#"{"id":42}"#, &change("c", &Value::Null, &row), &[]).await;
    scene.produce("orders", r#"{"id":42}"#, &change("d", &placeholders, &Value::Null), &[]).await;
    let found = scene.get("/api/messages?topic=orders&from=earliest").await.json();
    assert_eq!(listed(&found, "/change/summary"), json!(["id: 42, total: 19.99", "id: 42"]));
    // This row's total is -0.05, and follows more columns than a list shows.
    let mut wide = Value::from_iter((0..40).map(|column| (format!("c{column}"), "x".repeat(150))));
    wide["total"] = "+w==".into();
    scene.produce("orders", "wide", &change("c", &Value::Null, &wide), &[]).await;
    for (value, offsets) in [("19.99", json!([0])), ("19.98", json!([])), ("42", json!([1, 0])), ("-0.05", json!([2]))]
    {
        let found = scene.get(&format!("/api/messages?topic=orders&value={value}")).await.json();
        assert_eq!(listed(&found, "/offset"), offsets, "{value}");
    }
    scene.stop().await;
}

#[tokio::test]
async fn a_search_reports_the_open_transaction_that_hides_a_match() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    let producer = scene.client.transactional_producer(TransactionalConfig::new("writer")).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord { topic: "orders".into(), ..ProducerRecord::default() };
    transaction.send(record).await.unwrap().await.unwrap();
    scene.produce("orders", "42", b"placed", &[]).await;
    let path = "/api/messages?topic=orders&key=42&exact=true";
    let found = scene.get(path).await.json();
    assert_eq!((&found["records"], &found["openTransaction"]), (&json!([]), &json!({ "partition": 0, "offset": 0 })));
    transaction.abort().await.unwrap();
    let found = scene.eventually(path, |answer| answer.json()["openTransaction"].is_null()).await.json();
    assert_eq!(listed(&found, "/offset"), json!([1]));
    scene.stop().await;
}

#[tokio::test]
async fn the_records_of_one_partition_are_in_the_order_of_their_offsets() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[("retention.ms", "-1")]).await;
    let producer = scene.client.producer(ProducerConfig::default());
    for timestamp in [3_000, 1_000, 2_000] {
        let record =
            ProducerRecord { topic: "orders".into(), timestamp_ms: Some(timestamp), ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    let found = scene.get("/api/messages?topic=orders&partition=0&from=offset&offset=0").await.json();
    assert_eq!(listed(&found, "/offset"), json!([0, 1, 2]));
    scene.stop().await;
}

#[tokio::test]
async fn a_search_of_the_acls_includes_the_prefixes_of_a_name() {
    let scene = Secured::new(&[]).await;
    scene.allow(Acl::allow("User:alice", AclOperation::Describe, AclResource::cluster())).await;
    for prefix in ["outbox.", "other."] {
        let topics = AclResource::new(AclResourceType::Topic, prefix, AclPatternType::Prefixed);
        scene.allow(Acl::allow("User:*", AclOperation::Read, topics)).await;
    }
    let found = send_as(&scene.console, "alice", "/api/acls?search=outbox.event.order", "").await.json();
    assert_eq!((&found["total"], &found["acls"][0]["resourceName"]), (&json!(1), &json!("outbox.")));
    scene.stop().await;
}
