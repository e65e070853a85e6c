//! Members whose disks have gone back or were damaged while they were down, and that are elected first.

use std::path::Path;

use pillion_broker::losses::{Loss, LossKind};
use pillion_broker::{Disk, ReplicaSetCommand};
use pillion_wire::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use pillion_wire::messages::{DeleteRecordsRequest, ProduceRequest};

use crate::replica_sets::set::{DATA, Set, TOPIC};
use crate::support::{
    Client, batch, create_topic, list_offset, produce, produce_request, produce_with, read_all, split,
};

const SEGMENT: &str = "orders-0/00000000000000000000.log";
const CATALOGUE: &str = "__pillion_catalogue-0/00000000000000000000.log";
const VALUES: [&str; 3] = ["first", "second", "third"];
/// The last bytes of a batch's base offset and leader epoch, and a byte of its records.
const OFFSET: u64 = 7;
const EPOCH: u64 = 15;
const RECORDS: u64 = 63;

pub(crate) fn delete_records(client: &mut Client, topic: &str, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
    assert_eq!(
        client.call(&DeleteRecordsRequest { topics, timeout_ms: 20_000 }, 2).topics[0].partitions[0].error_code,
        0
    );
}

/// Flips a bit in one batch of a segment, counted from its last.
fn flip(set: &Set, node: i32, segment: &str, from_last: usize, byte: u64, bit: u8) {
    let path = Path::new(DATA).join(segment);
    let batches = split(&set.disk(node).read_small(&path, 1 << 30).expect("it is readable").expect("it exists").into());
    let start: usize = batches[..batches.len() - 1 - from_last].iter().map(|batch| batch.len()).sum();
    set.disk(node).flip_bit(path, start as u64 + byte, bit).expect("it exists");
}

fn with_values(size: i32) -> Set {
    let set = Set::formed(size, &[]);
    VALUES.iter().for_each(|value| set.produce(value));
    set
}

/// Stops all members at once, so that the in-sync set stays as it is.
fn crash(set: &mut Set) {
    set.arbiter.set_down(true);
    set.running().into_iter().for_each(|node| set.kill(node));
    set.arbiter.set_down(false);
}

/// Starts a pair's damaged member, and the other one only once the first has been elected and waits for it.
fn start_damaged_first(set: &mut Set, damaged: i32) {
    set.start(damaged);
    let is_waiting = |status: pillion_broker::ReplicaSetStatus| status.waiting_for == [3 - damaged] && status.epoch > 0;
    set.wait_for("the wait", || {
        (is_waiting(set.status(damaged)) || set.status(damaged).log_failure.is_some()).then_some(())
    });
    assert_eq!(set.serving(), None);
    set.start(3 - damaged);
    set.await_in_sync(&[1, 2]);
}

/// A member's losses, once it has decided the suspected ones.
pub(crate) fn settled_losses(set: &Set, node: i32) -> Vec<Loss> {
    let files = || set.disk(node).list(Path::new(DATA)).expect("the disk works");
    set.wait_for("the decision", || files().iter().all(|file| !file.name.contains("suspected")).then_some(()));
    set.observer(node).losses()
}

#[test]
fn a_bit_that_flips_in_a_joint_crash_loses_nothing() {
    let places = [(2, RECORDS, 0), (0, RECORDS, 0), (1, OFFSET, 4), (0, OFFSET, 0), (1, EPOCH, 6), (0, EPOCH, 0)];
    for (from_last, byte, bit) in places {
        let mut set = with_values(2);
        crash(&mut set);
        flip(&set, 2, SEGMENT, from_last, byte, bit);
        start_damaged_first(&mut set, 2);
        assert_eq!(set.values(), VALUES, "byte {byte} of batch {from_last} from the last");
        (1..=2).for_each(|node| assert_eq!(settled_losses(&set, node), []));
        set.await_equal_replicas();
    }
}

#[test]
fn a_restored_member_fetches_the_topics_records_and_deletions_that_it_lacks() {
    let mut set = with_values(2);
    let snapshot = set.snapshot(2);
    let mut client = set.leader_client();
    create_topic(&mut client, "later", 1, &[]);
    assert_eq!(produce(&mut client, "later", 0, batch(&["new"])).error_code, 0);
    set.produce("fourth");
    delete_records(&mut client, TOPIC, 2);
    crash(&mut set);
    set.restore(2, &snapshot);
    start_damaged_first(&mut set, 2);
    assert_eq!((set.leader(), set.values()), (2, vec!["third".to_owned(), "fourth".to_owned()]));
    assert_eq!(read_all(&mut set.leader_client(), "later", 0).len(), 1);
}

