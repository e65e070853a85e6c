//! The console sees a topic's partitions as they are now, on its own broker and on another cluster.

use pillion_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use pillion_console::Console;
use serde_json::json;

use crate::scene::{PATIENCE, Scene, get, post};

/// Sends one record to each partition of `orders`, with a client that has no cached metadata.
async fn fill(scene: &Scene, partitions: i32) {
    let config = ClientConfig { bootstrap_servers: vec![scene.address()], ..ClientConfig::default() };
    let client = Client::connect(config).await.unwrap();
    let producer = client.producer(ProducerConfig::default());
    for partition in 0..partitions {
        let record = ProducerRecord { topic: "orders".into(), partition: Some(partition), ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    client.shutdown().await;
}

async fn assert_records(console: &Console, expected: usize) {
    let found = get(console, "/api/messages?topic=orders").await.json();
    assert_eq!(found["records"].as_array().map(Vec::len), Some(expected), "{found}");
}

#[tokio::test]
async fn a_search_includes_partitions_that_were_just_added() {
    let scene = Scene::new(&[]).await;
    let remote = scene.remote_console().await;
    scene.topic("orders", 3, &[]).await;
    for console in [&scene.console, &remote] {
        assert_records(console, 0).await;
    }
    scene.client.admin().create_partitions("orders", 5, PATIENCE).await.unwrap();
    fill(&scene, 5).await;
    for console in [&scene.console, &remote] {
        assert_records(console, 5).await;
    }
    remote.stop().await;
    scene.stop().await;
}

#[tokio::test]
async fn a_reset_includes_partitions_that_were_just_added() {
    let scene = Scene::new(&[("ui.allow.writes", "true")]).await;
    scene.topic("orders", 3, &[]).await;
    scene.commit("billing", "orders", 0).await;
    assert_records(&scene.console, 0).await;
    scene.client.admin().create_partitions("orders", 5, PATIENCE).await.unwrap();
    let reset = json!({ "group": "billing", "topic": "orders", "to": "latest" }).to_string();
    let moved = post(&scene.console, "/api/group/reset-offsets", "x-pillion-console: 1\r\n", &reset).await.json();
    assert_eq!(moved["partitions"].as_array().map(Vec::len), Some(5), "{moved}");
    scene.stop().await;
}

#[tokio::test]
async fn a_topic_that_was_recreated_with_fewer_partitions_is_shown() {
    let scene = Scene::new(&[]).await;
    let remote = scene.remote_console().await;
    scene.topic("orders", 5, &[]).await;
    for console in [&scene.console, &remote] {
        assert_records(console, 0).await;
    }
    scene.client.admin().delete_topics(vec!["orders".to_owned()], PATIENCE).await.unwrap();
    scene.topic("orders", 2, &[]).await;
    fill(&scene, 2).await;
    for console in [&scene.console, &remote] {
        let topic = get(console, "/api/topic?name=orders").await.json();
        assert_eq!(topic["partitions"][1]["end"], 1, "{topic}");
        assert_records(console, 2).await;
    }
    remote.stop().await;
    scene.stop().await;
}
