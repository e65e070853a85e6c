//! The routes that change topics, offsets and connectors.

use std::time::Duration;

use pillion_client::{GroupConfig, Polled};
use serde_json::{Value, json};

use crate::scene::{PATIENCE, Scene, connector, post, request};

const WRITES: &[(&str, &str)] = &[("ui.allow.writes", "true")];
const PROGRESS_TOPIC: &str = "__pillion-progress-7412345678901234567-pillion";

fn changes() -> [(&'static str, Value); 6] {
    [
        ("/api/topic/create", json!({ "name": "new" })),
        ("/api/topic/configure", json!({ "name": "orders", "configs": { "retention.ms": "1234" } })),
        ("/api/group/reset-offsets", json!({ "group": "billing", "topic": "orders", "to": "earliest" })),
        ("/api/connector/pause", json!({ "name": "shop" })),
        ("/api/connector/resume", json!({ "name": "shop" })),
        ("/api/topic/delete", json!({ "name": "orders" })),
    ]
}

async fn prepared(settings: &[(&str, &str)]) -> Scene {
    let scene = Scene::new(settings).await;
    scene.topic("orders", 1, &[]).await;
    for _ in 0..5 {
        scene.produce("orders", "key", b"value", &[]).await;
    }
    scene.commit("billing", "orders", 3).await;
    scene.console.watched().connector_started(connector("shop"));
    scene
}

async fn setting(scene: &Scene, topic: &str, name: &str) -> Value {
    let described = scene.get(&format!("/api/topic?name={topic}")).await.json();
    let found = described["configs"].as_array().unwrap().iter().find(|config| config["name"] == name).unwrap();
    json!([found["value"], found["source"]])
}

async fn committed(scene: &Scene) -> Value {
    scene.get("/api/group?name=billing").await.json()["topics"][0]["partitions"][0]["committed"].clone()
}

#[tokio::test]
async fn every_change_needs_permission_and_the_consoles_own_origin() {
    let read_only = prepared(&[]).await;
    let scene = prepared(WRITES).await;
    for (path, body) in changes() {
        assert_eq!(read_only.post(path, body.clone()).await.status, 403, "{path}");
        for headers in ["", "x-pillion-console: 1\r\norigin: http://other.example\r\n"] {
            assert_eq!(post(&scene.console, path, headers, &body.to_string()).await.status, 403, "{path}");
        }
        let rebound = format!("POST {path} HTTP/1.1\r\nhost: other.example\r\nx-pillion-console: 1\r\n");
        assert_eq!(request(&scene.console, &rebound, "").await.status, 403, "{path}");
        assert_eq!(scene.get(path).await.status, 405, "{path}");
        // A reset carries its preview, so it has the larger limit of a produced record.
        let too_large = if path.ends_with("reset-offsets") { 2 << 20 } else { 17_000 };
        assert_eq!(scene.post(path, json!({ "name": "x".repeat(too_large) })).await.status, 413, "{path}");
    }
    for unchanged in [&read_only, &scene] {
        assert_eq!(unchanged.get("/api/topic?name=new").await.status, 404);
        assert_eq!(committed(unchanged).await, 3);
    }
    for (path, body) in changes() {
        let answer = scene.post(path, body).await;
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
    }
    read_only.stop().await;
    scene.stop().await;
}

#[tokio::test]
async fn a_topic_is_created_configured_deleted_and_created_again() {
    let scene = Scene::new(WRITES).await;
    let new = json!({ "name": "orders", "partitions": 3, "configs": { "cleanup.policy": "compact" } });
    assert_eq!(scene.post("/api/topic/create", new.clone()).await.status, 200);
    assert_eq!(scene.post("/api/topic/create", new).await.status, 409);
    assert_eq!(scene.get("/api/topic?name=orders").await.json()["partitionCount"], 3);
    assert_eq!(setting(&scene, "orders", "cleanup.policy").await, json!(["compact", "topic"]));

    let change = json!({ "name": "orders", "configs": { "retention.ms": "60000", "cleanup.policy": null } });
    assert_eq!(scene.post("/api/topic/configure", change).await.status, 200);
    assert_eq!(setting(&scene, "orders", "retention.ms").await, json!(["60000", "topic"]));
    assert_eq!(setting(&scene, "orders", "cleanup.policy").await, json!(["delete", "default"]));

    assert_eq!(scene.post("/api/topic/delete", json!({ "name": "orders" })).await.status, 200);
    assert_eq!(scene.get("/api/topic?name=orders").await.status, 404);
    assert_eq!(scene.post("/api/topic/create", json!({ "name": "orders", "partitions": 1 })).await.status, 200);
    assert_eq!(scene.get("/api/messages?topic=orders").await.json()["records"], json!([]));
    scene.stop().await;
}

#[tokio::test]
async fn invalid_and_protected_topics_are_refused() {
    let scene = prepared(WRITES).await;
    scene.topic(PROGRESS_TOPIC, 1, &[]).await;
    for (action, body, status) in [
        ("create", json!({ "name": "no spaces" }), 400),
        ("create", json!({ "name": "new", "partitions": 0 }), 400),
        ("create", json!({ "name": "new", "configs": { "retention.ms": "soon" } }), 400),
        ("create", json!({ "name": "new", "partition": 1 }), 422),
        ("create", json!({ "name": "__transaction_state" }), 403),
        ("create", json!({ "name": format!("{PROGRESS_TOPIC}2") }), 403),
        ("configure", json!({ "name": "orders", "configs": { "no.such.key": "1" } }), 400),
        ("configure", json!({ "name": "missing", "configs": {} }), 404),
        ("configure", json!({ "name": PROGRESS_TOPIC, "configs": { "cleanup.policy": "delete" } }), 403),
        ("delete", json!({ "name": "missing" }), 404),
        ("delete", json!({ "name": PROGRESS_TOPIC }), 403),
        ("delete", json!({ "name": "__consumer_offsets" }), 403),
    ] {
        let answer = scene.post(&format!("/api/topic/{action}"), body.clone()).await;
        assert_eq!(answer.status, status, "{action} {body}: {}", answer.body);
    }
    assert_eq!(scene.get("/api/topics").await.json()["total"], 3);
    let shown = scene.get("/api/topics?hideInternal=true").await.json();
    assert_eq!((&shown["total"], &shown["topics"][0]["name"]), (&json!(1), &json!("orders")));
    scene.stop().await;
}

#[tokio::test]
async fn offsets_are_previewed_and_reset_within_the_log() {
    let scene = prepared(WRITES).await;
    let reset = |to: Value, dry_run: bool| {
        scene.post(
            "/api/group/reset-offsets",
            json!({ "group": "billing", "topic": "orders", "to": to, "dryRun": dry_run }),
        )
    };
    let preview = reset(json!("earliest"), true).await.json();
    assert_eq!(preview, json!({ "executed": false, "partitions": [{ "partition": 0, "committed": 3, "offset": 0 }] }));
    assert_eq!(committed(&scene).await, 3);
    for (to, expected) in [
        (json!("earliest"), 0),
        (json!("latest"), 5),
        (json!({ "offset": 2 }), 2),
        (json!({ "offset": 99 }), 5),
        (json!({ "time": -1 }), 0),
        (json!({ "time": i64::MAX }), 5),
    ] {
        assert_eq!(reset(to.clone(), false).await.status, 200, "{to}");
        assert_eq!(committed(&scene).await, expected, "{to}");
    }
    for (group, topic, partition) in [("missing", "orders", 0), ("billing", "missing", 0), ("billing", "orders", 1)] {
        let body = json!({ "group": group, "topic": topic, "partition": partition, "to": "earliest" });
        assert_eq!(scene.post("/api/group/reset-offsets", body.clone()).await.status, 404, "{body}");
    }
    scene.stop().await;
}

#[tokio::test]
async fn the_offsets_of_a_group_with_members_are_not_reset() {
    let scene = prepared(WRITES).await;
    let mut member = scene.client.group_consumer(GroupConfig::new("billing", vec!["orders".to_owned()])).unwrap();
    let joined =
        async { while !matches!(member.poll(Duration::from_millis(100)).await.unwrap(), Polled::Assigned(_)) {} };
    tokio::time::timeout(PATIENCE, joined).await.unwrap();
    let body = json!({ "group": "billing", "topic": "orders", "to": "earliest" });
    assert_eq!(scene.post("/api/group/reset-offsets", body).await.status, 409);
    assert_ne!(committed(&scene).await, 0);
    drop(member);
    scene.stop().await;
}

#[tokio::test]
async fn a_pause_reaches_the_connector_and_is_reported() {
    let scene = Scene::new(WRITES).await;
    let shop = connector("shop");
    scene.console.watched().connector_started(shop.clone());
    let paused = scene.post("/api/connector/pause", json!({ "name": "shop" })).await.json();
    assert_eq!(paused["suspendedSinceMs"], shop.status.suspended_since_ms().unwrap());
    assert!(scene.get("/metrics").await.body.contains("pillion_connector_suspended{connector=\"shop\"} 1"));
    assert_eq!(scene.get("/readyz?part=outbox").await.status, 503, "without a slot, events would be lost");
    assert_eq!(scene.post("/api/connector/resume", json!({ "name": "shop" })).await.status, 200);
    assert_eq!(shop.status.suspended_since_ms(), None);
    assert_eq!(scene.post("/api/connector/pause", json!({ "name": "missing" })).await.status, 404);
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_simultaneous_resets_from_one_state_only_one_is_committed() {
    let scene = prepared(WRITES).await;
    for _ in 0..10 {
        scene.commit("billing", "orders", 0).await;
        let mut resets = Vec::new();
        for offset in [1, 2] {
            let mut reset =
                json!({ "group": "billing", "topic": "orders", "to": { "offset": offset }, "dryRun": true });
            reset["previewed"] =
                scene.post("/api/group/reset-offsets", reset.clone()).await.json()["partitions"].take();
            reset["dryRun"] = json!(false);
            resets.push(scene.post("/api/group/reset-offsets", reset));
        }
        let statuses = Vec::from_iter(futures_util::future::join_all(resets).await.iter().map(|one| one.status));
        let expected = if committed(&scene).await == 1 { [200, 409] } else { [409, 200] };
        assert_eq!(statuses, expected);
    }
    scene.stop().await;
}

#[tokio::test]
async fn a_reset_commits_the_previewed_offsets_unless_the_group_has_moved() {
    let scene = prepared(WRITES).await;
    let mut reset = json!({ "group": "billing", "topic": "orders", "to": "latest", "dryRun": true });
    reset["previewed"] = scene.post("/api/group/reset-offsets", reset.clone()).await.json()["partitions"].clone();
    reset["dryRun"] = json!(false);
    scene.produce("orders", "key", b"after the preview", &[]).await;
    assert_eq!(scene.post("/api/group/reset-offsets", reset.clone()).await.status, 200);
    assert_eq!(committed(&scene).await, 5);

    scene.commit("billing", "orders", 6).await;
    assert_eq!(scene.post("/api/group/reset-offsets", reset).await.status, 409);
    assert_eq!(committed(&scene).await, 6);
    scene.stop().await;
}

#[tokio::test]
async fn a_topic_is_changed_or_deleted_only_as_the_user_saw_it() {
    let scene = prepared(WRITES).await;
    let id = scene.get("/api/topic?name=orders").await.json()["id"].clone();
    let seen = setting(&scene, "orders", "retention.ms").await[0].clone();
    for (value, status) in [("1d", 200), ("2d", 409)] {
        let change =
            json!({ "name": "orders", "configs": { "retention.ms": value }, "seen": { "retention.ms": seen } });
        assert_eq!(scene.post("/api/topic/configure", change).await.status, status);
    }
    assert_eq!(setting(&scene, "orders", "retention.ms").await, json!(["86400000", "topic"]));

    let deletion = json!({ "name": "orders", "id": id });
    assert_eq!(scene.post("/api/topic/delete", deletion.clone()).await.status, 200);
    let creation = json!({ "name": "orders", "configs": { "retention.ms": "7d" } });
    assert_eq!(scene.post("/api/topic/create", creation).await.status, 200);
    assert_eq!(scene.post("/api/topic/delete", deletion).await.status, 409);
    assert_eq!(setting(&scene, "orders", "retention.ms").await, json!(["604800000", "topic"]));
    scene.stop().await;
}

#[tokio::test]
async fn a_value_of_the_wrong_kind_is_explained_without_the_names_of_types() {
    let scene = prepared(WRITES).await;
    let refused = scene.post("/api/topic/create", json!({ "name": "new", "partitions": 1_i64 << 40 })).await;
    assert_eq!(refused.json()["error"], "the value of `partitions` must be a whole number of at most 2147483647");
    let refused = scene.get("/api/topics?limit=many").await;
    assert_eq!(refused.json()["error"], "the value of `limit` must be a whole number");
    scene.stop().await;
}
