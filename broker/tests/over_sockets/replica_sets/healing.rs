//! Damage in logs that open: it is found in the background, reported, and replaced by another member's batches.

use std::io::IoSlice;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_broker::{Disk, ReplicaSetCommand, SimulatedDisk};
use pillion_wire::messages::ApiVersionsRequest;

use crate::crash::machine::Machine;
use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{batch, create_topic, eventually, produce, read_all, split};

const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";
const CATALOGUE: &str = "/data/__pillion_catalogue-0/00000000000000000000.log";
const RECORDS: usize = 40;
/// Bytes of a batch: in its base offset, length, leader epoch, magic, checksum and records.
const FIELDS: [usize; 6] = [7, 11, 15, 16, 18, 70];

fn value(number: usize, bytes: usize) -> String {
    format!("{number:03}{}", "x".repeat(bytes))
}

/// A set whose members have equal logs of [`RECORDS`] batches, each with an index entry.
fn filled(size: i32, value_bytes: usize) -> Set {
    let set = Set::formed(size, &[]);
    (0..RECORDS).for_each(|number| set.produce(&value(number, value_bytes)));
    set.await_equal_replicas();
    set
}

fn content(disk: &SimulatedDisk, path: &str) -> Vec<u8> {
    disk.read_small(Path::new(path), 1 << 30).expect("it can be read").expect("it exists")
}

fn position_of(disk: &SimulatedDisk, path: &str, batch: usize) -> usize {
    split(&content(disk, path).into())[..batch].iter().map(Bytes::len).sum()
}

fn flip(disk: &SimulatedDisk, path: &str, byte: usize) {
    disk.flip_bit(path, byte as u64, 1).expect("the byte exists");
}

/// Begins a new term, and so a new pass, on every member.
fn lead_in_turn(set: &Set) {
    for node in set.followers() {
        set.execute(ReplicaSetCommand::Switchover { to: Some(node) }).expect("it is in sync");
        set.await_in_sync(&set.running());
    }
}

fn await_counts(set: &Set, node: i32, damaged: usize, healed: u64) {
    let counts = || set.observer(node).damaged_logs().zip(set.observer(node).healed_ranges());
    let what = format!("node {node} having {damaged} damaged logs and {healed} healed ranges");
    set.wait_for(&what, || counts().filter(|counts| *counts == (damaged, healed)));
}

fn assert_whole(set: &Set, value_bytes: usize) {
    set.await_equal_replicas();
    set.await_in_sync(&set.running());
    assert!(set.values() == Vec::from_iter((0..RECORDS).map(|number| value(number, value_bytes))));
}

#[test]
fn three_members_with_damage_in_every_field_of_one_partition_heal_each_other() {
    let set = filled(3, 5_000);
    let positions: Vec<_> = (0..RECORDS).map(|batch| position_of(set.disk(1), SEGMENT, batch)).collect();
    for node in 1..=3 {
        for (place, field) in FIELDS.into_iter().enumerate() {
            flip(set.disk(node), SEGMENT, positions[3 * place + node as usize] + field);
        }
    }
    lead_in_turn(&set);
    (1..=3).for_each(|node| await_counts(&set, node, 0, FIELDS.len() as u64));
    assert_whole(&set, 5_000);
}

#[test]
fn zeroes_in_the_old_part_of_a_log_are_patched() {
    let mut set = filled(2, 100_000);
    let follower = set.followers()[0];
    set.stop(follower);
    let (file, start) = (set.disk(follower).open(Path::new(SEGMENT)), position_of(set.disk(follower), SEGMENT, 3));
    file.and_then(|file| file.write_at(start as u64, &mut [IoSlice::new(&vec![0; 250_000])])).expect("it is written");
    set.start(follower);
    await_counts(&set, follower, 0, 1);
    assert_whole(&set, 100_000);
}

#[test]
fn damage_that_nobody_has_intact_is_reported_and_kept_until_somebody_has() {
    let set = filled(2, 5_000);
    let byte = position_of(set.disk(1), SEGMENT, 2) + 70;
    (1..=2).for_each(|node| flip(set.disk(node), SEGMENT, byte));
    lead_in_turn(&set);
    (1..=2).for_each(|node| await_counts(&set, node, 1, 0));
    set.await_in_sync(&[1, 2]);
    flip(set.disk(1), SEGMENT, byte);
    await_counts(&set, 2, 0, 1);
    await_counts(&set, 1, 0, 0);
    assert_whole(&set, 5_000);
}

