//! A timeline shows only committed records and only what its user may see, and skips no partition.

use std::collections::BTreeSet;

use pillion_client::AclOperation::{Describe, Read};
use pillion_client::AclResourceType::{Group, Topic};
use pillion_client::{Acl, Header, ProducerConfig, ProducerRecord, TransactionalConfig, murmur2};
use serde_json::Value;

use crate::scene::Scene;
use crate::secured::{Secured, literal, send_as};

#[tokio::test]
async fn a_timeline_follows_the_acls() {
    let scene = Secured::new(&[]).await;
    scene.fill("orders", "billing").await;
    scene.fill("orders", "hidden-too").await;
    scene.fill("listed", "billing").await;
    for (topic, value) in [("orders", "placed"), ("listed", "hidden-value"), ("hidden-topic", "hidden-value")] {
        let (key, value) = (Some("42".into()), Some(value.into()));
        let record = ProducerRecord { topic: topic.into(), key, value, ..ProducerRecord::default() };
        scene.admin.producer(ProducerConfig::default()).send(record).await.unwrap().await.unwrap();
    }
    for (operation, kind, name) in [(Read, Topic, "orders"), (Describe, Topic, "listed"), (Describe, Group, "billing")]
    {
        scene.allow(Acl::allow("User:alice", operation, literal(kind, name))).await;
    }
    let body = send_as(&scene.console, "alice", "/api/timeline?q=42", "").await.body;
    for expected in ["placed", "billing", "Topic listed could not be searched: the ACLs", "the Alter permission"] {
        assert!(body.contains(expected), "{expected}: {body}");
    }
    assert!(!body.contains("hidden-") && !body.contains("shop"), "{body}");
    assert!(body.contains(r#""subscriptions":[]"#), "{body}");
    assert_eq!(send_as(&scene.console, "alice", "/api/timeline?q=", "").await.status, 400);
    scene.stop().await;
}

#[tokio::test]
async fn a_timeline_names_a_tombstone() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    let record = ProducerRecord { topic: "orders".into(), key: Some("42".into()), ..ProducerRecord::default() };
    scene.client.producer(ProducerConfig::default()).send(record).await.unwrap().await.unwrap();
    let found = scene.get("/api/timeline?q=42").await.json();
    assert!(found["events"][0].to_string().contains(r#""tombstone""#), "{found}");
    scene.stop().await;
}

#[tokio::test]
async fn a_timeline_reports_an_open_transaction_and_skips_an_aborted_one() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    let producer = scene.client.transactional_producer(TransactionalConfig::new("writer")).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord { topic: "orders".into(), key: Some("42".into()), ..ProducerRecord::default() };
    transaction.send(record).await.unwrap().await.unwrap();
    scene.produce("orders", "42", b"placed", &[]).await;
    let found = scene.get("/api/timeline?q=42").await.json();
    assert_eq!(found["notes"][0], "In topic orders, an open transaction hides the records from 0:0 on.");
    transaction.abort().await.unwrap();
    let found = scene.eventually("/api/timeline?q=42", |answer| answer.json()["completeTopics"] == 1).await.json();
    assert!(found["events"][0]["summary"] == "placed" && found["events"][1].is_null(), "{found}");
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_record_outside_the_partition_of_its_hash_is_found() {
    let scene = Scene::new(&[]).await;
    let framed = |key| format!(r#"{{"schema":{{"type":"struct"}},"payload":{{"id":{key}}}}}"#);
    let keys = || (0..4_000).map(|key| key.to_string());
    // The first match, which proves that the term is a key, is in the first topic's first response.
    fill(&scene, "a", [(0, "2000".to_owned())].into_iter()).await;
    fill(&scene, "java", keys().map(|key| ((java(&key, 4) + i32::from(key == "2000")) % 4, key))).await;
    fill(&scene, "librdkafka", keys().map(|key| (librdkafka(&key), key))).await;
    fill(&scene, "table", (0..4_000).map(framed).map(|key| (java(&key, 4), key))).await;

    let found = finished(&scene, "2000").await;
    assert!(count(&found) == 4 && found["completeTopics"] == 4 && found["scanned"] == 12_001, "{found}");

    // An id can be in any partition.
    let found = finished(&scene, "event-2000").await;
    assert!(count(&found) == 3 && found["completeTopics"] == 4, "{found}");
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_partition_is_skipped_if_a_key_may_be_elsewhere() {
    let scene = Scene::new(&[]).await;
    // The key's partition is one that was added, so it has no record from before.
    let is_moved =
        |key: &String| java(key, 4) >= 2 && ![librdkafka(key), java(&quoted(key), 4)].contains(&java(key, 4));
    let moved = (2_000..).map(|key| key.to_string()).find(is_moved).unwrap();
    type Place = fn(usize, String) -> (i32, String);
    let histories: [(&str, Place); 3] = [
        ("grown", |number, key| (java(&key, if number < 3_000 { 2 } else { 4 }), key)),
        ("other-client", |number, key| (if number / 100 == 20 { librdkafka(&key) } else { java(&key, 4) }, key)),
        ("other-format", |number, key| {
            let key = if number / 100 == 20 { quoted(&key) } else { key };
            (java(&key, 4), key)
        }),
    ];
    for (topic, place) in histories {
        let records = (0..6_000).map(|number| place(number, number.to_string()));
        fill(&scene, topic, records.chain([(java(&moved, 4), moved.clone())])).await;
    }
    let found = finished(&scene, &moved).await;
    assert!(count(&found) == 6 && found["completeTopics"] == 3, "{found}");
    scene.stop().await;
}

#[tokio::test]
async fn a_binary_integer_is_found_even_if_its_bytes_are_text() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    scene.produce("orders", "ABCD", b"placed", &[]).await;
    assert_eq!(count(&scene.get(&format!("/api/timeline?q={}", i32::from_be_bytes(*b"ABCD"))).await.json()), 1);
    scene.stop().await;
}

#[tokio::test]
async fn a_long_timeline_is_paged_to_its_oldest_record() {
    let scene = Scene::new(&[]).await;
    for topic in ["orders", "payments"] {
        fill(&scene, topic, (0..230).map(|number| (number % 4, "42".to_owned()))).await;
    }
    let mut seen = BTreeSet::new();
    let mut resume = String::new();
    for (shown, omitted) in [(200, 260), (200, 60), (60, 0)] {
        let page = finished(&scene, &format!("42{resume}")).await;
        assert_eq!((count(&page), &page["omitted"], page["resume"].is_null()), (shown, &omitted.into(), omitted == 0));
        let events = page["events"].as_array().unwrap().iter();
        seen.extend(events.map(|event| format!("{} {}", event["source"], event["id"])));
        resume = format!("&resume={}", page["resume"].as_str().unwrap_or_default());
    }
    assert_eq!(seen.len(), 460);
    assert_eq!(scene.get("/api/timeline?q=42&resume=nonsense").await.status, 400);
    scene.stop().await;
}

#[tokio::test]
async fn a_shortened_key_finds_its_records_and_says_that_it_is_a_beginning() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    scene.produce("orders", &"k".repeat(3000), b"placed", &[]).await;
    scene.produce("orders", &"k".repeat(199), b"other", &[]).await;
    let found = scene.get(&format!("/api/timeline?q={}%E2%80%A6", "k".repeat(200))).await.json();
    assert!(count(&found) == 1 && found["events"][0]["key"] == format!("{}…", "k".repeat(200)), "{found}");
    assert!(found["notes"].to_string().contains("shortened"), "{found}");
    scene.stop().await;
}

/// Repeats a search that a busy machine has cut short.
async fn finished(scene: &Scene, term: &str) -> Value {
    scene.eventually(&format!("/api/timeline?q={term}"), |answer| answer.json()["timedOut"] == false).await.json()
}

/// Creates a topic of four partitions, and produces each key to its partition, with the id `event-NUMBER`.
async fn fill(scene: &Scene, topic: &str, records: impl Iterator<Item = (i32, String)>) {
    scene.topic(topic, 4, &[]).await;
    let producer = scene.client.producer(ProducerConfig::default());
    let mut deliveries = Vec::new();
    for (number, (partition, key)) in records.enumerate() {
        let headers = vec![Header { key: "id".into(), value: Some(format!("event-{number}").into()) }];
        let (topic, partition, key) = (topic.into(), Some(partition), Some(key.into()));
        let record = ProducerRecord { topic, partition, key, headers, ..ProducerRecord::default() };
        deliveries.push(producer.send(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

fn count(timeline: &Value) -> usize {
    timeline["events"].as_array().unwrap().len()
}

fn quoted(key: &str) -> String {
    format!("\"{key}\"")
}

fn java(key: &str, partitions: i32) -> i32 {
    (murmur2(key.as_bytes()) & i32::MAX) % partitions
}

fn librdkafka(key: &str) -> i32 {
    let mut crc = flate2::Crc::new();
    crc.update(key.as_bytes());
    (crc.sum() % 4).cast_signed()
}
