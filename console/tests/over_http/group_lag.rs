//! A consumer group has the same lag in every list, on its page and in the metrics.

use pillion_client::{CommittedOffset, GroupConfig, GroupMetadata, NewTopic, Polled, ProducerConfig, ProducerRecord};
use serde_json::{Value, json};

use crate::scene::{PATIENCE, Scene, get};

/// The topic `orders`, with 30 records in each of three partitions.
async fn filled() -> Scene {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 3, &[]).await;
    let producer = scene.client.producer(ProducerConfig::default());
    let mut sent = Vec::new();
    for number in 0..90 {
        let record = ProducerRecord { topic: "orders".into(), partition: Some(number % 3), ..Default::default() };
        sent.push(producer.send(record).await.unwrap());
    }
    for delivery in sent {
        delivery.await.unwrap();
    }
    scene
}

/// The scene has one group, `billing`. A second console reads it as another cluster's.
async fn assert_lag(scene: &Scene, lag: u64, uncommitted: u64) {
    let remote = scene.remote_console().await;
    for console in [&scene.console, &remote] {
        for path in ["/api/groups", "/api/groups?topic=orders"] {
            assert_eq!(get(console, path).await.json()["groups"][0]["lag"], lag, "{path}");
        }
        let group = get(console, "/api/group?name=billing").await.json();
        assert_eq!((&group["lag"], &group["uncommitted"]), (&json!(lag), &json!(uncommitted)));
        let partitions = group["topics"][0]["partitions"].as_array().unwrap();
        assert_eq!(partitions.iter().filter_map(|one| one["lag"].as_u64()).sum::<u64>(), lag);
    }
    remote.stop().await;
    assert_eq!(scene.get("/api/overview").await.json()["broker"]["groups"][0]["lag"], lag);
    assert_eq!(scene.get("/api/flow").await.json()["groups"][0]["lag"], lag);
    let metrics = scene.get("/metrics").await.body;
    for (name, offsets) in [("lag", lag), ("uncommitted", uncommitted)] {
        let series = format!("pillion_group_{name}_records{{group=\"billing\",topic=\"orders\"}} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap_or("0");
        assert_eq!(value, offsets.to_string(), "{series}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_without_a_commit_count_from_their_start_with_and_without_members() {
    let scene = filled().await;
    let config = GroupConfig::new("billing", vec!["orders".to_owned()]);
    let mut member = scene.client.group_consumer(config.clone()).unwrap();
    assert!(matches!(member.poll(PATIENCE).await.unwrap(), Polled::Assigned(_)));
    assert_lag(&scene, 90, 90).await;
    member.close().await.unwrap();

    scene.commit("billing", "orders", 10).await;
    assert_lag(&scene, 80, 60).await;
    let mut member = scene.client.group_consumer(config).unwrap();
    assert!(matches!(member.poll(PATIENCE).await.unwrap(), Polled::Assigned(_)));
    assert_lag(&scene, 80, 60).await;
    member.close().await.unwrap();
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_are_no_lag() {
    let scene = filled().await;
    scene.commit("billing", "orders", 10).await;
    scene.client.admin().delete_records("orders", vec![(0, 25), (1, 30)], PATIENCE).await.unwrap();
    assert_lag(&scene, 35, 30).await;
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_groups_of_a_topic_are_paged_to_their_end() {
    let scene = filled().await;
    scene.topic("other", 1, &[]).await;
    for number in 0..10 {
        scene.commit(&format!("group-{number}"), if number % 2 == 0 { "orders" } else { "other" }, 0).await;
    }
    let remote = scene.remote_console().await;
    for console in [&scene.console, &remote] {
        let mut names: Vec<Value> = Vec::new();
        let mut resume = json!("0");
        while let Some(cursor) = resume.as_str() {
            let page = get(console, &format!("/api/groups?topic=orders&limit=2&resume={cursor}")).await.json();
            names.extend(page["groups"].as_array().unwrap().iter().map(|group| group["name"].clone()));
            resume = page["resume"].clone();
        }
        assert_eq!(names, ["group-0", "group-2", "group-4", "group-6", "group-8"]);
    }
    remote.stop().await;
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_counts_all_topics_of_a_group_that_reads_more_than_a_thousand() {
    let scene = Scene::new(&[]).await;
    let names = Vec::from_iter((0..=1000).map(|number| format!("topic-{number:04}")));
    for batch in names.chunks(100) {
        let topics = batch.iter().map(|name| NewTopic { partitions: 1, ..NewTopic::new(name) }).collect();
        scene.client.admin().create_topics(topics, PATIENCE).await.unwrap();
    }
    let at_start = |topic| CommittedOffset { topic, partition: 0, offset: 0, leader_epoch: -1, metadata: None };
    let offsets = names.into_iter().map(at_start).collect();
    scene.client.commit_offsets(&GroupMetadata::outside("billing"), offsets).await.unwrap();
    scene.produce("topic-1000", "key", b"in the last topic", &[]).await;

    let listed = scene.get("/api/groups").await.json();
    assert_eq!(listed["groups"][0]["lag"], 1);
    let group = scene.get("/api/group?name=billing").await.json();
    assert_eq!(group["lag"], 1);
    assert_eq!(group["topicCount"], 1001);
    let metrics = scene.get("/metrics").await.body;
    assert!(metrics.contains("pillion_group_lag_records{group=\"billing\",topic=\"topic-1000\"} 1\n"));
    scene.stop().await;
}