#[test]
fn a_repair_that_outlasts_its_term_is_counted() {
    let set = filled(2, 5_000);
    let byte = position_of(set.disk(1), SEGMENT, 2) + 70;
    let intact_byte = content(set.disk(1), SEGMENT)[byte];
    // Both copies are damaged, so that no repair begins before the test is ready for it.
    (1..=2).for_each(|node| flip(set.disk(node), SEGMENT, byte));
    lead_in_turn(&set);
    (1..=2).for_each(|node| await_counts(&set, node, 1, 0));
    let leader = set.leader();
    let donor = set.followers()[0];
    let mut client = set.client(leader);
    // A response shows that the current term has accepted the connection.
    client.call(&ApiVersionsRequest::default(), 0);

    let held_syncs = set.disk(leader).hold_syncs_of(SEGMENT);
    flip(set.disk(donor), SEGMENT, byte);
    eventually("the patch's write", || content(set.disk(leader), SEGMENT)[byte] == intact_byte);
    std::thread::scope(|scope| {
        // The switchover waits for the former leader to follow, and so for the sync.
        scope.spawn(|| set.execute(ReplicaSetCommand::Switchover { to: Some(donor) }).expect("it is in sync"));
        // A term closes its connections when it cancels its tasks.
        client.expect_closed();
        assert_eq!(set.observer(leader).healed_ranges(), Some(0), "the patch still waits for its sync");
        held_syncs.release();
    });

    await_counts(&set, leader, 0, 1);
    assert_whole(&set, 5_000);
}

#[test]
fn a_damaged_catalogue_is_patched() {
    let set = filled(2, 1);
    let byte = position_of(set.disk(1), CATALOGUE, 1) + 70;
    // A term reads the catalogue when it begins, so the damage must come between that and its first pass.
    set.wait_for("damage before the first pass", || {
        lead_in_turn(&set);
        let (leader, began) = (set.leader(), Instant::now());
        let is_healed = || set.observer(leader).healed_ranges() > Some(0);
        flip(set.disk(leader), CATALOGUE, byte);
        eventually("the first pass", || is_healed() || began.elapsed() > Duration::from_secs(5));
        is_healed().then_some(()).or_else(|| {
            flip(set.disk(leader), CATALOGUE, byte);
            None
        })
    });
    assert_whole(&set, 1);
}

#[test]
fn a_log_whose_leader_epochs_are_damaged_is_copied_again() {
    const EPOCHS: &str = "/data/orders-0/leader-epoch-checkpoint";
    let mut set = Set::formed(3, &[]);
    (0..RECORDS / 2).for_each(|number| set.produce(&value(number, 5_000)));
    lead_in_turn(&set);
    (RECORDS / 2..RECORDS).for_each(|number| set.produce(&value(number, 5_000)));
    let follower = set.followers()[0];
    set.stop(follower);
    let intact = String::from_utf8(content(set.disk(follower), EPOCHS)).expect("it is text");
    let damaged = intact.replace(" 20\n", " 10\n");
    assert_ne!(damaged, intact);
    set.disk(follower).replace_small(Path::new(EPOCHS), damaged.as_bytes()).expect("it is written");
    set.start(follower);
    await_counts(&set, follower, 1, 0);
    await_counts(&set, follower, 0, 0);
    assert_whole(&set, 5_000);
    set.stop(follower);
    assert_eq!(content(set.disk(follower), EPOCHS), intact.as_bytes());
}

#[test]
fn a_single_node_reports_damage_until_it_is_gone() {
    let machine = Machine::new();
    let broker = machine.start();
    let mut client = broker.client();
    create_topic(&mut client, TOPIC, 1, &[]);
    (0..RECORDS).for_each(|number| _ = produce(&mut client, TOPIC, 0, batch(&[&value(number, 5_000)])));
    broker.stop();
    let byte = position_of(&machine.disk, SEGMENT, 2) + 70;
    flip(&machine.disk, SEGMENT, byte);
    let broker = machine.start();
    eventually("the report", || broker.observer().damaged_logs() == Some(1));
    flip(&machine.disk, SEGMENT, byte);
    eventually("the end of the report", || broker.observer().damaged_logs() == Some(0));
    assert_eq!(read_all(&mut broker.client(), TOPIC, 0).len(), RECORDS);
}