#[test]
fn members_with_different_damaged_logs_complete_each_other() {
    let mut set = with_values(2);
    assert_eq!(produce(&mut set.leader_client(), TOPIC, 1, batch(&["other"])).error_code, 0);
    set.arbiter.set_down(true);
    (1..=2).for_each(|node| set.stop(node));
    set.arbiter.set_down(false);
    for (node, log) in [(1, "orders-0"), (2, "orders-1")] {
        set.disk(node).remove(&Path::new(DATA).join(log)).expect("it can be removed");
    }
    (1..=2).for_each(|node| set.start(node));
    set.await_in_sync(&[1, 2]);
    assert_eq!((set.values().len(), read_all(&mut set.leader_client(), TOPIC, 1).len()), (3, 1));
    (1..=2).for_each(|node| assert_eq!(settled_losses(&set, node), []));
    set.await_equal_replicas();
}

#[test]
fn a_member_with_a_damaged_catalogue_or_small_file_starts_and_rejoins() {
    let mut set = with_values(3);
    delete_records(&mut set.leader_client(), TOPIC, 1);
    fn flip_in(set: &Set, file: &str, text: &str) {
        let path = Path::new(DATA).join(file);
        let content = set.disk(3).read_small(&path, 1 << 20).expect("it is readable").expect("it exists");
        let at = content.windows(text.len()).position(|bytes| bytes == text.as_bytes()).expect("it has the text");
        set.disk(3).flip_bit(path, (at + text.len()) as u64, 1).expect("it exists");
    }
    let damages: [fn(&Set); 8] = [
        |set| flip_in(set, "log-start-offset-checkpoint", "orders 0 "),
        |set| flip(set, 3, CATALOGUE, 1, RECORDS, 0),
        |set| flip(set, 3, CATALOGUE, 0, EPOCH, 6),
        |set| flip_in(set, "pillion-catalogue-applied", "applied-"),
        |set| flip_in(set, "pillion.replica-set", "epoch"),
        |set| flip_in(set, "meta.properties", "directory.id="),
        |set| flip_in(set, "meta.properties", "cluster."),
        |set| flip_in(set, "orders-0/leader-epoch-checkpoint", "0\n1\n"),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        set.stop(3);
        damage(&set);
        set.start(3);
        set.await_in_sync(&[1, 2, 3]);
        set.execute(ReplicaSetCommand::Switchover { to: Some(3) }).expect("it is in sync");
        assert_eq!(list_offset(&mut set.client(3), TOPIC, 0, -2).offset, 1, "damage {number}");
        assert_eq!(set.values(), VALUES[1..], "damage {number}");
        assert_eq!(settled_losses(&set, 3), [], "damage {number}");
    }
}

#[test]
fn a_follower_is_in_sync_again_only_with_the_leaders_log_start() {
    let mut set = with_values(2);
    set.stop(2);
    set.await_in_sync(&[1]);
    delete_records(&mut set.leader_client(), TOPIC, 2);
    let held = set.disk(2).hold_syncs_of(Path::new(DATA).join("log-start-offset-checkpoint.tmp"));
    set.start(2);
    set.wait_for("storing the log start", || (held.waiting() > 0).then_some(()));
    set.wait_for("catching up", || set.status(1).members[1].lag_records.filter(|lag| *lag == 0));
    let calls = set.arbiter.calls();
    set.wait_for("time to admit it", || (set.arbiter.calls() >= calls + 3).then_some(()));
    assert!(!set.status(1).members[1].is_in_sync);
    held.release();
    set.await_in_sync(&[1, 2]);
    set.kill(1);
    set.produce("fourth");
    assert_eq!(set.values(), ["third", "fourth"]);
}

#[test]
fn lost_segments_and_lost_log_starts_do_not_spread_from_a_running_follower() {
    for (loses_segment, loses_starts) in [(true, false), (false, true), (true, true)] {
        let set = with_values(3);
        let mut client = set.leader_client();
        create_topic(&mut client, "small", 1, &[("segment.bytes", "14")]);
        VALUES.iter().for_each(|value| assert_eq!(produce(&mut client, "small", 0, batch(&[value])).error_code, 0));
        [TOPIC, "small"].into_iter().for_each(|topic| delete_records(&mut client, topic, 1));
        let first = Path::new("/data/small-0/00000000000000000000.log");
        set.wait_for("the deletion", || set.disk(3).length_of(first).is_ok_and(|found| found.is_none()).then_some(()));
        if loses_segment {
            set.disk(3).remove(&first.with_file_name("00000000000000000001.log")).expect("it can be removed");
        }
        if loses_starts {
            set.disk(3).flip_bit("/data/log-start-offset-checkpoint", 4, 0).expect("it exists");
        }
        let leads = || set.execute(ReplicaSetCommand::Switchover { to: Some(3) }).is_ok() || set.serving() == Some(3);
        // The first attempt makes the member open its logs again, and find the damage. It fails only after three
        // session timeouts, which would use up most of the wait.
        leads();
        set.wait_for("the switchover", || (leads() && set.status(3).log_failure.is_none()).then_some(()));
        set.await_in_sync(&[1, 2, 3]);
        assert_eq!(set.values(), VALUES[1..]);
        assert_eq!(read_all(&mut set.leader_client(), "small", 0).len(), 2);
    }
}

