//! Every damaged byte is found, and only the same batches replace it.

use std::path::Path;
use std::sync::Arc;

use pillion_wire::records::{BatchBuilder, BatchHeader, Compression, Record, STAMPED_BYTES};
use uuid::Uuid;

use super::Cursor;
use crate::storage::disk::{Disk, OpenFiles, SimulatedDisk};
use crate::storage::log::{Log, LogConfig};

const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// Batches of one record and of the same size, with these offsets and epochs.
fn batches(places: &[(i64, i32)]) -> Vec<u8> {
    let batch = |&(offset, epoch): &(i64, i32)| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record { timestamp: 1, value: Some(format!("{offset:03}{epoch}").into()), ..Record::default() });
        let batch = builder.build(None).unwrap();
        [&BatchHeader::parse(&batch).unwrap().stamp(offset, epoch), &batch[STAMPED_BYTES..]].concat()
    };
    places.iter().flat_map(batch).collect()
}

fn log_of(places: &[(i64, i32)]) -> (SimulatedDisk, Log) {
    let disk = SimulatedDisk::new();
    let config = Arc::new(LogConfig { compact: true, index_interval_bytes: 100, ..LogConfig::default() });
    let files = Arc::new(OpenFiles::new(Arc::new(disk.clone()), 8));
    let (mut log, bytes) = (Log::nothing(files, Path::new("/data/t-0"), Uuid::nil(), config), batches(places));
    log.copied_batches(&bytes, 0).for_each(|batch| log.append_copy(&batch.unwrap(), 0, 0).unwrap());
    (disk, log)
}

/// The offsets of the damage that a scan finds in steps of one batch.
fn damage(log: &Log) -> Vec<i64> {
    let (mut cursor, mut found) = (Cursor::at(0), Vec::new());
    while let Some(snapshot) = log.segment_snapshot(cursor.offset) {
        let verified = snapshot.open().verify(cursor, 1, true);
        found.extend(verified.damage.map(|damage| damage.offset));
        cursor = verified.next;
    }
    found
}

fn patch(log: &Log, offset: i64, donor: &[(i64, i32)]) -> bool {
    let sent: Vec<_> = donor.iter().copied().filter(|(base, _)| *base >= offset).collect();
    log.segment_snapshot(offset).unwrap().open().patch(offset, &batches(&sent)).unwrap()
}

fn stored(disk: &SimulatedDisk, log: &Log) -> Vec<u8> {
    disk.read_small(Path::new(SEGMENT), 1 << 20).unwrap().unwrap()[..log.size() as usize].to_vec()
}

#[test]
fn every_flipped_bit_is_found_and_patched() {
    let places = [(0, 1), (1, 1), (2, 1), (3, 2), (4, 3), (5, 3), (6, 3)];
    let ((disk, log), intact) = (log_of(&places), batches(&places));
    assert_eq!(damage(&log), [0; 0]);
    for (byte, bit) in (0..intact.len()).flat_map(|byte| (0..8).map(move |bit| (byte, bit))) {
        disk.flip_bit(SEGMENT, byte as u64, bit).unwrap();
        let offset = (byte / (intact.len() / places.len())) as i64;
        assert_eq!(damage(&log), [offset], "byte {byte}, bit {bit}");
        assert!(patch(&log, offset, &places), "byte {byte}, bit {bit}");
        assert_eq!(stored(&disk, &log), intact, "byte {byte}, bit {bit}");
    }
}

#[test]
fn zeroes_across_several_batches_are_patched() {
    let places: Vec<_> = (0..8).map(|offset| (offset, 1)).collect();
    let ((disk, log), intact) = (log_of(&places), batches(&places));
    for start in 0..intact.len() - 200 {
        let file = disk.open(Path::new(SEGMENT)).unwrap();
        file.write_at(start as u64, &mut [std::io::IoSlice::new(&[0; 200])]).unwrap();
        while let Some(offset) = damage(&log).first() {
            assert!(patch(&log, *offset, &places), "from byte {start}");
        }
        assert_eq!(stored(&disk, &log), intact, "from byte {start}");
    }
}

#[test]
fn a_divergent_batch_replaces_nothing() {
    let (disk, log) = log_of(&[(0, 1), (1, 2), (2, 2)]);
    disk.flip_bit(SEGMENT, log.size() / 2, 0).unwrap();
    let before = stored(&disk, &log);
    assert!(!patch(&log, 1, &[(1, 1), (2, 1)]) && !patch(&log, 1, &[(1, 3), (2, 3)]));
    assert_eq!(stored(&disk, &log), before);
}

#[test]
fn a_compacted_log_takes_only_the_batch_that_it_had() {
    let places = [(0, 1), (4, 1), (8, 1), (9, 1)];
    let (disk, log) = log_of(&places);
    assert_eq!(damage(&log), [0; 0]);
    disk.flip_bit(SEGMENT, log.size() / 2 - 1, 0).unwrap();
    let before = stored(&disk, &log);
    assert_eq!(damage(&log), [1]);
    assert!(!patch(&log, 1, &[(8, 1), (9, 1)]), "the donor has compacted it away");
    assert_eq!(stored(&disk, &log), before);
    assert!(patch(&log, 1, &Vec::from_iter((0..10).map(|offset| (offset, 1)))), "the donor has not compacted yet");
    assert_eq!(stored(&disk, &log), batches(&places));
}

#[test]
fn damage_in_deleted_records_is_ignored() {
    let (disk, mut log) = log_of(&[(0, 1), (1, 2), (2, 2)]);
    disk.flip_bit(SEGMENT, log.size() / 3 - 1, 0).unwrap();
    log.advance_log_start(1);
    assert_eq!(damage(&log), [0; 0]);
}
