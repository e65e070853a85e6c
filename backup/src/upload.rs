//! Writes one history: the chunks that the destination lacks, then the manifest, and then the deletions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_broker::internal::backup::{Cut, CutLog, CutSegment};
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};

use crate::chunk::{CHUNK_BYTES, ChunkId, layout};
use crate::error::{BackupError, Result};
use crate::history::{Entry, History};
use crate::manifest::{self, Header, Line};
use crate::segment::{BatchCheck, ChunkReader};
use crate::store::{Listed, Store};
use crate::{Progress, expiry};

const IN_FLIGHT_BYTES: usize = 2 * CHUNK_BYTES as usize;
const REQUESTS_MAX: usize = 8;
/// The buffers of an upload: the requests in flight, and one chunk before and after compression.
pub const MEMORY_BYTES: usize = IN_FLIGHT_BYTES + 2 * CHUNK_BYTES as usize;
/// The interval at which the destination is searched for chunks that something else has deleted.
const AUDIT_INTERVAL: Duration = Duration::from_secs(3600);
/// A sweep reads every manifest, so it runs only this often within the retention time, but at least daily.
const SWEEPS_PER_RETENTION: u32 = 24;
const DAY: Duration = Duration::from_secs(86_400);
const SWEEP_AFTER_FAILURE: Duration = Duration::from_secs(600);

/// The uploaded part of a segment.
#[derive(Default)]
struct Uploaded {
    bytes: u64,
    /// Each with its compressed size.
    chunks: Vec<(ChunkId, u32)>,
    /// The state of the verification at the end of the last full chunk.
    check: BatchCheck,
}

/// Remembers the chunks of the broker's segments, so that a backup reads only what has been appended. Any of its futures
/// may be dropped.
pub struct Uploader {
    store: Store,
    history: String,
    /// By [`CutSegment::identity`]. It includes chunks whose requests may have failed, until the next audit.
    segments: HashMap<u64, Uploaded>,
    /// The last backup, unless an attempt has failed since.
    last: Option<Entry>,
    /// Whether the destination may have chunks that `segments` lacks, as it does after a start.
    may_have_chunks: bool,
    uploaded_bytes: u64,
    audited: Instant,
    swept: Option<Instant>,
}

impl Uploader {
    /// An uploader that knows no chunk yet.
    pub fn new(store: Store, history: String) -> Self {
        let (segments, audited) = (HashMap::new(), Instant::now());
        Self { store, history, segments, last: None, may_have_chunks: true, uploaded_bytes: 0, audited, swept: None }
    }

    /// The id of its history.
    pub fn history(&self) -> &str {
        &self.history
    }

    /// Starts a backup. If there is any doubt, or `audits` is set, it forgets the segments with a missing or truncated chunk.
    pub async fn begin(&mut self, history: &History, audits: bool) -> Result<()> {
        let is_continuous = self.last.take().is_some_and(|last| history.backups.last() == Some(&last));
        self.store.create_directory(&self.history).await?;
        if self.segments.is_empty() || is_continuous && !audits && self.audited.elapsed() < AUDIT_INTERVAL {
            return Ok(());
        }
        let stored = self.segments.values().flat_map(|segment| &segment.chunks);
        let mut missing: HashMap<&ChunkId, u32> = stored.map(|(id, size)| (id, *size)).collect();
        let found = |object: Listed| {
            if let Ok(id) = ChunkId::try_from(&*object.name)
                && missing.get(&id).is_some_and(|size| u64::from(*size) == object.bytes)
            {
                missing.remove(&id);
            }
        };
        self.store.list(&format!("{}/chunks", self.history), found).await?;
        if is_continuous && !missing.is_empty() {
            let chunks = missing.len();
            tracing::warn!(
                chunks,
                "backup chunks were deleted or changed, and are uploaded again; remove any rule that expires them"
            );
        }
        let lost = self.segments.iter().filter(|(_, it)| it.chunks.iter().any(|(id, _)| missing.contains_key(id)));
        for identity in lost.map(|(identity, _)| *identity).collect::<Vec<_>>() {
            self.segments.remove(&identity);
            self.may_have_chunks = true;
        }
        self.audited = Instant::now();
        Ok(())
    }

