//! The committed view and declared topics through a change of the leader.

use crate::replica_sets::set::Set;
use crate::support::{create_topic, eventually, fetch, list_offset, metadata};
use crate::transactions::producer::{self, ID, find_coordinator};
use crate::transactions::view::{EXPIRING, VIEW, now_ms, offsets, transact};

#[test]
fn a_new_leader_shows_the_same_view_and_adds_its_declared_partitions() {
    let mut set = Set::formed(3, &[&VIEW[..], &[("declared.topics", "v:1")]].concat());
    let mut client = set.leader_client();
    find_coordinator(&mut client);
    for commit in [false, true, false] {
        transact(&mut client, &["value"], commit);
    }
    set.configure("declared.topics", "v:2");
    for node in [2, 3] {
        set.stop(node);
        set.start(node);
        set.await_in_sync(&[1, 2, 3]);
    }
    set.kill(1);
    set.await_in_sync(&[2, 3]);
    let mut client = set.leader_client();
    assert_eq!(offsets(&mut client), [2]);
    assert_eq!(list_offset(&mut client, "v", 0, -1).offset, 3);
    eventually("the added partition", || metadata(&mut client, &["v"]).topics[0].partitions.len() == 2);
}

#[test]
fn every_member_frees_expired_records_and_keeps_the_offset_on_which_consumers_rest() {
    let mut set = Set::formed(3, &VIEW);
    let mut client = set.leader_client();
    find_coordinator(&mut client);
    create_topic(&mut client, "v", 1, &EXPIRING);
    transact(&mut client, &["value"], true);
    for node in 1..=3 {
        let has_segment = |base: i64| set.has_file(node, &format!("v-0/{base:020}.log"));
        eventually("the trimmed segment", || has_segment(1) && !has_segment(0));
    }
    set.kill(set.leader());
    set.await_in_sync(&set.running());
    let data = fetch(&mut set.leader_client(), "v", 0, 1);
    assert_eq!((data.error_code, data.log_start_offset, data.high_watermark), (0, 1, 1));
}

#[test]
fn a_producer_continues_on_a_member_that_has_copied_only_its_marker() {
    let mut set = Set::formed(2, &[&VIEW[..], &[("min.insync.replicas", "1")]].concat());
    let mut client = set.leader_client();
    find_coordinator(&mut client);
    create_topic(&mut client, "v", 1, &EXPIRING);
    let identity = producer::init(&mut client, ID, 4);
    // Before KIP-890, a producer keeps its epoch and its sequence from one transaction to the next.
    let commit = |sequence, set: &Set| {
        let mut client = set.leader_client();
        eventually("the coordinator", || producer::add(&mut client, identity, "v", &[0], 3) == [0]);
        let batch = producer::batch_at(identity, sequence, &["value"], now_ms());
        assert_eq!(producer::write(&mut client, "v", 0, batch, 11).0, 0);
        producer::end(&mut client, identity, true, 3);
    };
    set.stop(2);
    set.await_in_sync(&[1]);
    commit(0, &set);
    eventually("the expiry", || list_offset(&mut client, "v", 0, -2).offset == 1);
    set.start(2);
    set.await_in_sync(&[1, 2]);
    set.stop(1);
    commit(1, &set);
}
