//! `acks=all` with too few members in sync, and requests that wait for a follower.

use pillion_wire::ErrorCode;
use pillion_wire::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use pillion_wire::messages::{DeleteRecordsRequest, FindCoordinatorRequest, ProduceRequest};

use crate::groups::member as groups;
use crate::replica_sets::clients::{STABLE, described, setting};
use crate::replica_sets::set::{DATA, Set, TOPIC};
use crate::support::{
    Client, batch, create_topic, eventually, idempotent, produce, produce_request, produce_with, producer_id,
};

const NOT_ENOUGH_REPLICAS: i16 = ErrorCode::NotEnoughReplicas as i16;
const TIMED_OUT: i16 = ErrorCode::RequestTimedOut as i16;

fn first_segment(topic: &str) -> String {
    format!("{DATA}/{topic}-0/{:020}.log", 0)
}

fn delete_records(client: &mut Client, timeout_ms: i32) -> (i16, i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let result = client.call(&DeleteRecordsRequest { topics, timeout_ms }, 2).topics.remove(0).partitions.remove(0);
    (result.error_code, result.low_watermark)
}

#[test]
fn writes_are_refused_below_min_insync_replicas_and_reads_continue() {
    let mut set = Set::formed(3, &STABLE);
    let mut client = set.leader_client();
    for (topic, configured) in [("lowered", "1"), ("raised", "3"), ("impossible", "9")] {
        create_topic(&mut client, topic, 1, &[("min.insync.replicas", configured)]);
        assert_eq!(setting(&mut client, (2, topic), "min.insync.replicas"), configured);
        assert_eq!(produce(&mut client, topic, 0, batch(&["a"])).error_code, 0);
    }
    assert_eq!(client.call(&FindCoordinatorRequest::default(), 3).error_code, 0);
    let producer = producer_id(&mut client);

    set.stop(3);
    set.await_in_sync(&[1, 2]);
    assert_eq!(produce(&mut client, "raised", 0, batch(&["b"])).error_code, NOT_ENOUGH_REPLICAS);
    let leader_only = ProduceRequest { acks: 1, ..produce_request("raised", 0, batch(&["c"])) };
    assert_eq!(produce_with(&mut client, &leader_only, 12).base_offset, 1);
    set.produce("committed");
    assert_eq!(groups::commit(&mut client, "billing", TOPIC, 0, 1), 0);

    set.kill(2);
    let partition = set.wait_for("node 2 falling silent", || described(&set, 1).filter(|it| it.isr_nodes == [1]));
    assert_eq!(partition.eligible_leader_replicas, Some(vec![2]));
    assert_eq!(produce(&mut client, "lowered", 0, batch(&["b"])).error_code, NOT_ENOUGH_REPLICAS);
    let (first, second) = (idempotent(&["first"], producer, 0, 0), idempotent(&["second"], producer, 0, 1));
    assert_eq!(produce(&mut client, TOPIC, 0, first.clone()).error_code, NOT_ENOUGH_REPLICAS);
    assert_eq!(groups::commit(&mut client, "billing", TOPIC, 0, 2), ErrorCode::CoordinatorNotAvailable.code());
    assert_ne!(producer_id(&mut client), producer);
    assert_eq!(set.values(), ["committed"]);

    set.start(2);
    set.await_in_sync(&[1, 2]);
    let overtaking = produce(&mut client, TOPIC, 0, second.clone());
    assert_eq!(overtaking.error_code, ErrorCode::OutOfOrderSequenceNumber.code());
    assert_eq!([first, second].map(|batch| produce(&mut client, TOPIC, 0, batch).error_code), [0, 0]);
    assert_eq!(set.values(), ["committed", "first", "second"]);
}

#[test]
fn requests_time_out_while_a_follower_does_not_acknowledge() {
    let set = Set::formed(2, &STABLE);
    set.produce("deleted");
    let (mut client, held) = (set.leader_client(), set.disk(2).hold_syncs_of(DATA));
    let request = ProduceRequest { timeout_ms: 50, ..produce_request(TOPIC, 0, batch(&["late"])) };
    assert_eq!(produce_with(&mut client, &request, 12).error_code, TIMED_OUT);
    assert_eq!(delete_records(&mut client, 50), (TIMED_OUT, -1));

    held.release();
    assert_eq!(delete_records(&mut client, 30_000), (0, 1));
    set.produce("next");
    assert_eq!(set.values(), ["late", "next"]);
}

#[test]
fn a_batch_that_is_committed_on_fewer_members_than_its_topic_needs_is_reported() {
    let mut set = Set::formed(2, &STABLE);
    let mut client = set.leader_client();
    create_topic(&mut client, "raised", 1, &[("min.insync.replicas", "2")]);
    assert_eq!(produce(&mut client, "raised", 0, batch(&["a"])).error_code, 0);
    // With the follower's acknowledgement, the batch would have enough copies.
    let _unacknowledged = set.disk(2).hold_syncs_of(DATA);
    let held = set.disk(1).hold_syncs_of(first_segment("raised"));
    client.send(&produce_request("raised", 0, batch(&["b"])), 12);
    eventually("the append", || held.waiting() > 0);
    held.release();
    set.cut_power(2, 0);
    let result = client.receive::<ProduceRequest>(12).responses.remove(0).partition_responses.remove(0);
    assert_eq!(result.error_code, ErrorCode::NotEnoughReplicasAfterAppend.code());
}
