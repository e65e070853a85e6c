//! Reads a segment into compressed chunks, and verifies its batches so that local damage does not enter a backup.

use std::io;
use std::ops::Range;

use pillion_broker::internal::backup::CutSegment;

use crate::chunk::ChunkId;

/// A batch's base offset, length, leader epoch, magic byte and checksum. The checksum covers everything after them.
const PREFIX_BYTES: usize = 21;
/// The length field counts the bytes from this position.
const LENGTH_END: usize = 12;

/// Verifies the checksums of batches that arrive in pieces of any size.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BatchCheck {
    prefix: [u8; PREFIX_BYTES],
    /// The number of bytes seen of the current batch.
    seen: usize,
    checksum: u32,
}

impl BatchCheck {
    /// Whether every batch that ends in `bytes` is valid.
    fn accepts(&mut self, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let in_prefix = self.seen < PREFIX_BYTES;
            let end = if in_prefix { PREFIX_BYTES } else { LENGTH_END + self.field(LENGTH_END) as usize };
            if end <= self.seen {
                return false;
            }
            let (taken, rest) = bytes.split_at(bytes.len().min(end - self.seen));
            match in_prefix {
                true => self.prefix[self.seen..][..taken.len()].copy_from_slice(taken),
                false => self.checksum = crc32c::crc32c_append(self.checksum, taken),
            }
            (self.seen, bytes) = (self.seen + taken.len(), rest);
            if !in_prefix && self.seen == end {
                if self.checksum != self.field(PREFIX_BYTES) {
                    return false;
                }
                *self = Self::default();
            }
        }
        true
    }

    /// The four bytes of the prefix that end at `end`.
    fn field(&self, end: usize) -> u32 {
        self.prefix[end - 4..end].iter().fold(0, |value, byte| value << 8 | u32::from(*byte))
    }
}

/// The buffers that one upload reuses for all its chunks.
#[derive(Default)]
pub(crate) struct ChunkReader {
    content: Vec<u8>,
    compressor: zstd::bulk::Compressor<'static>,
    pub(crate) check: BatchCheck,
}

impl ChunkReader {
    /// Reads the range after the one that `check` has seen last, and compresses it unless it equals `stored`. Blocks.
    pub(crate) fn read(
        &mut self,
        segment: &CutSegment,
        range: Range<u64>,
        stored: Option<ChunkId>,
    ) -> io::Result<(ChunkId, Option<Vec<u8>>)> {
        self.content.resize((range.end - range.start) as usize, 0);
        segment.read_at(range.start, &mut self.content)?;
        if !self.check.accepts(&self.content) || range.end == segment.bytes && self.check.seen > 0 {
            return Err(io::Error::other(format!("a batch before byte {} is damaged", range.end)));
        }
        let id = ChunkId::of(&self.content);
        if stored == Some(id) {
            return Ok((id, None));
        }
        self.compressor.set_compression_level(1)?;
        let mut compressed = self.compressor.compress(&self.content)?;
        compressed.shrink_to_fit();
        Ok((id, Some(compressed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_byte_is_found_wherever_the_chunks_end() {
        let body = [7; 50];
        let batch = [&[0; 8][..], &59u32.to_be_bytes(), &[0, 0, 0, 0, 2], &crc32c::crc32c(&body).to_be_bytes(), &body];
        let log = batch.concat().repeat(3);
        for size in 1..=log.len() {
            let is_valid = |log: &[u8]| {
                let mut check = BatchCheck::default();
                log.chunks(size).all(|chunk| check.accepts(chunk)) && check.seen == 0
            };
            assert!(is_valid(&log));
            assert!(!is_valid(&[&log[..], &[0; 30]].concat()));
            for position in (8..12).chain(17..71) {
                let mut damaged = log.clone();
                damaged[71 + position] ^= 1;
                assert!(!is_valid(&damaged), "byte {position} in chunks of {size}");
            }
        }
    }
}
