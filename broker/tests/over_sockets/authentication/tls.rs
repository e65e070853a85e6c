//! TLS listeners: records in both directions, client certificates, rotation, and bad handshakes.

use std::io::Write;
use std::sync::Arc;

use pillion_wire::messages::{CreateTopicsRequest, FetchRequest, ProduceRequest, create_topics::CreatableTopic};
use pillion_wire::records::Compression;
use rustls::version::{TLS12, TLS13};

use super::certificates::{Authority, EXPIRED, VALID, file};
use super::{MAP, MECHANISMS, PLAIN_USERS, broker_with, failures, is_served, plain};
use crate::support::{
    Client, Fetched, TestBroker, batch, batch_of, config, create_topic, eventually, fetch_request, frame, produce,
    produce_request, read_all, record, records_of,
};

/// The budget of a container with 64 MiB.
const BUDGET: (&str, &str) = ("memory.budget.bytes", "40265318");

fn tls_broker(authority: &Authority, more: &[(&str, &str)]) -> TestBroker {
    let (pem, trusted) = (authority.issue("broker", VALID), authority.pem());
    let stores = [
        ("ssl.keystore.certificate.chain", &*pem),
        ("ssl.keystore.key", &pem),
        ("ssl.truststore.certificates", &trusted),
    ];
    broker_with(&[&[(MAP, "PLAINTEXT:SSL")], &stores[..]].concat(), more)
}

