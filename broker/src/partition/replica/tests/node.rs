//! One replica of a partition on a simulated disk, started and stopped as a broker does it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::{
    BatchBuilder, BatchHeader, BatchProducer, Compression, EndTransactionMarker, Record, read_batch,
};
use uuid::Uuid;

use crate::config::topic::TopicConfig;
use crate::config::{BrokerConfig, Durability};
use crate::metadata::catalogue::{Topic, Topics};
use crate::metadata::checkpoints::{CheckpointFiles, Checkpoints};
use crate::partition::sync::SyncScheduler;
use crate::partition::*;
use crate::storage::disk::{Disk, OpenFiles, SimulatedDisk};
use crate::storage::journal;
use crate::storage::log::{Log, LogConfig, ReadFrom};

pub(super) const ROOT: &str = "/data";
pub(super) const DIRECTORY: &str = "/data/t-0";
pub(super) const LONG: Duration = Duration::from_secs(30);
const TOPIC_ID: Uuid = Uuid::from_u128(7);

pub(super) fn config(compact: bool) -> LogConfig {
    LogConfig {
        segment_bytes: 1024,
        grow_ahead_bytes: 512,
        index_interval_bytes: 200,
        compact,
        delete_retention_ms: 0,
        min_cleanable_dirty_ratio: 0.0,
        ..LogConfig::default()
    }
}

/// A batch with these keys and values.
pub(super) fn batch(records: &[(u8, Option<u64>)], producer: Option<BatchProducer>) -> (Bytes, BatchHeader) {
    let mut builder = BatchBuilder::new(Compression::None);
    for (key, value) in records {
        let (key, value) = (Some(Bytes::from(vec![*key])), value.map(|value| Bytes::from(format!("{value:40}"))));
        builder.push(&Record { timestamp: now_ms(), key, value, ..Record::default() });
    }
    let batch = builder.build(producer).expect("builds");
    let header = BatchHeader::verify(&batch).expect("is whole");
    (batch, header)
}

pub(super) fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + LONG;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition does not come true");
        std::thread::sleep(Duration::from_micros(50));
    }
}

/// The batches of a log from `offset` on.
pub(super) fn batches_of(log: &Log, mut offset: i64) -> Vec<(BatchHeader, Bytes)> {
    let mut batches = Vec::new();
    while let Some(slice) = log.segments().read(offset, log.end(), 1, ReadFrom::Disk).expect("reads") {
        let mut bytes = vec![0; slice.length];
        slice.file.read_at(slice.position, &mut bytes).expect("reads");
        let header = BatchHeader::verify(&bytes).expect("is whole");
        offset = header.next_offset();
        batches.push((header, bytes.into()));
    }
    batches
}

/// The last value of each key among the records of `batches` from `start` on.
pub(super) fn values<'a>(
    batches: impl Iterator<Item = &'a (BatchHeader, Bytes)>,
    start: i64,
) -> BTreeMap<Bytes, Bytes> {
    let mut values = BTreeMap::new();
    let data = batches.filter(|(header, _)| !header.is_control());
    for record in data.flat_map(|(_, bytes)| read_batch(bytes).expect("reads").1).filter(|one| one.offset >= start) {
        let key = record.key.expect("has a key");
        match record.value {
            Some(value) => values.insert(key, value),
            None => values.remove(&key),
        };
    }
    values
}

pub(super) struct Node {
    pub(super) disk: SimulatedDisk,
    pub(super) partition: Arc<Partition>,
    pub(super) hub: Arc<ReplicationHub>,
    config: LogConfig,
    topics: Topics,
    checkpoint_files: CheckpointFiles,
}

/// The role of a node's next term.
pub(super) enum Role {
    Follower,
    /// A gated leader with its epoch and awaited followers.
    Leader(i32, Vec<i32>),
}

impl Node {
    pub(super) fn new(config: LogConfig, role: Role) -> Self {
        Self::open(SimulatedDisk::new(), config, role, false)
    }

    /// A new leader that serves.
    pub(super) fn leader(config: LogConfig, awaited: &[i32]) -> Self {
        let leader = Self::new(config, Role::Leader(1, awaited.to_vec()));
        leader.set_phase(LeaderPhase::Serving);
        leader
    }

