//! Group commit across partitions: one journal sync in place of one sync for each of them.
//!
//! A partition is queued either here or with the sync threads, never both. Whatever the journal cannot take goes to the
//! sync threads, so a full, failed or missing journal costs only time. A checkpoint syncs every partition that has
//! entries and then resets the journal, which takes no entries meanwhile.
//!
//! The journal needs only one region, because partitions can sync by themselves during a checkpoint.

mod group;
mod round;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

pub(crate) use group::SyncGroup;

use super::sync::{SyncJob, SyncScheduler};
use super::{Partition, State};
use crate::config::{BrokerConfig, Durability};
use crate::storage::disk::OpenFiles;
use crate::storage::journal::{self, JournalFile};

const CAPACITY_MIN: u64 = 16 * 1024;

/// The broker's journal and the partitions that wait for it.
pub(crate) struct Journal {
    files: Arc<OpenFiles>,
    scheduler: SyncScheduler,
    root: PathBuf,
    capacity: u64,
    /// Created at its first use. Only the running job and [`Journal::exclude`] lock it.
    file: Mutex<Option<JournalFile>>,
    /// No partition is locked while this is held.
    queue: Mutex<Queue>,
    was_reset: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Arc<Partition>>,
    /// Whether the job is queued or running.
    is_scheduled: bool,
    phase: Phase,
    /// The number of resets.
    generation: u64,
    /// The partitions that have entries in this generation.
    members: Vec<Weak<Partition>>,
    /// How many of them have entries that no sync of their segment has covered.
    unsynced: usize,
    /// Whether the file could not be created or written. It is not used until [`Journal::maintain`].
    has_failed: bool,
    /// Whether the file needs another reset to overwrite the frames of the previous generation.
    has_stale_frames: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// The job is to start a checkpoint.
    CheckpointDue,
    /// The members are syncing. If a sync fails, this lasts until the restart, which needs the entries.
    Checkpointing,
}

impl Journal {
    /// The journal that `config` asks for. Any earlier one must be replayed before the first append.
    pub(crate) fn of(config: &BrokerConfig, files: &Arc<OpenFiles>, scheduler: &SyncScheduler) -> Option<Arc<Self>> {
        let bytes = config.journal_bytes.unwrap_or_else(|| config.topic_defaults().volume.journal_bytes());
        (bytes > 0 && config.durability == Durability::Sync).then(|| {
            let (files, scheduler, root) = (Arc::clone(files), scheduler.clone(), config.data_directory.clone());
            let (file, queue, was_reset) = Default::default();
            Arc::new(Self { files, scheduler, root, capacity: bytes.max(CAPACITY_MIN), file, queue, was_reset })
        })
    }

    /// Takes partitions whose sync is marked as queued.
    fn submit(self: &Arc<Self>, partitions: Vec<Arc<Partition>>) {
        let mut queue = self.queue.lock();
        if queue.phase == Phase::Open && !queue.has_failed {
            queue.waiting.extend(partitions);
            self.schedule(queue);
        } else {
            drop(queue);
            partitions.iter().for_each(Partition::schedule_sync);
        }
    }

    fn schedule(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if !std::mem::replace(&mut queue.is_scheduled, true) {
            drop(queue);
            self.scheduler.schedule(Arc::clone(self) as Arc<dyn SyncJob>);
        }
    }

    /// Called periodically: empties the journal, and gives a failed one another try.
    pub(crate) fn maintain(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        queue.has_failed &= queue.phase != Phase::Open;
        self.request_checkpoint(queue);
    }

    fn request_checkpoint(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if queue.phase == Phase::Open && (!queue.members.is_empty() || queue.has_stale_frames) {
            queue.phase = Phase::CheckpointDue;
        }
        if queue.has_work() {
            self.schedule(queue);
        }
    }

    /// Runs `work` while the journal is neither created nor removed, both of which rewrite the directory's format. Blocks.
    pub(crate) fn exclude<T>(&self, work: impl FnOnce() -> T) -> T {
        let _file = self.file.lock();
        work()
    }

    /// Whether some records are durable only in the journal.
    pub(crate) fn is_needed(&self) -> bool {
        self.queue.lock().unsynced > 0
    }

    /// Asks the members to sync their segments.
    fn begin_checkpoint(&self, mut queue: MutexGuard<'_, Queue>) {
        queue.phase = Phase::Checkpointing;
        let (waiting, members) = (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.members));
        drop(queue);
        waiting.iter().for_each(Partition::schedule_sync);
        for partition in members.iter().filter_map(Weak::upgrade) {
            let mut state = partition.state.lock();
            // A sync that is already queued covers the entries, since only this job adds any.
            if state.sync.claim_for_journal() {
                drop(state);
                partition.schedule_sync();
            }
        }
    }

    /// Discards the entries, whose segments are all synced. Returns whether that is durable.
    fn end_checkpoint(&self) -> bool {
        let mut file = self.file.lock();
        if file.as_mut().is_none_or(|file| file.reset().is_err()) {
            file.take();
            if let Err(error) = journal::remove(&**self.files.disk(), &self.root) {
                tracing::warn!(%error, "cannot reset or remove the journal, so partitions are synced one by one");
                return false;
            }
        }
        let mut queue = self.queue.lock();
        queue.phase = Phase::Open;
        queue.generation += 1;
        queue.has_stale_frames = file.as_ref().is_some_and(JournalFile::has_stale_frames);
        self.was_reset.notify_all();
        true
    }
}

impl Queue {
    fn has_work(&self) -> bool {
        match self.phase {
            Phase::Open => !self.waiting.is_empty(),
            Phase::CheckpointDue => true,
            Phase::Checkpointing => self.unsynced == 0,
        }
    }
}

impl SyncJob for Journal {
    fn run(self: Arc<Self>) -> bool {
        let queue = self.queue.lock();
        let mut is_stuck = false;
        match queue.phase {
            _ if !queue.has_work() => drop(queue),
            Phase::Open => {
                drop(queue);
                self.commit_waiting();
            }
            Phase::CheckpointDue => self.begin_checkpoint(queue),
            Phase::Checkpointing => {
                drop(queue);
                is_stuck = !self.end_checkpoint();
            }
        }
        let mut queue = self.queue.lock();
        queue.is_scheduled = !is_stuck && queue.has_work();
        queue.is_scheduled
    }
}

impl Partition {
    /// Records that the partition no longer needs its journal entries: its segments are synced, or deleted.
    pub(super) fn release_journal(&self, state: &mut State) {
        let Some(journal) = &self.shared.journal else { return };
        if state.sync.release_journal() {
            let mut queue = journal.queue.lock();
            queue.unsynced -= 1;
            if queue.has_work() {
                journal.schedule(queue);
            }
        }
    }

    /// Waits until the journal holds none of the partition's present entries, whose replay would corrupt a segment that
    /// was replaced. Returns false after `timeout`. Blocks.
    pub(crate) fn await_journal_reset(&self, timeout: Duration) -> bool {
        let generation = self.state.lock().sync.journal_generation();
        let (Some(journal), Some(generation)) = (&self.shared.journal, generation) else { return true };
        let queue = journal.queue.lock();
        if queue.generation > generation {
            return true;
        }
        journal.request_checkpoint(queue);
        let mut queue = journal.queue.lock();
        journal.was_reset.wait_while_for(&mut queue, |queue| queue.generation == generation, timeout);
        queue.generation > generation
    }
}
