//! Decides whether the bytes that a recovery removes may have been acknowledged, and records them in the ledger.
//!
//! An interrupted write leaves zeroes up to the end of a sector, or a short file. A last batch with neither was written
//! in full, and damaged later. Complete batches after a hole always count, because a disk can lose a sector too.

use std::io;
use std::sync::Arc;

use super::super::files::LogFiles;
use super::super::scan::BatchScanner;
use super::cut_off::first_whole_batch;
use crate::storage::disk::{DiskFile, FileKind};
use crate::storage::losses::{self, FormerEnd};
use crate::storage::names::partition_of;

const SECTOR_BYTES: u64 = 512;
/// The zeroes at the end of a sector that count as a sign of an interrupted write.
const TORN_BYTES: u64 = 4;
const AFTER_HOLE: &str = "Batches after a gap are kept there as .log.quarantined files, which `pillion log dump` reads. \
    After a power failure, they were probably never acknowledged.";
const QUARANTINED: &str = "Later batches are kept there as .log.quarantined files, which `pillion log dump` reads.";

/// Records the bytes of a segment from position `from`, where the log ends at `offset`, unless they are a torn tail.
pub(super) fn record_cut(files: &LogFiles, file: &Arc<dyn DiskFile>, from: u64, offset: i64) -> io::Result<()> {
    let length = file.length()?;
    let Some((position, base)) = first_whole_batch(file, from, length, offset)? else {
        let header = BatchScanner::new(Arc::clone(file), from, length).header()?;
        return match header {
            Some(header) if !is_torn(file, from, from + header.size() as u64)? => {
                let end = former_end(files, offset + 1, header.leader_epoch);
                record(files, offset, Some(end), "Its last batch was damaged.")
            }
            _ => Ok(()),
        };
    };
    if is_torn(file, from, position)? {
        // These may never have been committed, so no other member needs to have them.
        return record(files, offset, None, AFTER_HOLE);
    }
    // No checksum covers a base offset, so the records are counted.
    let mut end = former_end(files, if position == from { offset } else { base }, i32::MAX);
    let mut scanner = BatchScanner::new(Arc::clone(file), position, length);
    while let Some((_, header)) = scanner.next_verified()? {
        end.offset += header.next_offset() - header.base_offset;
        end.epoch = header.leader_epoch;
    }
    record(files, offset, Some(end), QUARANTINED)
}

/// Records the segments after a log's end at `offset`, if one of them has a complete batch.
pub(super) fn record_segments(files: &LogFiles, bases: &[i64], offset: i64) -> io::Result<()> {
    for base in bases {
        let file = files.open_existing(*base, FileKind::Log)?;
        if first_whole_batch(&file, 0, file.length()?, *base)?.is_some() {
            return record(files, offset, None, AFTER_HOLE);
        }
    }
    Ok(())
}

pub(super) fn record(files: &LogFiles, offset: i64, end: Option<FormerEnd>, remark: &str) -> io::Result<()> {
    let directory = files.directory();
    let detail = format!("Recovery removed the records from offset {offset} of {}. {remark}", directory.display());
    let topic = partition(files).map(|(topic, _)| topic);
    losses::suspect(files.disk(), directory.parent().unwrap_or(directory), topic, end, &detail)
}

fn former_end(files: &LogFiles, offset: i64, epoch: i32) -> FormerEnd {
    FormerEnd { partition: partition(files).map_or(0, |(_, index)| index), offset, epoch }
}

/// Returns `None` for the catalogue.
fn partition(files: &LogFiles) -> Option<(&str, i32)> {
    partition_of(files.directory().file_name()?.to_str()?)
}

fn is_torn(file: &Arc<dyn DiskFile>, mut from: u64, to: u64) -> io::Result<bool> {
    while from < to {
        let end = (from + 1).next_multiple_of(SECTOR_BYTES).min(to);
        let mut bytes = [0; TORN_BYTES as usize];
        let count = TORN_BYTES.min(end - from);
        file.read_at(end - count, &mut bytes[..count as usize])?;
        if bytes == [0; TORN_BYTES as usize] {
            return Ok(true);
        }
        from = end;
    }
    Ok(false)
}
