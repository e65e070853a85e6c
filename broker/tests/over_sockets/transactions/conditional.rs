//! The commit that takes one sync. `simulation` covers its recovery at large.

use std::path::Path;

use pillion_broker::Disk;
use pillion_broker::backup::CutError;
use pillion_broker::losses::Loss;
use pillion_wire::ErrorCode;
use pillion_wire::messages::offset_fetch::OffsetFetchRequestTopic;
use pillion_wire::messages::produce::CONDITIONAL_COMMIT_FEATURE;
use pillion_wire::messages::{ApiVersionsRequest, ListOffsetsRequest, OffsetFetchRequest, ProduceRequest};

use super::machine::{Machine, batch_now, first_error, produce_all, transactional};
use super::producer::{ID, Identity, end, find_coordinator, init, list_committed, read_committed};
use super::regressions::delete_records;
use super::view::{lookup, offset_in};
use crate::backups::block_on;
use crate::groups::member;
use crate::support::{Client, create_topic, delete_topic, eventually, list_offset, produce};

/// Each partition then has a sync of its own, which a test can hold.
const NO_JOURNAL: [(&str, &str); 1] = [("log.journal.bytes", "0")];

fn begin(settings: &[(&'static str, &'static str)]) -> (Machine, Client, Identity) {
    let machine = Machine::new(settings);
    let mut client = machine.client();
    find_coordinator(&mut client);
    for topic in ["a", "b"] {
        create_topic(&mut client, topic, 1, &[]);
        assert_eq!(produce(&mut client, topic, 0, batch_now("first", None)).error_code, 0);
    }
    let producer = init(&mut client, ID, 5);
    (machine, client, producer)
}

fn whole(producer: Identity, topics: &[&str]) -> ProduceRequest {
    let batches = topics.iter().map(|topic| (*topic, 0, batch_now("event", transactional(producer, 0))));
    ProduceRequest { commits: true, ..produce_all(batches) }
}

fn commit(client: &mut Client, producer: Identity, topics: &[&str]) -> Identity {
    assert_eq!(first_error(&client.call(&whole(producer, topics), 12)), 0);
    end(client, producer, true, 5)
}

/// Waits until the coordinator's log durably has the producer, its addition and its decision.
fn await_decision(machine: &Machine) {
    let mut client = machine.client();
    eventually("the decision", || list_offset(&mut client, "__transaction_state", 0, -1).offset >= 3);
}

#[test]
fn each_commit_takes_one_sync_which_also_covers_the_previous_markers() {
    let (machine, mut client, mut producer) = begin(&[("log.journal.bytes", "1048576")]);
    eventually("four commits with four syncs", || {
        let before = machine.snapshot().syncs.count();
        for topics in [&["a"][..], &["b"], &["a", "b"], &["b"]] {
            producer = commit(&mut client, producer, topics);
        }
        machine.snapshot().syncs.count() - before == 4
    });
}

#[test]
fn only_a_connector_of_a_syncing_broker_is_offered_conditional_commits() {
    for (durability, name, is_offered) in
        [("sync", "pillion", true), ("sync", "other", false), ("async", "pillion", false)]
    {
        let machine = Machine::new(&[("log.durability", durability)]);
        let request = ApiVersionsRequest {
            client_software_name: name.to_owned(),
            client_software_version: "1".to_owned(),
            ..ApiVersionsRequest::default()
        };
        let features = machine.client().call(&request, 3).finalized_features;
        assert_eq!(features.iter().any(|feature| feature.name == CONDITIONAL_COMMIT_FEATURE), is_offered);
    }
}

