//! Transaction markers and aborted records are not counted as records.

use pillion_client::{ProducerRecord, TransactionalConfig};
use serde_json::{Value, json};

use crate::scene::{Scene, get};

/// A topic in which each record has its own transaction: record `n` is at offset `2n`. `committed` records are
/// followed by `aborted` ones.
async fn transactional(committed: i64, aborted: i64) -> Scene {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    let producer = scene.client.transactional_producer(TransactionalConfig::new("writer")).await.unwrap();
    for number in 0..committed + aborted {
        let transaction = producer.begin().await.unwrap();
        let record = ProducerRecord { topic: "orders".into(), value: Some("x".into()), ..ProducerRecord::default() };
        transaction.send(record).await.unwrap().await.unwrap();
        if number < committed { transaction.commit() } else { transaction.abort() }.await.unwrap();
    }
    let end = 2 * (committed + aborted);
    scene.eventually("/api/topic?name=orders", |answer| answer.json()["partitions"][0]["end"] == end).await;
    scene
}

fn offsets(found: &Value) -> Vec<i64> {
    found["records"].as_array().unwrap().iter().map(|record| record["offset"].as_i64().unwrap()).collect()
}

#[tokio::test]
async fn the_last_n_messages_are_n_records() {
    let scene = transactional(6, 3).await;
    for (limit, expected) in [(1, &[10][..]), (4, &[10, 8, 6, 4]), (50, &[10, 8, 6, 4, 2, 0])] {
        let found = scene.get(&format!("/api/messages?topic=orders&limit={limit}")).await.json();
        assert_eq!(offsets(&found), expected, "{found}");
    }
    scene.stop().await;
}

#[tokio::test]
async fn markers_are_not_counted_as_appended_records() {
    let scene = transactional(3, 0).await;
    assert!(scene.get("/metrics").await.body.contains("pillion_topic_appended_records_total{topic=\"orders\"} 3\n"));
    assert_eq!(scene.get("/api/overview").await.json()["broker"]["producedRecords"], 3);
    let counted = scene.get("/api/overview").await.json()["broker"].take();
    assert!(counted["damagedPartitions"] == 0 && counted["healedRanges"] == 0, "{counted}");
    scene.stop().await;
}

#[tokio::test]
async fn a_group_that_has_read_everything_has_no_lag_in_its_details() {
    let scene = transactional(2, 1).await;
    let remote = scene.remote_console().await;
    for (committed, lag) in [(1, 5), (3, 0), (6, 0)] {
        scene.commit("billing", "orders", committed).await;
        for console in [&scene.console, &remote] {
            let group = get(console, "/api/group?name=billing").await.json();
            assert_eq!(group["topics"][0]["partitions"][0]["lag"], lag, "{group}");
        }
        assert_eq!(get(&remote, "/api/groups?topic=orders").await.json()["groups"][0]["lag"], lag);
    }
    remote.stop().await;
    scene.stop().await;
}

#[tokio::test]
async fn a_group_that_has_read_everything_has_no_lag_in_lists_and_metrics() {
    let scene = transactional(2, 1).await;
    scene.commit("billing", "orders", 3).await;
    for path in ["/api/groups", "/api/groups?topic=orders"] {
        assert_eq!(scene.get(path).await.json()["groups"][0]["lag"], 0, "{path}");
    }
    assert_eq!(scene.get("/api/overview").await.json()["broker"]["groups"][0]["lag"], 0);
    let metrics = scene.get("/metrics").await.body;
    assert!(metrics.contains("pillion_group_lag_records{group=\"billing\",topic=\"orders\"} 0\n"), "{metrics}");
    assert!(metrics.contains("\npillion_log_fetched_bytes_total 0\n"), "a scrape fetches nothing");
    scene.stop().await;
}

#[tokio::test]
async fn a_topic_lists_only_its_own_groups_and_shows_event_types() {
    let scene = Scene::new(&[]).await;
    for (topic, group) in [("orders", "billing"), ("stock", "warehouse")] {
        scene.topic(topic, 1, &[]).await;
        scene.commit(group, topic, 0).await;
    }
    for headers in [&[("type", "Placed")][..], &[("eventType", "Paid")], &[("ce_type", "Sent")], &[("types", "x")]] {
        scene.produce("orders", "key", b"{}", headers).await;
    }
    let groups = scene.get("/api/groups?topic=orders").await.json();
    let [group] = groups["groups"].as_array().unwrap().as_slice() else { panic!("{groups}") };
    assert_eq!((&group["name"], &group["members"], &group["lag"]), (&json!("billing"), &json!(0), &json!(4)));
    let found = scene.get("/api/messages?topic=orders&from=earliest").await.json();
    let types: Value = found["records"].as_array().unwrap().iter().map(|record| record["eventType"].clone()).collect();
    assert_eq!(types, json!(["Placed", "Paid", "Sent", null]));
    scene.stop().await;
}
