//! Chunks: the pieces of a segment, named by their content.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The largest chunk, before compression.
pub(crate) const CHUNK_BYTES: u64 = 2 << 20;
/// A remainder below this size is not divided further.
const PIECE_BYTES_MIN: u64 = 64 << 10;

/// The SHA-256 of a chunk's uncompressed content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "&str")]
pub(crate) struct ChunkId(pub(crate) [u8; 32]);

impl ChunkId {
    pub(crate) fn of(content: &[u8]) -> Self {
        let mut id = [0; 32];
        id.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, content).as_ref());
        Self(id)
    }

    pub(crate) fn key(&self, history: &str) -> String {
        format!("{history}/chunks/{self}")
    }
}

impl fmt::Display for ChunkId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&hex::encode(self.0))
    }
}

impl From<ChunkId> for String {
    fn from(id: ChunkId) -> Self {
        id.to_string()
    }
}

impl TryFrom<&str> for ChunkId {
    type Error = &'static str;

    fn try_from(text: &str) -> Result<Self, Self::Error> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| "a chunk's name is not a SHA-256")
    }
}

/// Divides a segment into chunks. The part after the last full chunk is divided into descending powers of two, so a
/// small append leaves most of its pieces unchanged.
pub(crate) fn layout(bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = Some(bytes - start).filter(|rest| *rest > 0)?;
        let length = if rest < PIECE_BYTES_MIN { rest } else { CHUNK_BYTES.min(1 << rest.ilog2()) };
        start += length;
        Some(start - length..start)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn backups_of_a_growing_segment_upload_a_small_multiple_of_its_size() {
        let mut uploaded = HashSet::new();
        for bytes in (0..=10_000_000).step_by(50_000) {
            assert_eq!(layout(bytes).try_fold(0, |end, next| (next.start == end).then_some(next.end)), Some(bytes));
            uploaded.extend(layout(bytes));
        }
        assert!(uploaded.iter().map(|range| range.end - range.start).sum::<u64>() < 45_000_000);
    }
}
