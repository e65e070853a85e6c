//! What is not as it was written: damage in what was durable is told of and left as it is, and segments that do not
//! continue the log are put aside.

use std::io;
use std::sync::Arc;

use super::super::files::LogFiles;
use super::super::format::names::{Kind, SegmentFile, Suffix};
use super::super::scan::BatchScanner;
use crate::storage::disk::{DiskFile, FileKind};

/// Files of earlier starts that are kept beside what this one puts aside: each power cut may leave one.
const EARLIER_MAX: usize = 8;

/// Puts segments aside that do not continue the log. Nothing in them was ever acknowledged, for the high
/// watermark passes a roll only once what precedes it is synced; unless the disk itself lost bytes, so they are kept
/// under another name, all of them; of those in `earlier`, which other starts put aside, the last few.
pub(super) fn quarantine(files: &LogFiles, bases: &[i64], earlier: &[i64]) -> io::Result<()> {
    if bases.is_empty() {
        return Ok(());
    }
    remove_old_quarantined(files, earlier)?;
    for base in bases {
        let path = files.path(*base, FileKind::Log);
        tracing::error!(
            path = %path.display(),
            "a segment after the end of the log was renamed to .quarantined. Check the disk, then remove the file"
        );
        files.disk().rename(&path, &path.with_extension("log.quarantined"))?;
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex] {
            files.disk().remove(&files.path(*base, kind))?;
        }
        files.forget(*base);
    }
    // They must not be taken for the log's when what precedes them is gone.
    files.disk().sync_directory(files.directory())
}

/// Removes what earlier starts put aside, but for the last few.
pub(super) fn remove_old_quarantined(files: &LogFiles, earlier: &[i64]) -> io::Result<()> {
    let old = &earlier[..earlier.len().saturating_sub(EARLIER_MAX)];
    old.iter().try_for_each(|base| {
        let file = SegmentFile { base_offset: *base, kind: Kind::Log, suffix: Suffix::Quarantined };
        files.disk().remove(&files.path_of(&file.name()))
    })
}

/// What the last batches of a segment say.
pub(super) struct Tail {
    /// Where they end in the file.
    pub(super) position: u64,
    /// The offset behind them.
    pub(super) end: i64,
    pub(super) max_timestamp: i64,
}

/// Walks the headers of a segment's batches from `from` on; an error where anything but zeroes follows them.
pub(super) fn end_of_batches(file: &Arc<dyn DiskFile>, base: i64, from: u64, length: u64) -> io::Result<Tail> {
    let (mut scanner, mut least) = (BatchScanner::new(Arc::clone(file), from, length), base);
    let (mut at, mut max_timestamp) = (from, -1);
    while let Some((_, header)) = scanner.next_header()?
        && header.base_offset >= least
    {
        (least, at) = (header.next_offset(), scanner.position());
        max_timestamp = max_timestamp.max(header.max_timestamp);
    }
    if is_zero(file, at, length)? {
        Ok(Tail { position: at, end: least, max_timestamp })
    } else {
        Err(damaged(base, at))
    }
}

/// The error of a segment that does not reach to the next one.
pub(super) fn missing(base: i64, end: i64, next: i64) -> io::Error {
    let damage = format!(
        "offsets {end} to {} are missing between segment {base} and segment {next}. Restore the missing segments, or move segment {base} and all earlier segments away to continue without them. If the topic was compacted and cleaner-offset-checkpoint was lost, nothing is missing: add the partition to that file with offset 0",
        next - 1
    );
    io::Error::new(io::ErrorKind::InvalidData, damage)
}

/// Whether there are only zeroes from `from` to `to`.
pub(super) fn is_zero(file: &Arc<dyn DiskFile>, from: u64, to: u64) -> io::Result<bool> {
    const ZEROES: [u8; 16 * 1024] = [0; _];
    let mut bytes = ZEROES;
    for position in (from..to).step_by(bytes.len()) {
        let read = file.read_at(position, &mut bytes)?;
        if bytes[..read] != ZEROES[..read] {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The error of a segment whose durable part is not readable from byte `at` on.
pub(super) fn damaged(base: i64, at: u64) -> io::Error {
    let damage = format!("segment {base} is damaged at byte {at}, in data that was already synced to disk");
    io::Error::new(io::ErrorKind::InvalidData, damage)
}
