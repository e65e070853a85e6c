//! Members whose disks fail, hang, fill up or lose data.

use std::path::Path;

use pillion_broker::Disk;

use crate::replica_sets::recovery::{delete_records, settled_losses};
use crate::replica_sets::set::{DATA, Set};
use crate::support::{Client, batch, create_topic, delete_topic, produce};

const PARTITION: &str = "/data/orders-0";

/// Checks that another member takes over while the leader has a fault, and that the old leader returns after it.
fn hands_over<T>(settings: &[(&str, &str)], fault: impl FnOnce(&Set, i32) -> T, repair: impl FnOnce(&Set, i32, T)) {
    let set = Set::formed(3, settings);
    set.produce("before");
    let leader = set.leader();
    let held = fault(&set, leader);
    set.produce("during");
    assert_ne!(set.leader(), leader);
    repair(&set, leader, held);
    set.await_in_sync(&[1, 2, 3]);
    set.await_equal_replicas();
    assert_eq!(set.values(), ["before", "during"]);
    assert_eq!(settled_losses(&set, leader), []);
}

#[test]
fn a_leader_whose_syncs_fail_hands_over() {
    hands_over(&[], |set, node| set.disk(node).fail_syncs(true), |set, node, ()| set.disk(node).fail_syncs(false));
}

#[test]
fn a_leader_whose_writes_fail_hands_over() {
    hands_over(&[], |set, node| set.disk(node).fail_writes(true), |set, node, ()| set.disk(node).fail_writes(false));
}

#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    let settings = [("replica.lag.time.max.ms", "4000")];
    hands_over(&settings, |set, node| set.disk(node).hold_syncs_of(DATA), |_, _, held| held.release());
}

#[test]
fn a_leader_whose_disk_is_nearly_full_hands_over() {
    let fill = |set: &Set, node| {
        set.disk(node).fill_after(8 << 20);
        // The free space is read again at most a second after the last time, when a producer needs it.
        let is_refused = || set.try_produce(node, batch(&["before"])).is_none_or(|(code, _)| code != 0);
        set.wait_for("a refusal", || is_refused().then_some(()));
    };
    hands_over(&[("log.min.free.bytes", "16777216")], fill, |set, node, ()| set.disk(node).set_capacity(1 << 40));
}

/// Checks that a stopped follower's damage is never served, and is replaced by a new copy.
fn is_copied_again(damage: impl FnOnce(&Set, i32)) {
    let mut set = Set::formed(3, &[]);
    set.produce("first");
    set.produce("second");
    let follower = set.followers()[0];
    set.stop(follower);
    damage(&set, follower);
    set.start(follower);
    set.await_in_sync(&[1, 2, 3]);
    set.await_equal_replicas();
    set.execute(pillion_broker::ReplicaSetCommand::Switchover { to: Some(follower) }).expect("it is in sync");
    assert_eq!(set.values(), ["first", "second"]);
    assert_eq!(settled_losses(&set, follower), []);
}

#[test]
fn a_followers_truncated_log_is_copied_again() {
    is_copied_again(|set, node| {
        let segment = set.disk(node).open_existing(&Path::new(PARTITION).join("00000000000000000000.log"));
        segment.and_then(|segment| segment.truncate(20)).expect("the segment exists");
    });
}

#[test]
fn a_followers_missing_log_is_copied_again() {
    is_copied_again(|set, node| set.disk(node).remove(Path::new(PARTITION)).expect("it can be removed"));
}

#[test]
fn a_leader_that_cannot_serve_a_copy_heals_its_log_from_the_other_follower() {
    let mut set = Set::formed(3, &[]);
    set.produce("first");
    set.produce("second");
    let (leader, follower) = (set.leader(), set.followers()[0]);
    set.disk(leader).flip_bit(Path::new(PARTITION).join("00000000000000000000.log"), 62, 0).expect("it exists");
    set.kill(follower);
    set.wipe(follower);
    set.start(follower);
    set.wait_for("the healing", || set.observer(leader).healed_ranges().filter(|count| *count == 1));
    set.await_equal_replicas();
    set.await_in_sync(&[1, 2, 3]);
    assert_eq!(set.values(), ["first", "second"]);
}

#[test]
fn a_full_follower_frees_the_space_of_deleted_records_and_rejoins() {
    let deletions: [fn(&mut Client); 2] =
        [|client| delete_topic(client, "large"), |client| delete_records(client, "large", -1)];
    for delete in deletions {
        let set = Set::formed(3, &[("log.min.free.bytes", "0")]);
        let (follower, mut client) = (set.followers()[0], set.leader_client());
        create_topic(&mut client, "large", 1, &[]);
        set.disk(follower).fill_after(2 << 20);
        let value = "x".repeat(200_000);
        (0..15).for_each(|_| assert_eq!(produce(&mut client, "large", 0, batch(&[&value])).error_code, 0));
        set.wait_for("the full disk", || set.status(follower).log_failure);
        set.await_in_sync(&Vec::from_iter((1..=3).filter(|node| *node != follower)));
        delete(&mut client);
        set.await_in_sync(&[1, 2, 3]);
    }
}
