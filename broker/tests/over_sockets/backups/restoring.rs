//! What a restore refuses, and what clients find after it.

use std::path::Path;
use std::sync::Arc;

use pillion_broker::backup::{Cut, Restore, RestoreError};
use pillion_broker::{Disk, SimulatedDisk, inspect};
use pillion_trace_context::causes;
use pillion_wire::ErrorCode;

use super::{COMPACTED, EAGER, block_on, copy, overwrite, restore_to_directory, restore_to_disk, take_cut};
use crate::delete_records::delete;
use crate::groups::share::consumer::{alter, start_on};
use crate::support::{
    TestBroker, altered, batch, config, create_topic, eventually, list_offset, metadata, produce, producer_id, read_all,
};
use crate::transactions::producer::{self as transactions, ID};

/// A broker whose topic `t` has four records in two segments.
fn original() -> TestBroker {
    let broker = start_on(&SimulatedDisk::new(), &EAGER);
    create_topic(&mut broker.client(), "t", 2, &[("segment.ms", "1"), ("retention.ms", "-1")]);
    overwrite(&mut broker.client(), "t", 1..5);
    broker
}

#[test]
fn log_starts_and_gaps_survive_restarts_under_another_node_id() {
    let broker = original();
    let client = &mut broker.client();
    create_topic(client, "emptied", 1, &[("retention.ms", "-1")]);
    create_topic(client, "table", 1, &COMPACTED);
    ["emptied", "table"].iter().for_each(|topic| overwrite(client, topic, 1..11));
    assert_eq!([delete(client, "t", 3), delete(client, "emptied", 10)], [(3, 0), (10, 0)]);
    eventually("compaction", || read_all(client, "table", 0).len() == 2);
    assert_eq!(alter(client, (2, "table"), &[("cleanup.policy", "delete"), ("retention.ms", "-1")]), 0);
    let contents = |broker: &TestBroker| {
        let client = &mut broker.client();
        ["t", "emptied", "table"].map(|topic| (list_offset(client, topic, 0, -2).offset, read_all(client, topic, 0)))
    };
    let (cut, disk) = (take_cut(&broker.backups()), SimulatedDisk::new());
    restore_to_directory(&cut);
    restore_to_disk(&cut, &disk).unwrap();
    for stop in [TestBroker::abandon, TestBroker::stop, TestBroker::stop] {
        let restored = start_on(&disk, &[("node.id", "7")]);
        assert_eq!(contents(&restored), contents(&broker));
        stop(restored);
        disk.crash(1);
    }
    let refusal = TestBroker::try_start(Arc::new(disk), config(Path::new("/data"), &[])).err().unwrap();
    assert!(causes::text(&refusal).contains("belongs to node 7"));
}

#[test]
fn leader_epochs_that_kafka_lowered_are_not_damage() {
    let (broker, directory) = (original(), tempfile::tempdir().unwrap());
    let (cut, mut restore) = (take_cut(&broker.backups()), Restore::begin(directory.path()).unwrap());
    restore.add_log("t-1", cut.logs[1].topic_id.as_deref(), 0, 4).unwrap();
    restore.add_segment(0).unwrap();
    for (offset, epoch) in (0_i64..).zip([1_i32, 5, 1, 6]) {
        let placed = altered(&batch(&["a"]), 0, &offset.to_be_bytes());
        restore.write(&altered(&placed, 12, &epoch.to_be_bytes())).unwrap();
    }
    copy(&cut, restore, 1).unwrap();
    let report = inspect::verify(directory.path()).unwrap();
    assert!(report.is_sound() && directory.path().join("pillion-kafka-epochs").exists(), "{:#?}", report.findings);
}

#[test]
fn a_broker_without_topics_is_restored() {
    let broker = TestBroker::fresh(&[]);
    let directory = restore_to_directory(&take_cut(&broker.backups()));
    TestBroker::start(directory.path(), &[]).stop();
}

#[test]
fn epochs_and_producer_ids_are_not_reused_and_the_note_is_not_inherited() {
    let (broker, disk) = (original(), SimulatedDisk::new());
    block_on(broker.backups().set_note(Some("history".to_owned()))).unwrap();
    let before = producer_id(&mut broker.client());
    let mut cut = take_cut(&broker.backups());
    cut.leader_epoch = 1_000_000_000;
    restore_to_disk(&cut, &disk).unwrap();
    let restored = start_on(&disk, &[]);
    let found = metadata(&mut restored.client(), &["t"]);
    assert_eq!((found.cluster_id, found.topics[0].partitions[0].leader_epoch), (Some(cut.cluster_id), 1_000_010_000));
    assert!(producer_id(&mut restored.client()).abs_diff(before) >= 1 << 20);
    assert_eq!([broker.backups().note(), restored.backups().note()], [Some("history".to_owned()), None]);
    assert_eq!(produce(&mut restored.client(), "t", 0, batch(&["next"])).base_offset, 4);
}

