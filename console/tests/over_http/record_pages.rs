//! A topic's records are paged in the order of time, followed by their offsets, and downloaded whole.

use pillion_client::{Compression, Header, ProducerConfig, ProducerRecord, TransactionalConfig};
use serde_json::{Value, json};

use crate::scene::{PATIENCE, Scene};

/// Sends the keys `0`, `1` and so on to the three partitions of `orders` in turn, with these timestamps.
async fn produce(scene: &Scene, timestamps: impl IntoIterator<Item = i64>) {
    let producer = scene.client.producer(ProducerConfig::default());
    let mut deliveries = Vec::new();
    for (number, timestamp) in (0..).zip(timestamps) {
        let record = ProducerRecord {
            topic: "orders".into(),
            partition: Some(number % 3),
            key: Some(number.to_string().into()),
            timestamp_ms: Some(timestamp),
            ..ProducerRecord::default()
        };
        deliveries.push(producer.send(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

async fn orders(timestamps: impl IntoIterator<Item = i64>) -> Scene {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 3, &[("retention.ms", "-1")]).await;
    produce(&scene, timestamps).await;
    scene
}

async fn page(scene: &Scene, query: &str) -> Value {
    let response = scene.get(&format!("/api/messages?topic=orders&{query}")).await;
    assert_eq!(response.status, 200, "{response:?}");
    response.json()
}

fn keys(page: &Value) -> Vec<i64> {
    let key = |record: &Value| record["plainKey"].as_str().unwrap().parse().unwrap();
    page["records"].as_array().unwrap().iter().map(key).collect()
}

async fn keys_of_all_pages(scene: &Scene, query: &str) -> Vec<i64> {
    let mut current = page(scene, query).await;
    let mut all = keys(&current);
    while let Some(resume) = current["resume"].as_str() {
        current = page(scene, &format!("{query}&resume={resume}")).await;
        all.extend(keys(&current));
        assert!(all.len() < 2_000, "{query} repeats records");
    }
    all
}

#[tokio::test]
async fn a_search_merges_all_partitions_in_the_order_of_time() {
    let scene = orders((0..900).map(|second| second * 1_000)).await;
    assert_eq!(keys(&page(&scene, "from=time&time=301000&limit=3").await), [301, 302, 303]);
    assert_eq!(keys_of_all_pages(&scene, "from=time&time=301000").await, Vec::from_iter(301..900));
    assert_eq!(keys_of_all_pages(&scene, "from=earliest").await, Vec::from_iter(0..900));
    assert_eq!(keys_of_all_pages(&scene, "from=latest").await, Vec::from_iter((0..900).rev()));
    let with_77 = (0..900).rev().filter(|key| key.to_string().contains("77"));
    assert_eq!(keys_of_all_pages(&scene, "key=77&limit=4").await, Vec::from_iter(with_77));
    scene.stop().await;
}

#[tokio::test]
async fn timestamps_out_of_order_neither_lose_nor_repeat_a_record() {
    let timestamp = |key: i64| key * 37 % 101;
    let scene = orders((0..300).map(timestamp)).await;
    for (query, earliest) in [("from=latest", 0), ("from=earliest", 0), ("from=time&time=60", 60)] {
        let mut found = keys_of_all_pages(&scene, &format!("{query}&limit=7")).await;
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter((0..300).filter(|key| timestamp(*key) >= earliest)), "{query}");
    }
    scene.stop().await;
}

#[tokio::test]
async fn the_tail_follows_offsets_and_added_partitions() {
    let scene = orders(1_000_000..1_000_100).await;
    let first = page(&scene, "").await;
    let since = |page: &Value| format!("since={}", page["tail"].as_str().unwrap());
    assert_eq!(page(&scene, &since(&first)).await["records"], json!([]));
    produce(&scene, [5]).await;
    let second = page(&scene, &since(&first)).await;
    assert_eq!((keys(&second), &second["skipped"]), (vec![0], &json!({ "atLeast": 0, "atMost": 0 })));

    scene.client.admin().create_partitions("orders", 4, PATIENCE).await.unwrap();
    scene.client.refresh_metadata().await.unwrap();
    let record =
        ProducerRecord { topic: "orders".into(), partition: Some(3), key: Some("7".into()), ..Default::default() };
    scene.client.producer(ProducerConfig::default()).send(record).await.unwrap().await.unwrap();
    assert_eq!(keys(&page(&scene, &since(&second)).await), [7]);
    scene.stop().await;
}

#[tokio::test]
async fn the_tail_counts_the_records_that_it_skips_without_markers() {
    let scene = orders([]).await;
    let since = page(&scene, "").await["tail"].as_str().unwrap().to_owned();
    let producer = scene.client.transactional_producer(TransactionalConfig::new("writer")).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord { topic: "orders".into(), ..ProducerRecord::default() };
    transaction.send(record).await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    produce(&scene, 0..1_000).await;
    let path = format!("/api/messages?topic=orders&since={since}&limit=20");
    let sampled = scene.eventually(&path, |response| response.json()["openTransaction"].is_null()).await.json();
    assert_eq!((keys(&sampled).len(), &sampled["skipped"]), (20, &json!({ "atLeast": 980, "atMost": 980 })));
    let filtered = page(&scene, &format!("since={since}&limit=4&key=99")).await;
    assert_eq!(filtered["skipped"], json!({ "atLeast": 15, "atMost": 15 }));
    scene.stop().await;
}

#[tokio::test]
async fn each_field_of_a_record_is_downloaded_whole() {
    let scene = orders([]).await;
    let value = "\u{0}語".repeat(200_000);
    let header = |text: String| Header { key: "note".into(), value: Some(text.into()) };
    let record = |key: &'static str, value: Option<String>| ProducerRecord {
        topic: "orders".into(),
        partition: Some(0),
        key: Some(key.into()),
        value: value.map(Into::into),
        headers: vec![header(format!("{key}\n").repeat(20_000)), header(String::new())],
        ..ProducerRecord::default()
    };
    let producer = scene.client.producer(ProducerConfig { compression: Compression::Lz4, ..ProducerConfig::default() });
    let first = producer.send(record("a", None)).await.unwrap();
    let second = producer.send(record("b", Some(value.clone()))).await.unwrap();
    tokio::try_join!(first, second).unwrap();

    let download = async |query| scene.get(&format!("/api/message/download?topic=orders&partition=0&{query}")).await;
    for (query, expected) in [
        ("offset=1&field=value", value),
        ("offset=1&field=key", "b".to_owned()),
        ("offset=1&field=header&index=0", "b\n".repeat(20_000)),
        ("offset=1&field=header&index=1", String::new()),
    ] {
        let response = download(query).await;
        assert!(response.status == 200 && response.body == expected, "{query}: {}", response.head);
        assert!(response.head.contains("content-disposition: attachment; filename=\"orders-0-1-"), "{}", response.head);
        assert!(response.head.contains("content-type: application/octet-stream"), "{}", response.head);
    }
    for query in ["offset=0&field=value", "offset=1&field=header&index=2", "offset=2&field=key"] {
        assert_eq!(download(query).await.status, 404, "{query}");
    }
    scene.stop().await;
}
