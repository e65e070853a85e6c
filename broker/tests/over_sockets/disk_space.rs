//! Small and full volumes: defaults that fit, deletion that frees space, a start without space, and readiness.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use pillion_broker::{BrokerConfig, Disk, SimulatedDisk, Unready};
use pillion_wire::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use pillion_wire::messages::describe_configs::DescribeConfigsResource;
use pillion_wire::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use pillion_wire::messages::offset_fetch::OffsetFetchRequestTopic;
use pillion_wire::messages::{
    DeleteRecordsRequest, DescribeConfigsRequest, FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest,
};

use crate::support::{
    Client, TestBroker, batch, create_topic, delete_topic, eventually, idempotent, list_offset, metadata, produce,
    read_all,
};

const MIB: u64 = 1 << 20;
const STORAGE_ERROR: i16 = 56;
const KEPT: [(&str, &str); 1] = [("retention.ms", "-1")];

fn volume(bytes: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new();
    disk.set_capacity(bytes);
    disk
}

/// A broker with the default free-space floor.
fn start(disk: &SimulatedDisk, settings: &[(&str, &str)]) -> TestBroker {
    let mut config = BrokerConfig::new("/data", "127.0.0.1:0");
    // These tests make records expire by giving them old timestamps.
    config.set("log.retention.basis", "timestamp").expect("the setting is valid");
    settings.iter().for_each(|(key, value)| config.set(key, value).expect("the setting is valid"));
    TestBroker::try_start(Arc::new(disk.clone()), config).expect("the broker starts")
}

fn free(disk: &SimulatedDisk) -> u64 {
    disk.space(Path::new("/data")).expect("has power").free
}

/// Takes all free space, as another program would.
fn fill(disk: &SimulatedDisk) {
    let file = disk.open(Path::new("/filler")).expect("opens");
    file.grow(file.length().expect("has a length") + free(disk)).expect("fits");
}

