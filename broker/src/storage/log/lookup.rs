//! Finding a batch in a segment: by the nearest index entry before it, then from header to header.
//!
//! An index entry is believed only where a batch stands that ends at or before the entry's offset, and an offset to be
//! left out only where the batch before it has its checksum: neither a wrong entry nor a wrong header hides a batch.

use std::io;

use pillion_wire::records::{BatchHeader, HEADER_BYTES};

use super::LogError;
use super::chain::Link;
use super::files::LogFiles;
use super::format::offset_index::OffsetIndexEntry;
use super::format::time_index::TimeIndexEntry;
use super::scan::has_valid_offsets;
use super::segment::Segment;
use super::segments::read::ReadFrom;
use crate::storage::disk::{DiskFile, FileKind};

impl Segment {
    /// Position and header of the batch that holds `offset`, or of the first one behind it.
    ///
    /// # Errors
    /// [`LogError::NotCached`], [`LogError::Io`], [`LogError::Damaged`].
    pub(super) fn find(
        &self,
        files: &LogFiles,
        offset: i64,
        from: ReadFrom,
    ) -> Result<Option<(u64, BatchHeader)>, LogError> {
        Ok(self.locate(files, offset, from)?.map(|found| (found.position, found.header)))
    }

    /// As [`Segment::find`], with what is known of the batch before.
    pub(super) fn locate(&self, files: &LogFiles, offset: i64, from: ReadFrom) -> Result<Option<Link>, LogError> {
        let start = match self.last_batch {
            Some((base, position)) if base <= offset => position,
            _ => self.position_before(files, offset, from)?,
        };
        let file = self.file(files).map_err(|source| self.failed(files, FileKind::Log, source))?;
        let (mut before, mut found) = self.walk_to(files, &*file, start, offset, from)?;
        if let (Some((base, position)), Some(found)) = (self.last_batch, found)
            && found.position == position
            && found.header.base_offset != base
        {
            return Err(self.damaged(files, position));
        }
        let is_left_out = found.is_none_or(|found| found.header.base_offset > offset);
        let Some(last) = before.filter(|_| is_left_out) else { return Ok(found) };
        // Compaction has left the offset out, or the batch before it is damaged and no longer claims it.
        if from == ReadFrom::Memory {
            return Err(LogError::NotCached);
        }
        let failed = |source| self.failed(files, FileKind::Log, source);
        if last.position == start && start > 0 {
            // Only its predecessor shows whether its base offset is too low.
            let earlier = self.position_within(files, start - 1).map_err(failed)?;
            let is_batch = earlier < start && self.header_at(files, &*file, earlier, from).is_ok();
            (before, found) = self.walk_to(files, &*file, if is_batch { earlier } else { 0 }, offset, from)?;
        }
        match before {
            Some(last) if !last.has_valid_checksum(&file).map_err(failed)? => Err(self.damaged(files, last.position)),
            _ => Ok(found),
        }
    }

    /// Walks from `position` to the first batch that ends at or after `offset`; returns the batch before it and that one.
    fn walk_to(
        &self,
        files: &LogFiles,
        file: &dyn DiskFile,
        mut position: u64,
        offset: i64,
        from: ReadFrom,
    ) -> Result<(Option<Link>, Option<Link>), LogError> {
        let mut before: Option<Link> = None;
        while position < self.size {
            let header = self.header_at(files, file, position, from)?;
            let least = before.map_or(self.base_offset, |before| before.header.next_offset());
            if header.base_offset < least {
                return Err(self.damaged(files, position));
            }
            let link = Link { position, header, is_contiguous: header.base_offset == least };
            if header.last_offset() >= offset {
                return Ok((before, Some(link)));
            }
            (before, position) = (Some(link), link.end());
        }
        Ok((before, None))
    }

    /// The position of the batch that a time index entry names; `None` if that batch does not have the entry's timestamp.
    pub(super) fn position_of_time(&self, files: &LogFiles, entry: TimeIndexEntry) -> Result<Option<u64>, LogError> {
        let found = self.find(files, self.base_offset + i64::from(entry.relative_offset), ReadFrom::Disk)?;
        Ok(found.filter(|(_, header)| header.max_timestamp == entry.timestamp).map(|(position, _)| position))
    }

    /// Position of a batch at or before the one that holds `offset`.
    ///
    /// # Errors
    /// As [`Segment::find`].
    pub(super) fn position_before(&self, files: &LogFiles, offset: i64, from: ReadFrom) -> Result<u64, LogError> {
        let relative = offset - self.base_offset;
        let is_before = |entry: OffsetIndexEntry| i64::from(entry.relative_offset) <= relative;
        let entry = self.offsets.last_where(files, self.base_offset, from, is_before);
        let entry = entry.map_err(|source| self.failed(files, FileKind::OffsetIndex, source))?;
        match entry {
            Some(entry) if self.stands(files, entry, from)? => Ok(u64::from(entry.position)),
            _ => Ok(0),
        }
    }

