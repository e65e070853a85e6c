//! The batches of one sealed segment, one after the other, read in chunks of bounded size.
//!
//! Every batch is checked before it is given out: its checksum, and that its offsets lie behind those before it and
//! inside the segment, for base offsets are outside the checksum. A batch larger than a chunk is charged to
//! the pool, and one larger than the pool is never loaded: it is verified and copied in chunks.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use pillion_wire::records::{BatchHeader, HEADER_BYTES, RecordsError};

use super::CompactionError;
use crate::storage::decompression::DecompressionPool;
use crate::storage::disk::DiskFile;

/// The position in a batch from which its checksum covers it.
const CHECKSUMMED_FROM: usize = 21;

/// Opens a segment's file: thousands of small segments are not all open at once.
pub(crate) type OpenSegment = Arc<dyn Fn() -> io::Result<Arc<dyn DiskFile>>>;

/// A segment that is no longer written to.
#[derive(Clone)]
pub(crate) struct SealedSegment {
    /// Its base offset.
    pub(crate) base_offset: i64,
    /// Offset before which it ends: the next segment's base offset.
    pub(crate) end_offset: i64,
    /// Opens its file, which retention may have deleted meanwhile.
    pub(crate) open: OpenSegment,
    /// Bytes of its batches.
    pub(crate) bytes: u64,
    /// Its path, for errors.
    pub(crate) path: PathBuf,
}

/// A batch and where it stood.
pub(super) struct Batch {
    /// Its header.
    pub(super) header: BatchHeader,
    /// All its bytes; `None` if they exceed the pool.
    pub(super) bytes: Option<Bytes>,
    /// Bytes from the segment's start.
    pub(super) position: u64,
}

/// Reads a segment's batches in order.
pub(super) struct Batches<'a> {
    segment: &'a SealedSegment,
    /// Its file, once it was read from.
    file: Option<Arc<dyn DiskFile>>,
    pool: DecompressionPool,
    chunk_bytes: usize,
    /// What was read and not given out yet.
    chunk: Bytes,
    /// Where the chunk begins.
    position: u64,
    next_offset: i64,
}

impl<'a> Batches<'a> {
    /// A reader at the segment's start that reads `chunk_bytes` at a time.
    pub(super) fn new(segment: &'a SealedSegment, chunk_bytes: usize, pool: &DecompressionPool) -> Self {
        let pool = pool.clone();
        let chunk_bytes = chunk_bytes.max(HEADER_BYTES);
        Self {
            segment,
            file: None,
            pool,
            chunk_bytes,
            chunk: Bytes::new(),
            position: 0,
            next_offset: segment.base_offset,
        }
    }

    /// The next batch; `None` at the end. `progress` is told how many bytes are about to be read, and may wait to
    /// keep the cleaning slow; when it answers `false` the cleaning ends.
    ///
    /// # Errors
    /// [`CompactionError`] when the file cannot be read, or holds no right batch here.
    pub(super) fn next(&mut self, progress: &mut dyn FnMut(usize) -> bool) -> Result<Option<Batch>, CompactionError> {
        let left = self.segment.bytes - self.position;
        if left == 0 {
            return Ok(None);
        }
        if self.chunk.len() < HEADER_BYTES {
            self.fill(HEADER_BYTES, progress)?;
        }
        let header = BatchHeader::parse(&self.chunk).map_err(|source| self.damaged(source))?;
        let size = header.size();
        if size as u64 > left {
            return Err(self.damaged(RecordsError::Truncated { needed: size, left: left as usize }));
        }
        let bytes = if size > self.pool.capacity() {
            self.verify_in_chunks(&header, progress)?;
            None
        } else {
            let memory = self.pool.reserve_first(if size > self.chunk_bytes { size } else { 0 })?;
            if self.chunk.len() < size {
                self.fill(size, progress)?;
            }
            BatchHeader::verify(&self.chunk).map_err(|source| self.damaged(source))?;
            Some(memory.attach(self.chunk.split_to(size)))
        };
        let in_order = header.base_offset >= self.next_offset && header.last_offset_delta >= 0;
        // Compared without a sum, which a false base offset could overflow.
        let room = self.segment.end_offset.saturating_sub(header.base_offset);
        if !in_order || i64::from(header.last_offset_delta) >= room {
            let (path, position) = (self.segment.path.clone(), self.position);
            return Err(CompactionError::OutOfOrder { path, position, offset: header.base_offset });
        }
        let batch = Batch { header, bytes, position: self.position };
        self.position += size as u64;
        self.next_offset = header.next_offset();
        Ok(Some(batch))
    }

