//! Framing, authentication and TLS.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::*;
use crate::replication::client::CallError;
use crate::replication::connection::Connection;
use crate::replication::messages::REQUEST_BYTES_MAX;

async fn call(endpoint: Endpoint, kind: RequestKind) -> Result<Bytes, CallError> {
    PeerClient::new(endpoint).call(kind, b"hello", LONG).await
}

async fn refusal(endpoint: Endpoint) -> PeerError {
    let error = call(endpoint, RequestKind::Status).await.unwrap_err();
    assert!(!error.was_sent && error.cause.is_misconfiguration(), "{error}");
    error.cause
}

/// A server with a new key, and a client.
fn tls() -> (Option<Arc<ServerConfig>>, Option<Arc<rustls::ClientConfig>>) {
    (pillion_tls::server_with_new_key().ok(), pillion_tls::unverifying_client().ok())
}

#[tokio::test]
async fn frames_of_any_size_arrive_whole_through_a_narrow_stream() {
    let (near, far) = tokio::io::duplex(1_000);
    let (mut writer, mut reader) = (Connection::new(Box::new(near)).writer, Connection::new(Box::new(far)).reader);
    let frames = [0, 1, 8_188, 8_189, 5_000_000, 3, 70_000].map(|size| Vec::from_iter((0..size).map(|at| at as u8)));
    let write = async {
        for frame in &frames {
            let (front, rest) = frame.split_at(frame.len() / 3);
            writer.write(&[front, &[], rest]).await.unwrap();
        }
        writer.write(&[&[0; 11]]).await.unwrap();
    };
    let read = async {
        for frame in &frames {
            assert!(reader.read(5_000_000, LONG).await.unwrap() == *frame, "{} bytes", frame.len());
        }
        assert!(matches!(reader.read(10, LONG).await, Err(PeerError::TooLarge(11))));
    };
    tokio::join!(write, read);
}

#[tokio::test]
async fn members_send_any_request_and_operators_only_commands() {
    let (member, _server) = Service::default().start().await;
    let operator = Endpoint { credentials: Credentials::new(CLUSTER, SECRET, None), ..member.clone() };
    assert_eq!(call(member.clone(), RequestKind::Status).await.unwrap(), "Some(2) Status hello");
    assert_eq!(call(member, RequestKind::Forward).await.unwrap(), "Some(2) Forward hello");
    assert_eq!(call(operator.clone(), RequestKind::Command).await.unwrap(), "None Command hello");
    for kind in [RequestKind::Status, RequestKind::Forward] {
        assert!(matches!(call(operator.clone(), kind).await.unwrap_err().cause, PeerError::Closed));
    }
}

#[tokio::test]
async fn a_wrong_secret_cluster_or_node_is_named() {
    let (good, _server) = Service::default().start().await;
    let with =
        |cluster, secret| Endpoint { credentials: Credentials::new(cluster, secret, Some(peer(2))), ..good.clone() };
    assert!(matches!(refusal(with(CLUSTER, b"guess")).await, PeerError::WrongSecret));
    assert!(matches!(refusal(with("other", SECRET)).await, PeerError::OtherCluster(id) if id == CLUSTER));
    let elsewhere = Endpoint { node_id: 3, ..good };
    assert!(matches!(refusal(elsewhere).await, PeerError::OtherNode { expected: 3, found: SERVER }));
}

#[tokio::test]
async fn a_recorded_or_altered_handshake_is_refused() {
    let (direct, _server) = Service::default().start().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxied = Endpoint { address: proxy.local_addr().unwrap().to_string(), ..direct.clone() };
    // Passes one connection on, with the caller's directory id replaced, and returns what the caller sent.
    let relay = async |directory_id: Uuid| {
        let (mut from_caller, mut to_caller) = proxy.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(&direct.address).await.unwrap().into_split();
        let (mut recorded, mut buffer) = (Vec::new(), [0; 1_024]);
        let forward = async {
            while let Ok(read @ 1..) = from_caller.read(&mut buffer).await {
                if let Some(at) = buffer[..read].windows(16).position(|id| id == peer(2).directory_id.as_bytes()) {
                    buffer[at..at + 16].copy_from_slice(directory_id.as_bytes());
                }
                recorded.extend_from_slice(&buffer[..read]);
                to_server.write_all(&buffer[..read]).await.unwrap();
            }
            drop(to_server);
        };
        let _ = tokio::join!(forward, tokio::io::copy(&mut from_server, &mut to_caller));
        recorded
    };
    let (refused, _) = tokio::join!(refusal(proxied.clone()), relay(peer(3).directory_id));
    assert!(matches!(refused, PeerError::WrongSecret));
    let (response, recorded) = tokio::join!(call(proxied, RequestKind::Status), relay(peer(2).directory_id));
    assert_eq!(response.unwrap(), "Some(2) Status hello");
    assert!(!received_until_closed(&direct.address, &recorded).await.ends_with(b"hello"));
}

