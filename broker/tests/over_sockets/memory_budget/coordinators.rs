//! The limit on groups and transactional ids, which all shards of both coordinators share.

use pillion_wire::ErrorCode;
use pillion_wire::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use pillion_wire::messages::{
    DeleteGroupsRequest, InitProducerIdRequest, ListTransactionsRequest, OffsetCommitRequest,
    ShareGroupHeartbeatRequest,
};

use super::BUDGET;
use crate::support::{Client, TestBroker, create_topic, eventually};
use crate::transactions::producer::coordinator;

const SETTINGS: [(&str, &str); 4] = [
    BUDGET,
    ("offsets.topic.num.partitions", "4"),
    ("transaction.state.log.num.partitions", "2"),
    ("log.durability", "async"),
];

fn commit(client: &mut Client, group: usize) -> i16 {
    let partitions =
        vec![OffsetCommitRequestPartition { committed_metadata: Some("m".repeat(4_000)), ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "t".to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: format!("group-{group}"), topics, ..Default::default() };
    client.call(&request, 8).topics[0].partitions[0].error_code
}

fn init(client: &mut Client, id: usize) -> i16 {
    let transactional_id = Some(format!("id-{id}"));
    client
        .call(&InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() }, 4)
        .error_code
}

#[test]
fn a_full_pool_refuses_new_groups_and_ids_across_a_restart_until_groups_are_deleted() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let mut broker = TestBroker::start(directory.path(), &SETTINGS);
    let mut client = coordinator(&broker);
    create_topic(&mut client, "t", 1, &[]);
    assert_eq!(init(&mut client, 0), 0);
    let groups = (0..1_000).take_while(|group| commit(&mut client, *group) == 0).count();
    let ids = (0..1_000).take_while(|id| init(&mut client, *id) == 0).count();
    assert!((50..100).contains(&groups) && ids < 10, "{groups} groups and {ids} ids fit");
    for is_restarted in [false, true] {
        if is_restarted {
            broker.abandon();
            broker = TestBroker::start(directory.path(), &SETTINGS);
            client = coordinator(&broker);
        }
        assert_eq!(commit(&mut client, groups), ErrorCode::InvalidCommitOffsetSize.code());
        assert_eq!(init(&mut client, ids), ErrorCode::PolicyViolation.code());
        assert_eq!((commit(&mut client, 0), init(&mut client, 0)), (0, 0));
    }
    let groups_names = (0..3).map(|group| format!("group-{group}")).collect();
    let deleted = client.call(&DeleteGroupsRequest { groups_names }, 2);
    assert!(deleted.results.iter().all(|result| result.error_code == 0));
    assert_eq!((commit(&mut client, groups), init(&mut client, ids)), (0, 0));
}

#[test]
fn a_refusal_names_the_ids_that_fill_the_pool_and_expired_ones_make_room() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let broker = TestBroker::start(directory.path(), &SETTINGS);
    let mut client = coordinator(&broker);
    let ids = (0..1_000).take_while(|id| init(&mut client, *id) == 0).count();
    let join = ShareGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "a".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    let message = client.call(&join, 1).error_message.unwrap_or_default();
    assert!(message.contains("mostly of transactional ids"), "{message}");
    broker.stop();

    let broker =
        TestBroker::start(directory.path(), &[&SETTINGS[..], &[("transactional.id.expiration.ms", "1")]].concat());
    let mut client = coordinator(&broker);
    assert_eq!((init(&mut client, ids), client.call(&join, 1).error_code), (0, 0));
    let list = ListTransactionsRequest::default();
    eventually("the expiry of the new id", || client.call(&list, 0).transaction_states.is_empty());
}