#[test]
fn a_topic_that_is_deleted_before_its_sync_does_not_fail_the_commit() {
    let (machine, mut client, producer) = begin(&NO_JOURNAL);
    let held = machine.disk.hold_syncs_of("/data/b-0");
    client.send(&whole(producer, &["a", "b"]), 12);
    await_decision(&machine);
    assert_eq!(read_committed(&mut machine.client(), "a", 0), ["first"]);
    delete_topic(&mut machine.client(), "b");
    drop(held);
    assert_eq!(first_error(&client.receive::<ProduceRequest>(12)), 0);
    end(&mut client, producer, true, 5);
    assert_eq!(read_committed(&mut client, "a", 0), ["first", "event"]);
}

#[test]
fn earlier_releases_and_backups_are_refused_until_a_lost_batch_is_resolved() {
    let (mut machine, mut client, producer) = begin(&NO_JOURNAL);
    assert_eq!(machine.format(), "1");
    let held = machine.disk.hold_syncs_of("/data/b-0");
    client.send(&whole(producer, &["a", "b"]), 12);
    await_decision(&machine);
    machine.cut_power();
    drop(held);
    machine.lose_unsynced();
    assert_eq!(machine.format(), "4");

    let coordinator = "/data/__transaction_state-0/00000000000000000000.log";
    machine.disk.fail_writes_of(coordinator, true);
    machine.start();
    assert!(matches!(block_on(machine.broker().backups().begin_cut()), Err(CutError::Recovering)));
    machine.stop();
    assert_eq!(machine.format(), "4");

    machine.disk.fail_writes_of(coordinator, false);
    machine.start();
    machine.stop();
    assert_eq!(machine.format(), "1");
    let mut client = machine.start();
    init(&mut client, ID, 5);
    assert_eq!(read_committed(&mut client, "a", 0), ["first"]);
}

#[test]
fn the_view_reports_no_earlier_state_while_a_power_cut_has_removed_a_marker() {
    let (mut machine, mut client, producer) = begin(&[NO_JOURNAL[0], ("transaction.visibility", "committed")]);
    // The marker is not synced for a moment. A test that is too slow loses no marker, and is repeated.
    let mut producer = Some(producer);
    eventually("a lost marker", || {
        let producer = producer.take().unwrap_or_else(|| init(&mut client, ID, 5));
        commit(&mut client, producer, &["a"]);
        let held = machine.disk.hold_syncs_of("/data/a-0");
        let end = list_committed(&mut client, "a", 0, -1).0;
        assert_eq!(member::commit(&mut client, "g", "a", 0, end), 0);
        machine.cut_power();
        drop(held);
        machine.lose_unsynced();

        machine.disk.fail_reads_of("/data/__transaction_state-0", true);
        client = machine.start();
        let topics = Some(vec![OffsetFetchRequestTopic { name: "a".to_owned(), partition_indexes: vec![0] }]);
        let request = OffsetFetchRequest { group_id: "g".to_owned(), topics, ..OffsetFetchRequest::default() };
        eventually("the group", || client.call(&request, 7).error_code == 0);
        assert_eq!(client.call(&request, 7).topics[0].partitions[0].committed_offset, end);
        let request = ListOffsetsRequest { isolation_level: 1, ..lookup("a", -1, 20) };
        let listed = offset_in(client.call(&request, 11));
        assert!(listed == Ok(end) || listed == Err(ErrorCode::OffsetNotAvailable), "{listed:?} instead of {end}");
        machine.stop();

        machine.disk.fail_reads_of("/data/__transaction_state-0", false);
        client = machine.start();
        assert_eq!(list_committed(&mut client, "a", 0, -1), (end, 0));
        listed.is_err()
    });
}

/// Deletes the offset of the last batch in topic `b` while the coordinator is offline. Returns the losses after its recovery.
fn recover_after_deletion(machine: &mut Machine) -> Vec<Loss> {
    machine.lose_unsynced();
    machine.disk.fail_reads_of("/data/__transaction_state-0", true);
    let mut client = machine.start();
    assert_eq!(produce(&mut client, "b", 0, batch_now("later", None)).error_code, 0);
    delete_records(&mut client, "b", 2);
    machine.stop();

    machine.disk.fail_reads_of("/data/__transaction_state-0", false);
    let mut client = machine.start();
    init(&mut client, ID, 5);
    assert_eq!(read_committed(&mut client, "a", 0), ["first", "event"]);
    machine.broker().observer().losses()
}