    /// An offset behind every record below byte `position`, as near as the index knows.
    ///
    /// # Errors
    /// As [`Segment::find`].
    pub(super) fn offset_behind(&self, files: &LogFiles, position: u64) -> Result<Option<i64>, LogError> {
        let is_before = |entry: OffsetIndexEntry| u64::from(entry.position) < position;
        let entry = self.offsets.first_not(files, self.base_offset, ReadFrom::Disk, is_before);
        let entry = entry.map_err(|source| self.failed(files, FileKind::OffsetIndex, source))?;
        match entry {
            Some(entry) if self.stands(files, entry, ReadFrom::Disk)? => {
                Ok(Some(self.base_offset + i64::from(entry.relative_offset) + 1))
            }
            _ => Ok(None),
        }
    }

    /// Whether an index entry leads to a batch that ends at or before the entry's offset.
    fn stands(&self, files: &LogFiles, entry: OffsetIndexEntry, from: ReadFrom) -> Result<bool, LogError> {
        let (position, last_offset) = (u64::from(entry.position), self.base_offset + i64::from(entry.relative_offset));
        let file = self.file(files).map_err(|source| self.failed(files, FileKind::Log, source))?;
        match self.header_at(files, &*file, position, from) {
            Ok(header) if header.last_offset() <= last_offset => Ok(true),
            Ok(_) | Err(LogError::Damaged { .. }) => {
                tracing::warn!(
                    path = %files.path(self.base_offset, FileKind::OffsetIndex).display(), position,
                    "an index is corrupt, so its segment is read from the start. Stop the broker and delete the index; it is rebuilt at startup"
                );
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Position of a batch at or before `position`.
    pub(super) fn position_within(&self, files: &LogFiles, position: u64) -> io::Result<u64> {
        let is_before = |entry: OffsetIndexEntry| u64::from(entry.position) <= position;
        let entry = self.offsets.last_where(files, self.base_offset, ReadFrom::Disk, is_before)?;
        Ok(entry.map_or(0, |entry| u64::from(entry.position)))
    }

    /// Position and header of the first batch that is `wanted` by its largest timestamp and last offset, which must
    /// not be before the first batch of at least `timestamp`. May wait for the disk.
    pub(super) fn find_timestamp(
        &self,
        files: &LogFiles,
        timestamp: i64,
        wanted: impl Fn(i64, i64) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, LogError> {
        let entry = self.times.last_where(files, self.base_offset, ReadFrom::Disk, |entry| entry.timestamp < timestamp);
        let entry = entry.map_err(|source| self.failed(files, FileKind::TimeIndex, source))?;
        // A damaged entry costs a scan from the segment's start, and hides no batch.
        let start = entry.map_or(Ok(None), |entry| self.position_of_time(files, entry))?.unwrap_or(0);
        self.scan(files, start, ReadFrom::Disk, |header| wanted(header.max_timestamp, header.last_offset()))
    }

    fn scan(
        &self,
        files: &LogFiles,
        mut position: u64,
        from: ReadFrom,
        wanted: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, LogError> {
        let file = self.file(files).map_err(|source| self.failed(files, FileKind::Log, source))?;
        let mut least = self.base_offset;
        while position < self.size {
            let header = self.header_at(files, &*file, position, from)?;
            if header.base_offset < least {
                return Err(self.damaged(files, position));
            }
            let next = position + header.size() as u64;
            if wanted(&header) {
                // Only the next batch shows whether a base offset after a gap is too high.
                let is_unconfirmed = header.base_offset > least && next < self.size;
                if is_unconfirmed && self.header_at(files, &*file, next, from)?.base_offset < header.next_offset() {
                    return Err(self.damaged(files, position));
                }
                return Ok(Some((position, header)));
            }
            (position, least) = (next, header.next_offset());
        }
        Ok(None)
    }

    fn damaged(&self, files: &LogFiles, position: u64) -> LogError {
        LogError::Damaged { path: files.path(self.base_offset, FileKind::Log), position }
    }

    pub(super) fn header_at(
        &self,
        files: &LogFiles,
        file: &dyn DiskFile,
        position: u64,
        from: ReadFrom,
    ) -> Result<BatchHeader, LogError> {
        let mut bytes = [0; HEADER_BYTES];
        let read = match from {
            ReadFrom::Memory => file.read_cached_at(position, &mut bytes),
            ReadFrom::Disk => file.read_at(position, &mut bytes),
        };
        let damaged = || self.damaged(files, position);
        match read {
            Ok(HEADER_BYTES) => {
                let header = BatchHeader::parse(&bytes).map_err(|_| damaged())?;
                let end = position.saturating_add(header.size() as u64);
                if end > self.size || !has_valid_offsets(&header) { Err(damaged()) } else { Ok(header) }
            }
            Ok(_) if from == ReadFrom::Memory => Err(LogError::NotCached),
            Ok(_) => Err(damaged()),
            Err(source) => Err(self.failed(files, FileKind::Log, source)),
        }
    }

    fn failed(&self, files: &LogFiles, kind: FileKind, source: io::Error) -> LogError {
        match source.kind() {
            io::ErrorKind::WouldBlock => LogError::NotCached,
            _ => LogError::Io { path: files.path(self.base_offset, kind), source },
        }
    }
}
