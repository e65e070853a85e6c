//! SCRAM logins, and the credentials from the configuration and the API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pillion_wire::messages::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use pillion_wire::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use ring::{digest, hmac, pbkdf2};

use super::certificates::file;
use super::{FAILED, MAP, MECHANISMS, NO_DELAY, broker_with, handshake, is_served, token};
use crate::support::{Client, TestBroker, config};

const SCRAM: [(&str, &str); 4] = [
    (MAP, "PLAINTEXT:SASL_PLAINTEXT"),
    (MECHANISMS, "SCRAM-SHA-256,SCRAM-SHA-512"),
    ("sasl.scram.users", "admin=secret"),
    NO_DELAY,
];

type Mechanism = (&'static str, hmac::Algorithm, pbkdf2::Algorithm);
static SHA_256: Mechanism = ("SCRAM-SHA-256", hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256);
static SHA_512: Mechanism = ("SCRAM-SHA-512", hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512);

fn salted(mechanism: &Mechanism, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let mut salted = vec![0; mechanism.1.digest_algorithm().output_len()];
    pbkdf2::derive(mechanism.2, iterations.try_into().expect("it is positive"), salt, password.as_bytes(), &mut salted);
    salted
}

/// The server's first message, with its nonce, salt and iteration count.
fn challenge(client: &mut Client, mechanism: &Mechanism, user: &str) -> (String, String, Vec<u8>, u32) {
    assert_eq!(handshake(client, mechanism.0), 0);
    let text = String::from_utf8_lossy(&token(client, &format!("n,,n={user},r=mine")).auth_bytes).into_owned();
    let fields: Vec<_> = text.split(',').map(|field| field[2..].to_owned()).collect();
    (
        text,
        fields[0].clone(),
        STANDARD.decode(&fields[1]).expect("it is base64"),
        fields[2].parse().expect("it is a number"),
    )
}

/// Logs in with a valid proof over the final message that `finish` builds from the nonce.
fn log_in_with(
    broker: &TestBroker,
    mechanism: &Mechanism,
    (user, password): (&str, &str),
    finish: fn(&str) -> String,
) -> Option<Client> {
    let mut client = broker.client();
    let (first, nonce, salt, iterations) = challenge(&mut client, mechanism, user);
    let sign =
        |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mechanism.1, key), text.as_bytes()).as_ref().to_vec();
    let (salted, last) = (salted(mechanism, password, &salt, iterations), finish(&nonce));
    let (client_key, signed) = (sign(&salted, "Client Key"), format!("n={user},r=mine,{first},{last}"));
    let signature = sign(digest::digest(mechanism.1.digest_algorithm(), &client_key).as_ref(), &signed);
    let proof: Vec<_> = client_key.iter().zip(signature).map(|(left, right)| left ^ right).collect();
    let response = token(&mut client, &format!("{last},p={}", STANDARD.encode(proof)));
    if response.error_code == FAILED {
        client.expect_closed();
        return None;
    }
    assert_eq!(response.auth_bytes, format!("v={}", STANDARD.encode(sign(&sign(&salted, "Server Key"), &signed))));
    Some(client)
}

fn log_in(broker: &TestBroker, user: &str, password: &str) -> Option<Client> {
    log_in_with(broker, &SHA_256, (user, password), |nonce| format!("c=biws,r={nonce}"))
}

fn upsertion(name: &str, password: &str, salt: &'static str, iterations: i32) -> ScramCredentialUpsertion {
    let salted_password = salted(&SHA_256, password, salt.as_bytes(), iterations.unsigned_abs()).into();
    ScramCredentialUpsertion { name: name.to_owned(), mechanism: 1, iterations, salt: salt.into(), salted_password }
}

fn alter(client: &mut Client, deleted: &[&str], upsertions: Vec<ScramCredentialUpsertion>) -> Vec<i16> {
    let deletions =
        deleted.iter().map(|name| ScramCredentialDeletion { name: (*name).to_owned(), mechanism: 1 }).collect();
    let response = client.call(&AlterUserScramCredentialsRequest { deletions, upsertions }, 0);
    response.results.iter().map(|result| result.error_code).collect()
}

#[test]
fn only_the_right_password_with_the_right_nonce_and_binding_logs_in() {
    let broker = broker_with(&SCRAM, &[]);
    let mut client = log_in_with(&broker, &SHA_512, ("admin", "secret"), |nonce| format!("c=biws,r={nonce}")).unwrap();
    assert!(is_served(&mut client));
    assert!(log_in(&broker, "admin", "guess").is_none() && log_in(&broker, "nobody", "secret").is_none());
    let old_librdkafka = |nonce: &str| format!("c=biws,r=mine{nonce}");
    assert!(log_in_with(&broker, &SHA_256, ("admin", "secret"), old_librdkafka).is_some());
    let finals: [fn(&str) -> String; 3] =
        [|nonce| format!("c=biws,r=x{nonce}"), |_| "c=biws,r=mine".to_owned(), |nonce| format!("c=eSws,r={nonce}")];
    assert!(finals.into_iter().all(|finish| log_in_with(&broker, &SHA_256, ("admin", "secret"), finish).is_none()));
    for first in ["", "n,,", "n,a=root,n=admin,r=a", "p=tls-unique,,n=admin,r=a", "n,,n=a=b,r=a", "n,,m=x,n=admin,r=a"]
    {
        let mut client = broker.client();
        assert_eq!((handshake(&mut client, SHA_256.0), token(&mut client, first).error_code), (0, FAILED), "{first}");
    }
}

