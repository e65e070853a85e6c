//! What a cut waits for, what it holds back, and when it is abandoned.

use std::path::Path;

use pillion_broker::backup::{Cut, CutError, CutLog};
use pillion_broker::{Disk, SimulatedDisk};

use super::{COMPACTED, EAGER, block_on, overwrite, restore_to_disk, take_cut};
use crate::delete_records::delete;
use crate::groups::share::consumer::start_on;
use crate::support::{
    Client, TestBroker, batch, config, create_topic, delete_topic, eventually, metadata, produce, read_all,
};

const FIRST_SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// A broker whose topic `t` has six records in three segments.
fn filled(settings: &[(&str, &str)]) -> (SimulatedDisk, TestBroker, Client) {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, settings);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("segment.ms", "1"), ("retention.ms", "9000000000000")]);
    overwrite(&mut client, "t", 1..7);
    (disk, broker, client)
}

fn exists(disk: &SimulatedDisk, path: &str) -> bool {
    disk.length_of(Path::new(path)).expect("the disk works").is_some()
}

fn log_of<'a>(cut: &'a Cut, directory: &str) -> &'a CutLog {
    cut.logs.iter().find(|log| log.directory == directory).expect("the cut has the log")
}

fn restored(cut: &Cut) -> TestBroker {
    let disk = SimulatedDisk::new();
    restore_to_disk(cut, &disk).expect("the restore succeeds");
    start_on(&disk, &[])
}

#[test]
fn later_changes_are_not_in_the_cut_and_their_segments_go_after_it() {
    let (disk, broker, mut client) = filled(&[]);
    let pending = block_on(broker.backups().begin_cut()).unwrap();
    assert_eq!(delete(&mut client, "t", 6), (6, 0));
    create_topic(&mut client, "later", 1, &[]);
    ["t", "later"].iter().for_each(|topic| overwrite(&mut client, topic, 7..9));
    let cut = block_on(pending.finish()).unwrap();
    assert_eq!(log_of(&cut, "t-0").expires_at_ms, Some(9_000_000_000_002));
    let copy = restored(&cut);
    assert_eq!(read_all(&mut copy.client(), "t", 0).len(), 6);
    assert_ne!(metadata(&mut copy.client(), &["later"]).topics[0].error_code, 0);
    drop(cut);
    eventually("the removal", || !exists(&disk, FIRST_SEGMENT));
}

#[test]
fn compaction_waits_for_the_cut_and_then_changes_the_segments_identity() {
    let (disk, broker, mut client) = filled(&EAGER);
    create_topic(&mut client, "table", 1, &COMPACTED);
    overwrite(&mut client, "table", 1..2);
    let first = |cut: &Cut| log_of(cut, "table-0").segments[0].clone();
    let (cut, preview) = (take_cut(&broker.backups()), || first(&block_on(broker.backups().preview()).unwrap()));
    overwrite(&mut client, "table", 2..9);
    eventually("the cleaner", || exists(&disk, "/data/table-0/00000000000000000000.log.cleaned"));
    assert_eq!(read_all(&mut restored(&cut).client(), "table", 0)[0].timestamp, 1);
    let segment = first(&cut);
    assert_eq!((preview().identity, preview().bytes), (segment.identity, 3 * segment.bytes));
    drop(cut);
    eventually("the swap", || preview().identity != segment.identity);
    assert_eq!(segment.read_at(0, &mut [0]).unwrap_err().kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn a_cut_is_durable_and_a_preview_omits_what_is_not() {
    let (disk, broker, mut client) = filled(&[("log.durability", "async")]);
    create_topic(&mut client, "u", 1, &[("retention.ms", "-1")]);
    overwrite(&mut client, "u", 1..3);
    let source = broker.backups();
    take_cut(&source);
    disk.fail_syncs_of("/data/u-0", true);
    assert_eq!(produce(&mut client, "u", 0, batch(&["unsynced"])).error_code, 0);
    assert!(block_on(source.preview()).unwrap().logs.iter().any(|log| log.directory == "u-0" && log.end == 2));
    let failed = block_on(async { source.begin_cut().await?.finish().await });
    assert!(matches!(failed, Err(CutError::Offline(name)) if name == "u-0"));
}

#[test]
fn a_nearly_full_disk_abandons_a_cut_that_holds_deleted_segments() {
    let (disk, broker, mut client) = filled(&[("log.min.free.bytes", "100000000"), EAGER[1]]);
    let cut = take_cut(&broker.backups());
    assert_eq!(delete(&mut client, "t", 4), (4, 0));
    assert!(cut.check().is_ok() && exists(&disk, FIRST_SEGMENT));
    disk.set_capacity(50_000_000);
    eventually("the removal", || !exists(&disk, FIRST_SEGMENT));
    assert!(matches!(cut.check(), Err(CutError::LowDisk)));
    assert_eq!(read_all(&mut restored(&take_cut(&broker.backups())).client(), "t", 0).len(), 2);
}

#[test]
fn a_recreated_topic_fails_only_its_own_reads() {
    let (_disk, broker, mut client) = filled(&[]);
    let cut = take_cut(&broker.backups());
    delete_topic(&mut client, "t");
    create_topic(&mut client, "t", 1, &[]);
    overwrite(&mut client, "t", 1..7);
    let error = log_of(&cut, "t-0").segments[0].read_at(0, &mut [0]).unwrap_err();
    assert!(error.to_string().contains("topic t was deleted"), "{error}");
    assert!(cut.check().is_ok() && cut.logs[0].segments[0].read_at(0, &mut [0]).is_ok());
}

#[test]
fn a_later_cut_or_a_stop_abandons_a_cut() {
    let (disk, broker, mut client) = filled(&EAGER);
    create_topic(&mut client, "table", 1, &COMPACTED);
    let source = broker.backups();
    let (earlier, later) = (block_on(source.begin_cut()).unwrap(), take_cut(&source));
    assert!(matches!(block_on(earlier.finish()), Err(CutError::Replaced)));
    overwrite(&mut client, "table", 1..9);
    eventually("the cleaner", || exists(&disk, "/data/table-0/00000000000000000000.log.cleaned"));
    later.check().unwrap();
    broker.stop();
    assert!(matches!(later.check(), Err(CutError::NotLeader)) && !source.is_leader());
}

#[test]
fn reserved_memory_lowers_the_budget_to_its_minimum_at_most() {
    for (budget, left) in [("33554432", Some(24 << 20)), ("10000000", Some(8 << 20)), ("-1", None)] {
        let mut config = config(Path::new("/data"), &[("memory.budget.bytes", budget)]);
        config.reserve_memory(8 << 20);
        assert_eq!(config.memory_budget().bytes(), left);
    }
}
