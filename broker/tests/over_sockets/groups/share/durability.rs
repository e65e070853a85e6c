//! Acknowledgements across restarts, power cuts and failing disks.

use pillion_broker::SimulatedDisk;
use pillion_wire::ErrorCode;
use pillion_wire::messages::{ShareAcknowledgeRequest, ShareFetchRequest};

use super::consumer::{
    ACCEPT, Consumer, REJECT, RELEASE, SETTINGS, STATE_TOPIC, TOPIC, configure, progress, queue, start_on,
};
use crate::support::{TestBroker, batch, eventually, list_offset, produce};

const STATE_DIRECTORY: &str = "/data/__share_group_state-0";

#[test]
fn confirmed_acknowledgements_survive_a_power_cut() {
    for seed in 0..4 {
        let disk = SimulatedDisk::new();
        let broker = start_on(&disk, &[]);
        let (_, topic_id) = queue(&broker, &["a", "b", "c", "d", "e"]);
        let mut consumer = Consumer::join(&broker, "a", topic_id);
        consumer.fetch();
        assert_eq!(consumer.acknowledge(&[(0, 1, &[ACCEPT, RELEASE]), (3, 4, &[REJECT, ACCEPT])]), 0);
        // The consumer's disconnection must not reach the disk.
        disk.fail_writes(true);
        broker.abandon();
        disk.crash(seed);
        disk.fail_writes(false);
        disk.cool(true);
        let broker = start_on(&disk, &[]);
        assert_eq!(progress(&mut broker.client()), [(1, 2)]);
        assert_eq!(Consumer::join(&broker, "b", topic_id).fetch(), [(1, 2), (2, 1)]);
    }
}

#[test]
fn an_acknowledgement_waits_for_its_sync_and_reports_a_failed_one() {
    check_acknowledgement_sync(&[], "/data/pillion.journal");
    check_acknowledgement_sync(&[("log.journal.bytes", "0")], STATE_DIRECTORY);
}

fn check_acknowledgement_sync(settings: &[(&str, &str)], synced: &str) {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, settings);
    let (_, topic_id) = queue(&broker, &["a", "b"]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    consumer.fetch();
    let held = disk.hold_syncs_of(synced);
    let request = consumer.acknowledge_request(&[(0, 0, &[ACCEPT])]);
    consumer.client.send(&request, 2);
    eventually("the sync", || held.waiting() > 0);
    consumer.client.stream().set_nonblocking(true).expect("sets the mode");
    assert!(consumer.client.stream().peek(&mut [0]).is_err(), "the response came before the sync");
    consumer.client.stream().set_nonblocking(false).expect("sets the mode");
    held.release();
    let response = consumer.client.receive::<ShareAcknowledgeRequest>(2);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    disk.fail_syncs(true);
    assert_eq!(consumer.acknowledge(&[(1, 1, &[ACCEPT])]), ErrorCode::KafkaStorageError.code());
}

#[test]
fn the_state_topic_is_pruned_and_a_restart_continues_from_it() {
    const RECORDS: i64 = 4_000;
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["x"; RECORDS as usize]);
    configure(&mut client, &[("share.partition.max.record.locks", "4000")]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    // The first record stays in flight, so that every other offset needs a batch of its own in the state.
    let types = [[RELEASE, REJECT]; RECORDS as usize / 2 - 1].concat();
    let mut next = consumer.fetch_request(&[]);
    consumer.client.call(&next, 2);
    assert_eq!(consumer.acknowledge(&[(2, RECORDS - 1, &types)]), 0);
    broker.stop();

    // With a snapshot for every change, a few acknowledgements are enough for a checkpoint.
    let settings = [&SETTINGS[..], &[("share.coordinator.snapshot.update.records.per.snapshot", "0")]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    let (mut client, mut consumer) = (broker.client(), Consumer::join(&broker, "b", topic_id));
    next = ShareFetchRequest { max_records: 20, share_acquire_mode: 1, ..consumer.fetch_request(&[]) };
    let response = consumer.client.call(&next, 2);
    for range in &response.responses[0].partitions[0].acquired_records {
        assert_eq!(consumer.acknowledge(&[(range.first_offset, range.last_offset, &[ACCEPT])]), 0);
    }
    eventually("pruning", || list_offset(&mut client, STATE_TOPIC, 0, -2).offset > 0);
    let before = progress(&mut client);
    assert_eq!(before, [(38, RECORDS / 2 + 1 - 20)]);
    broker.stop();
    assert_eq!(progress(&mut TestBroker::start(directory.path(), &SETTINGS).client()), before);
}

#[test]
fn records_that_reuse_lost_offsets_are_delivered() {
    let settings = [("log.durability", "async")];
    let mut shortened = 0;
    for seed in 0..8 {
        let disk = SimulatedDisk::new();
        let broker = start_on(&disk, &settings);
        let (_, topic_id) = queue(&broker, &["a", "b"]);
        let mut consumer = Consumer::join(&broker, "a", topic_id);
        consumer.fetch();
        assert_eq!(consumer.acknowledge(&[(0, 1, &[ACCEPT])]), 0);
        broker.stop();
        let broker = start_on(&disk, &settings);
        produce(&mut broker.client(), TOPIC, 0, batch(&["c", "d"]));
        consumer = Consumer::join(&broker, "a", topic_id);
        consumer.fetch();
        assert_eq!(consumer.acknowledge(&[(2, 3, &[ACCEPT])]), 0);
        broker.abandon();
        disk.crash(seed);
        let broker = start_on(&disk, &settings);
        let offset = produce(&mut broker.client(), TOPIC, 0, batch(&["new"])).base_offset;
        shortened += usize::from(offset == 2);
        assert_eq!(Consumer::join(&broker, "a", topic_id).fetch().last(), Some(&(offset, 1)));
    }
    assert!(shortened > 0, "no seed shortened the log");
}
