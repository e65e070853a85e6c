//! The order and the limits of a SASL login, re-authentication, and the internal listener. The mechanism is PLAIN.

use pillion_wire::ErrorCode;
use pillion_wire::messages::{ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::{FAILED, PLAIN, broker_with, failures, handshake, is_served, plain, token};
use crate::support::{Client, TestBroker, batch, eventually, frame, metadata, produce_request};

const ILLEGAL_STATE: i16 = ErrorCode::IllegalSaslState as i16;

#[test]
fn a_wrong_password_and_an_unknown_user_get_the_same_response() {
    let broker = broker_with(&PLAIN, &[]);
    let mut client = broker.client();
    assert_eq!(client.call(&ApiVersionsRequest::default(), 0).error_code, 0);
    assert_eq!(plain(&mut client, "alice", "wonder land").session_lifetime_ms, 0);
    assert!(is_served(&mut client));
    assert_eq!(handshake(&mut client, "PLAIN"), ILLEGAL_STATE, "the session does not expire");
    let tokens = ["\0alice\0builder", "\0nobody\0builder", "alice\0bob\0builder", "\0bob\0", "", "\0bob\0builder\0"];
    let responses = tokens.map(|text| {
        let mut client = broker.client();
        assert_eq!(handshake(&mut client, "PLAIN"), 0);
        let response = token(&mut client, text);
        client.expect_closed();
        response
    });
    assert!(responses.iter().all(|response| response.error_code == FAILED && *response == responses[0]));
    let counted = broker.observer().authentication().unwrap();
    assert_eq!((counted.successes, counted.failures), (1, 6));
}

#[test]
fn a_failure_is_counted_before_the_delay_and_reported_after_it() {
    let broker = broker_with(&PLAIN, &[("connection.failed.authentication.delay.ms", "600000")]);
    let mut client = broker.client();
    assert_eq!(handshake(&mut client, "PLAIN"), 0);
    client.send(&SaslAuthenticateRequest { auth_bytes: "\0bob\0guess".into() }, 2);
    eventually("counting the failure", || failures(&broker) == 1);
    assert_eq!(plain(&mut broker.client(), "bob", "builder").error_code, 0);
    client.stream().set_nonblocking(true).unwrap();
    assert_eq!(client.receive_frame().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    broker.stop();
}

#[test]
fn no_other_request_is_handled_before_the_login_is_complete() {
    let broker = broker_with(&PLAIN, &[]);
    let requests = [frame(&produce_request("t", 0, batch(&["a"])), 12, 1), frame(&MetadataRequest::default(), 12, 1)];
    for (request, after_handshake) in requests.iter().flat_map(|request| [(request, false), (request, true)]) {
        let mut client = broker.client();
        assert!(!after_handshake || handshake(&mut client, "PLAIN") == 0);
        client.send_bytes(request);
        client.expect_closed();
    }
    let mut client = broker.client();
    client.send(&SaslAuthenticateRequest { auth_bytes: "\0bob\0builder".into() }, 2);
    client.expect_closed();
    let mut client = broker.client();
    assert_eq!([handshake(&mut client, "PLAIN"), handshake(&mut client, "PLAIN")], [0, ILLEGAL_STATE]);
    client.expect_closed();
    let mut client = broker.client();
    let response = client.call(&SaslHandshakeRequest { mechanism: "GSSAPI".to_owned() }, 1);
    assert_eq!((response.error_code, response.mechanisms), (33, vec!["PLAIN".to_owned()]));
    client.expect_closed();
}

#[test]
fn bare_tokens_follow_a_handshake_of_version_0_and_requests_may_follow_them_at_once() {
    let broker = broker_with(&PLAIN, &[]);
    for (password, is_right) in [("builder", true), ("guess!!", false)] {
        let mut client = broker.client();
        assert_eq!(client.call(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, 0).error_code, 0);
        client.send_bytes(
            &[b"\0\0\0\x0c\0bob\0", password.as_bytes(), &frame(&MetadataRequest::default(), 12, 9)].concat(),
        );
        if is_right {
            assert!(client.receive_frame().unwrap().is_empty());
            assert!(client.receive_frame().unwrap().starts_with(&[0, 0, 0, 9]));
        } else {
            client.expect_closed();
        }
    }
}

#[test]
fn claimed_lengths_and_counts_take_no_request_memory_before_authentication() {
    let broker = broker_with(&PLAIN, &[]);
    // SaslAuthenticate version 2 without a client id, whose header claims 2^28 tagged fields.
    let tags = [0, 0, 0, 15, 0, 36, 0, 2, 0, 0, 0, 1, 0xff, 0xff, 0x80, 0x80, 0x80, 0x80, 1];
    for (bytes, after_handshake) in
        [(&5_000_u32.to_be_bytes()[..], false), (&70_000_u32.to_be_bytes(), true), (&[0xff; 4], true), (&tags, true)]
    {
        let mut client = broker.client();
        assert!(!after_handshake || handshake(&mut client, "PLAIN") == 0);
        client.send_bytes(bytes);
        client.expect_closed();
    }
    let mut client = broker.client();
    assert_eq!(handshake(&mut client, "PLAIN"), 0);
    let large = frame(&SaslAuthenticateRequest { auth_bytes: vec![b'x'; 60_000].into() }, 2, 2);
    client.send_bytes(&large[..50_000]);
    assert_eq!(plain(&mut broker.client(), "bob", "builder").error_code, 0);
    assert_eq!(broker.request_bytes_in_use(), 0);
    client.send_bytes(&large[50_000..]);
    assert!(client.receive_frame().is_ok(), "a token within the limit is read and answered");
}

#[test]
fn a_silent_connection_is_closed_at_the_deadline() {
    let broker = broker_with(&PLAIN, &[("connection.authentication.timeout.ms", "50")]);
    broker.client().expect_closed();
}

#[test]
fn a_connection_authenticates_again_only_as_the_same_user() {
    let broker = broker_with(&PLAIN, &[("listener.name.plaintext.plain.connections.max.reauth.ms", "600000")]);
    let mut client = broker.client();
    for _ in 0..2 {
        assert_eq!(plain(&mut client, "bob", "builder").session_lifetime_ms, 600_000);
        assert!(is_served(&mut client));
    }
    assert_eq!(plain(&mut client, "alice", "wonder land").error_code, FAILED);
    client.expect_closed();
    let mut client = broker.client();
    assert_eq!(plain(&mut client, "bob", "builder").error_code, 0);
    assert_eq!(handshake(&mut client, "PLAIN"), 0);
    assert!(!is_served(&mut client), "no request is handled in the middle of an exchange");
}

#[test]
fn an_expired_session_is_closed_at_its_next_request_unless_that_begins_a_login() {
    let broker = broker_with(&PLAIN, &[("connections.max.reauth.ms", "100")]);
    let (mut idle, mut busy) = (broker.client(), broker.client());
    assert_eq!([&mut idle, &mut busy].map(|client| plain(client, "bob", "builder").error_code), [0, 0]);
    eventually("the session's end", || !is_served(&mut busy));
    assert_eq!(plain(&mut idle, "bob", "builder").error_code, 0);
}

#[test]
fn the_internal_listener_admits_nobody_without_its_token() {
    assert!(TestBroker::fresh(&[]).internal().is_none());
    let broker = broker_with(&PLAIN, &[("sasl.scram.users", "carol=singer"), ("max.connections", "1")]);
    let access = broker.internal().expect("the listener is secured");
    assert!(access.address().ip().is_loopback() && !format!("{access:?}").contains(access.password()));
    assert_eq!(plain(&mut broker.client(), access.username(), access.password()).error_code, FAILED);
    let mut own = Client::connect(access.address());
    assert_eq!(plain(&mut own, access.username(), access.password()).error_code, 0);
    assert_eq!(metadata(&mut own, &[]).brokers[0].port, i32::from(access.address().port()));
    let through = |password| access.password_for("::1".parse().unwrap(), password);
    for (user, password, code) in [
        ("alice", through("wonder land"), 0),
        ("carol", through("singer"), 0),
        ("carol", through("builder"), FAILED),
        ("nobody", through("singer"), FAILED),
        (access.username(), through(""), FAILED),
        ("bob", access.password().to_owned(), FAILED),
        ("bob", "builder".to_owned(), FAILED),
        ("bob", "token ::1 builder".to_owned(), FAILED),
    ] {
        assert_eq!(plain(&mut Client::connect(access.address()), user, &password).error_code, code, "{user}");
    }
}
