//! Reads a backup's chunks, to restore or to verify it.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use pillion_broker::backup::Restore;
use pillion_broker::{Disk, RealDisk};
use tokio::task::spawn_blocking;

use crate::Progress;
use crate::chunk::{ChunkId, layout};
use crate::error::{BackupError, Result};
use crate::history::Entry;
use crate::manifest::{Line, Manifest};
use crate::store::Store;

/// Each request holds a chunk before and after decompression.
const REQUESTS_MAX: usize = 6;
/// The time for which a restore retries a chunk.
const RETRY_TIME: Duration = Duration::from_secs(600);
const VERIFY_RETRY_TIME: Duration = Duration::from_secs(15);
/// The most problems that are listed for one backup.
const PROBLEMS_MAX: usize = 100;

/// Writes a backup's logs, and leaves it to the caller to finish the restore. The writes block the calling thread.
pub async fn restore(
    store: &Store,
    entry: &Entry,
    manifest: &Manifest,
    directory: &Path,
    target: &mut Restore,
    progress: Progress<'_>,
) -> Result<()> {
    let chunks = manifest.chunks().zip(places(manifest, directory).map(Some));
    let (mut contents, mut done, mut log) = (download(store, entry, chunks, RETRY_TIME), 0, String::new());
    for line in manifest.lines() {
        match line? {
            Line::Log { directory, topic_id, start, end, .. } => {
                target.add_log(&directory, topic_id.as_deref(), start, end)?;
                log = directory;
            }
            Line::Segment { base_offset, chunks, .. } => {
                target.add_segment(base_offset)?;
                let mut of_segment = contents.by_ref().take(chunks.len());
                let in_log = |error: BackupError| match error.is_damage() {
                    true => BackupError::Log { log: log.clone(), damage: Box::new(error) },
                    false => error,
                };
                while let Some((_, content)) = of_segment.try_next().await.map_err(in_log)? {
                    target.write(&content)?;
                    done += content.len() as u64;
                    progress(done, manifest.header.bytes);
                }
            }
        }
    }
    Ok(())
}

/// Gives the segments of a finished restore their original modification times, so that the restore does not restart their
/// retention. A file whose time cannot be set is only kept for longer.
pub fn restore_times(manifest: &Manifest, directory: &Path) {
    let mut log = String::new();
    for line in manifest.lines().map_while(io::Result::ok) {
        match line {
            Line::Log { directory, .. } => log = directory,
            Line::Segment { base_offset, modified_ms: Some(modified_ms), .. } => {
                let time = std::time::UNIX_EPOCH + Duration::from_millis(modified_ms);
                let _ = RealDisk.set_modified(&Restore::segment_path(directory, &log, base_offset), time);
            }
            Line::Segment { .. } => {}
        }
    }
}

/// Verifies backups of one history, and reads a chunk that they share only once.
#[derive(Default)]
pub struct Verifier {
    valid: HashSet<ChunkId>,
}

impl Verifier {
    /// Returns a backup's missing and damaged objects.
    ///
    /// # Errors
    /// If the destination cannot be read.
    pub async fn verify(&mut self, store: &Store, entry: &Entry, progress: Progress<'_>) -> Result<Vec<String>> {
        let problem = |error: BackupError| if error.is_damage() { Ok(error.to_string()) } else { Err(error) };
        let manifest = match entry.manifest(store).await {
            Ok(manifest) => manifest,
            Err(error) => return Ok(vec![problem(error)?]),
        };
        let mut unread = manifest.chunks().collect::<io::Result<Vec<_>>>()?;
        unread.retain(|(id, _)| !self.valid.contains(id));
        let (total, mut done, mut problems) = (unread.iter().map(|(_, bytes)| bytes).sum(), 0, Vec::new());
        let mut contents = download(store, entry, unread.into_iter().map(|it| (Ok(it), None)), VERIFY_RETRY_TIME);
        while let Some(content) = contents.next().await.filter(|_| problems.len() < PROBLEMS_MAX) {
            match content {
                Ok((id, content)) => {
                    self.valid.insert(id);
                    done += content.len() as u64;
                    progress(done, total);
                }
                Err(error) => problems.push(problem(error)?),
            }
        }
        Ok(problems)
    }
}

/// The position of a chunk in a data directory, where an interrupted restore may have written it.
struct Place {
    segment: PathBuf,
    position: u64,
}

impl Place {
    fn read(&self, id: ChunkId, bytes: u64) -> Option<Vec<u8>> {
        let (file, mut content) = (std::fs::File::open(&self.segment).ok()?, vec![0; bytes as usize]);
        file.read_exact_at(&mut content, self.position).ok()?;
        (ChunkId::of(&content) == id).then_some(content)
    }
}

/// The place of each of [`Manifest::chunks`].
fn places(manifest: &Manifest, root: &Path) -> impl Iterator<Item = Place> {
    let mut log = String::new();
    manifest.lines().map_while(io::Result::ok).flat_map(move |line| match line {
        Line::Log { directory, .. } => {
            log = directory;
            Vec::new()
        }
        Line::Segment { base_offset, bytes, .. } => {
            let segment = Restore::segment_path(root, &log, base_offset);
            layout(bytes).map(|range| Place { segment: segment.clone(), position: range.start }).collect()
        }
    })
}

/// The verified contents of chunks, in order.
fn download(
    store: &Store,
    entry: &Entry,
    chunks: impl Iterator<Item = (io::Result<(ChunkId, u64)>, Option<Place>)>,
    retry_time: Duration,
) -> impl Stream<Item = Result<(ChunkId, Vec<u8>)>> + Unpin {
    let start = move |(chunk, place): (io::Result<(ChunkId, u64)>, Option<Place>)| async move {
        let (id, bytes) = chunk?;
        if let Some(content) = spawn_blocking(move || place?.read(id, bytes)).await? {
            return Ok((id, content));
        }
        Ok((id, tokio::spawn(read(store.clone(), id.key(&entry.history), id, bytes as usize, retry_time)).await??))
    };
    stream::iter(chunks).map(start).buffered(REQUESTS_MAX)
}

pub(crate) async fn read(
    store: Store,
    key: String,
    id: ChunkId,
    bytes: usize,
    retry_time: Duration,
) -> Result<Vec<u8>> {
    let started = Instant::now();
    let compressed = loop {
        match store.get(&key, zstd::zstd_safe::compress_bound(bytes) as u64).await {
            Err(error @ BackupError::Store { is_transient: true, .. }) if started.elapsed() < retry_time => {
                tracing::warn!("{error}; trying again");
                tokio::time::sleep(started.elapsed().clamp(Duration::from_secs(1), Duration::from_secs(20))).await;
            }
            read => break read?,
        }
    };
    let is_valid = move |content: &Vec<u8>| content.len() == bytes && ChunkId::of(content) == id;
    let content = spawn_blocking(move || zstd::bulk::decompress(&compressed, bytes).ok().filter(is_valid)).await?;
    let reason = "its content does not match its SHA-256".to_owned();
    content.ok_or_else(|| BackupError::Damaged { location: store.location(&key), reason })
}