#[test]
fn a_recovery_does_not_revive_the_uncommitted_tail_of_an_earlier_leader() {
    let mut set = Set::formed(2, &[("min.insync.replicas", "2")]);
    VALUES.iter().for_each(|value| set.produce(value));
    set.stop(2);
    let request = ProduceRequest { acks: 1, ..produce_request(TOPIC, 0, batch(&["uncommitted"])) };
    assert_eq!(produce_with(&mut set.client(1), &request, 12).error_code, 0);
    set.stop(1);
    set.start(2);
    set.wait_for("the election", || set.execute(ReplicaSetCommand::ElectUnclean { node_id: 2 }).ok());
    set.stop(2);
    (1..=2).for_each(|node| set.start(node));
    set.await_in_sync(&[1, 2]);
    assert_eq!(set.values(), VALUES);
}

#[test]
fn damage_in_every_copy_of_a_record_is_a_loss() {
    for is_only_copy in [true, false] {
        let mut set = Set::formed(2, &[]);
        if is_only_copy {
            set.stop(2);
            set.await_in_sync(&[1]);
        }
        VALUES.iter().for_each(|value| set.produce(value));
        let holders = set.running();
        crash(&mut set);
        holders.iter().for_each(|node| flip(&set, *node, SEGMENT, 1, RECORDS, 0));
        (1..=2).for_each(|node| set.start(node));
        set.await_in_sync(&[1, 2]);
        assert_eq!(set.values(), ["first"]);
        for node in holders {
            let [loss] = settled_losses(&set, node).try_into().expect("there is one loss");
            assert_eq!((loss.kind, loss.topic.as_deref()), (LossKind::Discarded, Some(TOPIC)));
        }
    }
}

#[test]
fn a_restored_member_waits_for_an_election_if_the_others_longer_log_is_damaged() {
    // The first kind of damage is found by the copying, and the second keeps the log from opening.
    for byte in [RECORDS, EPOCH + 1] {
        let mut set = with_values(2);
        let snapshot = set.snapshot(2);
        ["fourth", "fifth"].into_iter().for_each(|value| set.produce(value));
        set.arbiter.set_down(true);
        (1..=2).for_each(|node| set.stop(node));
        set.arbiter.set_down(false);
        set.restore(2, &snapshot);
        flip(&set, 1, SEGMENT, 1, byte, 0);
        set.start(2);
        set.wait_for("the election", || (set.status(2).epoch > 0).then_some(()));
        set.start(1);
        set.wait_for("the wait", || (1..=2).all(|node| set.status(node).would_lose_records).then_some(()));
        assert_eq!((set.serving(), set.status(2).waiting_for), (None, vec![1]));
        set.execute(ReplicaSetCommand::ElectUnclean { node_id: 2 }).expect("the operator accepts the loss");
        set.await_in_sync(&[1, 2]);
        assert_eq!(set.values(), VALUES);
        assert!(settled_losses(&set, 2)[0].detail.contains("unclean election"));
        assert!(settled_losses(&set, 1).iter().any(|loss| loss.topic.as_deref() == Some(TOPIC)));
    }
}

#[test]
fn a_set_that_an_empty_member_founded_reports_the_members_with_data_that_it_refuses() {
    let mut set = with_values(2);
    crash(&mut set);
    set.arbiter.fail_over_to(None);
    set.wipe(2);
    set.start(2);
    set.await_in_sync(&[2]);
    assert!(set.try_start(1, set.config(1)).expect("it starts").halted().contains("belongs to cluster"));
    let loss = set.wait_for("the report", || settled_losses(&set, 2).pop());
    assert!(loss.kind == LossKind::Stranded && loss.detail.starts_with("Node 1 "), "{loss:?}");
    set.wait_for("the note's removal", || set.arbiter.row().filter(|row| !row.document.contains("\"stranded\":{")));
    set.stop(2);
    set.start(2);
    assert_eq!(settled_losses(&set, 2)[0].id, loss.id);
}
