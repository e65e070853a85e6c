//! The catalogue: which topics there are, kept in a log of its own, `__pillion_catalogue-0`.
//!
//! Every change is a record, synced before anyone sees its effect, and replayed at start. The latest record of a key
//! counts; a null value takes the key away. Keys are text: `topic/NAME`, `broker-config/NODE`, `leader-epoch`,
//! `producer-ids`. In a replica set, a record takes effect only once it is committed.
//!
//! The catalogue is an ordinary log with built-in settings, so the broker has one storage engine and one recovery. A
//! replica set keeps its topics here too, and not in the arbiter's database, because a restore of that database would
//! forget them.

mod applied;
mod backup;
mod broker_configs;
mod entries;
mod error;
mod group_configs;
mod record;
mod replica;
mod service_groups;
mod store;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::HashSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

pub(crate) use applied::Applied;
pub(crate) use broker_configs::BROKER_CONFIG_PREFIX;
pub(crate) use entries::EncodedEntries;
pub use error::CatalogueError;
pub(crate) use group_configs::{GroupConfigChangeError, GroupConfigs};
pub(crate) use record::{ConfigEntry, TopicRecord};
use record::{LeaderEpochRecord, ProducerIdsRecord};
use replica::CatalogueReplica;
pub(crate) use replica::CatalogueRole;
pub use service_groups::ServiceGroup;
use store::{Change, Entries, Store};
pub(crate) use topics::{Topic, TopicUsage, Topics, TopicsSnapshot};

use crate::storage::disk::OpenFiles;
use crate::storage::log::Log;
use crate::storage::log::compaction::CompactionError;
pub(crate) use crate::storage::names::CATALOGUE_DIRECTORY as DIRECTORY;

/// The catalogue's topic id between the members of a replica set. Its only partition is 0.
pub(crate) const CATALOGUE_ID: Uuid = Uuid::nil();

const LEADER_EPOCH_KEY: &str = "leader-epoch";
const PRODUCER_IDS_KEY: &str = "producer-ids";
const TOPIC_PREFIX: &str = "topic/";
/// Producer ids made durable at once: a crash wastes at most so many.
const PRODUCER_IDS_BLOCK: i64 = 1_000;

/// The catalogue's log and what it says.
pub(crate) struct Catalogue {
    store: Arc<Store>,
    /// The ids of the durable block that have not been given out.
    producer_ids: Mutex<Range<i64>>,
    /// `None` on a single node.
    replica: Option<Arc<CatalogueReplica>>,
}

impl Catalogue {
    /// Opens and replays the catalogue of a single node. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] when it cannot be read, or was written by a newer version.
    pub(crate) fn open(files: &Arc<OpenFiles>, data: &Path, clean: bool) -> Result<Self, CatalogueError> {
        let store = Store::open(files, data, clean)?;
        applied::leave_replica_set(&store)?;
        let entries = store.replay(i64::MAX)?;
        let Counters { leader_epoch, next_producer_id } = Counters::of(&entries)?;
        store.set_leader_epoch(leader_epoch);
        *store.entries.lock() = entries;
        Ok(Self::new(Arc::new(store), next_producer_id, None))
    }

    fn new(store: Arc<Store>, next_producer_id: Option<i64>, replica: Option<Arc<CatalogueReplica>>) -> Self {
        let next_producer_id = next_producer_id.unwrap_or_else(first_producer_id);
        Self { store, producer_ids: Mutex::new(next_producer_id..next_producer_id), replica }
    }

    /// The topics it holds, with their names.
    ///
    /// # Errors
    /// [`CatalogueError`] when a record is not readable.
    pub(crate) fn topics(&self) -> Result<Vec<(String, TopicRecord)>, CatalogueError> {
        self.entries(TOPIC_PREFIX)
    }