#[test]
fn a_lost_batch_whose_offset_was_reused_and_deleted_is_reported() {
    let (mut machine, mut client, producer) = begin(&NO_JOURNAL);
    let held = machine.disk.hold_syncs_of("/data/b-0");
    client.send(&whole(producer, &["a", "b"]), 12);
    await_decision(&machine);
    eventually("the other batch's sync", || list_offset(&mut machine.client(), "a", 0, -1).offset == 2);
    machine.cut_power();
    drop(held);

    let losses = recover_after_deletion(&mut machine);
    let [loss] = &losses[..] else { panic!("expected one loss: {losses:?}") };
    assert_eq!(loss.topic.as_deref(), Some("b"));
    assert!(loss.detail.contains("offset 1 of partition 0"), "{loss:?}");
}

#[test]
fn a_durable_batch_that_was_deleted_before_its_recovery_is_no_loss() {
    let (mut machine, mut client, producer) = begin(&NO_JOURNAL);
    commit(&mut client, producer, &["a", "b"]);
    assert_eq!(recover_after_deletion(&mut machine), []);
}

#[test]
fn one_marker_proves_a_commit_although_another_partition_is_given_up() {
    let (mut machine, mut client, producer) = begin(&NO_JOURNAL);
    create_topic(&mut client, "c", 1, &[]);
    commit(&mut client, producer, &["a", "b", "c"]);
    let held = machine.disk.hold_syncs_of("/data/b-0");
    assert_eq!(produce(&mut client, "a", 0, batch_now("syncs the marker", None)).error_code, 0);
    machine.cut_power();
    drop(held);
    machine.lose_unsynced();
    machine.disk.remove(Path::new("/data/c-0")).expect("removes");
    let mut client = machine.start();
    eventually("the missing marker", || read_committed(&mut client, "b", 0) == ["first", "event"]);
}

#[test]
fn a_commit_succeeds_after_the_catalogue_has_gone_back_to_an_earlier_leader_epoch() {
    const CATALOGUE: &str = "/data/__pillion_catalogue-0/00000000000000000000.log";
    let (mut machine, ..) = begin(&NO_JOURNAL);
    let catalogue = machine.read(CATALOGUE).expect("exists");
    for _ in 0..3 {
        machine.lose_unsynced();
        assert_eq!(produce(&mut machine.start(), "a", 0, batch_now("later", None)).error_code, 0);
    }
    machine.lose_unsynced();
    machine.disk.replace_small(Path::new(CATALOGUE), &catalogue).expect("writes");
    let mut client = machine.start();
    let producer = init(&mut client, ID, 5);
    commit(&mut client, producer, &["a", "b"]);
    assert_eq!(read_committed(&mut client, "b", 0), ["first", "event"]);
}

#[test]
fn a_stop_keeps_the_format_after_a_failed_sync_but_not_for_an_unrelated_offline_partition() {
    let (mut machine, mut client, producer) = begin(&NO_JOURNAL);
    machine.disk.fail_syncs_of("/data/a-0", true);
    assert_ne!(first_error(&client.call(&whole(producer, &["a"]), 12)), 0);
    machine.stop();
    assert_eq!(machine.format(), "4");

    machine.disk.fail_syncs_of("/data/a-0", false);
    machine.disk.fail_reads_of("/data/b-0", true);
    let mut client = machine.start();
    let producer = init(&mut client, ID, 5);
    commit(&mut client, producer, &["a"]);
    assert_ne!(produce(&mut client, "b", 0, batch_now("refused", None)).error_code, 0);
    machine.stop();
    assert_eq!(machine.format(), "1");
}
