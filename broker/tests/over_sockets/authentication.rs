//! Secured listeners: TLS, the SASL mechanisms, and what a connection may do before it has authenticated.

pub(crate) mod certificates;
mod login;
mod oauth;
mod scram;
mod settings;
mod tls;

use bytes::Bytes;
use pillion_wire::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use crate::support::{Client, TestBroker};

const FAILED: i16 = pillion_wire::ErrorCode::SaslAuthenticationFailed as i16;
const MAP: &str = "listener.security.protocol.map";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const NO_DELAY: (&str, &str) = ("connection.failed.authentication.delay.ms", "0");
const PLAIN_USERS: (&str, &str) = (
    "listener.name.plaintext.plain.sasl.jaas.config",
    r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="wonder land" user_bob='builder';"#,
);
/// Makes the tests' only listener, whose name is PLAINTEXT, a SASL listener with PLAIN.
const PLAIN: [(&str, &str); 4] = [(MAP, "PLAINTEXT:SASL_PLAINTEXT"), (MECHANISMS, "PLAIN"), PLAIN_USERS, NO_DELAY];

fn broker_with(common: &[(&str, &str)], more: &[(&str, &str)]) -> TestBroker {
    TestBroker::fresh(&[common, more].concat())
}

fn handshake(client: &mut Client, mechanism: &str) -> i16 {
    client.call(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }, 1).error_code
}

fn token(client: &mut Client, token: &str) -> SaslAuthenticateResponse {
    client.call(&SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(token.as_bytes()) }, 2)
}

fn plain(client: &mut Client, user: &str, password: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, "PLAIN"), 0);
    token(client, &format!("\0{user}\0{password}"))
}

fn is_served(client: &mut Client) -> bool {
    client.try_send(&MetadataRequest::default(), 12).is_ok() && client.try_receive::<MetadataRequest>(12).is_ok()
}

fn failures(broker: &TestBroker) -> u64 {
    broker.observer().authentication().expect("it runs").failures
}
