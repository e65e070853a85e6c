//! The life of a log: segments roll, old ones go by size and age, compaction keeps the latest of a key.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use pillion_broker::{Disk, SimulatedDisk, SnapshotLimits};
use pillion_wire::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use pillion_wire::messages::{IncrementalAlterConfigsRequest, ProduceRequest};
use pillion_wire::records::{Compression, Record};

use crate::support::{
    Client, TestBroker, batch_of, config, create_topic, delete_topic, eventually, list_offset, produce,
    produce_request, produce_with, read_all, record,
};

/// Rounds of maintenance as often as a test can bear.
const OFTEN: [(&str, &str); 3] = [
    ("log.retention.check.interval.ms", "20"),
    ("log.cleaner.backoff.ms", "20"),
    ("log.flush.offset.checkpoint.interval.ms", "20"),
];

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() as i64
}

/// Names of a partition's files that end so, in order.
fn files(directory: &Path, partition: &str, end: &str) -> Vec<String> {
    let entries = std::fs::read_dir(directory.join(partition)).expect("the partition has a directory");
    let names = entries.map(|entry| entry.expect("reads").file_name().into_string().expect("is text"));
    let mut names: Vec<_> = names.filter(|name| name.ends_with(end)).collect();
    names.sort();
    names
}

fn set(client: &mut Client, topic: &str, name: &str, value: &str) {
    let config = AlterableConfig { name: name.to_owned(), config_operation: 0, value: Some(value.to_owned()) };
    let resource = AlterConfigsResource { resource_type: 2, resource_name: topic.to_owned(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    assert_eq!(client.call(&request, 1).responses[0].error_code, 0);
}

/// Produces records of 1,000 bytes, one a batch, from `first` on.
fn fill(client: &mut Client, topic: &str, first: i64, count: i64, timestamp: i64) {
    for number in first..first + count {
        let mut value = format!("{number} ").into_bytes();
        value.resize(1_000, b'.');
        let batch = batch_of(&[record(value, timestamp)], Compression::None, None);
        assert_eq!(produce(client, topic, 0, batch).base_offset, number);
    }
}

fn keyed(key: &str, value: Option<&str>) -> Bytes {
    let value = value.map(|value| Bytes::from(format!("{value}{}", "-".repeat(400))));
    let record = Record { key: Some(Bytes::from(key.to_owned())), value, timestamp: now_ms(), ..Record::default() };
    batch_of(&[record], Compression::None, None)
}

#[test]
fn segments_roll_at_a_size_that_people_learn_with_and_at_the_smallest() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let broker = TestBroker::start(directory.path(), &[]);
    let mut client = broker.client();
    create_topic(&mut client, "small", 1, &[("segment.bytes", "10000")]);
    fill(&mut client, "small", 0, 30, now_ms());
    let segments = files(directory.path(), "small-0", ".log");
    assert_eq!(
        segments,
        [
            "00000000000000000000.log",
            "00000000000000000009.log",
            "00000000000000000018.log",
            "00000000000000000027.log"
        ]
    );
    for sealed in &segments[..3] {
        let length = directory.path().join("small-0").join(sealed).metadata().expect("is there").len();
        assert!((9_000..=10_000).contains(&length), "{sealed} has {length} bytes");
    }
    create_topic(&mut client, "least", 1, &[("segment.bytes", "14")]);
    fill(&mut client, "least", 0, 20, now_ms());
    assert_eq!(files(directory.path(), "least-0", ".log").len(), 20, "a batch a segment");
    assert_eq!((read_all(&mut client, "small", 0).len(), read_all(&mut client, "least", 0).len()), (30, 20));
    broker.stop();
    let broker = TestBroker::start(directory.path(), &[]);
    let mut client = broker.client();
    fill(&mut client, "small", 30, 5, now_ms());
    assert_eq!((read_all(&mut client, "small", 0).len(), read_all(&mut client, "least", 0).len()), (35, 20));
}

#[test]
fn a_segment_rolls_when_its_records_span_segment_ms() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let broker = TestBroker::start(directory.path(), &[]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("segment.ms", "1000")]);
    let start = now_ms() - 100_000;
    for (number, age) in [0, 900, 1_001, 1_900, 2_002].into_iter().enumerate() {
        fill(&mut client, "t", number as i64, 1, start + age);
    }
    assert_eq!(
        files(directory.path(), "t-0", ".log"),
        ["00000000000000000000.log", "00000000000000000002.log", "00000000000000000004.log"]
    );
}

