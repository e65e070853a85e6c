//! Directories as crashes, other programs and earlier versions leave them.

mod stories;

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use pillion_wire::records::{
    BatchBuilder, BatchHeader, BatchProducer, Compression, EndTransactionMarker, Record, control_batch,
};

use super::*;
use crate::storage::disk::{Disk, SimulatedDisk};
use crate::storage::log::{LogPosition, ReadFrom, TimestampedOffset};

const DIRECTORY: &str = "/data/t-0";
const OPENING: Opening =
    Opening { clean: false, recovery_point: 0, is_known: true, log_start_offset: 0, cleaned_to: None, now_ms: 0 };

fn config() -> LogConfig {
    LogConfig { segment_bytes: 1 << 20, index_interval_bytes: 0, file_delete_delay_ms: 0, ..LogConfig::default() }
}

fn try_open(disk: &SimulatedDisk, config: LogConfig, opening: Opening) -> Result<Log, LogError> {
    disk.create_directory(Path::new("/data")).expect("makes");
    let files = Arc::new(OpenFiles::new(Arc::new(disk.clone()), 8));
    let log = Log::open(files, Path::new(DIRECTORY), Uuid::nil(), Arc::new(config), opening)?;
    if !opening.clean {
        disk.sync_all(Path::new("/data")).expect("syncs");
    }
    Ok(log)
}

fn open(disk: &SimulatedDisk, opening: Opening) -> Log {
    try_open(disk, config(), opening).expect("opens")
}

fn append(log: &mut Log, records: &[(i64, &str)], producer: Option<BatchProducer>) -> i64 {
    let mut builder = BatchBuilder::new(Compression::None);
    for (timestamp, key) in records {
        let (key, value) = (Some(Bytes::from((*key).to_owned())), Some(Bytes::from(vec![7; 50])));
        builder.push(&Record { timestamp: *timestamp, key, value, ..Record::default() });
    }
    let batch = builder.build(producer).expect("builds");
    let header = BatchHeader::verify(&batch).expect("is whole");
    log.append(&batch, header, 0, 0).expect("appends").base_offset
}

fn plain(log: &mut Log, timestamp: i64) -> i64 {
    append(log, &[(timestamp, "k")], None)
}

fn transactional(log: &mut Log, producer_id: i64, key: &str) -> i64 {
    let producer = BatchProducer { id: producer_id, epoch: 0, base_sequence: -1, transactional: true };
    append(log, &[(0, key)], Some(producer))
}

fn abort(log: &mut Log, producer_id: i64) -> i64 {
    let marker = EndTransactionMarker { commit: false, coordinator_epoch: 0 };
    let batch = control_batch(producer_id, 0, 0, marker);
    let header = BatchHeader::verify(&batch).expect("is whole");
    log.append_marker(&batch, header, &marker, 0, 0).expect("appends").base_offset
}

/// Base offsets of all batches, each of which is whole.
fn bases(log: &Log, end: LogPosition) -> Vec<i64> {
    let (mut offset, mut found) = (log.log_start_offset(), Vec::new());
    while let Some(slice) = log.segments().read(offset, end, 1, ReadFrom::Disk).expect("reads") {
        let mut bytes = vec![0; slice.length];
        assert_eq!(slice.file.read_at(slice.position, &mut bytes).expect("reads"), slice.length);
        let header = BatchHeader::verify(&bytes).expect("whole");
        found.push(header.base_offset);
        offset = header.next_offset();
    }
    found
}

fn first_at_or_after(log: &Log, timestamp: i64) -> Option<TimestampedOffset> {
    let view = log.segments().view_timestamp(timestamp, 0);
    view.first_at_or_after(timestamp, log.log_start_offset(), log.next_offset()).expect("reads")
}

fn path(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join(name)
}

fn names(disk: &SimulatedDisk) -> Vec<String> {
    let mut names: Vec<_> =
        disk.list(Path::new(DIRECTORY)).expect("lists").into_iter().map(|entry| entry.name).collect();
    names.sort();
    names
}

/// Base offsets of the segments that were put aside.
fn quarantined(disk: &SimulatedDisk) -> Vec<i64> {
    let names = names(disk);
    let bases = names.iter().filter_map(|name| name.strip_suffix(".log.quarantined"));
    bases.map(|base| base.parse().expect("an offset")).collect()
}

fn write(disk: &SimulatedDisk, name: &str, content: &[u8]) {
    disk.replace_small(&path(name), content).expect("writes");
}

/// Ten batches with timestamps 0, 10 and so on, in one segment, stopped cleanly.
fn ten_batches() -> SimulatedDisk {
    let disk = SimulatedDisk::new();
    let mut log = open(&disk, OPENING);
    for number in 0..10 {
        assert_eq!(plain(&mut log, number * 10), number);
    }
    log.close().expect("closes");
    disk
}

