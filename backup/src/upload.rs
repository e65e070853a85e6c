//! Writes one history: the chunks that the destination lacks, then the manifest, and then the deletions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_broker::backup::{Cut, CutLog, CutSegment};
use pillion_trace_context::clock::now_ms;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};

use crate::chunk::{CHUNK_BYTES, ChunkId, layout};
use crate::error::{BackupError, Result};
use crate::history::{Entry, History};
use crate::manifest::{self, Header, Line};
use crate::memory::{IN_FLIGHT_BYTES, Reservation};
use crate::pacing::Pacing;
use crate::segment::{BatchCheck, ChunkReader};
use crate::store::{Listed, Store};
use crate::{Progress, download, expiry};

const REQUESTS_MAX: usize = 8;
/// The interval at which the destination is searched for chunks that something else has deleted.
const AUDIT_INTERVAL: Duration = Duration::from_secs(3600);
/// A sweep reads every manifest, so it runs only this often within the retention time, but at least daily.
const SWEEPS_PER_RETENTION: u32 = 24;
/// Each backup reads chunks back until it has reached either limit.
const READ_BACK_CHUNKS: usize = 16;
const READ_BACK_BYTES: u64 = 1 << 20;
/// The longest pause after a paced write.
const PAUSE_MAX: Duration = Duration::from_millis(200);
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
    /// The last chunk that was read back. They are read in the order of their ids, from a random one.
    read_back: ChunkId,
    /// Set while a chunk that exists may still be unreadable.
    overwrites: bool,
    audited: Instant,
    swept: Option<Instant>,
    memory: Reservation,
    pacing: Pacing,
}

impl Uploader {
    /// An uploader that knows no chunk yet.
    pub fn new(store: Store, history: String) -> Self {
        let (segments, audited) = (HashMap::new(), Instant::now());
        let read_back = ChunkId::of(&now_ms().to_be_bytes());
        Self {
            store,
            history,
            segments,
            read_back,
            overwrites: false,
            last: None,
            may_have_chunks: true,
            uploaded_bytes: 0,
            audited,
            swept: None,
            memory: Reservation::default(),
            pacing: Pacing::default(),
        }
    }

    /// Limits the next backups. While they are paced, each write is followed by a pause of the same length.
    pub fn limit(&mut self, memory: Reservation, pacing: Pacing) {
        (self.memory, self.pacing) = (memory, pacing);
    }

    /// A warning if the list of chunks has outgrown its memory.
    pub fn memory_shortage(&self) -> Option<String> {
        self.memory.shortage(list_bytes(self.segments.values().map(|segment| segment.bytes)))
    }

    /// The id of its history.
    pub fn history(&self) -> &str {
        &self.history
    }

    /// Starts a backup, and forgets the segments with a lost chunk, so that they are uploaded again. It lists all chunks
    /// if there is any doubt or `audits` is set. Returns a warning if the last backup could not have been restored.
    pub async fn begin(&mut self, history: &History, audits: bool) -> Result<Option<String>> {
        let is_continuous = self.last.take().is_some_and(|last| history.backups.last() == Some(&last));
        self.store.create_directory(&self.history).await?;
        let mut damage = if is_continuous { self.read_back().await? } else { None };
        let is_due = !is_continuous || audits || damage.is_some() || self.audited.elapsed() >= AUDIT_INTERVAL;
        if is_due && !self.segments.is_empty() && self.audit().await? && is_continuous {
            damage.get_or_insert_with(|| "chunks were deleted or truncated".to_owned());
        }
        Ok(damage.map(|damage| {
            format!(
                "stored data was unreadable, and is uploaded again: {damage}. Remove any rule that expires or archives \
                 objects, and run `pillion backup verify --all`"
            )
        }))
    }

    /// Reads the next few chunks, and returns the error of an unreadable one.
    async fn read_back(&mut self) -> Result<Option<String>> {
        let (mut total, mut damage) = (0, None);
        for _ in 0..self.chunks().take(READ_BACK_CHUNKS).count() {
            let chunks = self.segments.values().flat_map(|it| it.chunks.iter().zip(layout(it.bytes)));
            let next = chunks.min_by_key(|((id, _), _)| (id.0 <= self.read_back.0, id.0));
            let Some((&(id, _), range)) = next else { break };
            let bytes = range.end - range.start;
            self.read_back = id;
            match download::read(self.store.clone(), id.key(&self.history), id, bytes as usize, Duration::ZERO).await {
                Ok(_) => total += bytes,
                Err(error @ BackupError::Store { is_transient: true, .. }) => return Err(error),
                Err(error) => {
                    self.segments.retain(|_, segment| segment.chunks.iter().all(|(other, _)| *other != id));
                    (self.overwrites, damage) = (true, Some(error.to_string()));
                }
            }
            if total >= READ_BACK_BYTES {
                break;
            }
        }
        Ok(damage)
    }

    /// Returns whether the listing lacks a chunk, or has a truncated one.
    async fn audit(&mut self) -> Result<bool> {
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
        let has_lost = !missing.is_empty();
        let lost = self.segments.iter().filter(|(_, it)| it.chunks.iter().any(|(id, _)| missing.contains_key(id)));
        for identity in lost.map(|(identity, _)| *identity).collect::<Vec<_>>() {
            self.segments.remove(&identity);
            self.may_have_chunks = true;
        }
        self.audited = Instant::now();
        Ok(has_lost)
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
        self.overwrites = false;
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
                modified_ms: segment.modified_ms(),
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
        let sizes = cut.logs.iter().flat_map(|log| &log.segments).map(|segment| segment.bytes);
        let permits = Arc::new(Semaphore::new(self.memory.in_flight_bytes(list_bytes(sizes))));
        let mut transfer =
            Transfer { cut, is_preview, reader: None, requests: JoinSet::new(), permits, progress, done: 0, total };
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
                let may_exist = self.may_have_chunks && !self.overwrites;
                transfer.send(self.store.clone(), id.key(&self.history), compressed, may_exist).await;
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
            if self.pacing.applies(transfer.is_preview) {
                let started = Instant::now();
                let bytes = transfer.requests.join_next().await.transpose()?.transpose()?.unwrap_or_default();
                self.uploaded_bytes += bytes;
                if bytes > 0 {
                    tracing::debug!(bytes, "pausing after a backup's write");
                    tokio::time::sleep(started.elapsed().min(PAUSE_MAX)).await;
                }
            }
            (transfer.progress)(transfer.done, transfer.total);
        }
        known.chunks.shrink_to_fit();
        transfer.reader = Some(reader);
        Ok(())
    }
}

/// The memory for remembering the chunks of segments with these sizes.
fn list_bytes(sizes: impl Iterator<Item = u64>) -> usize {
    sizes.map(|bytes| size_of::<(u64, Uploaded)>() + layout(bytes).count() * size_of::<(ChunkId, u32)>()).sum()
}

fn full_chunks(bytes: u64) -> u64 {
    bytes - bytes % CHUNK_BYTES
}

/// One pass over a cut. Its buffers are freed between backups.
struct Transfer<'a> {
    cut: &'a Cut,
    is_preview: bool,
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
