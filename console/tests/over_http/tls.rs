//! HTTPS, and the rotation of its certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use pillion_client::SecurityConfig;
use pillion_console::{Console, ConsoleConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::secured::{Secured, basic, send, send_as};

/// Writes a new self-signed certificate with its key, and returns the certificate.
fn issue(path: &Path) -> String {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(path, made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();
    made.cert.pem()
}

/// Sends a request over TLS, trusting only `certificate`.
async fn https(console: &Console, certificate: &str, head: &str, body: &str) -> io::Result<String> {
    let mut trust = SecurityConfig::default();
    trust.set("ssl.ca.pem", certificate).unwrap();
    let connector = TlsConnector::from(Arc::new(trust.tls_client_config().unwrap()));
    let mut stream =
        connector.connect("localhost".try_into().unwrap(), TcpStream::connect(console.address()).await?).await?;
    let request = format!("{head}host: localhost\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test]
async fn only_health_checks_work_without_tls_and_a_new_certificate_is_picked_up() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("console.pem");
    let first = issue(&path);
    let scene = Secured::new(&[("ui.ssl.certificate.location", path.to_str().unwrap())]).await;
    let console = &scene.console;
    assert_eq!(send(console, "", "/healthz", "").await.status, 200);
    assert_eq!(send_as(console, "admin", "/api/topics", "").await.status, 426);
    assert_eq!(send(console, "", "/", "").await.status, 426);
    let (head, body) =
        ("POST /api/login HTTP/1.1\r\nx-pillion-console: 1\r\n", r#"{"username":"alice","password":"alicealice"}"#);
    assert!(https(console, &first, head, body).await.unwrap().contains("SameSite=Strict; Secure"));

    let scrape = format!("GET /metrics HTTP/1.1\r\n{}", basic("monitor", "monitormonitor"));
    std::fs::write(&path, "half a file").unwrap();
    console.reload_certificate().await;
    let metrics = https(console, &first, &scrape, "").await.unwrap();
    assert!(metrics.contains("pillion_certificate_expiry_timestamp_seconds{listener=\"console\"}"), "{metrics}");
    let second = issue(&path);
    console.reload_certificate().await;
    assert!(https(console, &first, &scrape, "").await.is_err());
    assert!(https(console, &second, &scrape, "").await.unwrap().starts_with("HTTP/1.1 200"));
    scene.stop().await;
}

#[test]
fn a_key_without_a_certificate_is_refused_and_its_password_is_not_shown() {
    let mut config = ConsoleConfig::default();
    config.set("ui.ssl.key.password", "hunter2").unwrap();
    assert!(config.check_certificate().unwrap_err().to_string().contains("ui.ssl.certificate.location"));
    assert!(!format!("{config:?}").contains("hunter2"));
}