    fn open(disk: SimulatedDisk, config: LogConfig, role: Role, is_clean: bool) -> Self {
        let root = Path::new(ROOT);
        disk.create_directory(root).expect("creates");
        journal::replay(&disk, root, is_clean, |_, _| Some(DIRECTORY.into())).expect("replays");
        let checkpoints = Checkpoints::read(&disk, root, is_clean, now_ms()).expect("reads");
        let files = Arc::new(OpenFiles::new(Arc::new(disk.clone()), 64));
        let opening = checkpoints.opening("t", 0);
        let log =
            Log::open(Arc::clone(&files), DIRECTORY.as_ref(), TOPIC_ID, Arc::new(config), opening).expect("opens");
        let (hub, leader_epoch) = match role {
            Role::Follower => (ReplicationHub::follower(), -1),
            Role::Leader(epoch, awaited) => (ReplicationHub::leader(awaited), epoch),
        };
        let (mut broker, scheduler) = (BrokerConfig::new(ROOT, ""), SyncScheduler::default());
        broker.journal_bytes = Some(1);
        broker.set("memory.budget.bytes", "8388608").expect("is valid");
        let shared = Arc::new(PartitionShared {
            journal: Journal::of(&broker, &files, &scheduler),
            files,
            scheduler,
            dirty: Default::default(),
            deferred: DeferredSyncs::default(),
            cuts: Default::default(),
            space: SpaceGuard::new(ROOT.into(), Some(0)),
            memory: LogMemory::new(&broker),
            decompression: Default::default(),
            durability: Durability::Sync,
            metrics: Arc::default(),
            maintenance: Arc::default(),
            leader_epoch,
            replication: Some(Arc::clone(&hub)),
        });
        // An internal partition uses the journal even when it is alone.
        let partition = Arc::new(Partition::new("t".into(), 0, true, log, shared));
        partition.resume_replica(checkpoints.high_watermark("t", 0));
        disk.sync_all(Path::new("/")).expect("syncs");
        let (topics, partitions) = (Topics::default(), vec![Arc::clone(&partition)]);
        topics.add([Arc::new(Topic {
            name: "t".into(),
            id: TOPIC_ID,
            partitions,
            config: TopicConfig::inherited(&broker.topic_defaults()),
        })]);
        let node = Self { disk, partition, hub, config, topics, checkpoint_files: CheckpointFiles::default() };
        node.write_checkpoints().expect("writes");
        node
    }

    /// Cuts the power, unless that has happened, and starts again.
    pub(super) fn crash(&mut self, seed: u64, role: Role) {
        self.disk.cut_power_at(self.disk.operations() + 1);
        self.partition.shared.scheduler.stop();
        self.disk.crash(seed);
        *self = Self::open(self.disk.clone(), self.config, role, false);
    }

    /// Stops cleanly and starts again.
    pub(super) fn restart(&mut self, role: Role) {
        self.partition.shared.scheduler.stop();
        self.partition.close(ClosingSync::OneByOne).expect("closes");
        self.write_checkpoints().expect("writes");
        *self = Self::open(self.disk.clone(), self.config, role, true);
    }

    pub(super) fn set_phase(&self, phase: LeaderPhase) {
        self.hub.set_phase(phase);
        self.partition.refresh();
    }

    pub(super) fn positions(&self) -> ReplicaPositions {
        self.partition.positions().expect("is online")
    }

    pub(super) fn with_log<T>(&self, read: impl FnOnce(&Log) -> T) -> T {
        read(&self.partition.state.lock().log)
    }

    pub(super) fn batches(&self) -> Vec<(BatchHeader, Bytes)> {
        self.with_log(|log| batches_of(log, log.log_start_offset()))
    }

    /// What a `read_committed` consumer would conclude from the offsets `start..end`, by the transaction indexes.
    pub(super) fn committed_values(&self, start: i64, end: i64) -> BTreeMap<Bytes, Bytes> {
        let aborted = self.with_log(|log| log.segments().view_aborted(start).aborted(start, end)).expect("reads");
        let is_aborted = |header: &BatchHeader| {
            let mut own = aborted.iter().filter(|one| one.producer_id == header.producer_id);
            own.any(|one| (one.first_offset..one.last_offset).contains(&header.base_offset))
        };
        values(self.batches().iter().filter(|(header, _)| header.base_offset < end && !is_aborted(header)), start)
    }

    pub(super) fn write_checkpoints(&self) -> io::Result<()> {
        self.checkpoint_files.write(&self.disk, Path::new(ROOT), &self.topics, true)
    }

    /// Waits for the syncs that are queued.
    pub(super) fn settle(&self) {
        wait_until(|| !self.partition.state.lock().sync.is_queued());
    }

    /// Appends a batch and waits for the local sync. Returns the offset after it.
    pub(super) fn produce(&self, records: &[(u8, Option<u64>)]) -> i64 {
        let (bytes, header) = batch(records, None);
        let appended = self.partition.append(&bytes, header).expect("appends");
        self.settle();
        appended.next_offset
    }

    /// Appends a batch to the transaction of producer `id`.
    pub(super) fn produce_in_transaction(&self, id: i64, records: &[(u8, Option<u64>)]) {
        let known = self.partition.producers().into_iter().find(|producer| producer.producer_id == id);
        let base_sequence = known.map_or(0, |producer| producer.last_sequence + 1);
        let (bytes, header) = batch(records, Some(BatchProducer { id, epoch: 0, base_sequence, transactional: true }));
        self.partition.append_in_transaction(&bytes, header, self.partition.guard(id, 0)).expect("appends");
        self.settle();
    }

