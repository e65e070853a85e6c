//! Sessions and failed logins.

use std::sync::Arc;

use pillion_client::ScramMechanism;
use pillion_console::Console;
use serde_json::json;
use tokio::task::JoinSet;

use crate::scene::{Answer, post};
use crate::secured::{Secured, basic, send};

async fn log_in(console: &Console, headers: &str, username: &str, password: &str) -> Answer {
    send(console, headers, "/api/login", &json!({ "username": username, "password": password }).to_string()).await
}

/// The header line with which a browser returns a response's cookie.
fn cookie(answer: &Answer) -> String {
    format!("cookie: other=1; {}\r\n", answer.cookie.as_ref().unwrap().split(';').next().unwrap())
}

#[tokio::test]
async fn a_session_lasts_from_login_to_logout_even_in_a_read_only_console() {
    let scene = Secured::new(&[("ui.allow.writes", "false")]).await;
    let console = &scene.console;
    let first = log_in(console, "", "alice", "alicealice").await;
    assert!(first.cookie.as_ref().unwrap().ends_with("; Path=/; HttpOnly; SameSite=Strict"), "{first:?}");
    assert_eq!(send(console, &cookie(&first), "/api/overview", "").await.json()["user"]["name"], "alice");

    let behind_proxy = format!("{}origin: https://{}\r\n", cookie(&first), console.address());
    let second = log_in(console, &behind_proxy, "admin", "adminadmin").await;
    assert!(second.cookie.as_ref().unwrap().ends_with("; Secure"));
    assert_eq!(send(console, &cookie(&first), "/api/overview", "").await.status, 401);
    assert_eq!(send(console, &cookie(&second), "/api/topic/create", r#"{"name":"new"}"#).await.status, 403);

    assert!(send(console, &cookie(&second), "/api/logout", "{}").await.cookie.unwrap().contains("Max-Age=0"));
    let ended = send(console, &cookie(&second), "/api/overview", "").await;
    assert!(ended.status == 401 && ended.head.contains("www-authenticate: basic"), "{ended:?}");
    scene.stop().await;
}

#[tokio::test]
async fn another_site_can_neither_log_in_nor_use_a_session() {
    let scene = Secured::new(&[]).await;
    let session = cookie(&log_in(&scene.console, "", "admin", "adminadmin").await);
    let foreign = "origin: http://other.example\r\n";
    assert_eq!(log_in(&scene.console, foreign, "admin", "adminadmin").await.status, 403);
    for path in ["/api/topic/delete", "/api/logout"] {
        let body = r#"{"name":"hidden-topic"}"#;
        assert_eq!(post(&scene.console, path, &session, body).await.status, 403);
        assert_eq!(send(&scene.console, &format!("{session}{foreign}"), path, body).await.status, 403);
    }
    assert!(send(&scene.console, &session, "/api/topics", "").await.body.contains("hidden-topic"));
    scene.stop().await;
}

#[tokio::test]
async fn a_scram_user_logs_in_until_it_is_deleted() {
    let scene = Secured::new(&[]).await;
    let (admin, mechanism) = (scene.admin.admin(), ScramMechanism::Sha256);
    admin.set_scram_credential("bob", mechanism, "pässword:1", 4096).await.unwrap();
    let session = cookie(&log_in(&scene.console, "", "bob", "pässword:1").await);
    assert_eq!(send(&scene.console, &basic("bob", "pässword:1"), "/api/topics", "").await.status, 200);
    admin.delete_scram_credential("bob", mechanism).await.unwrap();
    assert_eq!(send(&scene.console, &session, "/api/overview", "").await.status, 401);
    assert_eq!(send(&scene.console, &basic("bob", "pässword:1"), "/api/overview", "").await.status, 401);
    assert_eq!(log_in(&scene.console, "", "bob", "pässword:1").await.status, 401);
    scene.stop().await;
}

#[tokio::test]
async fn failures_look_alike_and_are_limited_while_sessions_continue() {
    let scene = Secured::new(&[]).await;
    let console = &scene.console;
    let session = cookie(&log_in(console, "", "alice", "alicealice").await);
    let long = "x".repeat(2_000);
    let failures = tokio::join!(
        log_in(console, "", "alice", "wrong"),
        log_in(console, "", "unknown", "wrong"),
        log_in(console, "", "pillion-internal", "wrong"),
        log_in(console, "", "admin\0alice", "alicealice"),
        log_in(console, "", "alice", ""),
        log_in(console, "", "alice", &long),
    );
    for answer in <[Answer; 6]>::from(failures) {
        assert_eq!((answer.status, answer.json()), (401, json!({ "error": "the user name or the password is wrong" })));
    }
    let malformed = send(console, "", "/api/login", r#"{"username":"a","password":314159}"#).await;
    assert!(malformed.status == 400 && !malformed.body.contains("314159"));

    let mut failed = 0;
    while send(console, &basic("alice", "wrong"), "/api/overview", "").await.status != 429 {
        failed += 1;
        assert!(failed < 50, "failures are not limited");
    }
    assert_eq!(send(console, &session, "/api/overview", "").await.status, 200);
    scene.stop().await;
}

#[tokio::test]
async fn parallel_logins_are_limited_only_if_they_fail() {
    let scene = Arc::new(Secured::new(&[]).await);
    let statuses = async |password: &'static str| {
        let attempt = |scene: Arc<Secured>| async move { log_in(&scene.console, "", "alice", password).await.status };
        JoinSet::from_iter((0..16).map(|_| attempt(Arc::clone(&scene)))).join_all().await
    };
    assert_eq!(statuses("alicealice").await, [200; 16]);
    let failed = statuses("wrong").await;
    assert!(failed.contains(&401) && failed.contains(&429), "{failed:?}");
    Arc::into_inner(scene).unwrap().stop().await;
}

#[tokio::test]
async fn an_idle_session_ends_when_its_password_is_changed_and_changed_back() {
    let scene = Secured::new(&[]).await;
    let admin = scene.admin.admin();
    let set = async |user, password| admin.set_scram_credential(user, ScramMechanism::Sha256, password, 4096).await;
    set("bob", "first").await.unwrap();
    let session = cookie(&log_in(&scene.console, "", "bob", "first").await);
    set("carol", "another user's").await.unwrap();
    assert_eq!(send(&scene.console, &session, "/api/overview", "").await.status, 200);
    set("bob", "second").await.unwrap();
    set("bob", "first").await.unwrap();
    assert_eq!(send(&scene.console, &session, "/api/overview", "").await.status, 401);
    scene.stop().await;
}
