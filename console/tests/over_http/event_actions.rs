//! `ui.allow.event.actions` allows five changes, and only on this machine or with a login.

use pillion_console::Console;

use crate::permissions::REQUESTS;
use crate::scene::{console, post, request};
use crate::secured::{Secured, basic, send};

const ON: (&str, &str) = ("ui.allow.event.actions", "true");
const ACTIONS: [&str; 5] = [
    "/api/dead-letters/dismiss",
    "/api/dead-letters/replay",
    "/api/subscription/retry",
    "/api/subscription/discard",
    "/api/subscription/redeliver",
];

/// Checks the changes that get past the guard when the console's page sends them, and that the page offers them.
async fn assert_allowed(console: &Console, headers: &str, expected: &[&str]) {
    let headers = format!("origin: http://{}\r\n{headers}", console.address());
    let mut allowed = Vec::new();
    for &(path, body, ..) in REQUESTS {
        // A handler refuses the empty object with 422, so nothing is changed.
        if !body.is_empty() && ![401, 403].contains(&send(console, &headers, path, "{}").await.status) {
            allowed.push(path);
        }
    }
    assert_eq!(allowed, expected, "{headers}");
    let overview = send(console, &headers, "/api/overview", "").await.json();
    assert_eq!(overview["allowEventActions"] == true, !expected.is_empty(), "{headers}");
}

#[tokio::test]
async fn a_loopback_console_allows_the_four_actions_and_no_other_change() {
    assert_allowed(&console(&[(ON.0, "false")]).await, "", &[]).await;
    assert_allowed(&console(&[]).await, "", &ACTIONS).await;
}

#[tokio::test]
async fn a_console_that_a_proxy_serves_stays_read_only() {
    assert_allowed(&console(&[ON, ("ui.allowed.hosts", "pillion.example")]).await, "", &[]).await;
    let console = console(&[ON]).await;
    for header in ["Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-IP"] {
        assert_allowed(&console, &format!("{header}: proxy\r\n"), &[]).await;
    }
    let of_nginx = "POST /api/subscription/retry HTTP/1.0\r\nhost: 127.0.0.1\r\nx-pillion-console: 1\r\n";
    assert_eq!(request(&console, of_nginx, "").await.status, 403);
}

#[tokio::test]
async fn another_web_page_cannot_use_the_actions() {
    let console = console(&[ON]).await;
    for path in ACTIONS {
        for headers in ["", "x-pillion-console: 1\r\norigin: http://other.example\r\n"] {
            assert_eq!(post(&console, path, headers, "{}").await.status, 403, "{path} {headers}");
        }
    }
}

#[tokio::test]
async fn with_a_login_the_permissions_decide_also_through_a_proxy() {
    let scene = Secured::new(&[ON, ("ui.allow.writes", "false"), ("ui.allowed.hosts", "pillion.example")]).await;
    assert_allowed(&scene.console, "", &[]).await;
    assert_allowed(&scene.console, &basic("monitor", "monitormonitor"), &[]).await;
    assert_allowed(&scene.console, &(basic("admin", "adminadmin") + "via: proxy\r\n"), &ACTIONS).await;
    scene.stop().await;
}
