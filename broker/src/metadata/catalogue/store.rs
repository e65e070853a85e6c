//! The catalogue's log, and the entries that are in effect.
//!
//! Invariant: each batch is synced before the next is written. Whoever changes the log holds `writing`, and locks the log
//! itself only briefly, so that followers' reads do not wait for a sync or a commit.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::{BatchBuilder, BatchHeader, Compression, Record, read_batch};

use super::{CATALOGUE_ID, CatalogueError, DIRECTORY};
use crate::storage::disk::{Disk, OpenFiles};
use crate::storage::log::compaction::CompactionError;
use crate::storage::log::{CleanedGroup, Log, LogConfig, LogError, Opening, ReadFrom};

/// The latest value of every key.
pub(super) type Entries = BTreeMap<String, Bytes>;

/// A key's new value, or its deletion.
pub(super) type Change = (String, Option<Bytes>);

pub(super) struct Store {
    pub(super) disk: Arc<dyn Disk>,
    /// The data directory.
    pub(super) root: PathBuf,
    pub(super) writing: Mutex<()>,
    pub(super) entries: Mutex<Entries>,
    state: Mutex<State>,
}

struct State {
    log: Log,
    /// The epoch that new batches get.
    leader_epoch: i32,
    /// A sync failed: no later one makes up for it, so nothing more is written before the next start.
    offline: bool,
}

impl Store {
    /// Opens the log. No entry is in effect yet. Blocks.
    pub(super) fn open(files: &Arc<OpenFiles>, root: &Path, clean: bool) -> Result<Self, CatalogueError> {
        let opening = Opening {
            clean,
            recovery_point: 0,
            is_known: false,
            log_start_offset: 0,
            cleaned_to: None,
            now_ms: now_ms(),
        };
        let log = Log::open(Arc::clone(files), &root.join(DIRECTORY), CATALOGUE_ID, Arc::new(log_config()), opening)?;
        // Each batch is synced before the next is written: whole ones behind a bad one are no crash's doing.
        let listed = files.disk().list(log.directory());
        let listed = listed.map_err(|source| LogError::Io { path: log.directory().to_owned(), source })?;
        if let Some(aside) = listed.into_iter().find(|entry| entry.name.ends_with(".log.quarantined")) {
            return Err(CatalogueError::Damaged(aside.path));
        }
        Ok(Self {
            disk: Arc::clone(files.disk()),
            root: root.to_owned(),
            writing: Mutex::default(),
            entries: Mutex::default(),
            state: Mutex::new(State { log, leader_epoch: 0, offline: false }),
        })
    }

