//! A manifest describes one complete backup. It consists of JSON lines in a zstd frame with a checksum: a header, and
//! then each log followed by its segments. It stays compressed in memory.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::chunk::{ChunkId, layout};
use crate::error::{BackupError, Result};
use crate::history::Ancestor;
use crate::store::Store;

/// The version of the format that this release writes.
pub const FORMAT_VERSION: u32 = 1;
const LINE_BYTES_MAX: u64 = 256 << 10;
/// Enough for about 15 TB of logs.
const MANIFEST_BYTES_MAX: u64 = 256 << 20;
/// An index addresses a segment with 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 32;

/// The first line of a manifest.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// [`FORMAT_VERSION`].
    pub version: u32,
    /// The broker's cluster id.
    pub cluster_id: String,
    /// The broker's leader epoch.
    pub leader_epoch: i32,
    /// The machine's name, which helps to tell histories apart.
    pub host: String,
    /// The total size of the segments.
    pub bytes: u64,
    /// The compressed size of the chunks that this backup added.
    pub uploaded_bytes: u64,
    /// The connectors' copies of their replication slots.
    pub slots: Vec<serde_json::Value>,
    /// The names of the connectors that published to this broker.
    #[serde(default)]
    pub connectors: Vec<String>,
    /// The identities of the databases beside which it was taken, by connector or subscription. Release 0.3.0 has none.
    #[serde(default)]
    pub databases: serde_json::Map<String, serde_json::Value>,
    /// The slots whose connectors have `on.gap=recover` and an outbox, and so also continue from an older backup.
    #[serde(default)]
    pub recovering: Vec<String>,
    /// A notice for each connector whose later events are not retained in the WAL.
    #[serde(default)]
    pub uncovered: Vec<String>,
    /// By slot, a time after which no event in the backup was committed, in milliseconds since 1970. Release 0.4.0 has none.
    #[serde(default)]
    pub published_ms: BTreeMap<String, i64>,
    /// Whether the broker required a login of every client.
    #[serde(default)]
    pub requires_login: bool,
    /// The histories that this one continues, its parent first. `None` if release 0.2.0 began it.
    pub ancestors: Option<Vec<Ancestor>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Line {
    Log { directory: String, topic_id: Option<String>, start: i64, end: i64, expires_at_ms: Option<i64> },
    Segment { base_offset: i64, bytes: u64, chunks: Vec<ChunkId>, modified_ms: Option<u64> },
}

/// A manifest whose checksum and structure have been verified.
pub struct Manifest {
    /// Its header.
    pub header: Header,
    compressed: Bytes,
    skipped: Vec<String>,
}

pub(crate) fn encode(header: &Header, lines: impl Iterator<Item = Line>) -> io::Result<Vec<u8>> {
    let mut out = zstd::Encoder::new(Vec::new(), 1)?;
    out.include_checksum(true)?;
    writeln!(out, "{}", serde_json::to_string(header)?)?;
    // Ends the block, so that the header can be read from the start of the object alone.
    out.flush()?;
    for line in lines {
        writeln!(out, "{}", serde_json::to_string(&line)?)?;
    }
    out.finish()
}

impl Header {
    /// Reads only the start of a manifest, so its checksum is not verified.
    pub(crate) async fn read(store: &Store, key: &str) -> Result<Self> {
        Self::decode(&store.get(key, LINE_BYTES_MAX).await?, store.location(key))
    }

    fn decode(compressed: &[u8], location: String) -> Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let damaged = |error: io::Error| BackupError::Damaged { location: location.clone(), reason: error.to_string() };
        let line = text_lines(compressed).next().transpose().map_err(damaged)?.unwrap_or_default();
        match serde_json::from_str(&line) {
            Ok(Versioned { version }) if version != FORMAT_VERSION => Err(BackupError::Version { location, version }),
            _ => serde_json::from_str(&line).map_err(|error| damaged(error.into())),
        }
    }
}

impl Manifest {
    pub(crate) async fn read(store: &Store, key: &str) -> Result<Self> {
        let compressed = store.get(key, MANIFEST_BYTES_MAX).await?;
        let manifest =
            Self { header: Header::decode(&compressed, store.location(key))?, compressed, skipped: Vec::new() };
        match manifest.validate() {
            Ok(()) => Ok(manifest),
            Err(error) => Err(BackupError::Damaged { location: store.location(key), reason: error.to_string() }),
        }
    }

    /// Treats the records of a topic's partition, such as `orders-0`, as deleted. Returns whether there is one.
    pub fn skip(&mut self, partition: &str) -> bool {
        let is_it = |line| matches!(line, Ok(Line::Log { directory, topic_id: Some(_), .. }) if directory == partition);
        let exists = self.lines().any(is_it);
        self.skipped.extend(exists.then(|| partition.to_owned()));
        exists
    }

    /// Whether no partition is skipped.
    pub fn is_whole(&self) -> bool {
        self.skipped.is_empty()
    }

    /// The lines after the header.
    pub(crate) fn lines(&self) -> impl Iterator<Item = io::Result<Line>> {
        let mut is_skipped = false;
        text_lines(&self.compressed).skip(1).filter_map(move |line| {
            let mut line = line.and_then(|line| Ok(serde_json::from_str(&line)?));
            match &mut line {
                Ok(Line::Log { directory, start, end, .. }) => {
                    is_skipped = self.skipped.contains(directory);
                    *start = if is_skipped { *end } else { *start };
                }
                Ok(Line::Segment { .. }) if is_skipped => return None,
                _ => {}
            }
            Some(line)
        })
    }

    /// Each chunk with its uncompressed size, in the order of the lines.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = io::Result<(ChunkId, u64)>> {
        self.lines().flat_map(|line| match line {
            Ok(Line::Segment { bytes, chunks, .. }) => {
                chunks.into_iter().zip(layout(bytes)).map(|(id, range)| Ok((id, range.end - range.start))).collect()
            }
            Ok(Line::Log { .. }) => Vec::new(),
            Err(error) => vec![Err(error)],
        })
    }

    /// The logs in which retention deletes records by `time_ms`.
    pub fn logs_expiring_by(&self, time_ms: i64) -> impl Iterator<Item = String> {
        self.lines().map_while(io::Result::ok).filter_map(move |line| match line {
            Line::Log { directory, expires_at_ms: Some(at), .. } if at <= time_ms => Some(directory),
            _ => None,
        })
    }

    fn validate(&self) -> io::Result<()> {
        let mut total = 0;
        for line in self.lines() {
            let Line::Segment { bytes, chunks, .. } = line? else { continue };
            if bytes > SEGMENT_BYTES_MAX || layout(bytes).count() != chunks.len() {
                return Err(io::Error::other("a segment's size does not match its chunks"));
            }
            total += bytes;
        }
        if total == self.header.bytes { Ok(()) } else { Err(io::Error::other("its segments do not match its size")) }
    }
}

/// A line that is too long is cut, and then fails to parse. The iterator ends after an error.
fn text_lines(compressed: &[u8]) -> impl Iterator<Item = io::Result<String>> {
    let mut state = Some(zstd::Decoder::with_buffer(compressed).map(BufReader::new));
    std::iter::from_fn(move || {
        let read = state.take()?.and_then(|mut reader| {
            let mut line = String::new();
            reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)?;
            state = Some(Ok(reader));
            Ok(Some(line).filter(|line| !line.is_empty()))
        });
        read.transpose()
    })
}