#[test]
fn old_segments_go_by_size_once_that_is_set_and_stay_gone() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let broker = TestBroker::start(directory.path(), &OFTEN);
    let mut client = broker.client();
    let configs = [("segment.bytes", "5000"), ("file.delete.delay.ms", "0")];
    create_topic(&mut client, "t", 1, &configs);
    fill(&mut client, "t", 0, 40, now_ms());
    assert_eq!(list_offset(&mut client, "t", 0, -2).offset, 0);
    set(&mut client, "t", "retention.bytes", "12000");
    eventually("old segments are deleted", || list_offset(&mut client, "t", 0, -2).offset >= 24);
    let start = list_offset(&mut client, "t", 0, -2).offset;
    assert!(start <= 28, "no more goes than must: the log starts at {start}");
    eventually("their files are gone", || {
        files(directory.path(), "t-0", ".log")[0] == format!("{start:020}.log")
            && files(directory.path(), "t-0", ".deleted").is_empty()
    });
    assert_eq!(read_all(&mut client, "t", 0).len() as i64, 40 - start);
    broker.abandon();
    let broker = TestBroker::start(directory.path(), &OFTEN);
    let mut client = broker.client();
    assert_eq!(list_offset(&mut client, "t", 0, -2).offset, start);
    fill(&mut client, "t", 40, 1, now_ms());
}

#[test]
fn segments_go_once_their_youngest_record_is_old_and_so_does_the_active_one() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let broker = TestBroker::start(directory.path(), &OFTEN);
    let mut client = broker.client();
    let hour = 3_600_000;
    create_topic(
        &mut client,
        "t",
        1,
        &[("segment.bytes", "5000"), ("retention.ms", "-1"), ("segment.ms", "999999999999")],
    );
    fill(&mut client, "t", 0, 6, now_ms() - 3 * hour);
    fill(&mut client, "t", 6, 1, now_ms());
    fill(&mut client, "t", 7, 8, now_ms() - 3 * hour);
    set(&mut client, "t", "retention.ms", &hour.to_string());
    // The second segment holds a young record, and what is behind it stays with it.
    eventually("the first segment is deleted", || list_offset(&mut client, "t", 0, -2).offset == 4);
    set(&mut client, "t", "retention.ms", "1");
    eventually("all are", || files(directory.path(), "t-0", ".log") == ["00000000000000000015.log"]);
    assert_eq!([-2, -1].map(|which| list_offset(&mut client, "t", 0, which).offset), [15, 15]);
    set(&mut client, "t", "retention.ms", "-1");
    broker.abandon();
    let broker = TestBroker::start(directory.path(), &[]);
    fill(&mut broker.client(), "t", 15, 1, now_ms());
}

/// The latest value of each key, without its padding; tombstones as none.
fn latest(client: &mut Client, topic: &str) -> (usize, BTreeMap<String, Option<String>>) {
    let records = read_all(client, topic, 0);
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).trim_end_matches('-').to_owned();
    let entries = records
        .iter()
        .map(|record| (record.key.as_ref().map(text).unwrap_or_default(), record.value.as_ref().map(text)));
    (records.len(), entries.collect())
}

