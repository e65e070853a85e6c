//! A replica set member's durable record of how much of the catalogue is in effect.
//!
//! The end of a member's log may be uncommitted, so a start cannot tell from the log which topics its directories belong
//! to. Invariant: the file is written before a change takes effect. It is one record batch, which gives it a checksum.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;

use super::store::{self, Change, Entries, Store};
use super::{CatalogueError, Counters, LEADER_EPOCH_KEY, PRODUCER_IDS_KEY, TOPIC_PREFIX};
use crate::storage::log::LogError;
use crate::storage::names::{APPLIED_CATALOGUE, HIGH_WATERMARKS};

const OFFSET_KEY: &str = "applied-offset";
const FILE_BYTES_MAX: usize = 256 << 20;
/// The epochs that a member skips when it leaves its set. Its clients may have seen later epochs than it has.
const EPOCHS_SKIPPED_ON_LEAVING: i32 = 1 << 16;

/// The entries that are in effect.
pub(crate) enum Applied {
    /// Those of the log below this offset.
    Prefix(i64),
    /// These, of which there is at least one. The log is being copied again, and says nothing yet.
    Snapshot(Entries),
}

impl Applied {
    /// # Errors
    /// The file is damaged.
    pub(crate) fn decode(content: Vec<u8>) -> Result<Self, CatalogueError> {
        let mut entries = Entries::new();
        store::apply(&mut entries, store::decode(content)?.1);
        let offset = entries.get(OFFSET_KEY).and_then(|value| Some(i64::from_be_bytes(value[..].try_into().ok()?)));
        Ok(offset.map_or(Self::Snapshot(entries), Self::Prefix))
    }

    /// Reads the file, and checks that the log still has what is in effect. Blocks.
    pub(super) fn load(store: &Store) -> Result<Option<Self>, CatalogueError> {
        let content = store.disk.read_small(&path(store), FILE_BYTES_MAX).map_err(|source| failed(store, source))?;
        let damaged = |what: &str| failed(store, io::Error::new(io::ErrorKind::InvalidData, what));
        match content.map(Self::decode).transpose().map_err(|_| damaged("the file is damaged"))? {
            Some(Self::Prefix(offset)) if offset > store.end_offset() => {
                Err(damaged("the catalogue has lost committed changes"))
            }
            applied => Ok(applied),
        }
    }

    /// Replaces the file durably. Blocks.
    pub(super) fn save(&self, store: &Store) -> Result<(), CatalogueError> {
        let changes: Vec<Change> = match self {
            Self::Prefix(offset) => vec![(OFFSET_KEY.to_owned(), Some(Bytes::copy_from_slice(&offset.to_be_bytes())))],
            Self::Snapshot(entries) => entries.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect(),
        };
        store.disk.replace_small(&path(store), &store::encode(&changes)?).map_err(|source| failed(store, source))
    }

    pub(super) fn entries(&self, store: &Store) -> Result<Entries, CatalogueError> {
        match self {
            Self::Prefix(offset) => store.replay(*offset),
            Self::Snapshot(entries) => Ok(entries.clone()),
        }
    }
}

/// The changes that give a log with the entries `logged` those in `applied` again, apart from the counters.
pub(super) fn restoring<'a>(logged: &'a Entries, applied: &'a Entries) -> impl Iterator<Item = Change> + 'a {
    store::differences(logged, applied).filter(|(key, _)| key != LEADER_EPOCH_KEY && key != PRODUCER_IDS_KEY)
}

/// Makes a single node's catalogue, or an empty one, a member's. All of it is in effect, and any of it may be compacted.
/// Blocks.
pub(super) fn join_replica_set(store: &Store) -> Result<Applied, CatalogueError> {
    // Kafka may have left one.
    remove(store, HIGH_WATERMARKS)?;
    let end = store.end_offset();
    store.log()?.raise_cleaned_offset(end)?;
    let applied = Applied::Prefix(end);
    applied.save(store).map(|()| applied)
}

/// Turns a former member's catalogue into a single node's, whose whole log is in effect. The topics stay those that the
/// directories belong to. Does nothing to any other catalogue. Blocks.
pub(super) fn leave_replica_set(store: &Store) -> Result<(), CatalogueError> {
    let Some(applied) = Applied::load(store)? else { return Ok(()) };
    let (logged, entries) = (store.replay(i64::MAX)?, applied.entries(store)?);
    let counters = Counters::of(&logged)?.max(Counters::of(&entries)?);
    let counters = counters.in_epoch(counters.leader_epoch.saturating_add(EPOCHS_SKIPPED_ON_LEAVING));
    let is_snapshot = matches!(applied, Applied::Snapshot(_));
    let mut changes = counters.changes()?;
    changes.extend(restoring(&logged, &entries).filter(|(key, _)| is_snapshot || key.starts_with(TOPIC_PREFIX)));
    store.set_leader_epoch(counters.leader_epoch);
    store.append_and_sync(&changes)?;
    remove(store, HIGH_WATERMARKS)?;
    remove(store, APPLIED_CATALOGUE)
}

/// Removes a file of the data directory durably.
fn remove(store: &Store, name: &str) -> Result<(), CatalogueError> {
    let path = store.root.join(name);
    let removed = store.disk.remove(&path).and_then(|()| store.disk.sync_directory(&store.root));
    Ok(removed.map_err(|source| LogError::Io { path, source })?)
}

fn path(store: &Store) -> PathBuf {
    store.root.join(APPLIED_CATALOGUE)
}

fn failed(store: &Store, source: io::Error) -> CatalogueError {
    LogError::Io { path: path(store), source }.into()
}
