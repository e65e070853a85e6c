//! Members that return to a leader whose logs have diverged, been compacted, lost their start or been replaced.

use std::path::Path;

use bytes::Bytes;
use pillion_broker::{Disk, ReplicaSetCommand};
use pillion_wire::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use pillion_wire::messages::{DeleteRecordsRequest, FindCoordinatorRequest, ProduceRequest};
use pillion_wire::records::{Compression, Record};

use crate::groups::member::commit;
use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{
    Client, batch, batch_of, create_topic, delete_topic, list_offset, produce, produce_request, produce_with, read_all,
};

/// Stops a follower, and returns its id once commits no longer wait for it.
fn stop_follower(set: &mut Set) -> i32 {
    let follower = set.followers()[0];
    set.stop(follower);
    set.await_in_sync(&set.running());
    follower
}

/// Makes a node the leader, so that its copy can be read.
fn client_of_copy(set: &Set, node: i32) -> Client {
    set.await_in_sync(&[1, 2, 3]);
    set.execute(ReplicaSetCommand::Switchover { to: Some(node) }).expect("it is in sync");
    set.client(node)
}

#[test]
fn an_old_leader_truncates_the_records_that_were_never_committed() {
    let mut set = Set::formed(3, &[("cluster.session.timeout.ms", "2000")]);
    set.produce("committed");
    let (leader, followers) = (set.leader(), set.followers());
    followers.iter().for_each(|node| set.kill(*node));
    let request = ProduceRequest { acks: 1, ..produce_request(TOPIC, 0, batch(&["uncommitted"])) };
    assert_eq!(produce_with(&mut set.client(leader), &request, 12).error_code, 0);
    set.stop(leader);
    let segment = set.disk(leader).read_small(Path::new("/data/orders-0/00000000000000000000.log"), 1 << 20);
    let segment = segment.expect("it is readable").expect("it exists");
    assert!(segment.windows(11).any(|bytes| bytes == b"uncommitted"));

    followers.iter().for_each(|node| set.start(*node));
    set.produce("later");
    set.start(leader);
    client_of_copy(&set, leader);
    assert_eq!(set.values(), ["committed", "later"]);
    assert!(set.has_discarded(leader, "uncommitted"));
    set.await_equal_replicas();
}

#[test]
fn a_follower_that_missed_a_tombstone_copies_the_compacted_log_again() {
    let mut set = Set::formed(3, &[("log.cleaner.backoff.ms", "20")]);
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "14"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    let mut client = set.leader_client();
    create_topic(&mut client, "table", 1, &settings);
    let put = |client: &mut Client, key: &'static str, value: Option<&'static str>| {
        let record = Record { key: Some(key.into()), value: value.map(Bytes::from), ..Record::default() };
        assert_eq!(produce(client, "table", 0, batch_of(&[record], Compression::None, None)).error_code, 0);
    };
    let has = |client: &mut Client, key: &str| {
        read_all(client, "table", 0).iter().any(|record| record.key.as_deref() == Some(key.as_bytes()))
    };
    put(&mut client, "kept", Some("value"));
    put(&mut client, "deleted", Some("value"));
    let follower = stop_follower(&mut set);
    put(&mut client, "deleted", None);
    set.wait_for("the tombstone's removal", || {
        put(&mut client, "counter", Some("value"));
        (!has(&mut client, "deleted")).then_some(())
    });

    set.start(follower);
    let mut client = client_of_copy(&set, follower);
    assert_eq!(["kept", "deleted", "counter"].map(|key| has(&mut client, key)), [true, false, true]);
}

#[test]
fn a_follower_keeps_the_tombstone_that_a_group_has_not_read() {
    let set = Set::formed(3, &[("log.cleaner.backoff.ms", "20"), ("log.retention.readers", "wait")]);
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "14"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    let (mut client, topics) = (set.leader_client(), ["read", "unread"]);
    let put = |client: &mut Client, topic: &str, key: &'static str, value: Option<&'static str>| {
        let record = Record { key: Some(key.into()), value: value.map(Bytes::from), ..Record::default() };
        assert_eq!(produce(client, topic, 0, batch_of(&[record], Compression::None, None)).error_code, 0);
    };
    let has_tombstone =
        |client: &mut Client, topic: &str| read_all(client, topic, 0).iter().any(|it| it.value.is_none());
    for topic in topics {
        create_topic(&mut client, topic, 1, &settings);
        put(&mut client, topic, "deleted", Some("value"));
    }
    client.call(&FindCoordinatorRequest::default(), 3);
    set.wait_for("the commit", || (commit(&mut client, "copy", "read", 0, 1) == 0).then_some(()));
    topics.iter().for_each(|topic| put(&mut client, topic, "deleted", None));
    set.wait_for("the other tombstone's removal", || {
        topics.iter().for_each(|topic| put(&mut client, topic, "counter", Some("value")));
        (!has_tombstone(&mut client, "unread")).then_some(())
    });

    let follower = set.followers()[0];
    assert!(has_tombstone(&mut client_of_copy(&set, follower), "read"));
}

#[test]
fn deleted_records_are_gone_from_present_returning_and_empty_members() {
    let mut set = Set::formed(3, &[]);
    set.produce("deleted");
    let returning = stop_follower(&mut set);
    let (leader, present, mut client) = (set.leader(), set.followers()[0], set.leader_client());
    assert_eq!(produce(&mut client, TOPIC, 0, batch(&["deleted", "deleted", "kept"])).error_code, 0);
    // The new start lies within the last batch.
    let start = list_offset(&mut client, TOPIC, 0, -1).offset - 1;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: start }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let response = client.call(&DeleteRecordsRequest { topics, timeout_ms: 20_000 }, 2);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);

    set.start(returning);
    let check = |set: &Set, node| {
        assert_eq!(list_offset(&mut client_of_copy(set, node), TOPIC, 0, -2).offset, start, "node {node}");
        assert_eq!(set.values(), ["kept"], "node {node}");
    };
    check(&set, present);
    check(&set, returning);
    set.stop(leader);
    set.wipe(leader);
    set.start(leader);
    check(&set, leader);
}

#[test]
fn a_follower_replaces_a_topic_that_was_recreated_in_its_absence() {
    let mut set = Set::formed(3, &[]);
    set.produce("old");
    set.produce("older");
    let follower = stop_follower(&mut set);
    delete_topic(&mut set.leader_client(), TOPIC);
    create_topic(&mut set.leader_client(), TOPIC, 1, &[]);
    set.produce("new");

    set.start(follower);
    client_of_copy(&set, follower);
    assert_eq!(set.values(), ["new"]);
}
