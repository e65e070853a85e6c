//! The journal that lets several partitions share one sync: what it saves, and that it loses nothing.

use pillion_wire::ErrorCode;
use pillion_wire::messages::FetchRequest;

use super::machine::{JOURNAL, Machine, batch_now, first_error, produce_all, transactional};
use super::producer::{ID, end, find_coordinator, init, read_committed};
use crate::support::{Client, Fetched, create_topic, delete_topic, eventually, fetch_request, produce};

const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// Writes a value to both partitions of `t` in one request.
fn write_both(client: &mut Client, value: &str) {
    let request = produce_all([0, 1].map(|index| ("t", index, batch_now(value, None))));
    assert_eq!(first_error(&client.call(&request, 12)), 0);
}

/// Creates `t` and writes to it until the last value of partition 0 is durable only in the journal. Returns the values.
fn journal_records(machine: &Machine, configs: &[(&str, &str)]) -> Vec<String> {
    let (mut client, mut values) = (machine.client(), Vec::new());
    create_topic(&mut client, "t", 2, configs);
    // A new segment, or one whose last write was slow, is synced by itself.
    eventually("a journal round", || {
        let value = format!("journaled {}.", values.len());
        write_both(&mut client, &value);
        let journal = machine.read(JOURNAL).unwrap_or_default();
        let copies = journal.windows(value.len()).filter(|bytes| *bytes == value.as_bytes()).count();
        values.push(value);
        copies == 2
    });
    values
}

#[test]
fn a_commit_to_24_partitions_needs_no_more_syncs_than_one_to_a_single_partition() {
    let machine = Machine::new(&[("log.journal.bytes", "1048576")]);
    let mut client = machine.client();
    find_coordinator(&mut client);
    create_topic(&mut client, "t", 24, &[]);
    let mut producer = init(&mut client, ID, 5);
    // The records, the decision, the markers, and the completions of the previous transaction and of this one.
    eventually("a commit with at most five syncs", || {
        let before = machine.snapshot().syncs.count();
        let request = produce_all((0..24).map(|index| ("t", index, batch_now("x", transactional(producer, 0)))));
        assert_eq!(first_error(&client.call(&request, 12)), 0);
        producer = end(&mut client, producer, true, 5);
        (3..=5).contains(&(machine.snapshot().syncs.count() - before))
    });
}

#[test]
fn a_waiting_fetch_returns_all_partitions_of_a_commit_at_once() {
    let machine = Machine::new(&[]);
    let (mut client, mut consumer) = (machine.client(), machine.client());
    find_coordinator(&mut client);
    create_topic(&mut client, "t", 3, &[]);
    let (mut producer, mut offset) = (init(&mut client, ID, 5), 0);
    // A fetch that arrives in the middle of the commit may see only a part of it.
    eventually("one response with three partitions", || {
        let mut fetch = FetchRequest { isolation_level: 1, max_wait_ms: 20_000, ..fetch_request("t", 0, offset) };
        fetch.topics[0].partitions =
            (0..3).flat_map(|index| fetch_request("t", index, offset).topics.remove(0).partitions).collect();
        consumer.send(&fetch, 12);
        let request = produce_all((0..3).map(|index| ("t", index, batch_now("x", transactional(producer, 0)))));
        assert_eq!(first_error(&client.call(&request, 12)), 0);
        (producer, offset) = (end(&mut client, producer, true, 5), offset + 2);
        let response = consumer.receive::<FetchRequest>(12);
        response.responses[0].partitions.iter().filter(|partition| !partition.bytes().is_empty()).count() == 3
    });
}

#[test]
fn the_directory_has_format_2_only_while_the_journal_exists() {
    let mut machine = Machine::new(&[]);
    let state = |machine: &Machine| (machine.format(), machine.read(JOURNAL).is_some());
    assert_eq!(state(&machine), ("1".to_owned(), false));
    let values = journal_records(&machine, &[]);
    machine.lose_unsynced();
    assert_eq!(state(&machine), ("2".to_owned(), true));
    let last = values.last().unwrap().as_bytes();
    assert!(!machine.read(SEGMENT).unwrap().windows(last.len()).any(|bytes| bytes == last), "the segment was synced");

    let mut client = machine.start();
    assert_eq!(state(&machine), ("1".to_owned(), false));
    assert_eq!(read_committed(&mut client, "t", 0), values);

    delete_topic(&mut client, "t");
    let values = journal_records(&machine, &[]);
    machine.stop();
    machine.lose_unsynced();
    assert_eq!(state(&machine), ("1".to_owned(), false));
    assert!(machine.read("/data/.kafka_cleanshutdown").is_some());
    assert_eq!(read_committed(&mut machine.start(), "t", 0), values);
}