/// What is done to a file, given by its name.
type Damage<'a> = &'a dyn Fn(&SimulatedDisk, &str);

#[test]
fn indexes_that_are_missing_or_wrong_are_made_again() {
    let index = "00000000000000000000.index";
    let times = "00000000000000000000.timeindex";
    let whole =
        |disk: &SimulatedDisk, name: &str| disk.read_small(&path(name), 1 << 16).expect("reads").expect("is there");
    let damages: [Damage<'_>; 5] = [
        &|disk, name| disk.remove(&path(name)).expect("removes"),
        &|disk, name| write(disk, name, &[0xAB; 77]),
        &|disk, name| write(disk, name, &[0; 960]),
        &|disk, name| write(disk, name, &[whole(disk, name), vec![0xFF; 48]].concat()),
        &|disk, name| write(disk, name, &whole(disk, name)[..13]),
    ];
    for (number, damage) in damages.iter().enumerate() {
        for damaged in [&[index][..], &[times], &[index, times]] {
            let disk = ten_batches();
            damaged.iter().for_each(|name| damage(&disk, name));
            let mut log = open(&disk, OPENING);
            assert_eq!(bases(&log, log.end()), (0..10).collect::<Vec<_>>(), "damage {number} of {damaged:?}");
            for offset in 0..10 {
                let found = first_at_or_after(&log, offset * 10 - 5).map(|found| found.offset);
                assert_eq!(found, Some(offset), "damage {number} of {damaged:?}");
            }
            assert_eq!(plain(&mut log, 100), 10);
            log.close().expect("closes");
            let log = open(&disk, Opening { clean: true, recovery_point: 11, ..OPENING });
            assert_eq!(bases(&log, log.end()).len(), 11);
        }
    }
}

#[test]
fn what_interrupted_changes_left_is_cleared() {
    let disk = ten_batches();
    let before = names(&disk);
    for left in
        ["00000000000000000000.log.cleaned", "00000000000000000003.log.deleted", "00000000000000000003.index.swap"]
    {
        write(&disk, left, b"half");
    }
    let file = disk.open(&path("leader-epoch-checkpoint.tmp")).expect("opens");
    file.write_at(0, &mut [IoSlice::new(b"half")]).expect("writes");
    let log = open(&disk, Opening { recovery_point: 10, ..OPENING });
    assert_eq!(bases(&log, log.end()).len(), 10);
    assert_eq!(names(&disk), before);
}

#[test]
fn old_bytes_behind_the_last_batch_are_cut_and_zeroes_are_what_the_next_batch_goes_to() {
    let name = "00000000000000000000.log";
    let disk = ten_batches();
    let content = disk.read_small(&path(name), 1 << 16).expect("reads").expect("is there");
    let batch_bytes = content.len() / 10;
    let ahead = config().grow_ahead_bytes as usize;
    // A batch from before: whole, with an offset that does not follow.
    let old = &content[batch_bytes..2 * batch_bytes];
    let zeroes = vec![0; ahead + 1];
    let tails =
        [(&zeroes[1..], ahead), (&zeroes, 0), (old, 0), (&content[..30], 0), (&[&zeroes[..50], old].concat(), 0)];
    for (tail, kept) in tails {
        write(&disk, name, &[&content, tail].concat());
        let mut log = open(&disk, OPENING);
        assert_eq!(log.next_offset(), 10);
        assert_eq!(disk.length_of(&path(name)).expect("is there"), Some((content.len() + kept) as u64));
        assert_eq!(plain(&mut log, 0), 10);
        drop(log);
        assert_eq!(open(&disk, OPENING).next_offset(), 11, "{} bytes behind", tail.len());
    }
}

#[test]
fn a_directory_that_is_gone_is_told_of_where_a_recovery_point_is_known() {
    let disk = SimulatedDisk::new();
    let opened = try_open(&disk, config(), Opening { recovery_point: 7, ..OPENING });
    assert!(matches!(opened, Err(LogError::Shortened { found: 0, expected: 7, .. })));
}

#[test]
fn damage_below_the_recovery_point_is_told_of_and_nothing_is_cut() {
    // The last batch's magic, and a byte of its record, which a clean start does not look at.
    for (clean, byte) in [(true, 16), (false, 16), (false, 80)] {
        let (disk, file) = (ten_batches(), path("00000000000000000000.log"));
        let length = disk.length_of(&file).expect("looks").expect("is there");
        disk.flip_bit(&file, length / 10 * 9 + byte, 3).expect("flips");
        let before = disk.read_small(&file, 1 << 16).expect("reads");
        let opened = try_open(&disk, config(), Opening { clean, recovery_point: 10, ..OPENING });
        let error = opened.err().expect("is damaged");
        assert!(std::error::Error::source(&error).expect("says where").to_string().contains("damaged"), "{error:?}");
        assert_eq!(disk.read_small(&file, 1 << 16).expect("reads"), before, "clean {clean}, byte {byte}");
    }
}