    pub(super) fn end_transaction(&self, id: i64, commit: bool) {
        self.partition
            .end_transaction(id, 0, EndTransactionMarker { commit, coordinator_epoch: 0 }, false)
            .expect("ends");
        self.settle();
    }

    pub(super) fn delete_records(&self, offset: i64) {
        self.partition.plan_start(offset).expect("plans");
        self.write_checkpoints().expect("writes");
        self.partition.end_plan(true);
    }

    /// Does the work of the maintenance and cleaner threads. Errors are left to the next round, as they do.
    pub(super) fn maintain(&self) {
        let _ = self.partition.write_checkpoint();
        self.settle();
        let is_due = self.partition.cleanable(crate::partition::NO_HOLD, now_ms()).is_some();
        if is_due {
            self.partition.expect_compaction();
        }
        if self.write_checkpoints().is_ok() {
            let _ = self.partition.remove_segments(0);
            let _ = is_due
                && self
                    .partition
                    .compact(1 << 14, crate::partition::CompactionHold::NONE, now_ms(), &AtomicBool::new(false))
                    .is_ok();
        }
        self.settle();
    }

    /// The position for this follower's next fetch.
    pub(super) fn position(&self) -> Result<FetchPosition, AppendError> {
        let ReplicaPositions { log_end_offset, latest_epoch, log_start_offset, .. } = self.partition.positions()?;
        Ok(FetchPosition { offset: log_end_offset, last_epoch: latest_epoch, log_start_offset })
    }

    /// The bytes with which this leader answers a fetch.
    pub(super) fn read(&self, offset: i64, bytes_max: usize) -> Vec<u8> {
        let slice = self.partition.read_for_follower(offset, bytes_max, ReadFrom::Disk).expect("reads");
        let mut bytes = vec![0; slice.as_ref().map_or(0, |slice| slice.length)];
        slice.map(|slice| slice.file.read_at(slice.position, &mut bytes).expect("reads"));
        bytes
    }

    /// Appends a leader's bytes and waits for their sync.
    pub(super) fn copy(&self, bytes: &[u8], cleaned_offset: i64) -> Result<(), ReplicaError> {
        let end = Arc::clone(&self.partition).append_copies(bytes, cleaned_offset)?;
        let (sender, receiver) = mpsc::channel();
        self.partition.when_synced(end, Box::new(move |outcome| sender.send(outcome).expect("sends")));
        Ok(receiver.recv_timeout(LONG).expect("is told")?)
    }

    /// One round of this follower's fetcher. Returns whether anything was left to do.
    pub(super) fn fetch(&self, link: &Link<'_>, bytes_max: usize) -> Result<bool, ReplicaError> {
        let (Link { leader, session, is_unclean }, position) = (link, self.position()?);
        let (partition, write_checkpoints) = (Arc::clone(&self.partition), || self.write_checkpoints());
        match leader.partition.follower_reached(session, position).expect("is online") {
            Agreement::Restart { log_start_offset } => {
                self.until_power_is_cut(|| partition.restart_at(log_start_offset, &write_checkpoints))?
            }
            Agreement::Diverges { epoch, end_offset } => {
                self.until_power_is_cut(|| partition.truncate(epoch, end_offset, *is_unclean, &write_checkpoints))?
            }
            Agreement::Matches => {
                let (bytes, theirs) = (leader.read(position.offset, bytes_max), leader.positions());
                self.copy(&bytes, theirs.cleaned_offset)?;
                let has_new_start = partition.adopt(theirs.high_watermark, theirs.log_start_offset);
                if has_new_start {
                    write_checkpoints().map_err(|error| self.with_log(|log| log.failed(error)))?;
                }
                return Ok(has_new_start || !bytes.is_empty());
            }
        }
        Ok(true)
    }

    /// Connects to `leader` as node `id`, catches up and disconnects.
    pub(super) fn follow(&self, leader: &Self, id: i32) -> Result<(), ReplicaError> {
        self.catch_up(&Link { leader, session: &leader.hub.connect(id), is_unclean: false })
    }

    /// Fetches until nothing is left to do.
    pub(super) fn catch_up(&self, link: &Link<'_>) -> Result<(), ReplicaError> {
        for _ in 0..1_000 {
            if !self.fetch(link, 700)? {
                return Ok(());
            }
        }
        panic!("the follower at {:?} never reaches {:?}", self.positions(), link.leader.positions());
    }

    /// Runs `work`, and ends the term if the power is cut meanwhile, so that it does not wait for the journal.
    fn until_power_is_cut<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let worker = scope.spawn(work);
            wait_until(|| worker.is_finished() || self.disk.is_cut());
            if self.disk.is_cut() {
                self.hub.set_phase(LeaderPhase::Ended);
            }
            worker.join().expect("does not panic")
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.partition.shared.scheduler.stop();
    }
}

/// A follower's connection to its leader.
pub(super) struct Link<'a> {
    pub(super) leader: &'a Node,
    pub(super) session: &'a FollowerSession,
    pub(super) is_unclean: bool,
}