#[test]
fn a_failed_segment_sync_keeps_the_journal_and_the_next_start_restores_the_records() {
    for loses_power in [true, false] {
        let mut machine = Machine::new(&[]);
        let values = journal_records(&machine, &[]);
        machine.disk.fail_syncs_of(SEGMENT, true);
        let refused = produce(&mut machine.client(), "t", 0, batch_now("refused", None));
        assert_eq!(refused.error_code, ErrorCode::KafkaStorageError.code());
        machine.disk.fail_syncs_of(SEGMENT, false);
        // Enough to fill the journal several times, which must not discard the entries.
        let mut client = machine.client();
        create_topic(&mut client, "other", 2, &[]);
        for _ in 0..20 {
            let request = produce_all([0, 1].map(|index| ("other", index, batch_now(&"x".repeat(1_000), None))));
            assert_eq!(first_error(&client.call(&request, 12)), 0);
        }
        machine.stop();
        assert!(machine.read(JOURNAL).is_some());
        if loses_power {
            machine.lose_unsynced();
        }
        assert_eq!(read_committed(&mut machine.start(), "t", 0), values);
        machine.lose_unsynced();
        assert_eq!(read_committed(&mut machine.start(), "t", 0), values, "the replay was not durable");
    }
}

#[test]
fn a_recreated_topic_gets_none_of_its_predecessors_entries() {
    let mut machine = Machine::new(&[]);
    journal_records(&machine, &[]);
    let (mut client, value) = (machine.client(), "new".repeat(100));
    delete_topic(&mut client, "t");
    create_topic(&mut client, "t", 2, &[]);
    assert_eq!(produce(&mut client, "t", 0, batch_now(&value, None)).error_code, 0);
    machine.lose_unsynced();
    let mut client = machine.start();
    assert_eq!(read_committed(&mut client, "t", 0), [value]);
    assert!(read_committed(&mut client, "t", 1).is_empty());
}

#[test]
fn compaction_waits_until_the_journal_has_no_entries_for_the_log() {
    let mut machine = Machine::new(&[("log.cleaner.backoff.ms", "10")]);
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "8000"), ("min.cleanable.dirty.ratio", "0.01")];
    let first = journal_records(&machine, &configs).remove(0);
    let (held, mut client) = (machine.disk.hold_syncs_of(JOURNAL), machine.client());
    let values = ["a", "b"].map(|letter| letter.repeat(5_000));
    for value in &values {
        assert_eq!(produce(&mut client, "t", 0, batch_now(value, None)).error_code, 0);
    }
    eventually("the reset", || held.waiting() > 0);
    assert_eq!(read_committed(&mut client, "t", 0)[0], first);
    held.release();
    eventually("compaction", || read_committed(&mut client, "t", 0) == values);
    machine.lose_unsynced();
    assert_eq!(read_committed(&mut machine.start(), "t", 0), values);
}

#[test]
fn a_journal_that_cannot_be_written_or_synced_costs_no_record() {
    for fails_writes in [true, false] {
        let mut machine = Machine::new(&[]);
        let (mut values, mut client) = (journal_records(&machine, &[]), machine.client());
        machine.disk.fail_writes_of(JOURNAL, fails_writes);
        machine.disk.fail_syncs_of(JOURNAL, !fails_writes);
        eventually("the journal's removal", || {
            values.push(format!("after {}", values.len()));
            write_both(&mut client, values.last().unwrap());
            machine.read(JOURNAL).is_none()
        });
        machine.lose_unsynced();
        machine.disk.fail_syncs_of(JOURNAL, false);
        assert_eq!(read_committed(&mut machine.start(), "t", 0), values);
    }
}

#[test]
fn a_nearly_full_disk_gets_no_journal_and_a_full_one_still_replays_it() {
    let machine = Machine::new(&[("log.journal.bytes", "1048576")]);
    let mut client = machine.client();
    create_topic(&mut client, "t", 2, &[]);
    machine.disk.fill_after(1_100_000);
    (0..5).for_each(|_| write_both(&mut client, "x"));
    assert!(machine.read(JOURNAL).is_none());

    let mut machine = Machine::new(&[]);
    let values = journal_records(&machine, &[]);
    machine.lose_unsynced();
    machine.disk.fill_after(0);
    assert_eq!(read_committed(&mut machine.start(), "t", 0), values);
}
