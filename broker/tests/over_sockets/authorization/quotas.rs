//! Quotas throttle the clients that they apply to, and no others.

use pillion_wire::messages::create_topics::CreatableTopic;
use pillion_wire::messages::{ApiVersionsRequest, CreateTopicsRequest, DescribeClientQuotasRequest, FetchRequest};

use super::*;
use crate::support::{batch, create_topic, fetch_request, metadata, produce, produce_request};

const LIMITED: (&str, &str) = ("user", "limited");

#[test]
fn a_throttled_connection_is_not_read_and_the_quota_survives_a_crash() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let settings = [&SETTINGS[..], &[("memory.budget.bytes", "33554432")]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    let mut admin = log_in(&broker, "admin");
    create_topic(&mut admin, "orders", 1, &[("max.message.bytes", "4000000")]);
    set_quota(&mut admin, LIMITED, "producer_byte_rate", Some(1_000.0));
    broker.abandon();

    let broker = TestBroker::start(directory.path(), &settings);
    let (mut admin, mut limited) = (log_in(&broker, "admin"), log_in(&broker, "limited"));
    let small = produce_request("orders", 0, batch(&["a"]));
    assert_eq!(limited.call(&small, 12).throttle_time_ms, 0);
    // This request is read batch by batch.
    let response = limited.call(&produce_request("orders", 0, batch(&[&"a".repeat(3_000_000)])), 12);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert!((2_900_000..3_000_000).contains(&response.throttle_time_ms), "{response:?}");
    limited.send(&small, 12);
    for offset in 2..22 {
        let response = admin.call(&small, 12);
        assert_eq!((response.throttle_time_ms, response.responses[0].partition_responses[0].base_offset), (0, offset));
    }

    set_quota(&mut admin, LIMITED, "producer_byte_rate", None);
    assert_eq!(admin.call(&DescribeClientQuotasRequest::default(), 1).entries, Some(Vec::new()));
    assert_eq!(log_in(&broker, "limited").call(&small, 12).throttle_time_ms, 0);
    broker.stop();
}

#[test]
fn a_muted_connection_is_served_again_after_its_throttle_time() {
    let broker = broker(&[("quota.window.num", "1")]);
    let (mut admin, mut limited) = (log_in(&broker, "admin"), log_in(&broker, "limited"));
    create_topic(&mut admin, "orders", 1, &[]);
    set_quota(&mut admin, ("client-id", "tests"), "producer_byte_rate", Some(100_000.0));
    let request = produce_request("orders", 0, batch(&[&"a".repeat(10_000)]));
    (0..3).for_each(|_| limited.send(&request, 12));
    (0..3).for_each(|_| drop(limited.receive::<pillion_wire::messages::ProduceRequest>(12)));
    assert_eq!(metadata(&mut limited, &["orders"]).topics[0].error_code, 0);
}

#[test]
fn a_consumer_over_its_quota_gets_an_empty_response() {
    let broker = broker(&[]);
    let mut admin = log_in(&broker, "admin");
    create_topic(&mut admin, "orders", 1, &[]);
    produce(&mut admin, "orders", 0, batch(&[&"a".repeat(500_000)]));
    set_quota(&mut admin, LIMITED, "consumer_byte_rate", Some(100.0));
    let request = FetchRequest { max_wait_ms: 600_000, ..fetch_request("orders", 0, 0) };
    for topics in [1, 0] {
        let response = log_in(&broker, "limited").call(&request, 12);
        assert_eq!((response.error_code, response.responses.len()), (0, topics));
        assert!((4_900_000..5_000_000).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
    }
    assert_eq!(admin.call(&request, 12).throttle_time_ms, 0);
}

#[test]
fn topic_changes_and_new_connections_are_limited() {
    let broker = broker(&[]);
    let mut admin = log_in(&broker, "admin");
    set_quota(&mut admin, LIMITED, "controller_mutation_rate", Some(0.001));
    let create = |names: [&str; 2], version| {
        let topic = |name: &str| CreatableTopic {
            name: name.to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: names.map(topic).into(), ..Default::default() };
        let response = log_in(&broker, "limited").call(&request, version);
        assert!(response.throttle_time_ms > 0);
        [response.topics[0].error_code, response.topics[1].error_code]
    };
    assert_eq!((create(["a", "b"], 7), create(["c", "d"], 5)), ([0, 89], [0, 0]));

    set_quota(&mut admin, ("ip", "127.0.0.1"), "connection_creation_rate", Some(1.0));
    let mut clients: Vec<_> = (0..100).map(|_| broker.client()).collect();
    let mut is_served = |client: &mut Client| {
        client
            .try_send(&ApiVersionsRequest::default(), 0)
            .and_then(|()| client.try_receive::<ApiVersionsRequest>(0))
            .is_ok()
    };
    assert!(is_served(&mut clients[0]) && !clients.iter_mut().rev().all(&mut is_served));
}
