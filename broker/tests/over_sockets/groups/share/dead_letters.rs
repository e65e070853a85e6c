//! Dead letters: their content, and that no record is archived without one.

use bytes::Bytes;
use pillion_broker::SimulatedDisk;
use pillion_wire::records::{Compression, Record, RecordHeader};

use super::consumer::{
    ACCEPT, Consumer, REJECT, RELEASE, SETTINGS, TOPIC, alter, configure, progress, queue, start_on,
};
use crate::support::{Client, TestBroker, batch_of, create_topic, eventually, produce, read_all, record};

const DEAD: &str = "dlq.jobs";
const ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const NAMED: (&str, &str) = ("errors.deadletterqueue.topic.name", DEAD);
const COPIED: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn traced(value: &str) -> Record {
    let header = |(key, value): (&str, &'static str)| RecordHeader { key: key.into(), value: Some(Bytes::from(value)) };
    Record {
        headers: [("kind", "order"), ("traceparent", TRACEPARENT)].map(header).into(),
        ..record(value.to_owned(), 1_000)
    }
}

fn header<'a>(record: &'a Record, key: &str) -> Option<&'a str> {
    std::str::from_utf8(record.headers.iter().find(|header| &*header.key == key)?.value.as_ref()?).ok()
}

/// The dead letters, once the group has finished everything below `end`.
fn letters(client: &mut Client, end: i64) -> Vec<Record> {
    eventually("archiving", || progress(client) == [(end, 0)]);
    read_all(client, DEAD, 0)
}

#[test]
fn rejected_and_exhausted_records_are_copied_out_of_a_compressed_batch() {
    let broker = TestBroker::fresh(&[&SETTINGS[..], &[("memory.budget.bytes", "40000000")]].concat());
    let (mut client, topic_id) = queue(&broker, &[]);
    create_topic(&mut client, DEAD, 1, &[ENABLED, ("max.message.bytes", "2000")]);
    configure(&mut client, &[NAMED, COPIED, ("share.delivery.count.limit", "2")]);
    let records = ["fine", "rejected", &"large".repeat(1_000), "exhausted"].map(traced);
    produce(&mut client, TOPIC, 0, batch_of(&records, Compression::Zstd, None));
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    consumer.fetch();
    assert_eq!(consumer.acknowledge(&[(0, 3, &[ACCEPT, REJECT, REJECT, RELEASE])]), 0);
    assert_eq!(consumer.fetch(), [(3, 2)]);
    drop(consumer);
    let [rejected, large, exhausted] = &letters(&mut client, 4)[..] else { panic!("there are not three letters") };
    assert_eq!((&rejected.key, &rejected.value), (&records[1].key, &records[1].value));
    let context = ["topic", "partition", "offset", "group", "delivery.count", "message"];
    let context = |letter| context.map(|name| header(letter, &format!("__dlq.errors.{name}")).unwrap());
    assert_eq!(context(rejected), ["jobs", "0", "1", "workers", "1", "Offset rejected by client."]);
    assert_eq!(context(exhausted)[2..], ["3", "workers", "2", "Offset delivery count exceeded the threshold."]);
    assert_eq!((header(rejected, "kind"), header(rejected, "traceparent")), (Some("order"), Some(TRACEPARENT)));
    assert_eq!((&large.value, header(large, "traceparent")), (&None, Some(TRACEPARENT)));
    assert!(header(large, "__dlq.errors.copy.omitted").unwrap().contains("too large"));
}

#[test]
fn a_rejected_record_waits_for_its_topic_across_a_power_cut() {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, &[]);
    let (mut client, topic_id) = queue(&broker, &[]);
    configure(&mut client, &[NAMED]);
    produce(&mut client, TOPIC, 0, batch_of(&[traced("secret")], Compression::None, None));
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    consumer.fetch();
    assert_eq!(consumer.acknowledge(&[(0, 0, &[REJECT])]), 0);
    broker.abandon();
    disk.crash(1);

    let broker = start_on(&disk, &[]);
    let mut client = broker.client();
    create_topic(&mut client, DEAD, 1, &[]);
    assert_eq!(progress(&mut client), [(0, 1)]);
    assert_eq!(Consumer::join(&broker, "b", topic_id).poll(), []);
    let held = disk.hold_syncs_of("/data/dlq.jobs-0");
    assert_eq!(alter(&mut client, (2, DEAD), &[ENABLED]), 0);
    eventually("the dead letter's sync", || held.waiting() > 0);
    assert_eq!(progress(&mut client), [(0, 1)]);
    held.release();
    let [letter] = &letters(&mut client, 1)[..] else { panic!("there is not one letter") };
    assert_eq!((&letter.key, &letter.value, header(letter, "kind")), (&None, &None, None));
    assert_eq!(header(letter, "traceparent"), Some(TRACEPARENT));
}

#[test]
fn the_topic_is_created_if_the_broker_allows_it_and_a_failed_write_is_retried() {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, &[("errors.deadletterqueue.auto.create.topics.enable", "true")]);
    let (mut client, topic_id) = queue(&broker, &["a", "b"]);
    configure(&mut client, &[NAMED]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    consumer.fetch();
    assert_eq!(consumer.acknowledge(&[(0, 0, &[REJECT])]), 0);
    eventually("the first letter", || progress(&mut client) == [(1, 1)]);
    let segment = "/data/dlq.jobs-0/00000000000000000000.log";
    disk.fail_writes_of(segment, true);
    assert_eq!(consumer.acknowledge(&[(1, 1, &[REJECT])]), 0);
    assert_eq!((consumer.poll(), progress(&mut client)), (vec![], vec![(1, 1)]));
    disk.fail_writes_of(segment, false);
    assert_eq!(letters(&mut client, 2).len(), 2);
}