fn described(client: &mut Client, resource_type: i8, name: &str, key: &str) -> String {
    let configuration_keys = Some(vec![key.to_owned()]);
    let resource = DescribeConfigsResource { resource_type, resource_name: name.to_owned(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    client.call(&request, 4).results.remove(0).configs.remove(0).value.expect("has a value")
}

fn delete_all_records(client: &mut Client, topic: &str) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
    let response = client.call(&DeleteRecordsRequest { topics, timeout_ms: 1_000 }, 2);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Produces 100 kB, and returns the error code.
fn produce_large(client: &mut Client, topic: &str) -> i16 {
    produce(client, topic, 0, batch(&[&"x".repeat(100_000)])).error_code
}

#[test]
fn defaults_fit_a_small_volume_and_explicit_settings_win() {
    let explicit = [("log.min.free.bytes", "1000"), ("log.segment.bytes", "1073741824")];
    for (settings, floor, segment) in [(&[][..], "33554432", "8388608"), (&explicit[..], "1000", "1073741824")] {
        let broker = start(&volume(256 * MIB), settings);
        let mut client = broker.client();
        create_topic(&mut client, "t", 1, &[]);
        assert_eq!(produce_large(&mut client, "t"), 0);
        assert_eq!(described(&mut client, 4, "1", "log.min.free.bytes"), floor);
        assert_eq!(described(&mut client, 4, "1", "log.segment.bytes"), segment);
        assert_eq!(described(&mut client, 2, "t", "segment.bytes"), segment);
    }
}

#[test]
fn preallocation_takes_one_block_per_partition_of_a_small_volume() {
    let disk = volume(256 * MIB);
    let broker = start(&disk, &[]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 50, &[]);
    let before = free(&disk);
    (0..50).for_each(|partition| assert_eq!(produce(&mut client, "t", partition, batch(&["x"])).error_code, 0));
    assert!(before - free(&disk) < 50 * 5_000, "{} bytes", before - free(&disk));
}

#[test]
fn a_fast_producer_stops_at_the_floor_and_retention_frees_the_disk_without_waiting_for_its_interval() {
    for retention in [&[("retention.ms", "1")][..], &[("retention.ms", "-1"), ("retention.bytes", "100000")]] {
        let disk = volume(8 * MIB);
        let broker = start(&disk, &[]);
        let mut client = broker.client();
        create_topic(&mut client, "kept", 1, &KEPT);
        create_topic(&mut client, "t", 1, retention);
        (0..30).for_each(|_| assert_eq!(produce_large(&mut client, "t"), 0));
        while produce_large(&mut client, "kept") == 0 {}
        assert!(free(&disk) > MIB * 3 / 4, "the floor of 1 MiB holds: {} bytes are free", free(&disk));
        eventually("retention freeing the disk", || list_offset(&mut client, "t", 0, -2).offset >= 26);
        eventually("producers being served", || produce_large(&mut client, "t") == 0);
    }
}

#[test]
fn deleting_all_records_frees_the_active_segment_and_keeps_its_producers() {
    let disk = SimulatedDisk::new();
    let broker = start(&disk, &[]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("file.delete.delay.ms", "0")]);
    assert_eq!(produce(&mut client, "t", 0, idempotent(&["a", "b"], 7, 0, 0)).base_offset, 0);
    delete_all_records(&mut client, "t");
    let first = Path::new("/data/t-0/00000000000000000000.log");
    eventually("the segment being deleted", || disk.length_of(first).expect("has power").is_none());
    disk.crash(1);
    broker.abandon();
    let broker = start(&disk, &[]);
    let mut client = broker.client();
    assert_eq!(produce(&mut client, "t", 0, idempotent(&["a", "b"], 7, 0, 0)).base_offset, 0, "a duplicate");
    assert_eq!(produce(&mut client, "t", 0, idempotent(&["c"], 7, 0, 2)).base_offset, 2);
}

/// A volume with two topics of 3 MB, left by a killed broker. Nothing is preallocated in the catalogue.
fn killed() -> SimulatedDisk {
    let disk = volume(16 * MIB);
    let broker = start(&disk, &[]);
    ["a", "b"].iter().for_each(|topic| _ = create_topic(&mut broker.client(), topic, 1, &KEPT));
    broker.stop();
    let broker = start(&disk, &[]);
    let mut client = broker.client();
    ["a", "b"].iter().cycle().take(60).for_each(|topic| assert_eq!(produce_large(&mut client, topic), 0));
    broker.abandon();
    disk
}

#[test]
fn a_killed_broker_starts_on_a_full_disk_again_and_again_and_deletes_topics_and_records() {
    let disk = killed();
    for _ in 0..3 {
        fill(&disk);
        start(&disk, &[]).abandon();
    }
    fill(&disk);
    let broker = start(&disk, &[]);
    let mut client = broker.client();
    assert_eq!(read_all(&mut client, "a", 0).len(), 30);
    assert_eq!(produce_large(&mut client, "a"), STORAGE_ERROR);
    fill(&disk);
    delete_topic(&mut client, "b");
    assert!(free(&disk) > 2 * MIB);
    fill(&disk);
    delete_all_records(&mut client, "a");
    eventually("readiness", || broker.observer().unready().is_empty());
    eventually("producers being served", || produce_large(&mut client, "a") == 0);
}

#[test]
fn without_its_reserve_a_broker_serves_reads_on_a_full_disk_and_writes_when_space_returns() {
    let disk = killed();
    disk.remove(Path::new("/data/.reserve")).expect("removes");
    fill(&disk);
    let broker = start(&disk, &[("log.min.free.bytes", "0")]);
    let mut client = broker.client();
    let epoch = |client: &mut Client| metadata(client, &["a"]).topics[0].partitions[0].leader_epoch;
    assert_eq!((read_all(&mut client, "a", 0).len(), epoch(&mut client)), (30, 1));
    assert_eq!(produce(&mut client, "a", 0, batch(&["x"])).error_code, STORAGE_ERROR);
    assert!(matches!(broker.observer().unready()[..], [Unready::DiskFull { .. }]));
    disk.remove(Path::new("/filler")).expect("removes");
    eventually("readiness", || broker.observer().unready().is_empty());
    assert_eq!(produce(&mut client, "a", 0, batch(&["x"])).base_offset, 30);
    broker.stop();
    assert_eq!(epoch(&mut start(&disk, &[]).client()), 1, "the epoch was stored before the first append");
}

#[test]
fn a_partition_whose_recovery_needs_space_comes_online_when_there_is_some() {
    let disk = killed();
    for name in [".reserve", "a-0/00000000000000000000.index", "a-0/00000000000000000000.timeindex"] {
        disk.remove(&Path::new("/data").join(name)).expect("removes");
    }
    disk.fail_writes_of("/data/a-0", true);
    fill(&disk);
    let broker = start(&disk, &[]);
    let mut client = broker.client();
    assert_eq!(list_offset(&mut client, "a", 0, -1).error_code, STORAGE_ERROR);
    disk.fail_writes_of("/data/a-0", false);
    disk.remove(Path::new("/filler")).expect("removes");
    eventually("the partition coming online", || list_offset(&mut client, "a", 0, -1).offset == 30);
    assert_eq!(read_all(&mut client, "a", 0).len(), 30);
    eventually("producers being served", || produce_large(&mut client, "a") == 0);
}

#[test]
fn a_batch_that_was_refused_during_the_start_is_not_overtaken_by_the_next() {
    const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
    let disk = killed();
    disk.remove(Path::new("/data/.reserve")).expect("removes");
    fill(&disk);
    let broker = start(&disk, &[("log.min.free.bytes", "0")]);
    let mut client = broker.client();
    let mut send = |sequence| produce(&mut client, "a", 0, idempotent(&["x"], 7, 0, sequence)).error_code;
    assert_eq!(send(0), STORAGE_ERROR);
    disk.remove(Path::new("/filler")).expect("removes");
    eventually("readiness", || broker.observer().unready().is_empty());
    assert_eq!([send(1), send(0), send(1)], [OUT_OF_ORDER_SEQUENCE_NUMBER, 0, 0]);
}

#[test]
fn committed_offsets_are_not_reported_as_missing_while_their_recovery_waits_for_space() {
    const SETTINGS: [(&str, &str); 1] = [("offsets.topic.num.partitions", "1")];
    const DIRECTORY: &str = "/data/__consumer_offsets-0";
    let disk = killed();
    let broker = start(&disk, &SETTINGS);
    let committed_metadata = Some("m".repeat(4_000));
    let partitions =
        vec![OffsetCommitRequestPartition { committed_offset: 7, committed_metadata, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "a".to_owned(), partitions, ..Default::default() }];
    let commit = OffsetCommitRequest { group_id: "g".to_owned(), topics, ..Default::default() };
    let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    eventually("finding the coordinator", || broker.client().call(&find, 3).error_code == 0);
    // Enough to close a segment, whose index the next start has to write again.
    let mut client = broker.client();
    (0..300).for_each(|_| eventually("the commit", || client.call(&commit, 8).topics[0].partitions[0].error_code == 0));
    broker.abandon();
    disk.remove(Path::new("/data/.reserve")).expect("removes");
    for extension in ["index", "timeindex"] {
        let _ = disk.remove(Path::new(&format!("{DIRECTORY}/00000000000000000000.{extension}")));
    }
    disk.fail_writes_of(DIRECTORY, true);
    fill(&disk);
    let broker = start(&disk, &SETTINGS);
    let topic = OffsetFetchRequestTopic { name: "a".to_owned(), partition_indexes: vec![0] };
    let request = OffsetFetchRequest { group_id: "g".to_owned(), topics: Some(vec![topic]), ..Default::default() };
    let mut client = broker.client();
    assert_eq!(list_offset(&mut client, "__consumer_offsets", 0, -1).error_code, STORAGE_ERROR);
    assert_ne!(client.call(&request, 7).error_code, 0);
    disk.fail_writes_of(DIRECTORY, false);
    disk.remove(Path::new("/filler")).expect("removes");
    eventually("the coordinator", || client.call(&request, 7).error_code == 0);
    assert_eq!(client.call(&request, 7).topics[0].partitions[0].committed_offset, 7);
}

#[test]
fn readiness_follows_failed_writes_and_returns_without_a_produce_request() {
    let disk = SimulatedDisk::new();
    let broker = start(&disk, &[("log.min.free.bytes", "0")]);
    let (mut client, observer) = (broker.client(), broker.observer());
    create_topic(&mut client, "t", 2, &KEPT);
    // The file system still reports free space, as with a quota.
    disk.fail_writes(true);
    assert_eq!(produce_large(&mut client, "t"), STORAGE_ERROR);
    assert!(matches!(observer.unready()[..], [Unready::DiskFull { .. }]));
    disk.fail_writes(false);
    eventually("readiness", || observer.unready().is_empty());
    disk.fail_syncs(true);
    assert_eq!(produce_large(&mut client, "t"), STORAGE_ERROR);
    eventually("the failure being reported", || observer.write_failure().is_some());
    disk.fail_syncs(false);
    eventually("the failure ending", || observer.write_failure().is_none());
}

#[test]
fn a_new_data_directory_is_private_and_an_existing_one_is_closed_to_others() {
    let parent = tempfile::tempdir().expect("a temporary directory can be made");
    let mode = |path: &Path| path.metadata().expect("is there").permissions().mode() & 0o777;
    let (new, existing) = (parent.path().join("nested/new"), parent.path().join("existing"));
    std::fs::create_dir(&existing).expect("creates");
    std::fs::set_permissions(&existing, std::fs::Permissions::from_mode(0o755)).expect("changes the mode");
    for directory in [&new, &existing] {
        let broker = TestBroker::start(directory, &[]);
        create_topic(&mut broker.client(), "t", 1, &[]);
        assert_eq!(produce_large(&mut broker.client(), "t"), 0);
    }
    for name in ["", "meta.properties", "t-0", "t-0/00000000000000000000.log"] {
        assert_eq!((mode(&new.join(name)) & 0o077, mode(&existing.join(name)) & 0o007), (0, 0), "{name}");
    }
    assert_eq!(mode(&existing), 0o750);
}
