//! A partition: its log, its high watermark, and those who wait for either.
//!
//! Invariants: log start ≤ last stable ≤ high watermark ≤ log end. The high watermark is what fdatasync has
//! confirmed (or, with `log.durability=async`, what was written): no consumer reads, and no acks=all answer tells
//! of, what a power cut can take back. In a replica set it also waits for the awaited followers ([`replica`]). One lock
//! orders everything; on a leader it is never held over a sync or a send.

mod appending;
mod closing;
mod compaction;
mod cut;
mod deferred;
mod error;
mod isolation;
mod journal;
mod measures;
mod memory;
mod offline;
mod reading;
mod replica;
pub(crate) mod scan;
mod signal;
mod space;
pub(crate) mod sync;
mod sync_job;
mod sync_state;
#[cfg(test)]
pub(crate) mod tests;
mod transactions;
mod trimming;
mod upkeep;
pub(crate) mod validate;
mod view;
mod waiters;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard, RwLock};

pub(crate) use appending::Hurry;
pub(crate) use closing::ClosingSync;
pub(crate) use compaction::CompactionHold;
pub(crate) use deferred::DeferredSyncs;
pub(crate) use error::AppendError;
pub(crate) use isolation::Isolation;
pub(crate) use journal::{Journal, SyncGroup};
pub(crate) use memory::LogMemory;
pub(crate) use replica::{
    Agreement, FetchPosition, FollowerSession, Followers, LeaderPhase, LogKey, ReplicaError, ReplicaLog,
    ReplicaPositions, ReplicationHub, WriteCheckpoints,
};
pub(crate) use signal::Signal;
pub(crate) use space::{GuardedDisk, Reserve, SpaceGuard};
pub(crate) use transactions::MarkerGuard;
pub(crate) use upkeep::{NO_HOLD, PartitionCheckpoint};
pub(crate) use waiters::{Completion, HighWatermarkWatcher};

use crate::config::Durability;
use crate::metrics::Metrics;
use crate::partition::sync::{DirtyBytes, SyncScheduler};
use crate::storage::decompression::DecompressionPool;
use crate::storage::disk::{Disk, OpenFiles};
use crate::storage::log::{Log, LogPosition, LogRange, LogUsage};
use replica::Replica;
use sync_state::SyncState;
use waiters::{Ready, Turn, Waiters};

/// A write slower than this moves the partition's writes to a blocking thread for [`SLOW_FOR`].
const SLOW_WRITE: Duration = Duration::from_millis(5);
const SLOW_FOR: Duration = Duration::from_secs(1);
/// Unsynced bytes from which on the disk is taken to be busy.
const BUSY_DISK_BYTES: u64 = 8 << 20;

/// What all partitions of a broker share.
pub(crate) struct PartitionShared {
    pub(crate) files: Arc<OpenFiles>,
    pub(crate) scheduler: SyncScheduler,
    /// `None` if it is turned off, or nobody waits for syncs.
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) dirty: DirtyBytes,
    pub(crate) deferred: DeferredSyncs,
    pub(crate) cuts: cut::Cuts,
    pub(crate) space: SpaceGuard,
    pub(crate) memory: LogMemory,
    pub(crate) decompression: DecompressionPool,
    pub(crate) durability: Durability,
    pub(crate) metrics: Arc<Metrics>,
    /// Told when a closed segment is on disk and no checkpoint says so.
    pub(crate) maintenance: Arc<Signal>,
    /// The epoch this start of the broker writes in.
    pub(crate) leader_epoch: i32,
    /// `None` on a single node.
    pub(crate) replication: Option<Arc<ReplicationHub>>,
}

impl PartitionShared {
    /// The disk all logs are on.
    pub(crate) fn disk(&self) -> &dyn Disk {
        &**self.files.disk()
    }
}