async fn received_until_closed(address: &str, sent: &[u8]) -> Vec<u8> {
    let (mut stream, mut received) = (TcpStream::connect(address).await.unwrap(), Vec::new());
    stream.write_all(sent).await.unwrap();
    // Unread bytes turn the close into a reset.
    let _ = timeout(LONG / 2, stream.read_to_end(&mut received)).await.expect("the server closes the connection");
    received
}

#[tokio::test]
async fn garbage_and_idle_strangers_do_not_lock_members_out() {
    let (endpoint, _server) = Service::default().start().await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PILLION\0\xff\xff", b"PILLION\0\0\x02\0\x01"] {
        assert!(received_until_closed(&endpoint.address, garbage).await.len() < 100);
    }
    let mut strangers = Vec::new();
    for _ in 0..100 {
        strangers.push(TcpStream::connect(&endpoint.address).await.unwrap());
    }
    assert_eq!(call(endpoint, RequestKind::Status).await.unwrap(), "Some(2) Status hello");
}

#[tokio::test]
async fn a_failed_call_tells_whether_it_was_sent() {
    let (endpoint, server) = Service::default().start().await;
    let client = PeerClient::new(endpoint);
    let error = client.call(RequestKind::Forward, &vec![0; REQUEST_BYTES_MAX], LONG).await.unwrap_err();
    assert!(matches!(error, CallError { cause: PeerError::TooLarge(_), was_sent: false }));
    // The first call takes this connection, and does not hold up the second.
    client.call(RequestKind::Status, b"", LONG).await.unwrap();
    let (waiting, ()) = tokio::join!(biased; client.call(RequestKind::Forward, b"wait", LONG), async {
        client.call(RequestKind::Status, b"", LONG).await.unwrap();
        drop(server);
    });
    assert!(matches!(waiting, Err(CallError { cause: PeerError::Closed, was_sent: true })));
}

#[tokio::test]
async fn tls_must_be_used_by_both_sides_and_the_secret_authenticates_them() {
    let (server, client) = tls();
    let (plain, _server) = Service { tls: server, leader: None }.start().await;
    let secured = Endpoint { tls: client.clone(), ..plain.clone() };
    let large = vec![7; 1 << 20];
    let response = PeerClient::new(secured.clone()).call(RequestKind::Forward, &large, LONG).await.unwrap();
    assert!(response.ends_with(&large));
    assert!(matches!(refusal(plain.clone()).await, PeerError::TlsMismatch));
    let credentials = Credentials::new(CLUSTER, b"guess", Some(peer(2)));
    assert!(matches!(refusal(Endpoint { credentials, ..secured }).await, PeerError::WrongSecret));

    let (unsecured, _server) = Service::default().start().await;
    assert!(matches!(refusal(Endpoint { tls: client, ..unsecured }).await, PeerError::TlsMismatch));
}

#[tokio::test]
async fn a_proxy_with_a_certificate_of_its_own_cannot_relay_the_handshake() {
    let (server, client) = tls();
    let (direct, _server) = Service { tls: server, leader: None }.start().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxied = Endpoint { address: proxy.local_addr().unwrap().to_string(), tls: client.clone(), ..direct.clone() };
    let relay = async {
        let mut caller = proxy.accept().await.unwrap().0;
        let mut listener = TcpStream::connect(&direct.address).await.unwrap();
        pass_greeting(&mut caller, &mut listener).await;
        pass_greeting(&mut listener, &mut caller).await;
        let accepting = tokio_rustls::TlsAcceptor::from(tls().0.unwrap()).accept(caller);
        let connecting =
            tokio_rustls::TlsConnector::from(client.unwrap()).connect("peer".try_into().unwrap(), listener);
        let (mut caller, mut listener) = tokio::try_join!(accepting, connecting).unwrap();
        let _ = tokio::io::copy_bidirectional(&mut caller, &mut listener).await;
    };
    assert!(matches!(tokio::join!(refusal(proxied), relay).0, PeerError::WrongSecret));
}

/// A greeting is written at once, and is the only thing that its sender writes before the answer.
async fn pass_greeting(from: &mut TcpStream, to: &mut TcpStream) {
    let mut greeting = [0; 1_024];
    let length = from.read(&mut greeting).await.unwrap();
    to.write_all(&greeting[..length]).await.unwrap();
}