    /// The topics whose last record in the log is a deletion. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] if the log cannot be read.
    pub(crate) fn deleted_topics(&self) -> Result<HashSet<String>, CatalogueError> {
        let mut deleted = HashSet::new();
        self.store.read(0..self.end_offset(), |(key, value)| match key.strip_prefix(TOPIC_PREFIX) {
            Some(name) if value.is_none() => drop(deleted.insert(name.to_owned())),
            Some(name) => drop(deleted.remove(name)),
            None => {}
        })?;
        Ok(deleted)
    }

    /// Whether nothing was ever written to it: the data directory is new, or another program's.
    pub(crate) fn is_new(&self) -> bool {
        self.end_offset() == 0 && self.store.entries.lock().is_empty()
    }

    /// The offset at which its log ends.
    pub(crate) fn end_offset(&self) -> i64 {
        self.store.end_offset()
    }

    /// The epoch to write in. After an unclean stop it is a new one, durable before this returns: a consumer that
    /// read past what survived is then told to truncate instead of silently skipping. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] when it cannot be written.
    pub(crate) fn begin_leader_epoch(&self, clean: bool) -> Result<i32, CatalogueError> {
        if !clean && !self.is_new() {
            let leader_epoch = self.store.leader_epoch() + 1;
            self.write(Counters { leader_epoch, next_producer_id: None }.changes()?)?;
            self.store.set_leader_epoch(leader_epoch);
        }
        Ok(self.store.leader_epoch())
    }

    /// Makes topics and records given as null for deletion durable, all or none. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] when it cannot be written.
    pub(crate) fn put_topics(
        &self,
        topics: impl IntoIterator<Item = (String, Option<TopicRecord>)>,
    ) -> Result<(), CatalogueError> {
        self.put_entries(TOPIC_PREFIX, topics)
    }

    /// Takes over what another program kept in the data directory, as one durable batch, all or nothing. The epoch
    /// begins where that program's ended, producer ids above its own. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] when it cannot be written.
    pub(crate) fn adopt(
        &self,
        topics: impl IntoIterator<Item = (String, TopicRecord)>,
        mut others: EncodedEntries,
        leader_epoch: i32,
        next_producer_id: i64,
    ) -> Result<(), CatalogueError> {
        let next_producer_id = first_producer_id().max(next_producer_id);
        let mut changes = Counters { leader_epoch, next_producer_id: Some(next_producer_id) }.changes()?;
        others.add(TOPIC_PREFIX, topics)?;
        changes.extend(others.0);
        self.write(changes)?;
        self.store.set_leader_epoch(leader_epoch);
        *self.producer_ids.lock() = next_producer_id..next_producer_id;
        Ok(())
    }

    /// A producer id that was never given out before. Blocks once in a block.
    ///
    /// # Errors
    /// [`CatalogueError`] when the next block cannot be made durable.
    pub(crate) fn next_producer_id(&self) -> Result<i64, CatalogueError> {
        let mut ids = self.producer_ids.lock();
        if ids.is_empty() {
            let next_producer_id = ids.end + PRODUCER_IDS_BLOCK;
            self.put_entries(PRODUCER_IDS_KEY, [(String::new(), Some(ProducerIdsRecord { next_producer_id }))])?;
            ids.end = next_producer_id;
        }
        ids.start += 1;
        Ok(ids.start - 1)
    }

    /// As [`Catalogue::next_producer_id`], if the current block has an id left. It does not wait for a write.
    pub(crate) fn reserved_producer_id(&self) -> Option<i64> {
        self.producer_ids.try_lock_for(std::time::Duration::from_millis(1))?.next()
    }

    /// Whether changes can be written: on a single node, and on a leader that serves or drains.
    pub(crate) fn accepts_writes(&self) -> bool {
        self.replica.as_ref().is_none_or(|replica| replica.check_leads().is_ok())
    }

