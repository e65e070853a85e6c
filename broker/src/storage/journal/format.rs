//! The journal's bytes, as docs/contributing/formats.md describes them. Integers are big-endian.

use std::io;

use bytes::{Buf, BufMut};
use uuid::Uuid;

use crate::storage::log::LogTail;

const MAGIC: [u8; 8] = *b"PLNJRNL1";
pub(super) const HEADER_BYTES: usize = 16;
/// The header has a page of its own, so that writing a frame never rewrites it.
pub(super) const FIRST_FRAME: u64 = 4096;
/// Checksum, length of the entries, and generation.
pub(super) const FRAME_HEADER_BYTES: usize = 16;
/// Topic id, partition, base offset of the segment, position and length.
const ENTRY_HEADER_BYTES: usize = 40;

pub(super) fn header(generation: u64) -> Vec<u8> {
    [MAGIC, generation.to_be_bytes()].concat()
}

/// The generation in a file's header; `None` if the header was never written.
pub(super) fn generation(header: &[u8; HEADER_BYTES]) -> Option<u64> {
    header.strip_prefix(&MAGIC).map(|mut rest| rest.get_u64())
}

/// The entries that one sync makes durable. They are replayed all or not at all.
pub(crate) struct Frame(Vec<u8>);

impl Default for Frame {
    fn default() -> Self {
        Self(vec![0; FRAME_HEADER_BYTES])
    }
}

impl Frame {
    /// The largest frame that is written or read.
    pub(crate) const BYTES_MAX: u64 = 512 * 1024;

    /// The frame's size once `tail` is added.
    pub(crate) fn size_with(&self, tail: &LogTail) -> u64 {
        (self.0.len() + ENTRY_HEADER_BYTES) as u64 + u64::from(tail.length)
    }

    /// Adds a copy of a partition's tail, which is read from the page cache.
    ///
    /// # Errors
    /// The disk's error. The frame is unchanged then.
    pub(crate) fn push(&mut self, partition: i32, tail: &LogTail) -> io::Result<()> {
        let start = self.0.len();
        self.0.put_u128(tail.topic_id.as_u128());
        self.0.put_i32(partition);
        self.0.put_i64(tail.segment);
        self.0.put_u64(tail.position);
        self.0.put_u32(tail.length);
        self.0.put_bytes(0, tail.length as usize);
        let copied = match tail.file.read_at(tail.position, &mut self.0[start + ENTRY_HEADER_BYTES..]) {
            Ok(read) if read < tail.length as usize => Err(io::ErrorKind::UnexpectedEof.into()),
            read => read.map(drop),
        };
        copied.inspect_err(|_| self.0.truncate(start))
    }

    /// Completes the frame's header, and returns the whole frame.
    pub(super) fn seal(&mut self, generation: u64) -> &[u8] {
        let length = (self.0.len() - FRAME_HEADER_BYTES) as u32;
        let mut header = &mut self.0[4..];
        header.put_u32(length);
        header.put_u64(generation);
        let checksum = crc32c::crc32c(&self.0[4..]);
        self.0[..4].copy_from_slice(&checksum.to_be_bytes());
        &self.0
    }
}

/// The size of the frame that begins with `header`; `None` if none of this generation does.
pub(super) fn frame_size(header: &[u8; FRAME_HEADER_BYTES], generation: u64) -> Option<usize> {
    let mut fields = &header[4..];
    let size = FRAME_HEADER_BYTES as u64 + u64::from(fields.get_u32());
    (fields.get_u64() == generation && size <= Frame::BYTES_MAX).then_some(size as usize)
}

/// Bytes of a segment.
pub(super) struct Entry<'a> {
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) segment: i64,
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
}

/// The entries of a whole frame; `None` if it is torn.
pub(super) fn entries(frame: &[u8]) -> Option<Vec<Entry<'_>>> {
    let (checksum, covered) = frame.split_first_chunk()?;
    if u32::from_be_bytes(*checksum) != crc32c::crc32c(covered) {
        return None;
    }
    let (mut rest, mut entries) = (frame.get(FRAME_HEADER_BYTES..)?, Vec::new());
    while !rest.is_empty() {
        let (mut header, after) = rest.split_at_checked(ENTRY_HEADER_BYTES)?;
        let (topic_id, partition) = (Uuid::from_u128(header.get_u128()), header.get_i32());
        let (segment, position) = (header.get_i64(), header.get_u64());
        let (bytes, after) = after.split_at_checked(header.get_u32() as usize)?;
        entries.push(Entry { topic_id, partition, segment, position, bytes });
        rest = after;
    }
    Some(entries)
}