    /// Uploads what a preview has, apart from the ends that are still growing, so that the cut is held only briefly.
    pub async fn prepare(&mut self, preview: &Cut, progress: Progress<'_>) -> Result<()> {
        self.upload(preview, true, progress).await
    }

    /// Uploads the rest of a cut, and stores its manifest. It sets the sizes in `header`.
    pub async fn commit(&mut self, cut: Cut, entry: &Entry, header: &mut Header, progress: Progress<'_>) -> Result<()> {
        self.upload(&cut, false, progress).await?;
        cut.check()?;
        header.bytes = cut.logs.iter().flat_map(|log| &log.segments).map(|segment| segment.bytes).sum();
        header.uploaded_bytes = self.uploaded_bytes;
        let manifest = manifest::encode(header, cut.logs.iter().flat_map(|log| self.lines(log)))?;
        drop(cut);
        self.store.put(&entry.key(), manifest).await?;
        // A proxy or a wrong endpoint may acknowledge what it does not store.
        entry.header(&self.store).await?;
        (self.last, self.may_have_chunks, self.uploaded_bytes) = (Some(entry.clone()), false, 0);
        Ok(())
    }

    /// Deletes expired backups and, from time to time, their chunks. After a failed backup it does so sooner, because
    /// the destination may be full.
    pub async fn expire(&mut self, mut history: History, retention: Duration) -> Result<()> {
        if expiry::expire(&self.store, &mut history, retention).await? && self.last.is_none() {
            self.swept = None;
        }
        let interval =
            (retention / SWEEPS_PER_RETENTION).min(if self.last.is_some() { DAY } else { SWEEP_AFTER_FAILURE });
        if self.swept.is_none_or(|swept| swept.elapsed() >= interval) {
            self.swept = expiry::sweep(&self.store, &history, retention, self.chunks()).await?.then(Instant::now);
        }
        Ok(())
    }

    fn chunks(&self) -> impl Iterator<Item = &ChunkId> {
        self.segments.values().flat_map(|segment| &segment.chunks).map(|(id, _)| id)
    }

    fn lines(&self, log: &CutLog) -> impl Iterator<Item = Line> {
        let (directory, topic_id) = (log.directory.clone(), log.topic_id.clone());
        let first = Line::Log { directory, topic_id, start: log.start, end: log.end, expires_at_ms: log.expires_at_ms };
        std::iter::once(first).chain(log.segments.iter().map(|segment| {
            Line::Segment {
                base_offset: segment.base_offset,
                bytes: segment.bytes,
                chunks: self
                    .segments
                    .get(&segment.identity)
                    .map(|it| it.chunks.iter().map(|(id, _)| *id).collect())
                    .unwrap_or_default(),
            }
        }))
    }

    async fn upload(&mut self, cut: &Cut, is_preview: bool, progress: Progress<'_>) -> Result<()> {
        let (mut earlier, mut work, mut total) = (std::mem::take(&mut self.segments), Vec::new(), 0);
        for log in &cut.logs {
            for (index, segment) in log.segments.iter().enumerate() {
                let known =
                    earlier.remove(&segment.identity).filter(|it| it.bytes <= segment.bytes).unwrap_or_default();
                let is_growing = is_preview && index + 1 == log.segments.len();
                let bytes = if is_growing { full_chunks(segment.bytes) } else { segment.bytes };
                if known.bytes < bytes {
                    total += bytes - full_chunks(known.bytes);
                    work.push((log, segment, bytes));
                }
                self.segments.insert(segment.identity, known);
            }
        }
        drop(earlier);
        let permits = Arc::new(Semaphore::new(IN_FLIGHT_BYTES));
        let mut transfer = Transfer { cut, reader: None, requests: JoinSet::new(), permits, progress, done: 0, total };
        for (log, segment, bytes) in work {
            match self.upload_segment(&mut transfer, log, segment, bytes).await {
                // Nothing holds a preview's segments. The cut reports an error that lasts.
                Err(BackupError::Segment { .. }) if is_preview => {}
                result => result?,
            }
        }
        while let Some(bytes) = transfer.requests.join_next().await {
            self.uploaded_bytes += bytes??;
        }
        Ok(())
    }