/// A partition that this broker leads or copies.
pub(crate) struct Partition {
    topic: Arc<str>,
    index: i32,
    /// Internal topics may use the space that producers may not.
    internal: bool,
    shared: Arc<PartitionShared>,
    state: Mutex<State>,
    /// Shared by the work that changes the log's files without holding `state`, and exclusive for a truncation.
    upkeep: RwLock<()>,
    /// Monotonic nanoseconds since `started` until which writes are taken to be slow.
    slow_until: AtomicI64,
    started: Instant,
    /// [`Log::room`] behind the last append, for those who must not wait for the lock.
    room: AtomicU64,
    /// Bytes sent to those who fetch.
    fetched_bytes: AtomicU64,
    /// The last time that a consumer fetched the first record, in milliseconds since 1970.
    start_fetched_ms: AtomicU64,
}

struct State {
    log: Log,
    high_watermark: LogPosition,
    sync: SyncState,
    /// The number of the last cut that the partition has seen, and the log's range in it.
    cut: Option<(u64, LogRange)>,
    replica: Option<Box<Replica>>,
    /// Where the log is to start once that is written down durably, above where it does.
    planned_start: Option<i64>,
    /// Why nothing more is written here.
    closed: Option<AppendError>,
    /// Why nothing is read here.
    unreadable: Option<offline::Unreadable>,
    waiters: Waiters,
    /// Markers written here since the broker started.
    markers: u64,
    /// Records and bytes appended since then.
    appended_records: u64,
    appended_bytes: u64,
    /// The log's share of the totals in [`LogMemory`].
    charged: LogUsage,
    view: view::ViewCache,
    trimming: trimming::Trimming,
}

/// Where a partition stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionOffsets {
    pub(crate) log_start_offset: i64,
    /// The first record whose transaction has not ended, or the high watermark.
    pub(crate) last_stable_offset: i64,
    pub(crate) high_watermark: i64,
    pub(crate) log_end_offset: i64,
}

impl Partition {
    /// A partition over a recovered log, all of which is durable.
    pub(crate) fn new(topic: Arc<str>, index: i32, internal: bool, log: Log, shared: Arc<PartitionShared>) -> Self {
        let high_watermark = log.end();
        let replica = shared.replication.as_ref().map(|hub| Replica::new(hub, &log, index));
        let mut state = State {
            log,
            high_watermark,
            sync: SyncState::new(high_watermark),
            replica,
            cut: None,
            planned_start: None,
            closed: None,
            unreadable: None,
            waiters: Waiters::default(),
            markers: 0,
            appended_records: 0,
            appended_bytes: 0,
            charged: LogUsage::default(),
            view: view::ViewCache::default(),
            trimming: trimming::Trimming::default(),
        };
        if state.replica.is_some() {
            state.log.snapshot_retries();
            state.set_committed(state.log.log_start_offset());
        }
        let (slow_until, started, fetched_bytes) = (AtomicI64::new(0), Instant::now(), AtomicU64::new(0));
        Self {
            start_fetched_ms: AtomicU64::new(0),
            topic,
            index,
            internal,
            shared,
            state: Mutex::new(state),
            upkeep: RwLock::new(()),
            slow_until,
            started,
            room: AtomicU64::new(0),
            fetched_bytes,
        }
    }

    /// Its topic's name.
    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// Its number.
    pub(crate) fn index(&self) -> i32 {
        self.index
    }

    /// Whether it belongs to one of the coordinators' topics.
    pub(crate) fn is_internal(&self) -> bool {
        self.internal
    }

