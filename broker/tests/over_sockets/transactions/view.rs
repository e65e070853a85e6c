//! `transaction.visibility=committed`, and the report of aborted records without it.

use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use pillion_broker::losses;
use pillion_wire::frame::encode_request;
use pillion_wire::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use pillion_wire::messages::{ApiVersionsRequest, FetchRequest, ListOffsetsRequest, ListOffsetsResponse};
use pillion_wire::records::{BatchBuilder, BatchProducer, Compression, Record};
use pillion_wire::{Chunk, ErrorCode};
use uuid::Uuid;

use super::producer::{self, ID, Identity, SETTINGS};
use crate::groups::member;
use crate::support::{
    Client, Fetched, TestBroker, batch, create_topic, eventually, fetch, fetch_request, list_offset, produce, read_all,
    records_of,
};

pub(crate) const VIEW: [(&str, &str); 4] =
    [SETTINGS[0], SETTINGS[1], ("transaction.visibility", "committed"), ("log.retention.check.interval.ms", "50")];
/// Keeps no record, and no file of a deleted segment.
pub(crate) const EXPIRING: [(&str, &str); 2] = [("retention.ms", "1000"), ("file.delete.delay.ms", "0")];
const LASTING: [(&str, &str); 1] = [("retention.ms", "-1")];

pub(crate) fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as i64
}

/// Begins a transaction in partition 0 of `v`, with a batch for each value.
fn begin(client: &mut Client, values: &[&str]) -> Identity {
    let identity = producer::init(client, ID, 5);
    for (sequence, value) in (0..).zip(values) {
        assert_eq!(
            producer::write(client, "v", 0, producer::batch_at(identity, sequence, &[value], now_ms()), 12).0,
            0
        );
    }
    identity
}

pub(crate) fn transact(client: &mut Client, values: &[&str], commit: bool) {
    let identity = begin(client, values);
    producer::end(client, identity, commit, 5);
    // The id can be taken again only when the markers are durable.
    producer::init(client, ID, 5);
}

pub(crate) fn offsets(client: &mut Client) -> Vec<i64> {
    read_all(client, "v", 0).iter().map(|record| record.offset).collect()
}

fn with_topic(broker: &TestBroker, configs: &[(&str, &str)]) -> Client {
    let mut client = producer::coordinator(broker);
    create_topic(&mut client, "v", 1, configs);
    client
}

#[test]
fn batches_of_any_size_are_served_without_markers_and_aborted_records() {
    for bytes in [1, 100_000] {
        let broker = TestBroker::fresh(&VIEW);
        let mut client = with_topic(&broker, &LASTING);
        for commit in [true, false, true, true, false] {
            transact(&mut client, &[&"x".repeat(bytes)], commit);
        }
        for (isolation_level, max_bytes, from, expected) in
            [(0, 1 << 20, 0, &[0, 4, 6][..]), (1, 1 << 20, 1, &[4, 6]), (0, 1, 1, &[4])]
        {
            let request = FetchRequest { isolation_level, max_bytes, ..fetch_request("v", 0, from) };
            let data = client.call(&request, 12).responses.remove(0).partitions.remove(0);
            assert_eq!(Vec::from_iter(records_of(&data.bytes(), 0).iter().map(|record| record.offset)), expected);
            assert_eq!((data.high_watermark, data.last_stable_offset), (7, 7));
            assert_eq!(data.aborted_transactions.unwrap_or_default(), []);
        }
        assert_eq!(list_offset(&mut client, "v", 0, -1).offset, 7);
        assert_eq!(broker.observer().log_ranges("v")[0], 0..7);
        assert_eq!(broker.observer().aborted_reads(Instant::now()), []);
    }
}

#[test]
fn a_fetch_waits_through_a_long_aborted_transaction_for_the_next_record() {
    let broker = TestBroker::fresh(&VIEW);
    let mut client = with_topic(&broker, &LASTING);
    transact(&mut client, &["first"], true);
    let mut consumer = broker.client();
    consumer.send(&FetchRequest { max_wait_ms: 600_000, ..fetch_request("v", 0, 1) }, 12);
    transact(&mut client, &[&*"x".repeat(500_000); 20], false);
    transact(&mut client, &["next"], true);
    let data = consumer.receive::<FetchRequest>(12).responses.remove(0).partitions.remove(0);
    assert_eq!(Vec::from_iter(records_of(&data.bytes(), 0).iter().map(|record| record.offset)), [23]);
}

/// A `read_uncommitted` lookup in partition 0.
pub(super) fn lookup(topic: &str, timestamp: i64, timeout_ms: i32) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, timeout_ms, ..ListOffsetsRequest::default() }
}

