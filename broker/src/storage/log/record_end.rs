//! Where a log's last record is, not counting transaction markers and aborted records.
//!
//! A consumer that has committed this offset has nothing left to read, so its lag is 0.
//!
//! The position is tracked in memory, so that computing a consumer's lag needs no read.

use std::collections::BTreeMap;
use std::io;

use pillion_wire::records::{BatchHeader, read_marker};

use super::Segments;
use super::files::LogFiles;
use super::scan::BatchScanner;

/// The sizes of the tails that a start searches for the last record, one after the other. The first is the last batch.
const TAIL_BYTES: [u64; 5] = [1, 1 << 10, 32 << 10, 1 << 20, 16 << 20];
/// Control batches have about 80 bytes; a larger one is no marker.
const MARKER_BYTES_MAX: usize = 1 << 10;

/// The end of the records that a `read_committed` consumer gets, or will get if the open transactions commit.
#[derive(Debug, Default)]
pub(super) struct RecordEnd {
    /// The offset after the last committed or non-transactional record; 0 if there is none.
    committed: i64,
    /// Up to this offset, `committed` is only an upper bound, because the batches were not read or are compacted.
    uncertain_end: i64,
    /// The offset after each open transaction's last record, by producer id.
    open: BTreeMap<i64, i64>,
}

impl RecordEnd {
    /// Finds it in the tail of a log that was just opened. If the tail has no such record, its first offset is used.
    pub(super) fn find(files: &LogFiles, segments: &Segments) -> Self {
        let mut found = Self::default();
        for bytes in TAIL_BYTES {
            found = Self::default();
            // Damage counts as records, so a consumer that is stuck on it has lag. Its fetches report the error.
            let unread_end = found.scan_tail(files, segments, bytes).unwrap_or(segments.next_offset());
            let is_exact = found.committed > 0 || unread_end == 0;
            found.committed = found.committed.max(unread_end);
            found.uncertain_end = found.uncertain_end.max(unread_end);
            if is_exact {
                break;
            }
        }
        found
    }

    pub(super) fn offset(&self) -> i64 {
        self.open.values().fold(self.committed, |end, open| end.max(*open))
    }

    /// The end without the open transactions, if it is exact.
    pub(super) fn committed(&self) -> Option<i64> {
        (self.committed == 0 || self.committed > self.uncertain_end).then_some(self.committed)
    }

    /// Takes a batch of records into account.
    pub(super) fn note(&mut self, header: &BatchHeader) {
        if header.record_count <= header.last_offset_delta {
            self.uncertain_end = header.next_offset();
        }
        if header.is_transactional() {
            self.open.insert(header.producer_id, header.next_offset());
        } else {
            self.committed = header.next_offset();
        }
    }

    /// Takes a marker into account.
    pub(super) fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        if let Some(end) = self.open.remove(&producer_id).filter(|_| commit) {
            self.committed = self.committed.max(end);
        }
    }

    /// Scans at least the last `bytes` of the log. Returns the offset where the scan began, or 0 if it covered everything.
    fn scan_tail(&mut self, files: &LogFiles, segments: &Segments, mut bytes: u64) -> io::Result<i64> {
        let mut first = segments.len().saturating_sub(1);
        while first > 0 && segments[first].size < bytes {
            bytes -= segments[first].size;
            first -= 1;
        }
        let Some(oldest) = segments.get(first) else { return Ok(0) };
        let mut position = match oldest.last_batch {
            Some((_, position)) if oldest.size - position >= bytes => position,
            _ => oldest.position_within(files, oldest.size.saturating_sub(bytes))?,
        };
        let mut began = (first == 0 && position == 0).then_some(0);
        for segment in segments[first..].iter().filter(|segment| segment.size > 0) {
            let file = segment.file(files)?;
            let mut scanner = BatchScanner::new(file.clone(), std::mem::take(&mut position), segment.size);
            while let Some((at, header)) = scanner.next_header()? {
                began.get_or_insert(header.base_offset);
                if header.is_control() {
                    let mut batch = vec![0; header.size().min(MARKER_BYTES_MAX)];
                    file.read_at(at, &mut batch)?;
                    let is_abort = matches!(read_marker(&batch), Ok(Some(marker)) if !marker.commit);
                    self.end_transaction(header.producer_id, !is_abort);
                } else if header.record_count > 0 {
                    self.note(&header);
                }
            }
            if scanner.position() < segment.size {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
        Ok(began.unwrap_or(segments.next_offset()))
    }
}