#[test]
fn compaction_keeps_the_latest_of_each_key_under_readers_and_restarts() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let broker = TestBroker::start(directory.path(), &OFTEN);
    let mut client = broker.client();
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "5000"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("delete.retention.ms", "0"),
        ("file.delete.delay.ms", "0"),
    ];
    create_topic(&mut client, "t", 1, &configs);
    let mut expected = BTreeMap::new();
    let write = |client: &mut Client, expected: &mut BTreeMap<_, _>, rounds: std::ops::Range<i64>| {
        for round in rounds {
            for key in ["a", "b", "c", "d"] {
                let value = (key != "d" || round % 2 == 0).then(|| format!("{key}{round}"));
                assert_eq!(produce(client, "t", 0, keyed(key, value.as_deref())).error_code, 0);
                expected.insert(key.to_owned(), value);
            }
        }
    };
    write(&mut client, &mut expected, 0..100);
    eventually("the log is compacted", || latest(&mut client, "t").0 < 40);
    let check = |client: &mut Client, expected: &BTreeMap<String, Option<String>>| {
        let (_, found) = latest(client, "t");
        // A tombstone may be gone with its key.
        let without_tombstones = |map: &BTreeMap<String, Option<String>>| -> BTreeMap<_, _> {
            map.iter().filter(|(_, value)| value.is_some()).map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        assert_eq!(without_tombstones(&found), without_tombstones(expected));
    };
    check(&mut client, &expected);
    assert_eq!(list_offset(&mut client, "t", 0, -1).offset, 400, "offsets stay as they were");
    broker.abandon();
    let broker = TestBroker::start(directory.path(), &OFTEN);
    let mut client = broker.client();
    check(&mut client, &expected);
    write(&mut client, &mut expected, 100..160);
    eventually("the log is compacted again", || latest(&mut client, "t").0 < 40);
    check(&mut client, &expected);
    broker.stop();
    let broker = TestBroker::start(directory.path(), &[]);
    check(&mut broker.client(), &expected);
}

#[test]
fn a_segment_without_timestamps_goes_with_the_next_old_one_and_not_before() {
    let broker = TestBroker::fresh(&OFTEN);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("segment.bytes", "14"), ("retention.ms", "-1")]);
    for (offset, timestamp) in (0..).zip([-1, 1_000, -1, now_ms(), now_ms()]) {
        fill(&mut client, "t", offset, 1, timestamp);
    }
    set(&mut client, "t", "retention.ms", "3600000");
    eventually("old segments going", || list_offset(&mut client, "t", 0, -2).offset > 0);
    assert_eq!(list_offset(&mut client, "t", 0, -2).offset, 2);
}

#[test]
fn an_empty_active_segment_does_not_take_segments_without_timestamps_with_it() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let broker = TestBroker::start(directory.path(), &OFTEN);
    create_topic(&mut broker.client(), "t", 1, &[("retention.bytes", "1000000")]);
    fill(&mut broker.client(), "t", 0, 1, -1);
    broker.stop();
    // What a crash right after a roll leaves.
    std::fs::write(directory.path().join("t-0/00000000000000000001.log"), "").expect("writes");
    let broker = TestBroker::start(directory.path(), &OFTEN);
    let mut client = broker.client();
    create_topic(&mut client, "witness", 1, &[("retention.ms", "1")]);
    for offset in 0..2 {
        fill(&mut client, "witness", offset, 1, 1_000);
        eventually("a round of retention", || list_offset(&mut client, "witness", 0, -2).offset > offset);
    }
    assert_eq!([-2, -1].map(|timestamp| list_offset(&mut client, "t", 0, timestamp).offset), [0, 1]);
}

#[test]
fn a_segment_without_timestamps_expires_by_its_modification_time() {
    let broker = TestBroker::fresh(&OFTEN);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("retention.ms", "1")]);
    fill(&mut client, "t", 0, 1, -1);
    eventually("the segment expiring", || list_offset(&mut client, "t", 0, -2).offset == 1);
}

#[test]
fn flush_ms_holds_from_when_a_topic_is_made_with_it_or_given_it() {
    for is_made_with_it in [true, false] {
        let broker =
            TestBroker::fresh(&[("log.durability", "async"), ("log.flush.offset.checkpoint.interval.ms", "3600000")]);
        let mut client = broker.client();
        create_topic(&mut client, "t", 1, if is_made_with_it { &[("flush.ms", "50")] } else { &[] });
        fill(&mut client, "t", 0, 1, now_ms());
        if !is_made_with_it {
            set(&mut client, "t", "flush.ms", "50");
        }
        until_all_is_synced(&broker);
    }
}