#[test]
fn a_running_producer_cannot_commit_a_transaction_that_lost_records() {
    for was_open in [true, false] {
        let (broker, disk) = (original(), SimulatedDisk::new());
        let client = &mut transactions::coordinator(&broker);
        let producer = transactions::init(client, ID, 4);
        if was_open {
            assert_eq!(transactions::add(client, producer, "t", &[1], 3), [0]);
            assert_eq!(transactions::write(client, "t", 1, transactions::batch(producer, 0, &["half"]), 11).0, 0);
        }
        restore_to_disk(&take_cut(&broker.backups()), &disk).unwrap();
        let restored = start_on(&disk, &[]);
        let client = &mut transactions::coordinator(&restored);
        let refusals = [ErrorCode::ProducerFenced.code(), ErrorCode::InvalidProducerIdMapping.code()];
        assert!(refusals.contains(&transactions::add(client, producer, "t", &[0], 3)[0]));
        assert!(refusals.contains(&transactions::end_with(client, producer, true, 3).error_code));
        let successor = transactions::init(client, ID, 4);
        assert_ne!(successor.0, producer.0);
        assert_eq!(transactions::write(client, "t", 1, transactions::batch(successor, 0, &["whole"]), 12).0, 0);
        transactions::end(client, successor, true, 5);
        assert_eq!(transactions::read_committed(client, "t", 1), ["whole"]);
    }
}

#[test]
fn unsafe_names_and_inconsistent_logs_are_refused() {
    let broker = original();
    let refuse = |change: &dyn Fn(&mut Cut)| {
        let (mut cut, disk) = (take_cut(&broker.backups()), SimulatedDisk::new());
        change(&mut cut);
        let restored = restore_to_disk(&cut, &disk);
        assert!(matches!(restored, Err(RestoreError::Invalid(_))), "{restored:?}");
        assert_eq!(disk.list(Path::new("/")).unwrap().len(), 1);
    };
    let unsafe_names = ["", "..", "../t-0", "/t-0", "a/t-0", "t-0/", "t\0-0", "t-+0", "t-00", "meta.properties"];
    for name in unsafe_names.into_iter().chain(["__cluster_metadata-0", "__pillion_catalogue-0", "u-0", "t-2"]) {
        refuse(&|cut| cut.logs[1].directory = name.to_owned());
    }
    refuse(&|cut| cut.cluster_id.push_str("\nnode.id=3"));
    refuse(&|cut| cut.leader_epoch = i32::MAX);
    refuse(&|cut| drop(cut.logs.remove(0)));
    refuse(&|cut| cut.logs[1].topic_id = None);
    refuse(&|cut| cut.logs[1].start = -1);
    refuse(&|cut| cut.logs[1].end += 1);
    refuse(&|cut| cut.logs[1].end -= 1);
    refuse(&|cut| cut.logs[1].segments.reverse());
    refuse(&|cut| cut.logs[1].segments[0].bytes -= 1);
    refuse(&|cut| cut.logs[1].segments[0].base_offset = -1);
    refuse(&|cut| cut.logs[1].segments[1].base_offset -= 1);
}

#[test]
fn only_an_empty_directory_or_an_unfinished_restore_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let (root, notes) = (directory.path(), directory.path().join("notes.txt"));
    std::fs::create_dir(root.join("lost+found")).unwrap();
    std::fs::write(&notes, "mine").unwrap();
    assert!(matches!(Restore::begin(root), Err(RestoreError::NotEmpty(..))));
    assert_eq!(std::fs::read_dir(root).unwrap().count(), 2);
    std::fs::rename(&notes, root.join("restored.json")).unwrap();
    let restore = Restore::begin(root).unwrap();
    assert!(matches!(Restore::begin(root), Err(RestoreError::InUse(_))));
    drop(restore);
    assert!(!inspect::verify(root).unwrap().is_sound());
    std::fs::write(&notes, "mine").unwrap();
    assert!(matches!(Restore::begin(root), Err(RestoreError::NotEmpty(..))));

    let disk = SimulatedDisk::new();
    start_on(&disk, &[]).stop();
    assert!(matches!(Restore::begin_on(Arc::new(disk), Path::new("/data")), Err(RestoreError::DataDirectory(_))));
}

#[test]
fn a_restore_that_loses_power_is_refused_by_the_broker_and_can_be_repeated() {
    let (broker, whole) = (original(), SimulatedDisk::new());
    let cut = take_cut(&broker.backups());
    restore_to_disk(&cut, &whole).unwrap();
    for operation in 1..whole.operations() {
        let disk = SimulatedDisk::new();
        disk.cut_power_at(operation);
        let _ = restore_to_disk(&cut, &disk);
        disk.crash(operation);
        if disk.list(Path::new("/data")).unwrap().iter().all(|entry| [".lock", "meta.tmp"].contains(&&*entry.name)) {
            restore_to_disk(&cut, &disk).unwrap();
        }
        let started = TestBroker::try_start(Arc::new(disk.clone()), config(Path::new("/data"), &[]));
        let restored = started.unwrap_or_else(|error| {
            assert!(causes::text(&error).contains("unfinished restore"), "{operation}: {error:?}");
            restore_to_disk(&cut, &disk).unwrap();
            start_on(&disk, &[])
        });
        assert_eq!(read_all(&mut restored.client(), "t", 0).len(), 4, "{operation}");
    }
}