    /// Makes one batch of changes durable, or committed in a replica set, and then effective. Blocks.
    fn write(&self, changes: Vec<Change>) -> Result<(), CatalogueError> {
        // A batch without records would end the log for whoever reads it back.
        if changes.is_empty() {
            return Ok(());
        }
        let _writing = self.store.writing.lock();
        match &self.replica {
            Some(replica) => replica.commit(&changes)?,
            None => self.store.append_and_sync(&changes)?,
        }
        store::apply(&mut self.store.entries.lock(), changes);
        Ok(())
    }

    /// Compacts the log when it is time to. Blocks; changes wait meanwhile, for the log is small.
    ///
    /// # Errors
    /// [`CompactionError`]; the log is whole all the same.
    pub(crate) fn compact(&self, dedupe_buffer_bytes: usize) -> Result<(), CompactionError> {
        let _writing = self.store.writing.lock();
        self.store.compact(self.replica.as_ref().map(|replica| replica.cleanable_below()), dedupe_buffer_bytes)
    }

    /// Runs `work` while it holds the log; `None` if that is offline.
    pub(crate) fn with_log<T>(&self, work: impl FnOnce(&Log) -> T) -> Option<T> {
        self.store.log().ok().map(|log| work(&log))
    }

    /// Trims and syncs the log for a clean stop. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] when it cannot be written.
    pub(crate) fn close(&self) -> Result<(), CatalogueError> {
        let _writing = self.store.writing.lock();
        Ok(self.store.log()?.close()?)
    }
}

/// The entries that must never go back.
#[derive(Debug, Clone, Copy)]
struct Counters {
    leader_epoch: i32,
    /// The first id that was never in a block.
    next_producer_id: Option<i64>,
}

impl Counters {
    /// The producer ids that each epoch of a replica set skips. An unclean election may lose the records of blocks whose
    /// ids are still in use.
    const PRODUCER_IDS_PER_EPOCH: i64 = 1 << 20;

    fn of(entries: &Entries) -> Result<Self, CatalogueError> {
        let leader_epoch = record::read::<LeaderEpochRecord>(entries.get(LEADER_EPOCH_KEY))?;
        let producer_ids = record::read::<ProducerIdsRecord>(entries.get(PRODUCER_IDS_KEY))?;
        Ok(Self {
            leader_epoch: leader_epoch.map_or(0, |record| record.leader_epoch),
            next_producer_id: producer_ids.map(|record| record.next_producer_id),
        })
    }

    fn max(self, other: Self) -> Self {
        Self {
            leader_epoch: self.leader_epoch.max(other.leader_epoch),
            next_producer_id: self.next_producer_id.max(other.next_producer_id),
        }
    }

    /// The counters at the start of a later epoch.
    fn in_epoch(self, leader_epoch: i32) -> Self {
        let skipped = i64::from(leader_epoch - self.leader_epoch) * Self::PRODUCER_IDS_PER_EPOCH;
        Self { leader_epoch, next_producer_id: self.next_producer_id.map(|id| id + skipped) }
    }

    fn changes(self) -> Result<Vec<Change>, CatalogueError> {
        let Self { leader_epoch, next_producer_id } = self;
        let mut changes = EncodedEntries::default();
        changes.add(LEADER_EPOCH_KEY, [(String::new(), LeaderEpochRecord { leader_epoch })])?;
        let producer_ids = next_producer_id.map(|next_producer_id| ProducerIdsRecord { next_producer_id });
        changes.add(PRODUCER_IDS_KEY, producer_ids.map(|record| (String::new(), record)))?;
        Ok(changes.0)
    }
}

/// Where a catalogue's producer ids begin. Kafka counts from 0, and takes a batch whose id and sequence its log holds for
/// one sent again: it would acknowledge and drop it. So that logs can be carried from one broker to another, each
/// catalogue begins somewhere of its own, far above what Kafka gives out, and below 2^53, up to which clients that keep
/// numbers as fractions are exact.
fn first_producer_id() -> i64 {
    1 << 52 | i64::from(rand::random::<u32>()) << 20
}