fn value(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

fn large_batch(bytes: usize) -> bytes::Bytes {
    batch_of(&[record(value(bytes), 1_000)], Compression::None, None)
}

#[test]
fn records_of_every_size_survive_both_versions_with_and_without_a_budget() {
    const SIZES: [usize; 8] = [0, 900, 4_100, 16_384, 70_000, 1_000_000, 1_000_000, 1];
    let authority = Authority::new();
    for (version, budget) in [(&TLS13, "-1"), (&TLS12, "8388608")] {
        let broker = tls_broker(&authority, &[("memory.budget.bytes", budget)]);
        let mut client = broker.client().with_tls(&authority.client(version, None));
        create_topic(&mut client, "t", 1, &[]);
        // Written at once, so that requests share TLS records.
        let requests = SIZES.map(|size| frame(&produce_request("t", 0, large_batch(size)), 12, 0));
        client.send_bytes(&requests.concat());
        for _ in SIZES {
            client.receive_frame().expect("each request is answered");
        }
        if version == &TLS13 {
            client.tls().refresh_traffic_keys().expect("TLS 1.3 can update its keys");
        }
        let values: Vec<_> = read_all(&mut client, "t", 0).into_iter().map(|record| record.value.unwrap()).collect();
        assert!(values == SIZES.map(value));
    }
}

#[test]
fn a_waiting_fetch_is_answered_by_the_thread_that_syncs() {
    let authority = Authority::new();
    let (broker, tls) = (tls_broker(&authority, &[]), authority.client(&TLS13, None));
    let (mut producer, mut consumer) = (broker.client().with_tls(&tls), broker.client().with_tls(&tls));
    create_topic(&mut producer, "t", 1, &[]);
    consumer.send(&FetchRequest { max_wait_ms: 20_000, ..fetch_request("t", 0, 0) }, 12);
    assert_eq!(produce(&mut producer, "t", 0, large_batch(900_000)).error_code, 0);
    let fetched = consumer.receive::<FetchRequest>(12).responses[0].partitions[0].bytes();
    assert!(records_of(&fetched, 0)[0].value.as_deref() == Some(&value(900_000)[..]));
}

#[test]
fn slow_readers_are_not_closed_to_stay_within_the_budget() {
    let authority = Authority::new();
    let (broker, tls) = (tls_broker(&authority, &[BUDGET]), authority.client(&TLS13, None));
    let mut producer = broker.client().with_tls(&tls);
    create_topic(&mut producer, "t", 1, &[]);
    let stored = large_batch(600_000);
    produce(&mut producer, "t", 0, stored.clone());
    // A full chunk of ciphertext for each would exceed the responses' share.
    let mut readers: Vec<_> = (0..100).map(|_| broker.client().with_tls(&tls)).collect();
    readers.iter_mut().for_each(|reader| reader.send(&fetch_request("t", 0, 0), 12));
    for reader in &mut readers {
        assert_eq!(reader.receive::<FetchRequest>(12).responses[0].partitions[0].bytes().len(), stored.len());
    }
}

#[test]
fn many_producers_take_turns_at_the_memory_for_records() {
    let authority = Authority::new();
    let (broker, tls) = (tls_broker(&authority, &[("memory.budget.bytes", "8388608")]), authority.client(&TLS13, None));
    create_topic(&mut broker.client().with_tls(&tls), "t", 1, &[]);
    let request = produce_request("t", 0, large_batch(300_000));
    std::thread::scope(|scope| {
        for _ in 0..40 {
            let (mut client, request) = (broker.client().with_tls(&tls), &request);
            scope.spawn(move || {
                let response = client.call::<ProduceRequest>(request, 12);
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            });
        }
    });
}

#[test]
fn a_client_certificate_must_be_valid_and_is_mapped_to_a_user() {
    let authority = Authority::new();
    let settings = [
        ("ssl.client.auth", "required"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(A.*|B.*)$/$1/L"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:alice"),
    ];
    let broker = tls_broker(&authority, &settings);
    let connect = |version, identity: Option<&str>| broker.client().with_tls(&authority.client(version, identity));
    let topic = CreatableTopic { name: "t".to_owned(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    for (name, code) in [("Bob", 29), ("Alice", 0)] {
        assert_eq!(connect(&TLS13, Some(&authority.issue(name, VALID))).call(&request, 7).topics[0].error_code, code);
    }
    let (expired, foreign) = (authority.issue("Alice", EXPIRED), Authority::new().issue("Alice", VALID));
    for version in [&TLS12, &TLS13] {
        for identity in [None, Some(&*expired), Some(&foreign), Some(&authority.issue("Unmapped", VALID))] {
            assert!(!is_served(&mut connect(version, identity)));
        }
    }
    eventually("counting the failures", || failures(&broker) == 8);
    let mut client = connect(&TLS13, Some(&expired));
    let error = client.try_send(&request, 7).and_then(|()| client.receive_frame()).unwrap_err();
    assert!(error.to_string().contains("CertificateExpired"), "{error}");
}

#[test]
fn a_sasl_listener_asks_for_certificates_only_by_its_own_setting() {
    let authority = Authority::new();
    for (key, is_required) in [("ssl.client.auth", false), ("listener.name.plaintext.ssl.client.auth", true)] {
        let settings = [(MAP, "PLAINTEXT:SASL_SSL"), (MECHANISMS, "PLAIN"), PLAIN_USERS, (key, "required")];
        let broker = tls_broker(&authority, &settings);
        let connect = |identity| broker.client().with_tls(&authority.client(&TLS13, identity));
        let identity = is_required.then(|| authority.issue("someone", VALID));
        let mut client = connect(identity.as_deref());
        assert_eq!(plain(&mut client, "bob", "builder").error_code, 0);
        create_topic(&mut client, "t", 1, &[]);
        assert_eq!(produce(&mut client, "t", 0, batch(&["a"])).error_code, 0);
        assert!(!is_served(&mut connect(None)), "a certificate or none, SASL is required");
        eventually("counting a missing certificate", || failures(&broker) == u64::from(is_required));
    }
}

#[test]
fn only_the_enabled_versions_are_negotiated() {
    let authority = Authority::new();
    let broker = tls_broker(&authority, &[("ssl.enabled.protocols", "TLSv1.3")]);
    assert!(!is_served(&mut broker.client().with_tls(&authority.client(&TLS12, None))));
    assert!(is_served(&mut broker.client().with_tls(&authority.client(&TLS13, None))));
}

#[test]
fn a_rotated_certificate_is_used_without_a_restart_and_a_bad_one_is_not() {
    let (old, new, directory) = (Authority::new(), Authority::new(), tempfile::tempdir().unwrap());
    let link = directory.path().join("tls.pem");
    // As Kubernetes updates a mounted secret.
    let swap = |name: &str, content: &str| {
        std::os::unix::fs::symlink(file(directory.path(), name, content), directory.path().join("next")).unwrap();
        std::fs::rename(directory.path().join("next"), &link).unwrap();
    };
    swap("first", &old.issue("broker", VALID));
    let settings = [(MAP, "PLAINTEXT:SSL"), ("ssl.keystore.location", link.to_str().unwrap())];
    let broker = TestBroker::fresh(&settings);
    let connect = |authority: &Authority| broker.client().with_tls(&authority.client(&TLS13, None));
    let expiry = || broker.observer().authentication().unwrap().certificates[0].1;
    let (mut established, first_expiry) = (connect(&old), expiry());
    assert!(is_served(&mut established));
    for (name, content) in [("corrupt", "not a certificate".to_owned()), ("expired", new.issue("broker", EXPIRED))] {
        swap(name, &content);
        broker.reload_from(config(directory.path(), &settings));
        assert!(is_served(&mut connect(&old)), "{name}");
    }
    swap("second", &new.issue("broker", VALID + 1));
    eventually("noticing the new certificate", || expiry() > first_expiry);
    assert!(is_served(&mut connect(&new)) && is_served(&mut established));
}

#[test]
fn other_protocols_and_broken_handshakes_are_closed() {
    let authority = Authority::new();
    let broker = tls_broker(&authority, &[("connection.authentication.timeout.ms", "2000")]);
    for bytes in
        [frame(&fetch_request("t", 0, 0), 12, 1), b"GET / HTTP/1.1\r\n\r\n".to_vec(), vec![0x16, 3, 1, 0, 200, 1]]
    {
        let mut client = broker.client();
        client.send_bytes(&bytes);
        client.expect_closed();
    }
    // A ClientHello that claims 60,000 bytes, an oversized record, and a record that is no ClientHello.
    let record = |payload: &[u8]| [&[0x16, 3, 1], &(payload.len() as u16).to_be_bytes()[..], payload].concat();
    let endless = [record(&[1, 0, 0xea, 0x60]), record(&[0; 16_000]).repeat(3)].concat();
    for bytes in [endless, vec![0x16, 3, 1, 0xff, 0xff], record(&[1, 0, 0, 1, 0])] {
        let (mut client, before) = (broker.client(), failures(&broker));
        client.send_bytes(&bytes);
        eventually("refusing the handshake", || failures(&broker) > before);
    }
    let plaintext = TestBroker::fresh(&[]);
    assert!(!is_served(&mut plaintext.client().with_tls(&authority.client(&TLS13, None))));
}

#[test]
fn a_forged_or_unfinished_record_ends_the_connection() {
    let authority = Authority::new();
    let broker = tls_broker(&authority, &[("socket.frame.timeout.ms", "500")]);
    for bytes in [[&[0x17, 3, 3, 0, 40][..], &[0; 40]].concat(), vec![0x17, 3, 3, 0, 40, 1]] {
        let mut client = broker.client().with_tls(&authority.client(&TLS13, None));
        assert!(is_served(&mut client));
        client.stream().write_all(&bytes).unwrap();
        let error = client.receive_frame().unwrap_err();
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "{error}");
    }
}

#[test]
fn stalled_handshakes_give_way_and_do_not_delay_established_connections() {
    let authority = Authority::new();
    let settings = [("memory.budget.bytes", "8388608"), ("connection.authentication.timeout.ms", "600000")];
    let (broker, tls): (_, Arc<_>) = (tls_broker(&authority, &settings), authority.client(&TLS13, None));
    let mut established = broker.client().with_tls(&tls);
    create_topic(&mut established, "t", 1, &[]);
    // More than the budget has room for.
    let mut stalled: Vec<Client> = (0..6).map(|_| broker.client()).collect();
    stalled.iter_mut().for_each(|client| client.send_bytes(&[0x16, 3, 1, 1, 0]));
    assert_eq!(produce(&mut established, "t", 0, large_batch(500_000)).error_code, 0);
    assert!(is_served(&mut broker.client().with_tls(&tls)));
    eventually("closing a stalled handshake", || failures(&broker) > 0);
}
