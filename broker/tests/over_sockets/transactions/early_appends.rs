//! Produce version 12 appends its batches before their partitions' addition to the transaction is durable.

use pillion_broker::HeldSyncs;
use pillion_wire::ErrorCode;
use pillion_wire::messages::ProduceRequest;

use super::machine::{JOURNAL, Machine, batch_now, first_error, produce_all, transactional};
use super::producer::{ID, Identity, add, end, end_with, find_coordinator, init, read_committed, stable};
use crate::support::{Client, create_topic, eventually, list_offset};

/// The values of `log.journal.bytes`, each with the path whose sync makes an addition durable.
const ADDITION_SYNCS: [(&str, &str); 2] = [("16384", JOURNAL), ("0", "/data/__transaction_state-0")];

fn request(producer: Identity, sequence: i32, value: &str) -> ProduceRequest {
    produce_all([("t", 0, batch_now(value, transactional(producer, sequence)))])
}

fn begin(journal_bytes: &'static str) -> (Machine, Client, Identity) {
    let machine = Machine::new(&[("log.journal.bytes", journal_bytes)]);
    let mut client = machine.client();
    find_coordinator(&mut client);
    create_topic(&mut client, "t", 1, &[]);
    let producer = init(&mut client, ID, 5);
    (machine, client, producer)
}

fn appended_records(machine: &Machine) -> i64 {
    machine.snapshot().topics.iter().find(|topic| topic.name == "t").expect("t exists").appended_records as i64
}

/// A durable batch whose addition is held up, and the client that waits for its response.
fn append_early((journal_bytes, synced): (&'static str, &str)) -> (Machine, HeldSyncs, Client, Identity) {
    let mut found = None;
    // After a slow write, a batch waits for its addition.
    eventually("an early append", || {
        let (machine, mut client, producer) = begin(journal_bytes);
        let held = machine.disk.hold_syncs_of(synced);
        client.send(&request(producer, 0, "early"), 12);
        eventually("the addition's sync", || held.waiting() > 0);
        found = (appended_records(&machine) == 1).then_some((machine, held, client, producer));
        found.is_some()
    });
    let found = found.expect("was found");
    let mut reader = found.0.client();
    eventually("the batch's sync", || list_offset(&mut reader, "t", 0, -1).offset == 1);
    found
}

/// Aborts once the coordinator has loaded; returns the producer's next identity.
fn abort(client: &mut Client, producer: Identity) -> Identity {
    eventually("the abort", || end_with(client, producer, false, 5).error_code == 0);
    (producer.0, producer.1 + 1)
}

#[test]
fn neither_a_batch_nor_its_retry_is_acknowledged_before_the_addition_is_durable() {
    for addition_sync in ADDITION_SYNCS {
        let (mut machine, held, first, producer) = append_early(addition_sync);
        let mut second = machine.client();
        second.send(&request(producer, 0, "early"), 12);
        assert_eq!(stable(&mut machine.client(), "t", 0), 0);
        machine.cut_power();
        held.release();
        for mut client in [first, second] {
            assert_ne!(first_error(&client.receive::<ProduceRequest>(12)), 0);
        }

        machine.lose_unsynced();
        let mut client = machine.start();
        eventually("the start's abort", || stable(&mut client, "t", 0) == 2);
        eventually("the refusal of the retry", || {
            let code = first_error(&client.call(&request(producer, 0, "early"), 12));
            assert_ne!(code, 0, "an aborted batch was acknowledged");
            code == ErrorCode::InvalidProducerEpoch.code()
        });
        let producer = abort(&mut client, producer);
        assert_eq!(first_error(&client.call(&request(producer, 0, "next"), 12)), 0);
        end(&mut client, producer, true, 5);
        assert_eq!(read_committed(&mut client, "t", 0), ["next"]);
    }
}

#[test]
fn records_that_the_start_could_not_abort_do_not_join_the_next_transaction() {
    const SEGMENT: &str = "/data/t-0/00000000000000000000.log";
    let (mut machine, held, _, producer) = append_early(ADDITION_SYNCS[0]);
    machine.cut_power();
    held.release();
    machine.lose_unsynced();
    machine.disk.fail_writes_of(SEGMENT, true);
    let mut client = machine.start();
    let producer = abort(&mut client, producer);
    machine.disk.fail_writes_of(SEGMENT, false);
    assert_eq!(stable(&mut client, "t", 0), 0, "the transaction still hangs");
    assert_eq!(first_error(&client.call(&request(producer, 0, "next"), 12)), 0);
    end(&mut client, producer, true, 5);
    assert_eq!(read_committed(&mut client, "t", 0), ["next"]);
}

#[test]
fn the_repeated_markers_of_a_classic_commit_do_not_commit_the_next_transaction() {
    let (journal_bytes, synced) = ADDITION_SYNCS[1];
    let (mut machine, mut client, producer) = begin(journal_bytes);
    assert_eq!(add(&mut client, producer, "t", &[0], 3), [0]);
    assert_eq!(first_error(&client.call(&request(producer, 0, "committed"), 11)), 0);
    end(&mut client, producer, true, 4);
    // The record that completes the commit is not synced at once.
    let held = machine.disk.hold_syncs_of(synced);
    client.send(&request(producer, 1, "open"), 12);
    eventually("the coordinator's sync", || held.waiting() > 0);
    let mut reader = machine.client();
    eventually("the partition's sync", || list_offset(&mut reader, "t", 0, -1).offset > appended_records(&machine));
    machine.cut_power();
    held.release();
    machine.lose_unsynced();
    let mut client = machine.start();
    init(&mut client, ID, 5);
    assert_eq!(read_committed(&mut client, "t", 0), ["committed"]);
}
