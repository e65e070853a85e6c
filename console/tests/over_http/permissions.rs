//! With a login, every route shows and permits only what its user's ACLs allow.

use std::collections::BTreeSet;

use pillion_client::AclOperation::{Describe, Read};
use pillion_client::AclResourceType::{Group, Topic};
use pillion_client::{Acl, AclResource, ConsumerConfig, TopicPartition};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::scene::PATIENCE;
use crate::secured::{Secured, literal, send, send_as};

/// A request to every route, with its status for a user without ACLs and for one that may only describe the cluster.
pub(crate) const REQUESTS: &[(&str, &str, u16, u16)] = &[
    ("/metrics", "", 403, 200),
    ("/metrics/kafka", "", 403, 200),
    ("/api/overview", "", 200, 200),
    ("/api/flow", "", 403, 200),
    ("/api/connector/timers?name=shop", "", 403, 403),
    ("/api/subscription/events?name=shop", "", 403, 403),
    ("/api/subscription/failing?name=shop", "", 403, 403),
    ("/api/subscription/discarded?name=shop", "", 403, 403),
    ("/api/subscription/types?name=shop", "", 403, 403),
    ("/api/history", "", 403, 200),
    ("/api/topics", "", 200, 200),
    ("/api/topic?name=hidden-topic", "", 403, 403),
    ("/api/groups?topic=hidden-topic", "", 200, 200),
    ("/api/topic/create", r#"{"name":"new"}"#, 403, 403),
    ("/api/topic/configure", r#"{"name":"hidden-topic","configs":{"retention.ms":"1"}}"#, 403, 403),
    ("/api/topic/delete", r#"{"name":"hidden-topic"}"#, 403, 403),
    ("/api/messages?topic=hidden-topic", "", 403, 403),
    ("/api/messages", r#"{"topic":"hidden-topic"}"#, 403, 403),
    ("/api/message?topic=hidden-topic&partition=0&offset=0", "", 403, 403),
    ("/api/message/download?topic=hidden-topic&partition=0&offset=0&field=value", "", 403, 403),
    ("/api/timeline?q=42", "", 200, 200),
    ("/api/groups", "", 200, 200),
    ("/api/group?name=hidden-group", "", 403, 403),
    ("/api/group/reset-offsets", r#"{"group":"hidden-group","topic":"hidden-topic","to":"latest"}"#, 403, 403),
    ("/api/share-group?name=hidden-group", "", 200, 200),
    ("/api/users", "", 403, 200),
    ("/api/acls", "", 403, 200),
    ("/api/connectors", "", 403, 200),
    ("/api/connector?name=missing", "", 403, 404),
    ("/api/captured-tables", "", 403, 200),
    ("/api/connector/pause", r#"{"name":"shop"}"#, 403, 403),
    ("/api/dismiss", r#"{"id":"0"}"#, 403, 403),
    ("/api/connector/resume", r#"{"name":"shop"}"#, 403, 403),
    ("/api/dead-letter?connector=shop&partition=0&offset=0", "", 403, 403),
    ("/api/dead-letters?topic=hidden-topic", "", 403, 403),
    ("/api/dead-letters/dismiss", r#"{"connector":"shop","partition":0,"offset":0}"#, 403, 403),
    ("/api/dead-letters/replay", r#"{"connector":"shop","partition":0,"offset":0}"#, 403, 403),
    ("/api/subscriptions", "", 403, 200),
    ("/api/subscription?name=shop", "", 403, 200),
    ("/api/subscription/retry", r#"{"name":"shop"}"#, 403, 403),
    ("/api/subscription/discard", r#"{"name":"shop","seq":1}"#, 403, 403),
    ("/api/subscription/redelivery?name=shop&topic=a&partition=0&offset=0", "", 403, 403),
    ("/api/subscription/redeliver", r#"{"name":"shop","topic":"a","partition":0,"offset":0}"#, 403, 403),
    ("/api/sagas", "", 403, 403),
    ("/api/saga?id=1", "", 403, 403),
    ("/api/traces", "", 403, 403),
    ("/api/trace?id=1", "", 403, 403),
    ("/api/broker", "", 403, 200),
    ("/api/replica-set", "", 403, 200),
];

#[test]
fn every_route_has_a_request_in_the_table() {
    let sources = [include_str!("../../src/api/mod.rs"), include_str!("../../src/server.rs")];
    let routes = sources.iter().flat_map(|source| source.split('"')).filter(|text| text.starts_with('/'));
    let routes: BTreeSet<&str> =
        routes.filter(|path| !path.contains(' ') && !["/healthz", "/readyz", "/problemz"].contains(path)).collect();
    assert_eq!(routes, REQUESTS.iter().filter_map(|(path, ..)| path.split('?').next()).collect());
}

#[tokio::test]
async fn every_route_needs_a_login_and_hides_what_its_user_may_not_see() {
    let scene = Secured::new(&[]).await;
    for &(path, body, of_nobody, of_monitor) in REQUESTS {
        assert_eq!(send(&scene.console, "", path, body).await.status, 401, "{path}");
        for (user, status) in [("nobody", of_nobody), ("monitor", of_monitor)] {
            let answer = send_as(&scene.console, user, path, body).await;
            assert!(answer.status == status && !answer.body.contains("hidden-"), "{user} {path}: {answer:?}");
            assert!(user == "monitor" || !answer.body.contains("shop"), "{path}: {answer:?}");
        }
    }
    for path in ["/healthz", "/readyz?part=broker", "/", "/login.js"] {
        assert_eq!(send(&scene.console, "", path, "").await.status, 200, "{path}");
    }
    assert_eq!(send(&scene.console, "", "/api/unknown", "").await.status, 401);
    for path in ["/api/topics", "/api/groups", "/api/overview", "/metrics", "/api/messages?topic=hidden-topic"] {
        assert!(send_as(&scene.console, "admin", path, "").await.body.contains("hidden-"), "{path}");
    }
    assert_eq!(send_as(&scene.console, "admin", "/api/connector/pause", r#"{"name":"shop"}"#).await.status, 200);
    scene.stop().await;
}

#[tokio::test]
async fn a_grant_shows_exactly_what_it_names_on_the_own_broker_and_on_another() {
    let scene = Secured::new(&[]).await;
    scene.fill("orders", "billing").await;
    scene.fill("hidden-too", "billing").await;
    scene.allow(Acl::allow("User:alice", Describe, literal(Topic, "orders"))).await;
    scene.allow(Acl::allow("User:alice", Describe, literal(Group, "billing"))).await;
    let mut elsewhere = Acl::allow("User:alice", Read, literal(Topic, "hidden-topic"));
    elsewhere.host = "192.0.2.1".to_owned();
    scene.allow(elsewhere).await;
    let remote = scene.remote_console().await;
    for console in [&scene.console, &remote] {
        for (path, name) in
            [("/api/topics", "orders"), ("/api/groups", "billing"), ("/api/group?name=billing", "orders")]
        {
            let answer = send_as(console, "alice", path, "").await;
            assert!(answer.body.contains(name) && !answer.body.contains("hidden-"), "{path}: {answer:?}");
        }
        assert_eq!(send_as(console, "alice", "/api/messages?topic=orders", "").await.status, 403);
        for (user, status) in [("alice", 403), ("monitor", 200)] {
            assert_eq!(send_as(console, user, "/api/connectors", "").await.status, status);
        }
        for (user, status) in [("monitor", 403), ("admin", 200)] {
            assert_eq!(send_as(console, user, "/api/traces", "").await.status, status);
        }
    }
    scene.allow(Acl::allow("User:alice", Read, literal(Topic, "orders"))).await;
    scene.allow(Acl::allow("User:alice", Describe, AclResource::cluster())).await;
    assert!(send_as(&scene.console, "alice", "/api/messages?topic=orders", "").await.body.contains("orders record"));
    let metrics = send_as(&scene.console, "alice", "/metrics", "").await.body;
    assert!(metrics.contains("group=\"billing\",topic=\"orders\"") && !metrics.contains("hidden-"), "{metrics}");
    assert!(!metrics.contains("pillion_broker_authorization_denials_total 0"), "{metrics}");
    let metrics = send_as(&scene.console, "alice", "/metrics/kafka", "").await.body;
    assert!(metrics.contains("group=\"billing\",topic=\"orders\"") && !metrics.contains("hidden-"), "{metrics}");
    let acls = send_as(&remote, "monitor", "/api/acls?search=orders", "").await.json();
    assert_eq!((&acls["total"], &acls["acls"][0]["operations"]), (&json!(1), &json!(["READ", "DESCRIBE"])));
    remote.stop().await;
    scene.stop().await;
}

#[tokio::test]
async fn the_metrics_listener_names_topics_and_groups_only_if_it_is_public() {
    for is_public in [false, true] {
        let settings = [("ui.metrics.listen", "127.0.0.1:0"), ("ui.metrics.public", &is_public.to_string())];
        let scene = Secured::new(&settings).await;
        let mut stream = TcpStream::connect(scene.console.metrics_address().unwrap()).await.unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        assert!(text.contains("pillion_broker_authentication_failures_total 0"), "{text}");
        assert_eq!([text.contains("hidden-topic"), text.contains("hidden-group")], [is_public; 2]);
        scene.stop().await;
    }
}

#[tokio::test]
async fn records_in_flight_need_describe_on_their_group_and_their_topic() {
    let scene = Secured::new(&[]).await;
    let start = [(TopicPartition::new("hidden-topic", 0), 0)];
    scene.admin.admin().alter_share_group_offsets("workers", &start).await.unwrap();
    let topics = vec!["hidden-topic".to_owned()];
    let mut member = scene.admin.share_consumer("workers", topics, ConsumerConfig::default()).unwrap();
    while member.poll(PATIENCE).await.unwrap().is_empty() {}
    for (user, resource, records) in [
        ("nobody", literal(Topic, "hidden-topic"), 0),
        ("alice", literal(Group, "workers"), 0),
        ("alice", literal(Topic, "hidden-topic"), 1),
    ] {
        scene.allow(Acl::allow(format!("User:{user}"), Describe, resource)).await;
        let group = send_as(&scene.console, user, "/api/share-group?name=workers", "").await.json();
        assert_eq!(group["records"].as_array().unwrap().len(), records, "{group}");
        assert_eq!((&group["inFlight"], &group["configs"]), (&json!(records), &json!([])));
    }
    member.close().await.unwrap();
    scene.stop().await;
}
