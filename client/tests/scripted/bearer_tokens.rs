//! OAUTHBEARER against a scripted broker, with tokens from a scripted endpoint and from commands.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use pillion_client::{Client, ClientConfig, ErrorCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use crate::authenticating::{config, refusal};
use crate::encrypting::Authority;
use crate::guarded_broker::{GuardedBroker, PASSWORD, Rules};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const COMMAND: &str = "sasl.oauthbearer.token.command";

/// A token endpoint. `{n}` in its response stands for the number of the request.
struct Endpoint {
    url: String,
    requests: watch::Receiver<Vec<String>>,
    _task: JoinSet<()>,
}

impl Endpoint {
    async fn start(tls: Arc<ServerConfig>, status: u16, body: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/token", listener.local_addr().unwrap());
        let ((seen, requests), mut task) = (watch::channel(Vec::new()), JoinSet::new());
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = TlsAcceptor::from(tls.clone()).accept(stream).await else { continue };
                let mut request = Vec::new();
                while !request.ends_with(b"scope=a+b") && stream.read_buf(&mut request).await.unwrap() > 0 {}
                seen.send_modify(|seen| seen.push(String::from_utf8(request).unwrap()));
                let body = body.replace("{n}", &seen.borrow().len().to_string());
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                // The client stops reading a response that is too large.
                let _ = stream.write_all(response.as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        });
        Self { url, requests, _task: task }
    }
}

async fn broker(lifetime_ms: i64) -> GuardedBroker {
    GuardedBroker::start(Rules { mechanisms: vec!["OAUTHBEARER"], lifetime_ms, ..Rules::default() }).await
}

fn oauth(broker: &GuardedBroker, settings: &[(&str, &str)]) -> ClientConfig {
    let common = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.client.id", "app"),
        ("sasl.oauthbearer.client.secret", PASSWORD),
        ("sasl.oauthbearer.scope", "a b"),
    ];
    config(broker, &[&common, settings].concat())
}

/// An endpoint, and the file with its CA certificate.
async fn endpoint(status: u16, body: String) -> (Endpoint, tempfile::NamedTempFile) {
    let (authority, file) = (Authority::new(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, authority.pem()).unwrap();
    (Endpoint::start(authority.server("127.0.0.1", false).unwrap(), status, body).await, file)
}

fn with_endpoint(broker: &GuardedBroker, endpoint: &Endpoint, ca: &tempfile::NamedTempFile) -> ClientConfig {
    let extensions = ("sasl.oauthbearer.extensions", "logicalCluster=lkc-1,identityPoolId=pool-2");
    oauth(broker, &[(URL, &endpoint.url), ("https.ca.location", ca.path().to_str().unwrap()), extensions])
}

#[tokio::test]
async fn connections_share_one_token_from_the_endpoint() {
    let (endpoint, ca) = endpoint(200, format!(r#"{{"access_token":"{PASSWORD}{{n}}","expires_in":3600}}"#)).await;
    let broker = broker(0).await;
    let client = Client::connect(with_endpoint(&broker, &endpoint, &ca)).await.unwrap();
    client.admin().list_topics().await.unwrap();
    let expected =
        format!("n,,\u{1}auth=Bearer {PASSWORD}1\u{1}identityPoolId=pool-2\u{1}logicalCluster=lkc-1\u{1}\u{1}");
    let messages = broker.seen(|seen| seen.bearer_messages.clone());
    assert!(messages.len() >= 2 && messages.iter().all(|message| *message == expected), "{messages:?}");
    let [request] = &endpoint.requests.borrow().clone()[..] else { panic!("expected one request") };
    assert!(request.contains(&format!("Basic {}\r\n", BASE64.encode(format!("app:{PASSWORD}")))), "{request}");
    assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=a+b"), "{request}");
    assert!(!format!("{client:?}").contains(PASSWORD));
}

#[tokio::test]
async fn a_session_is_renewed_with_a_new_token() {
    let (mut endpoint, ca) = endpoint(200, format!(r#"{{"access_token":"{PASSWORD}{{n}}","expires_in":1}}"#)).await;
    let broker = broker(300).await;
    let client = Client::connect(with_endpoint(&broker, &endpoint, &ca)).await.unwrap();
    client.admin().list_topics().await.unwrap();
    let third = endpoint.requests.wait_for(|requests| requests.len() >= 3);
    drop(tokio::time::timeout(Duration::from_secs(60), third).await.unwrap());
    client.admin().list_topics().await.unwrap();
    assert!(broker.seen(|seen| seen.bearer_messages.iter().any(|message| message.contains(&format!("{PASSWORD}2")))));
    assert_eq!(broker.seen(|seen| seen.strays), 0);
}

#[tokio::test]
async fn a_failing_endpoint_is_reported_without_its_response() {
    let broker = broker(0).await;
    for (status, body, expected, is_permanent) in [
        (401, format!(r#"{{"error":"invalid_client","error_description":"{PASSWORD}"}}"#), "(invalid_client)", true),
        (503, format!(r#"{{"error":"{PASSWORD}"}}"#), "503", false),
        (200, format!(r#"{{"id_token":"{PASSWORD}"}}"#), "access_token", false),
        (200, "x".repeat(100_000), "larger than", false),
    ] {
        let (endpoint, ca) = endpoint(status, body).await;
        let (text, error) = refusal(with_endpoint(&broker, &endpoint, &ca)).await;
        assert!(text.contains(URL) && text.contains(expected), "{text}");
        assert_eq!(error.needs_other_settings(), is_permanent, "{text}");
    }
    let ((endpoint, _), (_, other_ca)) = (endpoint(200, String::new()).await, endpoint(200, String::new()).await);
    let (text, _) = refusal(with_endpoint(&broker, &endpoint, &other_ca)).await;
    assert!(text.contains("https.ca.location") && endpoint.requests.borrow().is_empty(), "{text}");
}

#[tokio::test]
async fn a_command_supplies_the_token_within_limits() {
    let broker = broker(0).await;
    Client::connect(oauth(&broker, &[(COMMAND, &format!("sh -c 'echo {PASSWORD}'"))])).await.unwrap();
    for (command, expected) in [
        (format!("sh -c 'echo {PASSWORD}; echo {PASSWORD} >&2; exit 3'"), "exit status: 3"),
        (format!("echo token: {PASSWORD}"), "expected one token"),
        (format!("yes {PASSWORD}"), "larger than 64 KiB"),
        (format!("KEY={PASSWORD} signer"), "cannot start"),
    ] {
        let (text, _) = refusal(oauth(&broker, &[(COMMAND, &command)])).await;
        assert!(text.contains(COMMAND) && text.contains(expected), "{text}");
    }
    let hanging = oauth(&broker, &[(COMMAND, "tail -f /dev/null")]);
    let error = Client::connect(ClientConfig { request_timeout: Duration::from_millis(100), ..hanging }).await;
    assert!(format!("{:?}", error.unwrap_err()).contains("no token arrived"));
}

#[tokio::test]
async fn a_rejected_token_is_reported_with_the_brokers_status() {
    let (text, error) = refusal(oauth(&broker(0).await, &[(COMMAND, "echo forged")])).await;
    assert!(
        text.contains("token was rejected") && text.contains("invalid_token") && !text.contains("forged"),
        "{text}"
    );
    assert_eq!(error.error_code(), Some(ErrorCode::SaslAuthenticationFailed));
}
