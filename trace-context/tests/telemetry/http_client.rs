//! The shared HTTP client's limits, and where it refuses to go.

use std::io::{self, ErrorKind};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use pillion_trace_context::http_client;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

/// Sends one request, with a body limit of 4 bytes, to a server that returns `response` once.
async fn get(response: &'static str) -> io::Result<Response<Bytes>> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/?token=hunter2", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        lines.get_mut().write_all(response.as_bytes()).await.unwrap();
    });
    http_client::request(None, Duration::from_secs(30), 4, |client| client.get(&url)).await
}

#[tokio::test]
async fn a_body_is_read_up_to_the_limit() {
    assert_eq!(get("HTTP/1.1 200 OK\r\n\r\n1234").await.unwrap().body(), "1234");
    assert_eq!(get("HTTP/1.1 200 OK\r\n\r\n12345").await.unwrap_err().kind(), ErrorKind::FileTooLarge);
    let incomplete = get("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n12").await;
    assert_eq!(incomplete.unwrap_err().kind(), ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let response = get("HTTP/1.1 307 Moved\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n").await;
    assert_eq!(response.unwrap().status(), 307);
}

#[tokio::test]
async fn an_error_has_the_sockets_kind_and_no_url() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let url = format!("http://{closed}/?token=hunter2");
    let error = http_client::request(None, Duration::from_secs(30), 4, |client| client.get(&url)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    assert!(!error.to_string().contains("hunter2"), "{error}");
}

/// Runs another test of this file in a process whose proxy is a closed port.
#[test]
fn proxy_variables_are_ignored() {
    let proxy = format!("http://{}", std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "http_client::redirects_are_not_followed"])
        .env_remove("NO_PROXY")
        .env_remove("no_proxy")
        .envs(["HTTP_PROXY", "http_proxy", "ALL_PROXY"].map(|name| (name, &proxy)))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}