    /// Whether writes here have lately taken long, so that a worker had better not wait for one.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_until.load(Ordering::Relaxed) > self.nanoseconds()
    }

    /// Whether an append of so many bytes is likely to wait for the disk. To grow a file the file system reads its maps of
    /// free blocks, behind all that is being written: on a busy disk that took up to 400 ms.
    pub(crate) fn may_wait(&self, bytes: usize) -> bool {
        self.is_slow()
            || bytes as u64 > self.room.load(Ordering::Relaxed) && self.shared.dirty.bytes() >= BUSY_DISK_BYTES
    }

    fn open_state(&self) -> Result<MutexGuard<'_, State>, AppendError> {
        let state = self.state.lock();
        match &state.closed {
            Some(reason) => Err(reason.clone()),
            None if self.shared.replication.as_ref().is_some_and(|hub| hub.phase() != LeaderPhase::Serving) => {
                Err(AppendError::NotLeader)
            }
            None if self.shared.space.start_is_pending() => Err(AppendError::OutOfSpace),
            None => Ok(state),
        }
    }

    /// Calls `completion` once everything below `offset` is below the high watermark, or cannot be any more. It may
    /// be called before this returns, else on a sync thread.
    pub(crate) fn when_durable(&self, offset: i64, completion: Completion) {
        self.await_offset(offset, Turn::InOrder, completion);
    }

    /// As [`Partition::when_durable`], for an answer to a client: its connection keeps the order, these calls do not.
    pub(crate) fn answer_when_durable(&self, offset: i64, completion: Completion) {
        self.await_offset(offset, Turn::Backwards, completion);
    }

    /// As [`Partition::when_durable`], for what no client is to wait for: behind producers' and consumers' answers.
    pub(crate) fn when_answered(&self, offset: i64, completion: Completion) {
        self.await_offset(offset, Turn::Last, completion);
    }

    fn await_offset(&self, offset: i64, turn: Turn, completion: Completion) {
        let mut state = self.state.lock();
        let hub = self.shared.replication.as_ref();
        if hub.is_some_and(|hub| !hub.may_commit()) {
            drop(state);
            completion(Err(AppendError::NotLeader));
        } else if state.high_watermark.offset >= offset {
            drop(state);
            completion(Ok(()));
        } else if let Some(reason) = state.closed.clone() {
            drop(state);
            completion(Err(reason));
        } else if let Some(hub) = hub {
            state.waiters.await_offset(offset, turn, hub.count_waiter(completion));
        } else {
            state.waiters.await_offset(offset, turn, completion);
        }
    }

    /// Registers a watcher to be told of each move of the high watermark until it is done.
    pub(crate) fn watch(&self, watcher: Arc<dyn HighWatermarkWatcher>) {
        self.state.lock().waiters.watch(watcher);
    }

    /// Whether nothing more is written here.
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed.is_some()
    }

    /// Whether its topic was deleted.
    pub(crate) fn is_deleted(&self) -> bool {
        matches!(self.state.lock().closed, Some(AppendError::Deleted))
    }

    /// Ends the partition, whose topic is being deleted: waiting answers fail, watchers are told.
    pub(crate) fn delete(&self) {
        let mut state = self.state.lock();
        state.log.forget_files();
        self.release_journal(&mut state);
        let ready = state.end(AppendError::Deleted, &self.shared.dirty);
        self.shared.memory.recharge(&mut state);
        drop(state);
        ready.run();
    }

    fn nanoseconds(&self) -> i64 {
        self.started.elapsed().as_nanos() as i64
    }
}

impl State {
    /// Moves the high watermark; answers who must be told.
    fn advance(&mut self, to: LogPosition) -> Ready {
        if to.offset <= self.high_watermark.offset {
            return Ready::default();
        }
        self.high_watermark = to;
        self.log.producers_mut().high_watermark_moved(to.offset);
        self.waiters.up_to(to.offset)
    }

    /// Whether what was written with `log.durability=async` is to be synced now.
    fn is_sync_due(&self, dirty: &DirtyBytes, now_ms: i64) -> bool {
        self.sync.is_due(self.log.config(), dirty.partition_limit(), now_ms) || self.log.has_unsynced_roll()
    }

    fn last_stable_offset(&self) -> i64 {
        let high_watermark = self.high_watermark.offset;
        self.log.producers().first_unstable_offset().map_or(high_watermark, |unstable| unstable.min(high_watermark))
    }

    /// Notes down that a sync failed, for the next start: the page cache is no evidence of what is on disk.
    fn note_sync_failure(&self) {
        if let Err(error) = self.log.mark_sync_failed(self.sync.durable().offset) {
            tracing::error!(%error, "cannot record the log's last durable offset");
        }
    }

    /// Nothing more is written, or synced: what is unsynced holds no other partition's producers up.
    fn end(&mut self, reason: AppendError, dirty: &DirtyBytes) -> Ready {
        dirty.remove(self.sync.take_unsynced_bytes());
        self.closed = Some(reason.clone());
        if let Some(replica) = &self.replica {
            replica.closed(&reason);
        }
        self.waiters.all_failed(reason)
    }
}