/// Thirty batches in segments of three, stopped cleanly.
fn ten_segments(config: &LogConfig) -> SimulatedDisk {
    let disk = SimulatedDisk::new();
    let mut log = try_open(&disk, *config, OPENING).expect("opens");
    for number in 0..30 {
        append(&mut log, &[(number, "k")], None);
        if number % 3 == 2 {
            log.roll(0).expect("rolls");
        }
    }
    log.close().expect("closes");
    disk
}

#[test]
fn a_segment_that_is_missing_between_others_is_told_of_unless_compaction_may_have_taken_it() {
    let opening = Opening { recovery_point: 30, ..OPENING };
    for clean in [true, false] {
        let disk = ten_segments(&config());
        assert_eq!(bases(&open(&disk, Opening { clean, ..opening }), open(&disk, opening).end()).len(), 30);
        for kind in ["log", "index", "timeindex"] {
            disk.remove(&path(&format!("00000000000000000012.{kind}"))).expect("removes");
        }
        let before = names(&disk);
        let error = try_open(&disk, config(), Opening { clean, ..opening }).err().expect("is damaged");
        let source = std::error::Error::source(&error).expect("says where").to_string();
        assert!(source.contains("offsets 12 to 14 are missing between segment 9 and segment 15"), "{source}");
        assert_eq!(names(&disk), before);
        // The way out that it names.
        for base in ["00", "03", "06", "09"] {
            disk.remove(&path(&format!("000000000000000000{base}.log"))).expect("removes");
        }
        let log = open(&disk, Opening { clean, ..opening });
        assert_eq!((log.log_start_offset(), bases(&log, log.end()).len()), (15, 15));
    }
    let compact = LogConfig { compact: true, ..config() };
    let disk = ten_segments(&compact);
    disk.remove(&path("00000000000000000012.log")).expect("removes");
    assert_eq!(try_open(&disk, compact, Opening { clean: true, ..opening }).expect("opens").next_offset(), 30);
    let cleaned = Opening { clean: true, cleaned_to: Some(15), ..opening };
    assert_eq!(open(&disk, cleaned).next_offset(), 30, "it was compacted once");
}

#[test]
fn of_segments_that_earlier_starts_put_aside_only_the_last_few_are_kept() {
    let disk = ten_batches();
    for base in 11..31 {
        write(&disk, &format!("{base:020}.log"), b"behind the log's end");
        assert_eq!(open(&disk, OPENING).next_offset(), 10);
    }
    // Eight from before, and what the last start put aside.
    assert_eq!(quarantined(&disk), (22..31).collect::<Vec<_>>());
}

#[test]
fn a_start_keeps_all_that_it_puts_aside() {
    let disk = SimulatedDisk::new();
    let mut log = open(&disk, OPENING);
    for number in 0..30 {
        plain(&mut log, number);
        log.roll(0).expect("rolls");
    }
    log.close().expect("closes");
    disk.flip_bit(path("00000000000000000003.log"), 80, 3).expect("flips");
    assert_eq!(open(&disk, OPENING).next_offset(), 3);
    assert_eq!(quarantined(&disk), (4..31).collect::<Vec<_>>());
    write(&disk, "00000000000000000040.log", b"behind the log's end");
    assert_eq!(open(&disk, OPENING).next_offset(), 3);
    assert_eq!(quarantined(&disk), (23..31).chain([40]).collect::<Vec<_>>(), "the next one makes room");
}

#[test]
fn whole_batches_behind_a_damaged_one_are_put_aside_before_they_are_cut_off() {
    let (name, aside) = ("00000000000000000000.log", "00000000000000000006.log.quarantined");
    let content = |disk: &SimulatedDisk, name: &str| disk.read_small(&path(name), 1 << 16).expect("reads");
    let whole = content(&ten_batches(), name).expect("is there");
    let batch_bytes = whole.len() / 10;
    // A byte of the sixth batch's offset, length, magic, checksum and record.
    for (byte, bit) in [(7, 2), (11, 5), (16, 5), (19, 5), (80, 5)] {
        let disk = ten_batches();
        let grown = [&whole[..], &[0; 3000]].concat();
        write(&disk, name, &grown);
        disk.flip_bit(path(name), (5 * batch_bytes + byte) as u64, bit).expect("flips");
        let mut log = open(&disk, OPENING);
        assert_eq!(log.next_offset(), 5, "byte {byte}");
        assert_eq!(content(&disk, aside).as_deref(), Some(&grown[6 * batch_bytes..]), "byte {byte}");
        assert_eq!(plain(&mut log, 0), 5);
        drop(log);
        assert_eq!(open(&disk, OPENING).next_offset(), 6);
        assert_eq!(quarantined(&disk), [6]);
    }
}

