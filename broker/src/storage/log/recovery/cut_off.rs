//! What is cut off behind a log's end, and whole batches in it, which are kept for a person to look at.
//!
//! A power cut may leave whole batches behind one that is torn: blocks reach the disk in any order, and none of these was
//! acknowledged. A disk that loses bytes leaves the same, and then they were. Nothing here can tell which it was.

use std::io::{self, IoSlice};
use std::sync::Arc;

use super::super::files::LogFiles;
use super::super::scan::BatchScanner;
use super::damage::remove_old_quarantined;
use crate::storage::disk::{DiskFile, FileKind};

/// Bytes looked at, or copied, at once.
const CHUNK_BYTES: usize = 256 * 1024;
/// The format that batches have had since Kafka 0.11, and where it stands in one.
const MAGIC: (usize, u8) = (16, 2);
/// Bytes of a batch before and in its length: its base offset, the length itself.
const LENGTH_ENDS: usize = 12;
/// Bytes whose checksum is computed, as a multiple of the bytes that are searched: records may hold what looks like the
/// beginning of batch after batch.
const CHECKSUMMED_MAX: u64 = 4;

/// Copies the bytes of a segment from its first whole batch behind `from` on, of the offset `least` or a later one, to
/// `….log.quarantined`, durably; where there is no such batch nothing is done.
///
/// # Errors
/// What the disk says: nothing may be cut off then.
pub(super) fn keep_cut_off(
    files: &LogFiles,
    file: &Arc<dyn DiskFile>,
    from: u64,
    length: u64,
    least: i64,
    quarantined: &[i64],
) -> io::Result<()> {
    let Some((position, base)) = first_whole_batch(file, from, length, least)? else { return Ok(()) };
    let path = files.path(base, FileKind::Log).with_extension("log.quarantined");
    tracing::warn!(
        path = %path.display(), log_end_offset = least, first_offset = base,
        "complete batches were found after a torn or damaged part of the log and are moved to a quarantine file. After a power failure, these are records that were never acknowledged. Otherwise the disk lost data: check the disk, inspect the records with `pillion log dump`, then remove the file"
    );
    remove_old_quarantined(files, quarantined)?;
    let disk = files.disk();
    let copy = disk.open(&path)?;
    copy.truncate(0)?;
    copy_to(&*copy, &**file, position, length)?;
    copy.sync()?;
    disk.sync_directory(files.directory())
}

/// Copies `file` from `from` to `length`.
fn copy_to(copy: &dyn DiskFile, file: &dyn DiskFile, from: u64, length: u64) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    for position in (from..length).step_by(CHUNK_BYTES) {
        let wanted = (length - position).min(CHUNK_BYTES as u64) as usize;
        let read = file.read_at(position, &mut buffer[..wanted])?;
        copy.write_at(position - from, &mut [IoSlice::new(&buffer[..read])])?;
    }
    Ok(())
}

/// Position and base offset of the first whole batch from `from` on whose offset is `least` or a later one that so many
/// bytes can hold.
pub(super) fn first_whole_batch(
    file: &Arc<dyn DiskFile>,
    from: u64,
    end: u64,
    least: i64,
) -> io::Result<Option<(u64, i64)>> {
    let most = least.saturating_add_unsigned(end - from);
    let mut checksummed = 0;
    let mut buffer = vec![0; CHUNK_BYTES + MAGIC.0];
    for chunk in (from..end).step_by(CHUNK_BYTES) {
        let wanted = (end - chunk).min(buffer.len() as u64) as usize;
        let read = file.read_at(chunk, &mut buffer[..wanted])?;
        let candidates = buffer[..read].windows(MAGIC.0 + 1).enumerate();
        for (place, bytes) in candidates.filter(|(_, bytes)| bytes[MAGIC.0] == MAGIC.1) {
            let base = i64::from_be_bytes(bytes[..8].try_into().expect("8 bytes"));
            let size = u64::from(u32::from_be_bytes(bytes[8..LENGTH_ENDS].try_into().expect("4 bytes")));
            let position = chunk + place as u64;
            if !(least..=most).contains(&base) || position + LENGTH_ENDS as u64 + size > end {
                continue;
            }
            checksummed += size;
            if checksummed > (end - from).saturating_mul(CHECKSUMMED_MAX) {
                // Better kept for nothing than lost.
                return Ok(Some((position, base)));
            }
            if BatchScanner::new(Arc::clone(file), position, end).next_verified()?.is_some() {
                return Ok(Some((position, base)));
            }
        }
    }
    Ok(None)
}