    /// Extends the uploaded part of a segment to `bytes`, from its last full chunk.
    async fn upload_segment(
        &mut self,
        transfer: &mut Transfer<'_>,
        log: &CutLog,
        segment: &CutSegment,
        bytes: u64,
    ) -> Result<()> {
        let known = self.segments.entry(segment.identity).or_default();
        known.bytes = full_chunks(known.bytes);
        let mut earlier_tail = known.chunks.split_off((known.bytes / CHUNK_BYTES) as usize).into_iter();
        let mut reader = transfer.reader.take().unwrap_or_default();
        let next = log.segments.get(log.segments.partition_point(|it| it.base_offset <= segment.base_offset));
        (reader.check, reader.offsets) = (known.check, segment.base_offset..next.map_or(log.end, |it| it.base_offset));
        for range in layout(bytes).skip(known.chunks.len()) {
            transfer.cut.check()?;
            let (source, stored, length) = (segment.clone(), earlier_tail.next(), range.end - range.start);
            let read;
            (read, reader) =
                spawn_blocking(move || (reader.read(&source, range, stored.map(|(id, _)| id)), reader)).await?;
            let (id, compressed) = read.map_err(|reason| match transfer.cut.check() {
                Ok(()) => BackupError::Segment { log: log.directory.clone(), base_offset: segment.base_offset, reason },
                Err(abandoned) => abandoned.into(),
            })?;
            let size = compressed.as_ref().map(|it| it.len() as u32).or(stored.map(|(_, size)| size));
            if let Some(compressed) = compressed {
                transfer.send(self.store.clone(), id.key(&self.history), compressed, self.may_have_chunks).await;
            }
            while let Some(bytes) = transfer.requests.try_join_next() {
                self.uploaded_bytes += bytes??;
            }
            known.chunks.push((id, size.unwrap_or_default()));
            known.bytes += length;
            if length == CHUNK_BYTES {
                known.check = reader.check;
            }
            transfer.done += length;
            (transfer.progress)(transfer.done, transfer.total);
        }
        known.chunks.shrink_to_fit();
        transfer.reader = Some(reader);
        Ok(())
    }
}

fn full_chunks(bytes: u64) -> u64 {
    bytes - bytes % CHUNK_BYTES
}

/// One pass over a cut. Its buffers are freed between backups.
struct Transfer<'a> {
    cut: &'a Cut,
    reader: Option<ChunkReader>,
    /// Each returns the number of bytes that it has stored.
    requests: JoinSet<Result<u64>>,
    permits: Arc<Semaphore>,
    progress: Progress<'a>,
    done: u64,
    total: u64,
}

impl Transfer<'_> {
    /// Starts a chunk's request, once there is room for it.
    async fn send(&mut self, store: Store, key: String, compressed: Vec<u8>, may_exist: bool) {
        let bytes = compressed.len();
        let weight = bytes.clamp(IN_FLIGHT_BYTES / REQUESTS_MAX, CHUNK_BYTES as usize);
        let permit = Arc::clone(&self.permits).acquire_many_owned(weight as u32).await;
        self.requests.spawn(async move {
            let _permit = permit;
            if may_exist && store.has(&key, bytes).await {
                return Ok(0);
            }
            store.put(&key, compressed).await.map(|()| bytes as u64)
        });
    }
}
