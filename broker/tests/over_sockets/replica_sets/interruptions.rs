//! Requests that are in progress when commits become blocked, or when the leader hands over.

use pillion_broker::ReplicaSetCommand;
use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use pillion_wire::messages::*;
use uuid::Uuid;

use crate::groups::member as groups;
use crate::replica_sets::clients::{STABLE, described};
use crate::replica_sets::set::{DATA, Set, TOPIC};
use crate::support::{Client, batch, eventually, produce_request};
use crate::transactions::producer::{ID, end_request, find_coordinator, init};

const GROUP: &str = "billing";

/// A connection to the leader, whose group coordinator has stored offset 1.
fn with_an_offset(set: &Set) -> Client {
    let mut client = set.leader_client();
    assert_eq!(client.call(&FindCoordinatorRequest::default(), 3).error_code, 0);
    assert_eq!(groups::commit(&mut client, GROUP, TOPIC, 0, 1), 0);
    client
}

fn fetch_offsets(require_stable: bool) -> OffsetFetchRequest {
    OffsetFetchRequest { group_id: GROUP.to_owned(), topics: None, require_stable, ..Default::default() }
}

#[test]
fn requests_that_wait_in_a_coordinator_are_answered_when_commits_become_blocked() {
    let mut set = Set::formed(2, &[&STABLE[..], &[("min.insync.replicas", "2")]].concat());
    set.wait_for("the floor", || (set.status(1).min_in_sync_replicas == 2).then_some(()));
    let mut client = with_an_offset(&set);
    find_coordinator(&mut client);
    let producer = init(&mut client, ID, 4);

    let held = set.disk(2).hold_syncs_of(DATA);
    client.send(&groups::commit_request(GROUP, TOPIC, Uuid::nil(), 0, 2), 8);
    client.send(&fetch_offsets(true), 7);
    client.send(&end_request(producer, false), 5);
    eventually("the copy", || held.waiting() > 0);
    set.machine(2).crash(0);
    held.release();
    set.kill(2);
    let codes = [
        client.receive::<OffsetCommitRequest>(8).topics[0].partitions[0].error_code,
        client.receive::<OffsetFetchRequest>(7).error_code,
        client.receive::<EndTxnRequest>(5).error_code,
    ];
    assert_eq!(codes, [ErrorCode::CoordinatorNotAvailable.code(); 3]);

    set.start(2);
    set.wait_for("a commit", || (groups::commit(&mut client, GROUP, TOPIC, 0, 3) == 0).then_some(()));
    assert_eq!(client.call(&fetch_offsets(true), 7).topics[0].partitions[0].committed_offset, 3);
}

#[test]
fn a_leader_that_becomes_isolated_fails_the_writes_that_wait_for_a_commit() {
    let mut set = Set::formed(2, &STABLE);
    set.produce("committed");
    set.arbiter.set_down(true);
    let (mut client, held) = (set.client(1), set.disk(2).hold_syncs_of(DATA));
    client.send(&ProduceRequest { timeout_ms: i32::MAX, ..produce_request(TOPIC, 0, batch(&["waiting"])) }, 12);
    eventually("the copy", || held.waiting() > 0);
    set.machine(2).crash(0);
    held.release();
    set.kill(2);
    let response = client.receive::<ProduceRequest>(12);
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn an_isolated_leader_coordinates_no_group() {
    let mut set = Set::formed(2, &STABLE);
    with_an_offset(&set);
    set.arbiter.set_down(true);
    set.kill(2);
    set.wait_for("giving up", || described(&set, 1).filter(|partition| partition.leader_id == -1));
    let describe = DescribeGroupsRequest { groups: vec![GROUP.to_owned()], ..Default::default() };
    let codes = [
        groups::heartbeat(&mut set.client(1), GROUP, &JoinGroupResponse::default(), 3),
        set.client(1).call(&groups::join_request(GROUP, ""), 5).error_code,
        set.client(1).call(&describe, 5).groups[0].error_code,
        set.client(1).call(&fetch_offsets(false), 7).error_code,
    ];
    assert_eq!(codes, [ErrorCode::NotCoordinator.code(); 4]);
}

#[test]
fn a_change_that_a_handover_overtakes_can_be_retried() {
    let set = Set::formed(2, &STABLE);
    let quota = |name: &str| {
        let entity = vec![EntityData { entity_type: "client-id".to_owned(), entity_name: Some(name.to_owned()) }];
        let ops = vec![OpData { key: "producer_byte_rate".to_owned(), value: 1e6, remove: false }];
        AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false }
    };
    let (mut first, mut second) = (set.client(1), set.client(1));
    let held = set.disk(2).hold_syncs_of(format!("{DATA}/__pillion_catalogue-0"));
    first.send(&quota("first"), 1);
    eventually("the copy", || held.waiting() > 0);
    second.send(&quota("second"), 1);
    let overtaken = std::thread::scope(|scope| {
        scope.spawn(|| set.execute(ReplicaSetCommand::Switchover { to: Some(2) }).expect("node 2 takes over"));
        set.wait_for("the drain", || (set.serving() != Some(1)).then_some(()));
        held.release();
        second.try_receive::<AlterClientQuotasRequest>(1)
    });
    // A closed connection is retried too.
    let code = overtaken.map_or(ErrorCode::NotController, |it| ErrorCode::from_code(it.entries[0].error_code));
    assert!(matches!(code, ErrorCode::NotController | ErrorCode::None), "{code}");
}
