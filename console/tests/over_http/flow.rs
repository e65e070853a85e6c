//! The flow's receivers and bounds. The browser tests cover its senders, which need PostgreSQL.

use serde_json::json;

use crate::scene::{Scene, add_subscription, get};

#[tokio::test]
async fn the_flow_has_each_receiver_once_with_its_topics_and_lag() {
    let scene = Scene::new(&[]).await;
    add_subscription(&scene.console);
    for topic in ["hidden-topic", "mail", "unused"] {
        scene.topic(topic, 1, &[]).await;
        scene.produce(topic, "key", b"value", &[]).await;
    }
    scene.commit("pillion-subscription-shop", "hidden-topic", 0).await;
    scene.commit("mailer", "mail", 0).await;
    let flow = scene.get("/api/flow").await.json();
    assert_eq!(flow["topics"], json!(["hidden-topic", "mail"]));
    assert_eq!(flow["subscriptions"], json!([{ "name": "shop", "topics": [0] }]));
    assert_eq!(flow["groups"], json!([{ "name": "mailer", "topics": [1], "lag": 1, "members": 0 }]));

    let remote = scene.remote_console().await;
    add_subscription(&remote);
    let flow = get(&remote, "/api/flow").await.json();
    assert_eq!(flow["subscriptions"], json!([{ "name": "shop", "topics": [0] }]));
    assert_eq!(flow["hasGroups"], false);
    scene.stop().await;
}

#[tokio::test]
async fn internal_groups_and_partitions_are_counted_apart_from_the_users_own() {
    let scene = Scene::new(&[]).await;
    scene.topic("mail", 3, &[]).await;
    scene.topic("__pillion-undone", 1, &[]).await;
    for group in ["pillion-subscription-shop", "mailer"] {
        scene.commit(group, "mail", 0).await;
    }
    let broker = &scene.get("/api/overview").await.json()["broker"];
    assert_eq!(broker["withoutInternal"], json!({ "topics": 1, "partitions": 3 }));
    assert!(broker["partitions"].as_u64() > Some(4), "{broker}");

    let remote = scene.remote_console().await;
    for console in [&scene.console, &remote] {
        assert_eq!(get(console, "/api/groups").await.json()["total"], 2);
        let own = get(console, "/api/groups?hideInternal=true").await.json();
        assert_eq!((&own["total"], &own["groups"][0]["name"]), (&json!(1), &json!("mailer")));
    }
    scene.stop().await;
}

#[tokio::test]
async fn the_flow_keeps_the_groups_with_the_most_lag() {
    let scene = Scene::new(&[]).await;
    scene.topic("mail", 1, &[]).await;
    scene.produce("mail", "key", b"value", &[]).await;
    for number in 0..45 {
        scene.commit(&format!("current-{number}"), "mail", 1).await;
    }
    scene.commit("stopped", "mail", 0).await;
    let flow = scene.get("/api/flow").await.json();
    assert_eq!(flow["groups"].as_array().unwrap().len(), 40);
    assert_eq!(flow["groups"][39]["name"], "stopped");
    assert_eq!(flow["isPartial"], true);
    scene.stop().await;
}