pub(super) fn offset_in(mut response: ListOffsetsResponse) -> Result<i64, ErrorCode> {
    let partition = response.topics.remove(0).partitions.remove(0);
    if partition.error_code == 0 { Ok(partition.offset) } else { Err(ErrorCode::from_code(partition.error_code)) }
}

#[test]
fn the_uncommitted_end_is_unavailable_while_an_earlier_transaction_is_open() {
    let broker = TestBroker::fresh(&VIEW);
    let mut client = with_topic(&broker, &LASTING);
    transact(&mut client, &["first"], true);
    let open = begin(&mut client, &["open"]);
    produce(&mut client, "v", 0, batch(&["plain"]));
    assert_eq!(offsets(&mut client), [0]);
    assert_eq!(producer::stable(&mut client, "v", 0), 1);
    for timestamp in [-1, -3, i64::MAX] {
        assert_eq!(offset_in(client.call(&lookup("v", timestamp, 20), 11)), Err(ErrorCode::OffsetNotAvailable));
    }
    for timestamp in [-2, 0] {
        assert_eq!(offset_in(client.call(&lookup("v", timestamp, 20), 11)), Ok(0));
    }

    assert_eq!(offset_in(client.call(&lookup("v", -1, 0), 1)), Ok(4), "a client without isolation levels");
    let mut tool = broker.client();
    let own = ApiVersionsRequest {
        client_software_name: "pillion-client".to_owned(),
        client_software_version: "0.4.0".to_owned(),
        ..ApiVersionsRequest::default()
    };
    tool.call(&own, 3);
    assert_eq!(offset_in(tool.call(&lookup("v", -1, 20), 11)), Ok(4));

    producer::end(&mut client, open, false, 5);
    eventually("the later record", || offsets(&mut client) == [0, 3]);
}

#[test]
fn the_uncommitted_end_awaits_the_outcome() {
    for (commit, end) in [(true, 3), (false, 1)] {
        let broker = TestBroker::fresh(&VIEW);
        let mut client = with_topic(&broker, &LASTING);
        transact(&mut client, &["first"], true);
        let open = begin(&mut client, &["open"]);
        // The commit on the same connection proves that the lookup has arrived.
        let mut waiting = broker.client();
        waiting.send(&lookup("v", -1, 0), 11);
        waiting.send(&member::commit_request("g", "v", Uuid::nil(), 0, 1), 8);
        eventually("the arrival", || member::fetch(&mut client, "g", ("v", Uuid::nil()), 0, 8).committed_offset == 1);
        producer::end(&mut client, open, commit, 5);
        assert_eq!(offset_in(waiting.receive::<ListOffsetsRequest>(11)), Ok(end));
    }
}

#[test]
fn a_retried_lookup_succeeds_although_transactions_overlap() {
    let broker = TestBroker::fresh(&VIEW);
    let mut client = with_topic(&broker, &LASTING);
    let earlier = begin(&mut client, &["earlier"]);
    let (mut retrying, request) = (broker.client(), lookup("v", -1, 20));
    assert_eq!(offset_in(retrying.call(&request, 11)), Err(ErrorCode::OffsetNotAvailable));

    produce(&mut client, "v", 0, batch(&["plain"]));
    let later = producer::init(&mut client, "later", 5);
    let mut write = producer::write_request("v", 0, keyed_batch(later));
    write.transactional_id = Some("later".to_owned());
    assert_eq!(crate::support::produce_with(&mut client, &write, 12).error_code, 0);
    producer::end(&mut client, earlier, true, 5);
    eventually("the retry", || offset_in(retrying.call(&request, 11)) == Ok(2));
    for client in [&mut retrying, &mut client] {
        assert_eq!(offset_in(client.call(&request, 11)), Err(ErrorCode::OffsetNotAvailable), "a new lookup");
    }
}

#[test]
fn only_a_changelog_of_kafka_streams_is_read_as_on_kafka() {
    let broker = TestBroker::fresh(&VIEW);
    let mut client = producer::coordinator(&broker);
    let of_streams = [("cleanup.policy", "compact,delete"), ("message.timestamp.type", "CreateTime"), LASTING[0]];
    for (topic, configs, is_exempt) in [
        ("app-store-changelog", &of_streams[..], true),
        ("prices-changelog", &LASTING, false),
        ("v", &of_streams, false),
    ] {
        create_topic(&mut client, topic, 1, configs);
        let open = producer::init(&mut client, ID, 5);
        assert_eq!(producer::write(&mut client, topic, 0, keyed_batch(open), 12).0, 0);
        let expected = if is_exempt { Ok(1) } else { Err(ErrorCode::OffsetNotAvailable) };
        assert_eq!(offset_in(client.call(&lookup(topic, -1, 20), 11)), expected, "{topic}");
        producer::end(&mut client, open, false, 5);
        producer::init(&mut client, ID, 5);
        assert_eq!(fetch(&mut client, topic, 0, 0).bytes().is_empty(), !is_exempt, "{topic}");
    }
}

