//! Files that are not as they were written, below what a start looks at.

use super::*;

fn three_segments(disk: &SimulatedDisk) -> Log {
    let small = LogConfig { index_interval_bytes: 0, ..config() };
    let mut log = open_with(disk, false, 0, small);
    while append(&mut log, 0, 3).next_offset < 36 {}
    assert!(log.segments.len() > 2);
    log.close().expect("closes");
    log
}

#[test]
fn a_wrong_index_entry_hides_no_batch() {
    let disk = SimulatedDisk::new();
    let log = three_segments(&disk);
    let index = log.files.path(0, FileKind::OffsetIndex);
    let before: Vec<_> = (0..36).map(|offset| read(&log, offset, 1)).collect();
    for byte in 0..disk.length_of(&index).expect("looks").expect("is there") {
        for bit in 0..8 {
            disk.flip_bit(&index, byte, bit).expect("flips");
            for offset in 0..36 {
                assert_eq!(read(&log, offset, 1), before[offset as usize], "bit {bit} of byte {byte}, offset {offset}");
            }
            disk.flip_bit(&index, byte, bit).expect("flips back");
        }
    }
}

#[test]
fn a_batch_whose_header_denies_its_last_records_is_told_of_by_whoever_asks_for_them() {
    let disk = SimulatedDisk::new();
    let log = three_segments(&disk);
    let (file, second) = (log.files.path(0, FileKind::Log), read(&log, 0, 1).len() as u64);
    // Its last offset delta is 2, and then 0.
    disk.flip_bit(&file, second + 26, 1).expect("flips");
    for offset in [4, 5] {
        let found = log.segments().read(offset, log.end(), 1, ReadFrom::Disk);
        assert!(matches!(found, Err(LogError::Damaged { position, .. }) if position == second), "offset {offset}");
        assert!(matches!(log.segments().read(offset, log.end(), 1, ReadFrom::Memory), Err(LogError::NotCached)));
    }
    assert_eq!(BatchHeader::verify(&read(&log, 6, 1)).expect("whole").base_offset, 6);
}

#[test]
fn a_log_that_ends_behind_where_it_was_stopped_cleanly_is_damaged() {
    let disk = SimulatedDisk::new();
    let mut log = three_segments(&disk);
    let last = log.end();
    append(&mut log, 0, 3);
    log.close().expect("closes");
    // The last batch's last offset delta: a clean start reads headers only.
    let file = log.files.path(last.segment, FileKind::Log);
    let at = if log.end().segment == last.segment { last.position } else { 0 };
    let file = if at == 0 { log.files.path(log.end().segment, FileKind::Log) } else { file };
    disk.flip_bit(&file, at + 24, 0).expect("flips");
    let files = Arc::new(OpenFiles::new(Arc::new(disk.clone()), 8));
    let opening =
        Opening { clean: true, recovery_point: 39, is_known: true, log_start_offset: 0, cleaned_to: None, now_ms: 0 };
    let opened = Log::open(files, Path::new(DIRECTORY), Uuid::from_u128(7), Arc::new(config()), opening);
    assert!(matches!(opened, Err(LogError::Shortened { expected: 39, .. })));
}

#[test]
fn a_closed_time_index_that_lost_its_end_is_made_again() {
    let (disk, small) = (SimulatedDisk::new(), || LogConfig { index_interval_bytes: 0, ..config() });
    let mut log = open_with(&disk, false, 0, small());
    for timestamp in 1..=12 {
        append(&mut log, timestamp * 1_000, 3);
    }
    log.close().expect("closes");
    let index = log.files.path(0, FileKind::TimeIndex);
    let whole = disk.read_small(&index, 1 << 20).expect("reads").expect("is there");
    for is_clean in [true, false] {
        disk.replace_small(&index, &whole[..12]).expect("cuts");
        let log = open_with(&disk, is_clean, 36, small());
        assert_eq!(first_at_or_after(&log, 4_000, 36).map(|found| found.offset), Some(9));
    }
}

/// The base offsets that a consumer gets from `offset` on, until the end or an error.
fn consume(log: &Log, mut offset: i64, bytes_max: usize) -> (Vec<i64>, Option<LogError>) {
    let mut bases = Vec::new();
    loop {
        let slice = match log.segments().read(offset, log.end(), bytes_max, ReadFrom::Disk) {
            Ok(Some(slice)) => slice,
            other => return (bases, other.err()),
        };
        let mut bytes = vec![0; slice.length];
        slice.file.read_at(slice.position, &mut bytes).expect("reads");
        let mut rest = &bytes[..];
        if BatchHeader::verify(rest).is_err() {
            // A consumer's own checksum test.
            return (bases, Some(LogError::Damaged { path: DIRECTORY.into(), position: slice.position }));
        }
        while let Ok(header) = BatchHeader::verify(rest) {
            bases.push(header.base_offset);
            (offset, rest) = (header.next_offset(), &rest[header.size()..]);
        }
    }
}

#[test]
fn damage_outside_the_checksum_ends_a_read_with_an_error_at_the_damaged_batch() {
    let disk = SimulatedDisk::new();
    let mut log = three_segments(&disk);
    log.age_appends();
    let size = read(&log, 0, 1).len() as u64;
    for segment in log.segments.iter() {
        let file = log.files.path(segment.base_offset, FileKind::Log);
        // The base offset, the length and the magic byte of every batch.
        for byte in (0..segment.size).filter(|byte| matches!(byte % size, 0..12 | 16)) {
            let damaged = segment.base_offset + (byte / size) as i64 * 3;
            for bit in 0..8 {
                disk.flip_bit(&file, byte, bit).expect("flips");
                let (bases, error) = consume(&log, 0, 1 << 20);
                let place = format!("bit {bit} of byte {byte} in segment {}", segment.base_offset);
                assert!(matches!(error, Some(LogError::Damaged { .. })), "{place}: {error:?}");
                assert_eq!(bases, Vec::from_iter((0..damaged).step_by(3)), "{place}");
                disk.flip_bit(&file, byte, bit).expect("flips back");
            }
        }
    }
}

#[test]
fn a_damaged_time_index_hides_no_record_and_changes_no_age() {
    let (disk, small) = (SimulatedDisk::new(), || LogConfig { index_interval_bytes: 0, ..config() });
    let mut log = open_with(&disk, false, 0, small());
    for timestamp in 1..=12 {
        append(&mut log, timestamp * 1_000, 3);
    }
    log.close().expect("closes");
    let ages = |log: &Log| Vec::from_iter(log.segments.iter().map(|segment| segment.max_timestamp));
    for segment in log.segments.iter() {
        let index = log.files.path(segment.base_offset, FileKind::TimeIndex);
        let whole = disk.read_small(&index, 1 << 20).expect("reads").expect("is there");
        for (byte, bit) in (0..whole.len() as u64).flat_map(|byte| [(byte, 1), (byte, 3)]) {
            disk.flip_bit(&index, byte, bit).expect("flips");
            let opened = open_with(&disk, true, 36, small());
            assert_eq!(ages(&opened), ages(&log), "bit {bit} of byte {byte}");
            for batch in 0..12 {
                let found = first_at_or_after(&opened, (batch + 1) * 1_000, 36).map(|found| found.offset);
                assert_eq!(found, Some(batch * 3), "bit {bit} of byte {byte}");
            }
            disk.replace_small(&index, &whole).expect("restores");
        }
    }
}