#[test]
fn an_unknown_user_gets_a_salt_that_looks_real_and_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &SCRAM);
    let as_java_does = upsertion("admin", "secret", "1x9k3m0q7z5c2v8b4n6l1j3h5g", 8_192);
    assert_eq!(alter(&mut log_in(&broker, "admin", "secret").unwrap(), &[], vec![as_java_does]), [0]);
    let decoy = |broker: &TestBroker, user| challenge(&mut broker.client(), &SHA_256, user);
    let (_, _, salt, iterations) = decoy(&broker, "nobody");
    assert!(iterations == 8_192 && salt.len() == 26 && salt.iter().all(u8::is_ascii_alphanumeric));
    assert_ne!(decoy(&broker, "somebody").2, salt);
    broker.stop();
    assert_eq!(decoy(&TestBroker::start(directory.path(), &SCRAM), "nobody").2, salt);
}

#[test]
fn each_user_of_a_request_has_its_own_outcome() {
    let broker = broker_with(&SCRAM, &[("memory.budget.bytes", "8388608")]);
    let mut admin = log_in(&broker, "admin", "secret").unwrap();
    let valid = upsertion("a,b", "one", "salt", 4_096);
    let named = |name: &str| ScramCredentialUpsertion { name: name.to_owned(), ..valid.clone() };
    let (few, unknown) = (
        ScramCredentialUpsertion { iterations: 4_095, ..named("c") },
        ScramCredentialUpsertion { mechanism: 3, ..named("d") },
    );
    assert_eq!(
        alter(&mut admin, &["e", "f"], vec![named(""), valid.clone(), few, unknown, named("e")]),
        [93, 0, 93, 33, 92, 91]
    );
    let described = admin.call(&DescribeUserScramCredentialsRequest { users: None }, 0).results;
    let described: Vec<_> = described.iter().map(|result| (&*result.user, result.credential_infos.len())).collect();
    assert_eq!(described, [("a,b", 1), ("admin", 2)]);
    assert!(log_in(&broker, "a=2Cb", "one").is_some());
    let codes = alter(&mut admin, &[], (100..400).map(|number| named(&number.to_string())).collect());
    assert_eq!((codes[0], codes[299]), (0, 44), "credentials are limited by the memory budget");
    assert_eq!(alter(&mut admin, &["a,b"], Vec::new()), [0]);
    assert!(log_in(&broker, "a=2Cb", "one").is_none());
}

