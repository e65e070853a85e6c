//! Sagas, asked of a service that behaves and of services that do not.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::scene::{Answer, console, get};

const HOSTILE: &str = "<img src=x onerror=alert(1)>";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// An order service that answers each request target with what `answer` makes of it; `None`: with silence.
struct FakeService {
    url: String,
    task: JoinHandle<()>,
}

impl FakeService {
    async fn new(answer: impl Fn(&str) -> Option<String> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let mut silent = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let wanted = target(&mut stream).await;
                match answer(&wanted) {
                    // Whoever has enough hangs up in the middle.
                    Some(said) => drop(stream.write_all(said.as_bytes()).await),
                    None => silent.push(stream),
                }
            }
        });
        Self { url, task }
    }
}

impl Drop for FakeService {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// What is asked for: the second word of the request's head, which is read to its end.
async fn target(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.starts_with("GET ") && head.to_lowercase().contains("\r\nhost: 127.0.0.1:"), "{head}");
    head.split(' ').nth(1).unwrap().to_owned()
}

fn http(status: &str, body: &str) -> Option<String> {
    Some(format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
}

fn listed(id: &str, state: &str) -> Value {
    json!({
        "orderId": id, "style": "orchestrated", "state": state, "version": 3, "isParked": id == "a-2", "attempts": 8,
        "reason": HOSTILE, "traceId": TRACE, "password": "hunter2",
    })
}

/// As the example's order service answers.
fn good(target: &str) -> Option<String> {
    let sagas = |sagas: Value| http("200 OK", &json!({ "sagas": sagas }).to_string());
    match target {
        "/shop/sagas?state=started" => sagas(json!([listed("a-2", "STARTED"), listed("a-3", "STARTED")])),
        "/shop/sagas?state=compensating" => {
            sagas(json!([listed("a-1", "COMPENSATING"), listed("a-3", "COMPENSATING")]))
        }
        "/shop/sagas?state=stuck" => sagas(json!([listed("a-2", "STARTED")])),
        "/shop/orders/a-2" => http(
            "200 OK",
            &json!({
                "orderId": "a-2", "customer": "Ada", "state": "PENDING", "traceId": TRACE, "password": "hunter2",
                "saga": { "style": "orchestrated", "state": "STARTED", "version": 3, "isParked": true, "attempts": 8 },
                "steps": [{ "version": 1, "saga": "STARTED", "step": "payment", "state": "ASKED", "detail": HOSTILE,
                            "at": "2026-11-30T20:00:00.000Z" }],
            })
            .to_string(),
        ),
        "/shop/orders/not-a-uuid" => http("400 Bad Request", "UUID parsing failed"),
        _ => http("404 Not Found", r#"{"error":"there is no such thing"}"#),
    }
}

/// What a console answers whose service is the one at `url`.
async fn ask(url: &str, path: &str) -> Answer {
    let console = console(&[("ui.sagas.url", url)]).await;
    let answer = get(&console, path).await;
    console.stop().await;
    answer
}

fn ids(answer: &Answer) -> Vec<String> {
    let document = answer.json();
    let sagas = document["sagas"].as_array().unwrap_or_else(|| panic!("no list: {answer:?}"));
    sagas.iter().map(|saga| saga["orderId"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn sagas_are_listed_by_state_each_once_and_only_with_known_members() {
    let service = FakeService::new(good).await;
    let url = format!("{}/shop/", service.url);
    let running = ask(&url, "/api/sagas").await;
    assert_eq!(ids(&running), ["a-1", "a-2", "a-3"], "both states, in order");
    let stuck = ask(&url, "/api/sagas?state=stuck").await;
    assert_eq!(ids(&stuck), ["a-2"]);
    let saga = &stuck.json()["sagas"][0];
    assert_eq!((&saga["isParked"], &saga["traceId"], &saga["reason"]), (&json!(true), &json!(TRACE), &json!(HOSTILE)));
    assert!(!stuck.body.contains("hunter2"), "{}", stuck.body);
    assert_eq!(ask(&url, "/api/sagas?state=sideways").await.status, 400);
}

#[tokio::test]
async fn a_saga_is_told_step_by_step_and_an_unknown_one_is_missing() {
    let service = FakeService::new(good).await;
    let url = format!("{}/shop", service.url);
    let answer = ask(&url, "/api/saga?id=a-2").await;
    let saga = answer.json();
    assert_eq!((&saga["customer"], &saga["saga"]["attempts"]), (&json!("Ada"), &json!(8)));
    let step = json!({ "version": 1, "saga": "STARTED", "step": "payment", "state": "ASKED", "detail": HOSTILE,
                       "at": "2026-11-30T20:00:00.000Z" });
    assert_eq!(saga["steps"], json!([step]));
    assert!(!answer.body.contains("hunter2"), "{}", answer.body);
    for id in ["a-9", "not-a-uuid", "a-2/../../admin", "a-2%3Fx=1", "a-2%0D%0AHost:%20evil", ""] {
        let answer = ask(&url, &format!("/api/saga?id={id}")).await;
        assert_eq!(answer.status, 404, "{id}: {answer:?}");
    }
}

#[tokio::test]
async fn without_a_service_nobody_is_asked() {
    let console = console(&[]).await;
    assert_eq!(get(&console, "/api/sagas").await.json(), json!({ "url": null, "sagas": [] }));
    let one = get(&console, "/api/saga?id=a-2").await;
    assert_eq!(one.status, 404);
    assert!(one.body.contains("ui.sagas.url"), "{}", one.body);
    console.stop().await;
}

#[tokio::test]
async fn an_answer_that_is_no_list_of_sagas_is_refused_with_the_reason() {
    let wrong = json!({ "sagas": "x".repeat(500_000) }).to_string();
    let redirect = "HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:1/\r\ncontent-length: 0\r\n\r\n";
    let cases = [
        (http("200 OK", "<html><body>It works!</body></html>"), "is not saga data"),
        (http("200 OK", &wrong), "is not saga data"),
        (http("200 OK", &"[".repeat(500_000)), "is not saga data"),
        (Some(redirect.to_owned()), "returned 302 Found"),
        (http("500 Internal Server Error", "{}"), "returned 500"),
        (Some("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{".to_owned()), "is incomplete"),
        (Some("SSH-2.0-OpenSSH_9.2\r\n\r\n".to_owned()), "cannot reach"),
    ];
    for (said, reason) in cases {
        let service = FakeService::new(move |_| said.clone()).await;
        let answer = ask(&service.url, "/api/sagas").await;
        let told = answer.json()["error"].as_str().unwrap().to_owned();
        assert_eq!((answer.status, told.contains(reason)), (502, true), "{reason}: {told}");
        assert!(told.len() < 1_000, "what was answered is not handed on whole: {} bytes", told.len());
    }
}

#[tokio::test]
async fn a_huge_answer_is_given_up_before_its_end() {
    // It would go on for a terabyte.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let endless = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        target(&mut stream).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000000\r\n\r\n{\"sagas\":[\"").await.unwrap();
        let block = [b'x'; 65_536];
        let mut sent = 0_usize;
        while stream.write_all(&block).await.is_ok() {
            sent += block.len();
        }
        sent
    });
    let answer = ask(&url, "/api/sagas").await;
    assert_eq!((answer.status, answer.body.contains("larger than 1048576 bytes")), (502, true), "{answer:?}");
    // The rest of what was sent lies in the sockets' buffers.
    let sent = endless.await.unwrap();
    assert!(sent < 64 << 20, "{sent} bytes were taken");
}

#[tokio::test]
async fn a_service_that_hangs_or_is_away_is_said_so() {
    let service = FakeService::new(|_| None).await;
    let answer = ask(&service.url, "/api/sagas").await;
    assert_eq!((answer.status, answer.body.contains("did not respond within 5 s")), (504, true), "{answer:?}");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let away = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    let answer = ask(&away, "/api/saga?id=a-2").await;
    assert_eq!((answer.status, answer.body.contains("the service is running")), (502, true), "{answer:?}");
}

#[tokio::test]
async fn the_navigation_lists_a_saga_service_that_is_added_after_the_start() {
    let console = console(&[]).await;
    assert_eq!(get(&console, "/api/overview").await.json()["hasSagas"], false);
    console.watched().show_sagas("http://127.0.0.1:1".to_owned());
    assert_eq!(get(&console, "/api/overview").await.json()["hasSagas"], true);
    console.stop().await;
}
