//! Reads a segment into compressed chunks, and verifies its batches so that local damage does not enter a backup.

use std::io;
use std::ops::Range;

use pillion_broker::backup::CutSegment;

use crate::chunk::ChunkId;

// The fields at the start of a batch. The length and the checksum each cover everything after themselves.
const BASE_OFFSET: Range<usize> = 0..8;
const LENGTH: Range<usize> = 8..12;
const MAGIC: Range<usize> = 16..17;
const CHECKSUM: Range<usize> = 17..21;
const LAST_OFFSET_DELTA: Range<usize> = 23..27;
const PREFIX_BYTES: usize = LAST_OFFSET_DELTA.end;

/// Verifies batches that arrive in pieces of any size: their checksums, and the other fields that a restore checks.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BatchCheck {
    prefix: [u8; PREFIX_BYTES],
    /// The number of bytes seen of the current batch.
    seen: usize,
    checksum: u32,
    next_offset: i64,
}

impl BatchCheck {
    /// Whether every batch that ends in `bytes` is valid and within `offsets`.
    fn accepts(&mut self, mut bytes: &[u8], offsets: &Range<i64>) -> bool {
        while !bytes.is_empty() {
            let in_prefix = self.seen < PREFIX_BYTES;
            let end = if in_prefix { PREFIX_BYTES } else { LENGTH.end + self.field(LENGTH) as usize };
            if end <= self.seen {
                return false;
            }
            let (taken, rest) = bytes.split_at(bytes.len().min(end - self.seen));
            if in_prefix {
                self.prefix[self.seen..][..taken.len()].copy_from_slice(taken);
                self.checksum = crc32c::crc32c(&self.prefix[CHECKSUM.end..]);
            } else {
                self.checksum = crc32c::crc32c_append(self.checksum, taken);
            }
            (self.seen, bytes) = (self.seen + taken.len(), rest);
            if !in_prefix && self.seen == end && !self.end_batch(offsets) {
                return false;
            }
        }
        true
    }

    fn end_batch(&mut self, offsets: &Range<i64>) -> bool {
        let is_in_order = self.field(BASE_OFFSET) >= self.next_offset.max(offsets.start);
        self.next_offset = self.field(BASE_OFFSET).saturating_add(self.field(LAST_OFFSET_DELTA) + 1);
        self.seen = 0;
        let is_intact = self.field(MAGIC) == 2 && self.field(CHECKSUM) == i64::from(self.checksum);
        is_intact && is_in_order && self.next_offset <= offsets.end
    }

    fn field(&self, range: Range<usize>) -> i64 {
        self.prefix[range].iter().fold(0, |value, byte| value << 8 | i64::from(*byte))
    }
}

/// The buffers that one upload reuses for all its chunks.
#[derive(Default)]
pub(crate) struct ChunkReader {
    content: Vec<u8>,
    compressor: zstd::bulk::Compressor<'static>,
    pub(crate) check: BatchCheck,
    /// The offsets that the current segment may have.
    pub(crate) offsets: Range<i64>,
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
        if !self.check.accepts(&self.content, &self.offsets) || range.end == segment.bytes && self.check.seen > 0 {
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
        let body = [&[0; 6][..], &[7; 44]].concat();
        let rest = [&59u32.to_be_bytes()[..], &[0, 0, 0, 0, 2], &crc32c::crc32c(&body).to_be_bytes(), &body].concat();
        let log = [0i64, 1, 2].map(|offset| [&offset.to_be_bytes()[..], &rest].concat()).concat();
        for size in 1..=log.len() {
            let is_valid = |log: &[u8]| {
                let mut check = BatchCheck::default();
                log.chunks(size).all(|chunk| check.accepts(chunk, &(0..3))) && check.seen == 0
            };
            assert!(is_valid(&log));
            assert!(!is_valid(&[&log[..], &[0; 30]].concat()));
            for position in (0..12).chain(16..71) {
                let mut damaged = log.clone();
                damaged[142 + position] ^= 1;
                assert!(!is_valid(&damaged), "byte {position} in chunks of {size}");
            }
        }
    }
}