    /// Locks the log, unless it is offline.
    pub(super) fn log(&self) -> Result<MappedMutexGuard<'_, Log>, CatalogueError> {
        MutexGuard::try_map(self.state.lock(), |state| (!state.offline).then_some(&mut state.log))
            .map_err(|_| CatalogueError::Offline)
    }

    pub(super) fn go_offline(&self) {
        self.state.lock().offline = true;
    }

    pub(super) fn end_offset(&self) -> i64 {
        self.state.lock().log.next_offset()
    }

    pub(super) fn leader_epoch(&self) -> i32 {
        self.state.lock().leader_epoch
    }

    pub(super) fn set_leader_epoch(&self, leader_epoch: i32) {
        self.state.lock().leader_epoch = leader_epoch;
    }

    /// Appends changes, of which there is at least one, as one batch. [`Store::sync`] must follow.
    pub(super) fn append(&self, changes: &[Change]) -> Result<Range<i64>, CatalogueError> {
        let (batch, leader_epoch) = (encode(changes)?, self.leader_epoch());
        let appended = self.log()?.append(&batch, BatchHeader::parse(&batch)?, leader_epoch, now_ms())?;
        Ok(appended.base_offset..appended.next_offset)
    }

    /// Syncs the batch that begins at `durable_end`. The log goes offline if that fails. Blocks.
    pub(super) fn sync(&self, durable_end: i64) -> Result<(), CatalogueError> {
        let dirty = self.log()?.dirty();
        let synced = dirty.sync(&*self.disk);
        let mut state = self.state.lock();
        if let Err(source) = synced {
            state.offline = true;
            if let Err(error) = state.log.mark_sync_failed(durable_end) {
                tracing::error!(%error, "cannot record the catalogue's last durable offset");
            }
            return Err(self.failed(source));
        }
        state.log.synced(&dirty);
        Ok(())
    }

    pub(super) fn append_and_sync(&self, changes: &[Change]) -> Result<(), CatalogueError> {
        self.sync(self.append(changes)?.start)
    }

    /// Visits the changes of the batches that begin within `offsets`, in order. Blocks.
    pub(super) fn read(&self, offsets: Range<i64>, mut visit: impl FnMut(Change)) -> Result<(), CatalogueError> {
        let mut offset = offsets.start;
        while offset < offsets.end {
            let log = self.log()?;
            let found = log.segments().read(offset.max(log.log_start_offset()), log.end(), 1, ReadFrom::Disk)?;
            drop(log);
            let Some(slice) = found else { break };
            let mut batch = vec![0; slice.length];
            slice.file.read_at(slice.position, &mut batch).map_err(|source| self.failed(source))?;
            let (header, changes) = decode(batch)?;
            if header.base_offset < offsets.end {
                changes.for_each(&mut visit);
            }
            offset = header.next_offset();
        }
        Ok(())
    }

    /// The entries that the log below `end` amounts to. Blocks.
    pub(super) fn replay(&self, end: i64) -> Result<Entries, CatalogueError> {
        let mut entries = Entries::new();
        self.read(0..end, |change| apply(&mut entries, [change]))?;
        Ok(entries)
    }

    /// Compacts the log if that is due. A member of a replica set passes the offset to stay below. Blocks.
    pub(super) fn compact(&self, below: Option<i64>, dedupe_buffer_bytes: usize) -> Result<(), CompactionError> {
        let failed = |error: LogError| CompactionError::Write { source: io::Error::other(error) };
        let Ok(mut log) = self.log() else { return Ok(()) };
        let now_ms = now_ms();
        log.save_epochs().map_err(failed)?;
        log.remove_due(now_ms).map_err(|source| CompactionError::Write { source })?;
        // No checkpoint file speaks of this log: a start reads all of it, and expects what compaction leaves.
        let recovery_point = log.recovery_point();
        log.recovery_point_written(recovery_point);
        let Some(round) = log.begin_round(below.unwrap_or(log.next_offset()), now_ms) else { return Ok(()) };
        if below.is_some() {
            log.raise_cleaned_offset(round.bound()).map_err(failed)?;
        }
        drop(log);
        let mut swap_in = |group: &CleanedGroup| self.state.lock().log.swap_in(group, now_ms).map_err(failed);
        let (end, _) = round.run(dedupe_buffer_bytes, &|| true, &mut swap_in)?;
        self.state.lock().log.cleaned_to(end);
        Ok(())
    }

    pub(super) fn failed(&self, source: io::Error) -> CatalogueError {
        LogError::Io { path: self.root.join(DIRECTORY), source }.into()
    }
}

/// Settings of the catalogue's own log, compiled in: they must be known before anything can be read.
fn log_config() -> LogConfig {
    LogConfig {
        segment_bytes: 1 << 20,
        grow_ahead_bytes: 64 * 1024,
        delete: false,
        compact: true,
        ..LogConfig::default()
    }
}

pub(super) fn encode(changes: &[Change]) -> Result<Bytes, CatalogueError> {
    let (mut builder, timestamp) = (BatchBuilder::new(Compression::None), now_ms());
    for (key, value) in changes {
        let key = Some(Bytes::from(key.clone()));
        builder.push(&Record { timestamp, key, value: value.clone(), ..Record::default() });
    }
    Ok(builder.build(None)?)
}

pub(super) fn decode(batch: Vec<u8>) -> Result<(BatchHeader, impl Iterator<Item = Change>), CatalogueError> {
    let (header, records) = read_batch(&Bytes::from(batch))?;
    let change = |record: Record| {
        // A copy, because a slice would keep its whole batch in memory.
        let value = record.value.map(|value| Bytes::copy_from_slice(&value));
        (String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned(), value)
    };
    Ok((header, records.into_iter().map(change)))
}

pub(super) fn apply(entries: &mut Entries, changes: impl IntoIterator<Item = Change>) {
    for (key, value) in changes {
        match value {
            Some(value) => entries.insert(key, value),
            None => entries.remove(&key),
        };
    }
}

/// The changes that turn `from` into `to`.
pub(super) fn differences<'a>(from: &'a Entries, to: &'a Entries) -> impl Iterator<Item = Change> + 'a {
    let deleted = from.keys().filter(|key| !to.contains_key(*key)).map(|key| (key.clone(), None));
    let changed = to.iter().filter(|(key, value)| from.get(*key) != Some(value));
    deleted.chain(changed.map(|(key, value)| (key.clone(), Some(value.clone()))))
}
