//! Checks the batch headers of a slice before it is served.
//!
//! A batch's base offset, length and magic byte are outside its checksum, so a consumer cannot notice damage to them: it
//! would skip records or stop early. Each header must therefore lead to the next one, with ascending offsets within the
//! segment's range. A slice ends before the first batch that fails; a read that starts at that batch is an error.

use std::io;
use std::sync::Arc;

use pillion_wire::records::{BatchHeader, HEADER_BYTES};

use super::files::LogFiles;
use super::scan::{BatchScanner, has_valid_offsets};
use super::segment::Segment;
use super::{LogError, LogSlice, ReadFrom};
use crate::storage::disk::{DiskFile, FileKind};

/// After a batch smaller than this, several headers are read at once: copying is then cheaper than a system call each.
const SMALL_BATCH_BYTES: usize = 4 << 10;
const WINDOW_BYTES: usize = 32 << 10;
/// Bytes after which a slice ends instead of waiting for the disk any longer.
const COLD_BYTES: u64 = 1 << 20;

/// A batch's header and its place in the segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub(super) position: u64,
    pub(super) header: BatchHeader,
    /// Its base offset is known to continue the batch before it, or to begin the segment.
    pub(super) is_contiguous: bool,
}

impl Link {
    /// The position of the next batch.
    pub(super) fn end(&self) -> u64 {
        self.position + self.header.size() as u64
    }

    /// Reads the whole batch, in bounded pieces. May wait for the disk.
    pub(super) fn has_valid_checksum(&self, file: &Arc<dyn DiskFile>) -> io::Result<bool> {
        Ok(BatchScanner::new(Arc::clone(file), self.position, self.end()).next_verified()?.is_some())
    }
}

/// A slice whose headers are not checked yet. Checking does not need the log, so appends do not wait for it.
pub(crate) struct UncheckedSlice {
    slice: LogSlice,
    first: Link,
    files: LogFiles,
    base_offset: i64,
    /// The offset after the segment's last one.
    end_offset: i64,
    size: u64,
    recent_from: u64,
}

/// Bytes of a file from `position` on.
#[derive(Default)]
struct Window {
    position: u64,
    bytes: Vec<u8>,
}

impl UncheckedSlice {
    pub(super) fn new(files: &LogFiles, segment: &Segment, end_offset: i64, first: Link, slice: LogSlice) -> Self {
        let Segment { base_offset, size, recent_from, .. } = *segment;
        Self { slice, first, files: files.clone(), base_offset, end_offset, size, recent_from }
    }

    /// The slice, up to its first damaged batch.
    ///
    /// # Errors
    /// [`LogError::Damaged`] if that is the first batch, [`LogError::NotCached`], [`LogError::Io`].
    pub(crate) fn check(self, from: ReadFrom) -> Result<LogSlice, LogError> {
        let (path, position) = (|| self.files.path(self.base_offset, FileKind::Log), self.slice.position);
        match self.valid_end(from) {
            Ok(end) if end > position => {
                let length = self.slice.length.min((end - position) as usize);
                Ok(LogSlice { length, ..self.slice })
            }
            Ok(_) => Err(LogError::Damaged { path: path(), position }),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(LogError::NotCached),
            Err(source) => Err(LogError::Io { path: path(), source }),
        }
    }

    /// The position up to which the slice may be served.
    fn valid_end(&self, from: ReadFrom) -> io::Result<u64> {
        let end = self.slice.position + self.slice.length as u64;
        let (mut link, mut window) = (self.first, Window::default());
        loop {
            // Consumers discard a batch that the size limit has cut, and fetch it again.
            if link.position >= self.recent_from || link.end() > end {
                return Ok(end);
            }
            if link.header.next_offset() > self.end_offset {
                return Ok(link.position);
            }
            if link.end() == self.size {
                return Ok(end);
            }
            let is_enough = link.position - self.slice.position >= COLD_BYTES;
            let next = match self.header_after(&link, &mut window, if is_enough { ReadFrom::Memory } else { from }) {
                Err(error) if is_enough && error.kind() == io::ErrorKind::WouldBlock => return Ok(link.position),
                next => next?,
            };
            match next {
                Some(header) if header.base_offset >= link.header.next_offset() => {
                    let is_contiguous = header.base_offset == link.header.next_offset();
                    link = Link { position: link.end(), header, is_contiguous };
                }
                // One of the two batches is damaged, and only a checksum can show that it is not this one.
                _ if from == ReadFrom::Memory => return Err(io::ErrorKind::WouldBlock.into()),
                _ if (link.is_contiguous || next.is_none()) && link.has_valid_checksum(&self.slice.file)? => {
                    return Ok(link.end());
                }
                _ => return Ok(link.position),
            }
        }
    }

    /// The header that follows a batch; `None` if the bytes there cannot be one.
    fn header_after(&self, link: &Link, window: &mut Window, from: ReadFrom) -> io::Result<Option<BatchHeader>> {
        let position = link.end();
        if position + HEADER_BYTES as u64 > window.position + window.bytes.len() as u64 {
            let left = (self.slice.position + self.slice.length as u64 - position) as usize;
            let ahead = if link.header.size() < SMALL_BATCH_BYTES { left.min(WINDOW_BYTES) } else { 0 };
            window.bytes.resize(ahead + HEADER_BYTES, 0);
            let read = match from {
                ReadFrom::Memory => self.slice.file.read_cached_at(position, &mut window.bytes)?,
                ReadFrom::Disk => self.slice.file.read_at(position, &mut window.bytes)?,
            };
            window.bytes.truncate(read);
            window.position = position;
            if read < HEADER_BYTES && from == ReadFrom::Memory {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        let header = BatchHeader::parse(&window.bytes[(position - window.position) as usize..]).ok();
        Ok(header.filter(|header| has_valid_offsets(header) && position + header.size() as u64 <= self.size))
    }
}
