//! Reads the records of a fetch in the committed view, without the hidden batches between them.
//!
//! Long runs of visible batches are sent from the file, each by its own sendfile. A quiet topic alternates records and markers,
//! where a system call for each run would cost more than a copy.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use pillion_wire::Records;

use super::cold;
use super::context::FetchState;
use crate::partition::Partition;
use crate::partition::scan::Scan;
use crate::storage::log::{LogError, LogSlice, ReadFrom};

/// Runs that are shorter than this on average are copied.
const SENT_RUN_BYTES_MIN: usize = 32 << 10;
/// The most bytes of a log that one response covers, and the most that it copies from all logs.
pub(super) const BYTES_MAX: usize = 4 << 20;

/// The room that is left in a response.
pub(super) struct Room {
    /// The bytes of records.
    pub(super) bytes: usize,
    /// The partition's share of the bytes that may be copied into memory.
    pub(super) copy_bytes: usize,
    /// Whether the response has no records yet. Only its first batch may exceed the room.
    pub(super) is_empty: bool,
}

/// The visible batches in `offsets`, as far as they fit. Those that are sent from the file are added to `slices`.
///
/// # Errors
/// [`LogError::NotCached`] if `source` is memory and the disk is needed, and the log's other errors.
pub(super) fn read(
    (state, partition): (&FetchState, &Partition),
    offsets: Range<i64>,
    bytes_max: usize,
    room: &Room,
    source: ReadFrom,
    slices: &mut Vec<LogSlice>,
) -> Result<Option<Records>, LogError> {
    if !room.is_empty && room.bytes == 0 {
        return Ok(None);
    }
    let find_runs = |limit| {
        let scan = partition.scan_visible(offsets.clone(), limit, source)?;
        Ok::<_, LogError>(scan.map(|scan| (join(scan.visible_below(offsets.end).map(|(_, bytes)| bytes), limit), scan)))
    };
    // Short runs are scanned only as far as they can be copied.
    let limit = bytes_max.min(room.bytes).min(BYTES_MAX);
    let first_limit = limit.min(room.copy_bytes.max(2 * SENT_RUN_BYTES_MIN));
    let mut found = find_runs(first_limit)?;
    let may_continue =
        |(runs, scan): &(Vec<_>, Scan)| scan.next_offset() < offsets.end && (runs.len() == 1 || are_long(runs));
    if first_limit < limit && found.as_ref().is_some_and(may_continue) {
        found = find_runs(limit)?;
    }
    let Some((mut runs, scan)) = found else { return Ok(None) };
    let Some(whole) = scan.whole().filter(|_| room.is_empty || length_of(&runs) <= room.bytes) else { return Ok(None) };
    if scan.next_offset() < offsets.end {
        cold::read_ahead_behind(state, whole);
    }
    let mut copies = whole.file.descriptor().is_none();
    if !copies && !are_long(&runs) {
        // Without room for a copy, the first run is sent from the file, so every partition makes progress.
        let fitting = runs.partition_point(|run| run.end - runs[0].start <= room.copy_bytes);
        runs.truncate(fitting.max(1));
        copies = fitting > 0;
    }
    if copies {
        return Ok(Some(Records::Bytes(copy(whole, &runs, source).map_err(|error| partition.read_error(error))?)));
    }
    let id = slices.len() as u32;
    slices.extend(runs.iter().map(|run| part_of(whole, run)));
    Ok(Some(Records::External { id, length: length_of(&runs) as u32 }))
}

fn are_long(runs: &[Range<usize>]) -> bool {
    length_of(runs) >= runs.len() * SENT_RUN_BYTES_MIN
}

/// Joins adjacent batches into runs, until they have `limit` bytes. The first batch is always included.
fn join(batches: impl Iterator<Item = Range<usize>>, limit: usize) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let mut bytes = 0;
    for batch in batches {
        bytes += batch.len();
        match runs.last_mut() {
            Some(_) if bytes > limit => break,
            Some(last) if last.end == batch.start => last.end = batch.end,
            _ => runs.push(batch),
        }
    }
    runs
}

/// Reads the runs with one system call, and closes the gaps between them.
fn copy(whole: &LogSlice, runs: &[Range<usize>], source: ReadFrom) -> io::Result<Bytes> {
    let span = span_of(runs);
    let position = whole.position + span.start as u64;
    let mut bytes = vec![0; span.len()];
    let (read, if_short) = match source {
        ReadFrom::Memory => (whole.file.read_cached_at(position, &mut bytes)?, io::ErrorKind::WouldBlock),
        ReadFrom::Disk => (whole.file.read_at(position, &mut bytes)?, io::ErrorKind::UnexpectedEof),
    };
    if read < bytes.len() {
        return Err(if_short.into());
    }
    let mut length = 0;
    for run in runs {
        bytes.copy_within(run.start - span.start..run.end - span.start, length);
        length += run.len();
    }
    bytes.truncate(length);
    // An unread response is charged by its length.
    bytes.shrink_to_fit();
    Ok(bytes.into())
}

fn part_of(whole: &LogSlice, run: &Range<usize>) -> LogSlice {
    LogSlice { position: whole.position + run.start as u64, length: run.len(), ..whole.clone() }
}

fn length_of(runs: &[Range<usize>]) -> usize {
    runs.iter().map(Range::len).sum()
}

fn span_of(runs: &[Range<usize>]) -> Range<usize> {
    runs.first().zip(runs.last()).map_or(0..0, |(first, last)| first.start..last.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_have_whole_batches_and_only_the_first_may_exceed_the_limit() {
        let joined = |limit| join([10..20, 20..30, 35..45, 45..55].into_iter(), limit);
        assert_eq!(joined(40), [10..30, 35..55]);
        assert_eq!(joined(39), [10..30, 35..45]);
        assert_eq!(span_of(&joined(0)), 10..20);
    }
}