fn keyed_batch((id, epoch): Identity) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record { key: Some("key".into()), timestamp: now_ms(), ..Record::default() });
    builder.build(Some(BatchProducer { id, epoch, base_sequence: 0, transactional: true })).expect("the batch is valid")
}

#[test]
fn a_group_keeps_its_place_when_the_view_is_turned_on_and_connectors_keep_the_real_log() {
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &SETTINGS);
    let mut client = with_topic(&broker, &LASTING);
    transact(&mut client, &["committed"], true);
    transact(&mut client, &["aborted"], false);
    assert_eq!(member::commit(&mut client, "g", "v", 0, 4), 0);
    broker.stop();

    let broker = TestBroker::start(directory.path(), &VIEW);
    let mut client = producer::coordinator(&broker);
    let committed = |client: &mut Client| member::fetch(client, "g", ("v", Uuid::nil()), 0, 8).committed_offset;
    assert_eq!(committed(&mut client), 1);
    for position in 1..=4 {
        let data = fetch(&mut client, "v", 0, position);
        assert_eq!((data.error_code, data.high_watermark, data.bytes().len()), (0, position, 0));
    }
    assert_eq!(fetch(&mut client, "v", 0, 5).error_code, ErrorCode::OffsetOutOfRange.code());

    let connector = ApiVersionsRequest {
        client_software_name: "pillion".to_owned(),
        client_software_version: "0.3.0".to_owned(),
        ..ApiVersionsRequest::default()
    };
    client.call(&connector, 3);
    assert_eq!((committed(&mut client), list_offset(&mut client, "v", 0, -1).offset), (4, 4));
    assert_eq!(offsets(&mut client), [0, 1, 2, 3]);
}

#[test]
fn retention_frees_the_records_but_keeps_the_offset_on_which_consumers_rest() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = TestBroker::start(directory.path(), &VIEW);
    let mut client = with_topic(&broker, &EXPIRING);
    for (segment, resting) in [(0, 1), (4, 5)] {
        transact(&mut client, &["committed"], true);
        transact(&mut client, &["aborted"], false);
        eventually("the expiry", || list_offset(&mut client, "v", 0, -2).offset == resting);
        eventually("the deletion", || !directory.path().join(format!("v-0/{segment:020}.log")).exists());
        for settings in [&SETTINGS[..], &VIEW] {
            broker.abandon();
            broker = TestBroker::start(directory.path(), settings);
            client = producer::coordinator(&broker);
            assert!(producer::read_committed_from(&mut client, "v", 0, resting).is_empty());
        }
        assert_eq!([-2, -1].map(|which| list_offset(&mut client, "v", 0, which).offset), [resting; 2]);
    }
}

/// Writes a committed record and some aborted ones. Group `g` has read everything, and group `behind` nothing.
fn leave_resting_group(directory: &Path, aborted_megabytes: usize) {
    let broker = TestBroker::start(directory, &VIEW);
    let mut client = with_topic(&broker, &[]);
    transact(&mut client, &["committed"], true);
    transact(&mut client, &vec![&*"x".repeat(1_000_000); aborted_megabytes], false);
    assert_eq!(member::commit(&mut client, "g", "v", 0, 1), 0);
    assert_eq!(member::commit(&mut client, "behind", "v", 0, 0), 0);
    broker.stop();
}

/// Lets retention move the log's start to `start`. Returns the offset of group `g`, and whether that group is reported.
fn expire(directory: &Path, settings: &[(&str, &str)], start: i64) -> (i64, bool) {
    let retention = [("log.retention.ms", "1"), VIEW[3]];
    let broker = TestBroker::start(directory, &[settings, &retention].concat());
    let mut client = producer::coordinator(&broker);
    eventually("the expiry", || list_offset(&mut client, "v", 0, -2).offset == start);
    let mut committed = |group| member::fetch(&mut client, group, ("v", Uuid::nil()), 0, 8).committed_offset;
    assert_eq!(committed("behind"), 0);
    let offset = committed("g");
    broker.stop();
    let losses = losses::read(directory).expect("the directory can be listed");
    (offset, losses.iter().any(|loss| loss.group.as_deref() == Some("g")))
}

#[test]
fn a_group_moves_past_aborted_records_that_are_too_large_to_keep() {
    let directory = tempfile::tempdir().unwrap();
    leave_resting_group(directory.path(), 5);
    assert_eq!(expire(directory.path(), &VIEW[..3], 8), (8, true));
}