#[test]
fn a_configured_user_is_applied_again_only_when_its_password_changes() {
    let (directory, secrets) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let users = file(secrets.path(), "users", "# The shop\nchanged=one\ndeleted = t=o\n");
    let settings = [&SCRAM[..], &[("sasl.scram.users.file", &*users)]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    let mut client = log_in(&broker, "deleted", "t=o").unwrap();
    assert_eq!(alter(&mut client, &["deleted"], vec![upsertion("changed", "by-api", "salt", 4_096)]), [0, 0]);
    broker.stop();
    let broker = TestBroker::start(directory.path(), &settings);
    assert!(log_in(&broker, "deleted", "t=o").is_none() && log_in(&broker, "changed", "by-api").is_some());
    file(secrets.path(), "users", "changed=rotated");
    assert!(broker.reload_from(config(directory.path(), &settings)).is_empty());
    assert!(log_in(&broker, "changed", "rotated").is_some());
}

#[test]
fn a_user_that_leaves_its_list_is_deleted_but_a_missing_list_deletes_nobody() {
    let (directory, secrets) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let users = file(secrets.path(), "users", "leaver=one\nlate=two");
    let settings = [&SCRAM[..], &[("sasl.scram.users.file", &*users)]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    let mut leaver = log_in(&broker, "leaver", "one").unwrap();
    assert_eq!(alter(&mut leaver, &[], vec![upsertion("created", "three", "salt", 4_096)]), [0]);
    file(secrets.path(), "users", "late=two");
    assert!(broker.reload_from(config(directory.path(), &settings)).is_empty());
    assert!(!is_served(&mut leaver) && log_in(&broker, "leaver", "one").is_none());
    broker.stop();

    let broker = TestBroker::start(directory.path(), &[SCRAM[0], SCRAM[1], NO_DELAY]);
    assert!(log_in(&broker, "admin", "secret").is_some() && log_in(&broker, "late", "two").is_some());
    broker.stop();

    file(secrets.path(), "users", "leaver=one");
    let broker = TestBroker::start(directory.path(), &settings);
    assert!(log_in_with(&broker, &SHA_512, ("late", "two"), |nonce| format!("c=biws,r={nonce}")).is_none());
    assert!(log_in(&broker, "leaver", "one").is_some() && log_in(&broker, "created", "three").is_some());
}

#[test]
fn an_empty_list_or_a_start_without_scram_changes_no_user() {
    let (directory, secrets) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let users = file(secrets.path(), "users", "kept=one");
    let settings = [&SCRAM[..], &[("sasl.scram.users.file", &*users)]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    for content in ["", "# nobody\n"] {
        file(secrets.path(), "users", content);
        assert!(broker.reload_from(config(directory.path(), &settings)).is_empty());
        assert!(log_in(&broker, "kept", "one").is_some());
    }
    broker.stop();
    TestBroker::start(directory.path(), &super::PLAIN).stop();
    assert!(log_in(&TestBroker::start(directory.path(), &settings), "kept", "one").is_some());
}

#[test]
fn removing_and_restoring_an_entry_undoes_no_change_through_the_api() {
    let (directory, secrets) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let all = "kept=one\nchanged=one\ndeleted=one";
    let users = file(secrets.path(), "users", all);
    let settings = [&SCRAM[..], &[("sasl.scram.users.file", &*users)]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    let changed = upsertion("changed", "by-api", "salt", 4_096);
    assert_eq!(alter(&mut log_in(&broker, "kept", "one").unwrap(), &["deleted"], vec![changed]), [0, 0]);
    let reload = |content| {
        file(secrets.path(), "users", content);
        assert!(broker.reload_from(config(directory.path(), &settings)).is_empty());
    };
    for content in ["kept=one", all] {
        reload(content);
        assert!(log_in(&broker, "changed", "by-api").is_some() && log_in(&broker, "deleted", "one").is_none());
        assert!(log_in_with(&broker, &SHA_512, ("changed", "one"), |nonce| format!("c=biws,r={nonce}")).is_none());
    }
    for (content, password) in [("deleted=two", "two"), ("deleted=one", "one")] {
        reload(content);
        assert!(log_in(&broker, "deleted", password).is_some());
    }
}

#[test]
fn a_connection_ends_with_the_credential_that_it_used() {
    let broker = broker_with(&SCRAM, &[]);
    let mut other = log_in_with(&broker, &SHA_512, ("admin", "secret"), |nonce| format!("c=biws,r={nonce}")).unwrap();
    let mut client = log_in(&broker, "admin", "secret").unwrap();
    assert_eq!(alter(&mut other, &["admin"], Vec::new()), [0]);
    assert!(!is_served(&mut client) && is_served(&mut other));
}

#[test]
fn a_deleted_users_connections_end_and_a_new_password_ends_none() {
    let broker = broker_with(&SCRAM, &[]);
    let mut admin = log_in(&broker, "admin", "secret").unwrap();
    let mut set = |deleted: &[&str], password: Option<&str>| {
        let upsertions = password.map(|password| upsertion("bob", password, "salt", 4_096));
        assert_eq!(alter(&mut admin, deleted, upsertions.into_iter().collect()), [0]);
    };
    set(&[], Some("one"));
    let mut bob = log_in(&broker, "bob", "one").unwrap();
    set(&[], Some("two"));
    assert!(is_served(&mut bob));
    set(&["bob"], None);
    set(&[], Some("three"));
    assert!(!is_served(&mut bob) && is_served(&mut log_in(&broker, "bob", "three").unwrap()));
}

/// Whether the web console's login accepts a password.
fn console_accepts(broker: &TestBroker, user: &str, password: &str) -> bool {
    let access = broker.internal().expect("the broker is secured");
    let password = access.password_for([127, 0, 0, 1].into(), password);
    super::plain(&mut Client::connect(access.address()), user, &password).error_code == 0
}

#[test]
fn the_console_refuses_a_password_that_every_listener_refuses() {
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &[&SCRAM[..], &[(MECHANISMS, SHA_256.0)]].concat());
    let rotated = upsertion("admin", "rotated", "salt", 4_096);
    assert_eq!(alter(&mut log_in(&broker, "admin", "secret").unwrap(), &[], vec![rotated]), [0]);
    assert!(console_accepts(&broker, "admin", "rotated") && !console_accepts(&broker, "admin", "secret"));

    // Bitnami's variables list each user for PLAIN and for SCRAM.
    let directory = tempfile::tempdir().unwrap();
    let broker =
        TestBroker::start(directory.path(), &[&super::PLAIN[..], &[("sasl.scram.users", "gone=one")]].concat());
    assert!(console_accepts(&broker, "gone", "one"));
    broker.stop();
    assert!(!console_accepts(&TestBroker::start(directory.path(), &super::PLAIN), "gone", "one"));
}
