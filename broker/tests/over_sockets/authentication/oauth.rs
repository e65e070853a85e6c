//! OAUTHBEARER: the tokens that are accepted, and key sets from files and URLs.

use std::io::{BufRead, BufReader, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use pillion_wire::messages::DescribeConfigsRequest;
use pillion_wire::messages::describe_configs::DescribeConfigsResource;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use super::certificates::{Authority, VALID, file};
use super::{FAILED, MAP, MECHANISMS, NO_DELAY, broker_with, handshake, is_served, token};
use crate::support::TestBroker;

const URL: &str = "listener.name.plaintext.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";
const OAUTH: [(&str, &str); 5] = [
    (MAP, "PLAINTEXT:SASL_PLAINTEXT"),
    (MECHANISMS, "OAUTHBEARER"),
    ("sasl.oauthbearer.expected.issuer", "issuer"),
    ("sasl.oauthbearer.expected.audience", "other, kafka"),
    NO_DELAY,
];

struct Signer(&'static str, EcdsaKeyPair);

impl Signer {
    fn new(id: &'static str) -> Self {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key is generated");
        Self(id, EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).expect("it is valid"))
    }

    fn jwk(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)})
    }

    fn sign(&self, algorithm: &str, changes: &Value) -> String {
        let message = unsigned(algorithm, self.0, changes);
        let signature = self.1.sign(&SystemRandom::new(), message.as_bytes()).expect("it signs");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("it is later").as_secs()
}

/// A header, and valid claims with `changes`. A null removes its claim.
fn unsigned(algorithm: &str, key_id: &str, changes: &Value) -> String {
    let valid = json!({"sub": "alice", "iss": "issuer", "aud": ["kafka"], "iat": now(), "exp": now() + 600});
    let mut claims: serde_json::Map<_, _> = [&valid, changes]
        .into_iter()
        .filter_map(Value::as_object)
        .flatten()
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    claims.retain(|_, value| !value.is_null());
    [json!({"alg": algorithm, "kid": key_id}), claims.into()]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".")
}

/// The session's lifetime, if the token is accepted.
fn log_in(broker: &TestBroker, authorization_id: &str, jwt: &str) -> Option<i64> {
    let mut client = broker.client();
    assert_eq!(handshake(&mut client, "OAUTHBEARER"), 0);
    let mut response =
        token(&mut client, &format!("n,{authorization_id},\x01auth=Bearer {jwt}\x01extension=1\x01\x01"));
    if !response.auth_bytes.is_empty() {
        assert_eq!(response.auth_bytes, r#"{"status":"invalid_token"}"#);
        response = token(&mut client, "\x01");
        assert_eq!(response.error_code, FAILED);
    }
    assert_eq!(is_served(&mut client), response.error_code == 0);
    (response.error_code == 0).then_some(response.session_lifetime_ms)
}

#[test]
fn only_a_signed_current_token_for_this_broker_is_accepted() {
    let (signer, directory, nothing) = (Signer::new("one"), tempfile::tempdir().unwrap(), json!({}));
    let symmetric = json!({"kty": "oct", "kid": "shared", "k": URL_SAFE_NO_PAD.encode("secret")});
    let keys = json!({"keys": [{"kty": "future"}, symmetric, signer.jwk()]});
    let broker =
        broker_with(&OAUTH, &[(URL, &format!("file://{}", file(directory.path(), "jwks", &keys.to_string())))]);
    let valid = signer.sign("ES256", &nothing);
    assert!(log_in(&broker, "a=alice", &valid).is_some_and(|lifetime| (1..=600_000).contains(&lifetime)));
    assert!(log_in(&broker, "", &signer.sign("ES256", &json!({"padding": "x".repeat(20_000), "exp": 1e19}))).is_some());
    assert!(log_in(&broker, "a=admin", &valid).is_none());
    let changes = [
        json!({"exp": now() - 100}),
        json!({"exp": null}),
        json!({"iat": null}),
        json!({"nbf": "soon"}),
        json!({"aud": ["another"]}),
        json!({"nbf": now() + 300}),
        json!({"iss": "another"}),
        json!({"iss": null}),
        json!({"aud": "another"}),
        json!({"aud": null}),
        json!({"sub": " "}),
        json!({"sub": 7}),
    ];
    for change in changes {
        assert!(log_in(&broker, "", &signer.sign("ES256", &change)).is_none(), "{change}");
    }
    let with_hmac = |id, secret: &[u8]| {
        let (message, key) = (unsigned("HS256", id, &nothing), ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret));
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, message.as_bytes())))
    };
    for forged in [
        unsigned("none", "one", &nothing) + ".",
        unsigned("ES256", "one", &nothing) + ".",
        with_hmac("one", signer.1.public_key().as_ref()),
        with_hmac("shared", b"secret"),
        signer.sign("ES384", &nothing),
        signer.sign("RS256", &nothing),
        Signer::new("one").sign("ES256", &nothing),
        "a.b.c".to_owned(),
    ] {
        assert!(log_in(&broker, "", &forged).is_none(), "{forged}");
    }
}