#[test]
fn nothing_is_put_aside_of_what_a_failed_sync_left() {
    let disk = ten_batches();
    write(&disk, SYNC_FAILED, b"5");
    assert_eq!(open(&disk, OPENING).next_offset(), 5);
    assert_eq!(quarantined(&disk), Vec::<i64>::new());
}

#[test]
fn nothing_is_cut_off_that_cannot_be_put_aside() {
    let name = path("00000000000000000000.log");
    let disk = ten_batches();
    let length = disk.length_of(&name).expect("looks").expect("is there");
    disk.flip_bit(&name, length / 2 + 80, 5).expect("flips");
    disk.fail_writes_of(path("00000000000000000006.log.quarantined"), true);
    assert!(try_open(&disk, config(), OPENING).is_err());
    assert_eq!(disk.length_of(&name).expect("looks"), Some(length));
}

#[test]
fn time_indexes_only_grow_when_the_clock_goes_back() {
    let disk = SimulatedDisk::new();
    let mut log = open(&disk, OPENING);
    for timestamp in [50, 40, 60, 10, 60, 70, 5] {
        plain(&mut log, timestamp);
    }
    log.close().expect("closes");
    let times = disk.read_small(&path("00000000000000000000.timeindex"), 1 << 16).expect("reads").expect("is there");
    let timestamps: Vec<_> = times.chunks(12).map(|entry| entry[7]).collect();
    assert_eq!(timestamps, [50, 60, 70]);
    let found = [45, 55, 61, 71].map(|timestamp| first_at_or_after(&log, timestamp).map(|found| found.offset));
    assert_eq!(found, [Some(0), Some(2), Some(5), None]);
}

#[test]
fn a_reader_finishes_with_a_segment_that_retention_deleted() {
    let disk = SimulatedDisk::new();
    let mut log = open(&disk, OPENING);
    plain(&mut log, 0);
    log.roll(0).expect("rolls");
    plain(&mut log, 0);
    log.sync().expect("syncs");
    let slice = log.segments().read(0, log.end(), 1, ReadFrom::Disk).expect("reads").expect("has bytes");
    log.advance_log_start(1);
    assert_eq!(log.remove_segments_below_start(0).expect("removes"), 1);
    assert!(!names(&disk).contains(&"00000000000000000000.log".to_owned()));
    let mut bytes = vec![0; slice.length];
    assert_eq!(slice.file.read_at(slice.position, &mut bytes).expect("reads"), slice.length);
    assert_eq!(BatchHeader::verify(&bytes).expect("whole").base_offset, 0);
}

fn commit(log: &mut Log, producer_id: i64) {
    let marker = EndTransactionMarker { commit: true, coordinator_epoch: 0 };
    let batch = control_batch(producer_id, 0, 0, marker);
    log.append_marker(&batch, BatchHeader::verify(&batch).expect("is whole"), &marker, 0, 0).expect("appends");
}

#[test]
fn markers_and_aborted_records_at_the_end_are_not_records_before_or_after_a_restart() {
    // Letters append for that producer, capitals commit, `!` and `?` abort `a` and `b`, `.` is a plain record, `|` rolls.
    let many_aborted = format!("aA{}!", "a".repeat(1000));
    for (steps, end) in [
        ("", 0),
        ("..", 2),
        ("aaA", 2),
        ("aA|", 1),
        ("a!", 0),
        ("aAa!B", 1),
        ("a.a|!|", 2),
        ("abA?", 1),
        ("abB!", 2),
        ("aAb", 3),
        (&many_aborted, 1),
    ] {
        let disk = SimulatedDisk::new();
        let mut log = open(&disk, OPENING);
        for step in steps.chars() {
            let producer = if "aA!".contains(step) { 1 } else { 2 };
            match step {
                'a' | 'b' => _ = transactional(&mut log, producer, "k"),
                'A' | 'B' => commit(&mut log, producer),
                '!' | '?' => _ = abort(&mut log, producer),
                '.' => _ = plain(&mut log, 0),
                _ => log.roll(0).expect("rolls"),
            }
        }
        let found = |log: &Log| (0..).find(|offset| !log.has_records_from(*offset));
        assert_eq!(found(&log), Some(end), "{steps}");
        assert_eq!(found(&open(&disk, OPENING)), Some(end), "{steps}, after a crash");
        log.close().expect("closes");
        let stopped = Opening { clean: true, recovery_point: log.recovery_point(), ..OPENING };
        assert_eq!(found(&open(&disk, stopped)), Some(end), "{steps}, after a clean stop");
    }
}
