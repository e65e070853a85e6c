//! A timeline shows only committed records, and only what its user may see.

use pillion_client::AclOperation::{Describe, Read};
use pillion_client::AclResourceType::{Group, Topic};
use pillion_client::{Acl, ProducerConfig, ProducerRecord, TransactionalConfig};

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
    assert_eq!(send_as(&scene.console, "alice", "/api/timeline?q=", "").await.status, 400);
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