/// The tokens were signed by PyJWT, and `make differential` sends them to Kafka too.
#[test]
fn each_algorithm_is_verified_and_each_of_kafkas_claims_is_required() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tokens.json");
    let tokens: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let broker = broker_with(&OAUTH, &[(URL, &format!("file://{path}"))]);
    for outcome in ["accepted", "refused"] {
        for (name, jwt) in tokens[outcome].as_object().unwrap() {
            assert_eq!(log_in(&broker, "", jwt.as_str().unwrap()).is_some(), outcome == "accepted", "{name}");
        }
    }
}

#[test]
fn a_key_in_the_url_of_the_key_set_is_not_described() {
    let (authority, signer) = (Authority::new(), Signer::new("one"));
    let (url, _) = provider(&authority, Arc::new(Mutex::new(json!({"keys": [signer.jwk()]}))));
    let broker = TestBroker::fresh(&[(URL, &format!("{}?code=hunter2", url.replace("//", "//me:hunter2@")))]);
    let resource = DescribeConfigsResource { resource_type: 4, resource_name: "1".into(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let described = format!("{:?}", broker.client().call(&request, 4));
    assert!(described.contains("/keys?***") && !described.contains("hunter2"), "{described}");
}

/// Serves a key set over HTTPS, and returns its URL and the count of downloads.
fn provider(authority: &Authority, keys: Arc<Mutex<Value>>) -> (String, Arc<AtomicUsize>) {
    let store = pillion_tls::KeyStore::new(pillion_tls::Source::inline("key", authority.issue("provider", VALID)));
    let tls = pillion_tls::ReloadingServerConfig::load(pillion_tls::ServerSettings::new(store)).expect("it is valid");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("https://localhost:{}/keys", listener.local_addr().expect("it is bound").port());
    let downloads = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&downloads);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = rustls::ServerConnection::new(tls.current()).expect("it is valid");
            let mut stream = rustls::StreamOwned::new(connection, stream);
            BufReader::new(&mut stream).lines().map_while(Result::ok).find(String::is_empty);
            let body = keys.lock().to_string();
            count.fetch_add(1, Ordering::SeqCst);
            let _ = write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
    });
    (url, downloads)
}

#[test]
fn an_unknown_key_causes_one_download_and_the_name_can_come_from_another_claim() {
    let (old, new, claims) = (Signer::new("old"), Signer::new("new"), json!({"client": "shop"}));
    let (authority, directory) = (Authority::new(), tempfile::tempdir().unwrap());
    let keys = Arc::new(Mutex::new(json!({"keys": [old.jwk()]})));
    let (url, downloads) = provider(&authority, Arc::clone(&keys));
    let jaas = format!(
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ssl.truststore.location=\"{}\";",
        file(directory.path(), "ca.pem", &authority.pem())
    );
    let jaas = ("listener.name.plaintext.oauthbearer.sasl.jaas.config", &*jaas);
    let broker = broker_with(&OAUTH, &[(URL, &url), jaas, ("sasl.oauthbearer.sub.claim.name", "client")]);
    crate::support::eventually("the first download", || downloads.load(Ordering::SeqCst) == 1);
    assert!(log_in(&broker, "a=shop", &old.sign("ES256", &claims)).is_some());
    *keys.lock() = json!({"keys": [new.jwk()]});
    assert!(log_in(&broker, "", &new.sign("ES256", &claims)).is_some());
    assert!(log_in(&broker, "", &old.sign("ES256", &claims)).is_none());
    assert_eq!(downloads.load(Ordering::SeqCst), 2);
}
