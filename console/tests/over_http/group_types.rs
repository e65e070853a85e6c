//! Consumer groups (KIP-848) and share groups in the API and the metrics.

use pillion_client::{Acknowledgement, ConsumerConfig, GroupConfig, GroupProtocol, Polled, TopicPartition};
use serde_json::json;

use crate::scene::{PATIENCE, Scene, get};

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_group_has_its_type_and_epochs() {
    let scene = Scene::new(&[]).await;
    scene.topic("orders", 1, &[]).await;
    let config = GroupConfig::new("billing", vec!["orders".to_owned()]);
    let mut member = scene.client.group_consumer_with(config, GroupProtocol::Consumer).unwrap();
    assert!(matches!(member.poll(PATIENCE).await.unwrap(), Polled::Assigned(_)));

    assert_eq!(scene.get("/api/groups").await.json()["groups"][0]["type"], "consumer");
    let group = scene.get("/api/group?name=billing").await.json();
    assert_eq!((&group["type"], &group["epoch"]), (&json!("consumer"), &json!(member.metadata().generation_id)));
    assert_eq!(group["members"][0]["target"], json!(["orders-0"]));
    let metrics = scene.get("/metrics").await.body;
    assert!(metrics.contains("pillion_group_info{group=\"billing\",type=\"consumer\"} 1\n"), "{metrics}");
    member.close().await.unwrap();
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_has_the_same_lag_everywhere_and_can_be_reset() {
    let scene = Scene::new(&[("ui.allow.writes", "true")]).await;
    scene.topic("jobs", 1, &[]).await;
    for key in ["a", "b", "c"] {
        scene.produce("jobs", key, b"job", &[]).await;
    }
    scene.client.admin().alter_share_group_offsets("workers", &[(TopicPartition::new("jobs", 0), 0)]).await.unwrap();
    let mut member =
        scene.client.share_consumer("workers", vec!["jobs".to_owned()], ConsumerConfig::default()).unwrap();
    let mut records = Vec::new();
    while records.len() < 2 {
        records.extend(member.poll(PATIENCE).await.unwrap());
    }
    // The first record stays in flight, so the lag is less than the distance from the start offset.
    member.acknowledge(&records[1], Acknowledgement::Accept);
    member.commit().await.unwrap();

    let remote = scene.remote_console().await;
    for console in [&scene.console, &remote] {
        assert_eq!(get(console, "/api/groups").await.json()["groups"][0]["type"], "share");
        assert_eq!(get(console, "/api/groups?topic=jobs").await.json()["groups"][0]["lag"], 2);
        let group = get(console, "/api/group?name=workers").await.json();
        let expected = json!({ "partition": 0, "committed": null, "startOffset": 0, "start": 0, "end": 3, "lag": 2 });
        assert_eq!((&group["topics"][0]["partitions"][0], &group["memberCount"]), (&expected, &json!(1)));
    }
    let first = json!({ "topic": "jobs", "partition": 0, "first": 0, "last": 0, "state": "acquired", "attempts": 1 });
    assert_eq!(scene.get("/api/share-group?name=workers").await.json()["records"][0], first);
    assert!(get(&remote, "/api/share-group?name=workers").await.json()["inFlight"].is_null());
    let metrics = scene.get("/metrics").await.body;
    for series in [
        "pillion_group_info{group=\"workers\",type=\"share\"} 1\n",
        "pillion_share_outcomes_total{outcome=\"accepted\"} 1\n",
        "pillion_group_members{group=\"workers\"} 1\n",
        "pillion_group_lag_records{group=\"workers\",topic=\"jobs\"} 2\n",
    ] {
        assert!(metrics.contains(series), "{series} is not in {metrics}");
    }

    let reset = json!({ "group": "workers", "topic": "jobs", "to": "latest" });
    assert_eq!(scene.post("/api/group/reset-offsets", reset.clone()).await.status, 409);
    member.close().await.unwrap();
    assert_eq!(scene.post("/api/group/reset-offsets", reset).await.status, 200);
    assert_eq!(scene.get("/api/groups").await.json()["groups"][0]["lag"], 0);
    remote.stop().await;
    scene.stop().await;
}