#[test]
fn advancing_a_group_does_not_hide_its_loss_in_a_partition_without_a_commit() {
    let directory = tempfile::tempdir().unwrap();
    leave_resting_group(directory.path(), 1);
    let after_commit_ms = now_ms();
    expire(directory.path(), &VIEW[..3], 1);
    assert_eq!(expire(directory.path(), &SETTINGS, 4), (4, false));

    let settings = [&VIEW[..], &[("declared.topics", "v:2"), ("log.retention.ms", "1")]].concat();
    let broker = TestBroker::start(directory.path(), &settings);
    let mut client = producer::coordinator(&broker);
    // Only a group with a subscription is expected to read every partition.
    member::join(&mut client, "g", 5);
    let identity = producer::init(&mut client, ID, 5);
    producer::write(&mut client, "v", 1, producer::batch_at(identity, 0, &["unread"], after_commit_ms), 12);
    producer::end(&mut client, identity, true, 5);
    let is_reported =
        |loss: &losses::Loss| loss.group.as_deref() == Some("g") && loss.detail.contains("0 of partition 1");
    eventually("the report", || losses::read(directory.path()).unwrap().iter().any(is_reported));
}

#[test]
fn a_stopped_group_keeps_a_valid_offset_when_the_view_is_turned_off() {
    let directory = tempfile::tempdir().unwrap();
    leave_resting_group(directory.path(), 1);
    assert_eq!(expire(directory.path(), &VIEW[..3], 1), (1, false));
    assert_eq!(expire(directory.path(), &SETTINGS, 4), (4, false));
}

#[test]
fn without_the_view_kafka_go_is_listed_despite_read_committed() {
    let broker = TestBroker::fresh(&SETTINGS);
    let mut client = with_topic(&broker, &LASTING);
    transact(&mut client, &["aborted"], false);
    let client_id = "billing@host (github.com/segmentio/kafka-go)";
    let request = FetchRequest { isolation_level: 1, ..fetch_request("v", 0, 0) };
    for chunk in encode_request(&request, 10, 1, Some(client_id)).unwrap() {
        let Chunk::Bytes(bytes) = chunk else { panic!("a request has no external records") };
        client.send_bytes(&bytes);
    }
    eventually("the report", || broker.observer().aborted_reads(Instant::now()) == [(client_id.into(), "v".into())]);
}

#[test]
fn without_the_view_a_consumer_of_aborted_records_is_listed() {
    let broker = TestBroker::fresh(&SETTINGS);
    let mut client = with_topic(&broker, &LASTING);
    let listed = || broker.observer().aborted_reads(Instant::now());
    transact(&mut client, &["committed"], true);
    transact(&mut client, &["aborted"], false);
    assert_eq!(producer::read_committed(&mut client, "v", 0), ["committed"]);
    client.call(&FetchRequest { max_bytes: 1, ..fetch_request("v", 0, 0) }, 12);
    transact(&mut client, &["later"], true);
    assert_eq!(listed(), []);
    // This is the position of a consumer that received the record before a crash aborted it.
    fetch(&mut client, "v", 0, 3);
    eventually("the report", || listed().iter().any(|(_, topic)| &**topic == "v"));
}

#[test]
fn a_group_has_no_lag_after_a_restart_that_follows_a_long_aborted_transaction() {
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &VIEW);
    let mut client = with_topic(&broker, &LASTING);
    transact(&mut client, &["committed"], true);
    transact(&mut client, &[&*"x".repeat(1_000_000); 20], false);
    assert_eq!(member::commit(&mut client, "g", "v", 0, 1), 0);
    broker.stop();
    let broker = TestBroker::start(directory.path(), &VIEW);
    broker.await_coordinators();
    assert_eq!(broker.observer().positions("g")[0].1[0].lag, 0);
}

#[test]
fn a_backlog_in_one_partition_leaves_room_for_the_others() {
    let broker = TestBroker::fresh(&[&VIEW[..], &[("memory.budget.bytes", "8388608")]].concat());
    let mut client = with_topic(&broker, &LASTING);
    create_topic(&mut client, "w", 1, &LASTING);
    produce(&mut client, "w", 0, batch(&["other"]));
    for _ in 0..30 {
        transact(&mut client, &[&"x".repeat(4_000)], true);
    }
    let mut request = fetch_request("v", 0, 0);
    request.topics.extend(fetch_request("w", 0, 0).topics);
    let response = client.call(&request, 12);
    let counts = [0, 1].map(|topic| records_of(&response.responses[topic].partitions[0].bytes(), 0).len());
    assert!(matches!(counts, [2..30, 1]), "{counts:?}");
}