    /// Passes the bytes of a batch that this reader returned to `write`, in one or more pieces.
    ///
    /// # Errors
    /// [`CompactionError`] when the file cannot be read, or `write` fails.
    pub(super) fn copy(
        &mut self,
        batch: &Batch,
        progress: &mut dyn FnMut(usize) -> bool,
        write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), CompactionError> {
        match &batch.bytes {
            Some(bytes) => write(bytes).map_err(|source| CompactionError::Write { source }),
            None => self.each_chunk(batch.position, batch.header.size(), progress, write),
        }
    }

    fn verify_in_chunks(
        &mut self,
        header: &BatchHeader,
        progress: &mut dyn FnMut(usize) -> bool,
    ) -> Result<(), CompactionError> {
        self.chunk = Bytes::new();
        let (start, size, mut actual) = (self.position + CHECKSUMMED_FROM as u64, header.size() - CHECKSUMMED_FROM, 0);
        self.each_chunk(start, size, progress, &mut |bytes| {
            actual = crc32c::crc32c_append(actual, bytes);
            Ok(())
        })?;
        if actual != header.checksum {
            return Err(self.damaged(RecordsError::ChecksumMismatch { expected: header.checksum, actual }));
        }
        Ok(())
    }

    fn each_chunk(
        &mut self,
        start: u64,
        size: usize,
        progress: &mut dyn FnMut(usize) -> bool,
        write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), CompactionError> {
        let (mut buffer, mut done) = (vec![0; self.chunk_bytes], 0);
        while done < size {
            let chunk = &mut buffer[..self.chunk_bytes.min(size - done)];
            if self.read(start + done as u64, chunk, progress)? < chunk.len() {
                return Err(self.damaged(RecordsError::Truncated { needed: size, left: done }));
            }
            write(chunk).map_err(|source| CompactionError::Write { source })?;
            done += chunk.len();
        }
        Ok(())
    }

    /// Reads on until the chunk holds `needed` bytes, or all the segment has.
    fn fill(&mut self, needed: usize, progress: &mut dyn FnMut(usize) -> bool) -> Result<(), CompactionError> {
        let left = usize::try_from(self.segment.bytes - self.position).unwrap_or(usize::MAX);
        let target = needed.max(self.chunk_bytes).min(left);
        let kept = self.chunk.len();
        let mut chunk = BytesMut::with_capacity(target);
        chunk.extend_from_slice(&self.chunk);
        chunk.resize(target, 0);
        self.chunk = Bytes::new();
        let read = self.read(self.position + kept as u64, &mut chunk[kept..], progress)?;
        chunk.truncate(kept + read);
        self.chunk = chunk.freeze();
        Ok(())
    }

    fn read(
        &mut self,
        position: u64,
        buffer: &mut [u8],
        progress: &mut dyn FnMut(usize) -> bool,
    ) -> Result<usize, CompactionError> {
        if !progress(buffer.len()) {
            return Err(CompactionError::Stopped);
        }
        let unreadable = |source| CompactionError::Read { path: self.segment.path.clone(), source };
        let file = match self.file.take() {
            Some(file) => file,
            None => (self.segment.open)().map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => CompactionError::Stopped,
                _ => unreadable(error),
            })?,
        };
        let read = file.read_at(position, buffer).map_err(unreadable)?;
        self.file = Some(file);
        Ok(read)
    }

    fn damaged(&self, source: RecordsError) -> CompactionError {
        CompactionError::Damaged { path: self.segment.path.clone(), position: self.position, source }
    }
}