#[test]
#[cfg_attr(feature = "portable", ignore = "needs fallocate")]
fn a_file_is_grown_ahead_only_where_answers_wait_for_its_syncs() {
    for (durability, is_grown) in [("sync", true), ("async", false)] {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let broker = TestBroker::start(directory.path(), &[("log.durability", durability)]);
        let mut client = broker.client();
        create_topic(&mut client, "t", 1, &[]);
        fill(&mut client, "t", 0, 1, now_ms());
        let length = std::fs::metadata(directory.path().join("t-0/00000000000000000000.log")).expect("is there").len();
        assert_eq!(length > 2_000, is_grown, "{durability}: {length} bytes");
    }
}

fn until_all_is_synced(broker: &TestBroker) {
    let nothing = SnapshotLimits { topics: 0, groups: 0 };
    eventually("a sync", || broker.observer().snapshot(nothing).expect("it runs").unsynced_bytes == 0);
}

#[test]
fn a_roll_is_synced_though_nobody_waits_for_it() {
    let broker =
        TestBroker::fresh(&[("log.durability", "async"), ("log.flush.offset.checkpoint.interval.ms", "3600000")]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("segment.bytes", "14")]);
    fill(&mut client, "t", 0, 2, now_ms());
    until_all_is_synced(&broker);
}

#[test]
fn jitter_above_the_segments_time_does_not_roll_at_every_batch() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let broker = TestBroker::start(directory.path(), &[]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("segment.ms", "60000"), ("segment.jitter.ms", "360000000")]);
    fill(&mut client, "t", 0, 5, now_ms());
    assert_eq!(files(directory.path(), "t-0", ".log").len(), 1);
}

#[test]
fn folders_of_topics_with_the_longest_names_are_deleted_and_put_aside() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let name = "n".repeat(249);
    for _ in 0..2 {
        let broker = TestBroker::start(directory.path(), &[]);
        let mut client = broker.client();
        create_topic(&mut client, &name, 1, &[]);
        fill(&mut client, &name, 0, 1, now_ms());
        delete_topic(&mut client, &name);
        broker.stop();
        std::fs::create_dir(directory.path().join(format!("{name}-0"))).expect("the topic's own is gone");
    }
}

#[test]
fn the_largest_timestamp_is_told_while_its_record_waits_for_a_sync() {
    let broker = TestBroker::fresh(&[]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[]);
    for offset in 0..50 {
        let batch = batch_of(&[record("x", 1_000 + offset)], Compression::None, None);
        produce_with(&mut client, &ProduceRequest { acks: 1, ..produce_request("t", 0, batch) }, 12);
        assert_eq!(list_offset(&mut client, "t", 0, -3).offset, offset);
    }
}

fn on_a_simulated_disk() -> (SimulatedDisk, TestBroker) {
    let disk = SimulatedDisk::new();
    let broker = TestBroker::try_start(Arc::new(disk.clone()), config(Path::new("/data"), &OFTEN));
    (disk, broker.expect("starts"))
}

#[test]
fn retention_makes_room_on_a_disk_that_has_none() {
    let (disk, broker) = on_a_simulated_disk();
    let length = |path: &str| disk.length_of(Path::new(path)).expect("is asked");
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("segment.bytes", "14"), ("retention.ms", "-1")]);
    fill(&mut client, "t", 0, 3, 1_000);
    eventually("the reserve", || length("/data/.reserve") > Some(0));
    disk.fill_after(0);
    set(&mut client, "t", "retention.ms", "1");
    eventually("old segments going", || length("/data/t-0/00000000000000000000.log").is_none());
}

#[test]
fn compaction_goes_on_once_the_disk_takes_its_writes_again() {
    let (disk, broker) = on_a_simulated_disk();
    let mut client = broker.client();
    let cleaned = "/data/first-0/00000000000000000000.log.cleaned";
    disk.fail_writes_of(cleaned, true);
    for topic in ["first", "second"] {
        create_topic(
            &mut client,
            topic,
            1,
            &[("segment.bytes", "14"), ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")],
        );
        for key in ["kept", "a", "a", "last"] {
            assert_eq!(produce(&mut client, topic, 0, keyed(key, Some("v"))).error_code, 0);
        }
    }
    eventually("the other topic's compaction", || read_all(&mut client, "second", 0).len() == 3);
    assert_eq!(read_all(&mut client, "first", 0).len(), 4);
    disk.fail_writes_of(cleaned, false);
    eventually("compaction", || read_all(&mut client, "first", 0).len() == 3);
}
