//! The transaction indexes of segments: which data was aborted.
//!
//! A segment's `.txnindex` tells of the transactions whose abort marker is in it.

use std::io::{self, IoSlice};

use super::Segments;
use super::read::ReadFrom;
use crate::storage::disk::FileKind;
use crate::storage::log::dirty::{DirtyFiles, FileName};
use crate::storage::log::files::LogFiles;
use crate::storage::log::format::transaction_index::{self, AbortedTransaction};
use crate::storage::log::segment::Segment;
use crate::storage::log::{LogError, LogView};

impl Segments {
    /// Adds an entry to the transaction index of the segment that holds its marker.
    pub(crate) fn add_aborted(&mut self, entry: AbortedTransaction, dirty: &mut DirtyFiles) -> io::Result<()> {
        self.aborts_end = self.aborts_end.max(entry.last_offset + 1);
        let index = self.index_of(entry.last_offset);
        let Some(segment) = self.segments.get_mut(index) else { return Ok(()) };
        let (base, at) = (segment.base_offset, u64::from(segment.aborted) * transaction_index::ENTRY_BYTES as u64);
        let file = self.files.open(base, FileKind::TransactionIndex)?;
        file.write_at(at, &mut [IoSlice::new(&entry.encode())])?;
        segment.aborted += 1;
        dirty.mark(FileName::Segment(base, FileKind::TransactionIndex), file, segment.aborted == 1);
        Ok(())
    }

    /// Cuts transaction indexes to the transactions that ended below `below`; the others are found again.
    pub(crate) fn trim_aborted(&mut self, below: i64, dirty: &mut DirtyFiles) -> Result<(), LogError> {
        for place in self.index_of(below)..self.segments.len() {
            let segment = &self.segments[place];
            let base = segment.base_offset;
            // A crash may leave zeroes where entries were to be.
            let kept = read_aborted(&self.files, segment, |entry| entry.last_offset < below)? as usize;
            let length = (kept * transaction_index::ENTRY_BYTES) as u64;
            let failed = |source| LogError::Io { path: self.files.directory().to_owned(), source };
            let exists = self.files.length(base, FileKind::TransactionIndex).map_err(failed)?;
            if exists.is_some_and(|exists| exists != length) {
                let file = self.files.open(base, FileKind::TransactionIndex).map_err(failed)?;
                file.truncate(length).map_err(failed)?;
                dirty.mark(FileName::Segment(base, FileKind::TransactionIndex), file, false);
            }
            self.segments[place].aborted = kept as u32;
        }
        Ok(())
    }

    /// Whether an aborted transaction may have ended at or after `offset`.
    pub(crate) fn tells_of_aborted(&self, offset: i64) -> bool {
        offset < self.aborts_end && self.segments[self.index_of(offset)..].iter().any(|segment| segment.aborted > 0)
    }

    /// The segments that tell of aborted transactions with records from `offset` on, to look in without holding the
    /// log: the one that holds it, and later ones.
    pub(crate) fn view_aborted(&self, offset: i64) -> LogView {
        let segments = &self.segments[self.index_of(offset)..];
        let is_told = |(place, segment): &(usize, &Segment)| *place == 0 || segment.aborted > 0;
        let segments = segments.iter().enumerate().filter(is_told).map(|(_, segment)| segment.clone()).collect();
        LogView::of(self.files.clone(), segments, self.generation)
    }
}

impl LogView {
    /// Whether there is any aborted transaction in these segments.
    pub(crate) fn tells_of_aborted(&self) -> bool {
        self.segments.iter().any(|segment| segment.aborted > 0)
    }

    /// An offset behind every record in the `bytes` bytes from the batch that holds `offset` on, as near as the index
    /// knows; `end` where it does not. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn offset_behind(&self, offset: i64, bytes: usize, end: i64) -> Result<i64, LogError> {
        let Some(segment) = self.segments.first() else { return Ok(end) };
        let Some((position, _)) = segment.find(&self.files, offset, ReadFrom::Disk)? else { return Ok(end) };
        let behind = segment.offset_behind(&self.files, position + bytes as u64)?;
        Ok(behind.map_or(end, |behind| end.min(behind)))
    }

    /// The aborted transactions with records in [`from`, `end`), in the order of their markers. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`].
    pub(crate) fn aborted(&self, from: i64, end: i64) -> Result<Vec<AbortedTransaction>, LogError> {
        let mut found = Vec::new();
        for segment in &self.segments {
            let mut done = false;
            let valid = read_aborted(&self.files, segment, |entry| {
                done |= entry.last_stable_offset >= end;
                found.extend(Some(entry).filter(|entry| entry.last_offset >= from && entry.first_offset < end));
                true
            })?;
            if valid < segment.aborted {
                // Without the remaining entries, aborted records would be served as committed.
                let path = self.files.path(segment.base_offset, FileKind::TransactionIndex);
                return Err(LogError::Damaged {
                    path,
                    position: u64::from(valid) * transaction_index::ENTRY_BYTES as u64,
                });
            }
            if done {
                break;
            }
        }
        Ok(found)
    }
}

/// Passes the entries of a segment's transaction index to `take`, until one is invalid or `take` returns false. Returns
/// how many it took.
fn read_aborted(
    files: &LogFiles,
    segment: &Segment,
    mut take: impl FnMut(AbortedTransaction) -> bool,
) -> Result<u32, LogError> {
    const ENTRIES_AT_ONCE: u32 = 2048;
    let failed = |source| LogError::Io { path: files.path(segment.base_offset, FileKind::TransactionIndex), source };
    let (mut taken, mut least) = (0, segment.base_offset);
    while taken < segment.aborted {
        let mut bytes =
            vec![0; (segment.aborted - taken).min(ENTRIES_AT_ONCE) as usize * transaction_index::ENTRY_BYTES];
        let file = files.open_existing(segment.base_offset, FileKind::TransactionIndex).map_err(failed)?;
        // What a short file does not fill stays zero, which is no valid entry.
        file.read_at(u64::from(taken) * transaction_index::ENTRY_BYTES as u64, &mut bytes).map_err(failed)?;
        for entry in bytes.as_chunks::<{ transaction_index::ENTRY_BYTES }>().0 {
            let is_valid = |entry: &AbortedTransaction| {
                // An aborted transaction without records begins at its marker.
                entry.last_offset >= least.max(1) && (0..=entry.last_offset).contains(&entry.first_offset)
            };
            match AbortedTransaction::decode(*entry).ok().filter(is_valid) {
                Some(entry) if take(entry) => (taken, least) = (taken + 1, entry.last_offset),
                _ => return Ok(taken),
            }
        }
    }
    Ok(taken)
}
