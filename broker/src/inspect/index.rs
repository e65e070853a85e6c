//! Offset, time and transaction indexes: their entries with absolute offsets, and what is wrong with them by themselves.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use super::InspectError;
use super::finding::{Findings, REBUILT, RECOVERED};
use crate::storage::log::format::offset_index::OffsetIndexEntry;
use crate::storage::log::format::time_index::TimeIndexEntry;
use crate::storage::log::format::transaction_index::AbortedTransaction;
use crate::storage::log::format::{offset_index, time_index, transaction_index};

/// An entry of an offset index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OffsetEntry {
    /// Where the entry stands in its file.
    pub(super) at: u64,
    /// Of the last record of a batch.
    pub(super) offset: i64,
    /// Where that batch begins in the segment.
    pub(super) position: u64,
}

/// An entry of a time index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeEntry {
    /// Where the entry stands in its file.
    pub(super) at: u64,
    /// Milliseconds since 1970.
    pub(super) timestamp: i64,
    /// Of the record that has it.
    pub(super) offset: i64,
}

/// An index's entries, read from its file as they are needed.
pub(super) type Entries<T> = Box<dyn Iterator<Item = T>>;

/// The entries of an offset index that are in order; what is wrong goes to `findings`.
pub(super) fn offset_entries(
    path: &Path,
    base_offset: i64,
    findings: &mut Findings,
) -> Result<Entries<OffsetEntry>, InspectError> {
    let decode = move |at, bytes: [u8; offset_index::ENTRY_BYTES], last: Option<OffsetEntry>| {
        let OffsetIndexEntry { relative_offset, position } = OffsetIndexEntry::decode(bytes);
        let (offset, position) = (base_offset.saturating_add(relative_offset.into()), u64::from(position));
        match last {
            Some(last) if last.offset >= offset || last.position >= position => Err(format!(
                "offset {offset} at byte {position} is out of order: it follows offset {} at byte {}",
                last.offset, last.position
            )),
            _ => Ok(OffsetEntry { at, offset, position }),
        }
    };
    entries(path, findings, REBUILT, decode).map_err(|source| InspectError::io(path, source))
}

/// The entries of a time index that are in order; what is wrong goes to `findings`.
pub(super) fn time_entries(
    path: &Path,
    base_offset: i64,
    findings: &mut Findings,
) -> Result<Entries<TimeEntry>, InspectError> {
    let decode = move |at, bytes: [u8; time_index::ENTRY_BYTES], last: Option<TimeEntry>| {
        let TimeIndexEntry { timestamp, relative_offset } = TimeIndexEntry::decode(bytes);
        let offset = base_offset.saturating_add(relative_offset.into());
        match last {
            Some(last) if last.timestamp >= timestamp || last.offset > offset => Err(format!(
                "timestamp {timestamp} of offset {offset} is out of order: it follows timestamp {} of offset {}",
                last.timestamp, last.offset
            )),
            _ => Ok(TimeEntry { at, timestamp, offset }),
        }
    };
    entries(path, findings, REBUILT, decode).map_err(|source| InspectError::io(path, source))
}

/// The entries of a transaction index that are in order, each with its place; what is wrong goes to `findings`.
pub(super) fn aborted_transactions(
    path: &Path,
    findings: &mut Findings,
) -> Result<Entries<(u64, AbortedTransaction)>, InspectError> {
    let decode = |at, bytes: [u8; transaction_index::ENTRY_BYTES], last: Option<(u64, AbortedTransaction)>| {
        let entry = AbortedTransaction::decode(bytes).map_err(|error| error.to_string())?;
        let AbortedTransaction { first_offset, last_offset, .. } = entry;
        let behind = last.map_or(-1, |(_, last)| last.last_offset);
        if !(0..last_offset).contains(&first_offset) || last_offset <= behind {
            return Err(format!(
                "the transaction from offset {first_offset} to {last_offset} is invalid or out of order: the previous one ends at {behind}"
            ));
        }
        Ok((at, entry))
    };
    entries(path, findings, RECOVERED, decode).map_err(|source| InspectError::io(path, source))
}

/// Reads a file of `N`-byte entries once for the findings, and returns a second pass over its valid entries. `decode` gets
/// an entry's position, its bytes and the valid entry before it. Zeroes at the end are room for more entries.
fn entries<const N: usize, T: Copy + 'static>(
    path: &Path,
    findings: &mut Findings,
    advice: &'static str,
    decode: impl Fn(u64, [u8; N], Option<T>) -> Result<T, String> + 'static,
) -> io::Result<Entries<T>> {
    let mut file = BufReader::new(File::open(path)?);
    let length = file.get_ref().metadata()?.len();
    let whole = length - length % N as u64;
    // Where the entries end, and the last valid one.
    let (mut used, mut last) = (0, None);
    for at in (0..whole).step_by(N) {
        let mut bytes = [0; N];
        match file.read_exact(&mut bytes) {
            // A running broker has trimmed the file.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            read => read?,
        }
        if bytes == [0; N] {
            continue;
        }
        let zeroes = (used..at).step_by(N).map(|at| (at, [0; N]));
        for (at, bytes) in zeroes.chain([(at, bytes)]) {
            match decode(at, bytes, last) {
                Ok(entry) => last = Some(entry),
                Err(what) => findings.repairable(at, what, advice),
            }
        }
        used = at + N as u64;
    }
    let mut rest = Vec::new();
    file.by_ref().take(length - whole).read_to_end(&mut rest)?;
    if rest.iter().any(|byte| *byte != 0) {
        findings.repairable(whole, format!("the file ends with a partial entry: {} of {N} bytes", rest.len()), advice);
    }
    if used < whole {
        findings.note(
            used,
            format!("preallocated space for {} more entries", (whole - used) / N as u64),
            "no action needed: this is normal for an index that is or was active",
        );
    }
    file.rewind()?;
    let mut last = None;
    let read = (0..used).step_by(N).map_while(move |at| {
        let mut bytes = [0; N];
        file.read_exact(&mut bytes).ok().map(|()| (at, bytes))
    });
    Ok(Box::new(read.filter_map(move |(at, bytes)| decode(at, bytes, last).ok().inspect(|entry| last = Some(*entry)))))
}
