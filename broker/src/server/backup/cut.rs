//! Takes consistent cuts of a running broker, and reads their segments. `partition/cut.rs` explains the consistency.
//!
//! All references to the broker are weak, so a slow backup delays neither a stop nor a change of leader.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use thiserror::Error;

use crate::metadata::catalogue::CatalogueError;
use crate::partition::{AppendError, LeaderPhase, Partition};
use crate::server::observer::Observed;
use crate::server::start::RunningBroker;
use crate::state::BrokerState;
use crate::storage::data_directory::base64;
use crate::storage::disk::residency;
use crate::storage::log::{Log, LogRange};

/// The limit on each wait for the catalogue, for syncs and for followers.
const TIMEOUT: Duration = Duration::from_secs(60);
const DURABILITY_POLL: Duration = Duration::from_millis(5);

/// Why a cut was not taken, or was abandoned.
#[derive(Debug, Error)]
pub enum CutError {
    /// The broker has stopped, does not lead, or has begun another term.
    #[error("the broker is stopping, or is not the leader of its replica set. The leader takes the next backup")]
    NotLeader,
    /// A topic was deleted before its records were read.
    #[error("topic {0} was deleted during the backup. Try again")]
    TopicDeleted(String),
    /// A partition is offline.
    #[error("partition {0} is offline. Check the broker's log and the disk, then restart the broker")]
    Offline(String),
    /// Conditional commits from before a crash are unresolved.
    #[error(
        "the recovery of transactions after a crash is not complete. Check for an offline partition or a full disk"
    )]
    Recovering,
    /// Segments had to be removed.
    #[error("the backup was abandoned to free disk space. Free up space, or lower log.min.free.bytes")]
    LowDisk,
    /// Another cut has begun.
    #[error("a later backup has replaced this one")]
    Replaced,
    /// The disk or a follower is too slow.
    #[error("the logs were not durable within {} seconds. Check the disk and any followers", TIMEOUT.as_secs())]
    TimedOut,
    /// The catalogue is offline, or cannot be written.
    #[error("cannot use the catalogue")]
    Catalogue(#[source] CatalogueError),
}

impl From<CatalogueError> for CutError {
    fn from(error: CatalogueError) -> Self {
        if error.is_not_leader() { Self::NotLeader } else { Self::Catalogue(error) }
    }
}

/// The source of a broker's backups. It follows a member from term to term.
#[derive(Clone)]
pub struct BackupSource(Observed);

/// A cut whose instant is fixed, and whose records may not be durable yet.
pub struct PendingCut {
    cut: Cut,
    partitions: Vec<Origin>,
}

/// The logs at one instant. Their segments are neither removed nor compacted until it is dropped.
pub struct Cut {
    /// The cluster's id.
    pub cluster_id: String,
    /// The leader epoch at the cut.
    pub leader_epoch: i32,
    /// The catalogue, and then each partition that has ever had a record, by topic and index.
    pub logs: Vec<CutLog>,
    hold: Hold,
}

/// One log of a [`Cut`].
pub struct CutLog {
    /// The name of its directory.
    pub directory: String,
    /// Its topic's id as Kafka prints it; `None` for the catalogue.
    pub topic_id: Option<String>,
    /// The log start offset.
    pub start: i64,
    /// The log end offset.
    pub end: i64,
    /// When `retention.ms` deletes its oldest segment, in milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
    /// Its segments, oldest first. A restore also needs the empty ones. There are none if `start` equals `end`.
    pub segments: Vec<CutSegment>,
}

/// One segment of a [`CutLog`].
#[derive(Clone)]
pub struct CutSegment {
    /// The offset in its file's name.
    pub base_offset: i64,
    /// The length of its batches in the cut.
    pub bytes: u64,
    /// A number that is unique in the process, and changes when the file is replaced or its log is reopened.
    pub identity: u64,
    origin: Origin,
}

impl RunningBroker {
    /// The source of `broker`'s backups.
    #[must_use]
    pub fn backup_source(&self) -> BackupSource {
        BackupSource(self.observer().observed().clone())
    }
}

impl BackupSource {
    /// Whether the broker is a running single node, or a leader that serves.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        leader(self.0.state.upgrade()).is_ok()
    }

    /// The text that [`BackupSource::set_note`] has stored. It is `None` after a restore, and between a member's terms.
    #[must_use]
    pub fn note(&self) -> Option<String> {
        self.0.state.upgrade()?.catalogue.backup_note().ok()?
    }

    /// Stores a short text in the catalogue, or deletes it.
    ///
    /// # Errors
    /// [`CutError`]; the change may still take effect.
    pub async fn set_note(&self, note: Option<String>) -> Result<(), CutError> {
        self.on_leader(move |broker| Ok(broker.catalogue.put_backup_note(note)?)).await
    }

    /// Lists what is durable now, without offline partitions. It is not consistent and holds nothing, so reads may fail.
    ///
    /// # Errors
    /// [`CutError`].
    pub async fn preview(&self) -> Result<Cut, CutError> {
        self.on_leader(|broker| {
            let PendingCut { mut cut, partitions } = PendingCut::new(broker, || None)?;
            let list = |origin: &Origin| origin.with_log(broker, |log, range| origin.list(log, range)).ok();
            cut.logs.extend(partitions.iter().filter_map(list).filter(|log| log.end > 0));
            Ok(cut)
        })
        .await
    }

    /// Fixes the instant of a cut, and abandons any earlier cut.
    ///
    /// # Errors
    /// [`CutError`].
    pub async fn begin_cut(&self) -> Result<PendingCut, CutError> {
        if !leader(self.0.state.upgrade())?.await_commit_recovery(TIMEOUT).await {
            return Err(CutError::Recovering);
        }
        self.on_leader(|broker| PendingCut::new(broker, || Some(broker.partitions.cuts.begin()))).await
    }

    async fn on_leader<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<BrokerState>) -> Result<T, CutError> + Send + 'static,
    ) -> Result<T, CutError> {
        let state = self.0.state.clone();
        blocking(move || work(&leader(state.upgrade())?)).await
    }
}

impl PendingCut {
    /// Waits until the whole cut is durable.
    ///
    /// # Errors
    /// [`CutError`]; the hold is released.
    pub async fn finish(self) -> Result<Cut, CutError> {
        let Self { mut cut, partitions } = self;
        // The hold stays here, so that dropping this future releases it and thereby ends the thread.
        let (broker, number) = (Weak::clone(&cut.hold.broker), cut.hold.number);
        let mut logs = std::mem::take(&mut cut.logs);
        cut.logs = blocking(move || {
            // Asynchronous durability and the coordinators put some syncs off.
            for origin in &partitions {
                let _broker = check(&broker, number)?;
                origin.partition()?.inspect(Partition::sync_soon);
            }
            for origin in &partitions {
                logs.extend(Some(origin.await_cut(number)?).filter(|log| log.end > 0));
            }
            Ok(logs)
        })
        .await?;
        cut.check().map(|()| cut)
    }

    /// Calls `begin` at an instant at which the topics in service are those in the catalogue. Blocks.
    fn new(state: &Arc<BrokerState>, begin: impl FnOnce() -> Option<u64>) -> Result<Self, CutError> {
        let broker = Arc::downgrade(state);
        let origin = |partition| Origin { broker: Weak::clone(&broker), partition };
        let changes = state.hold_changes();
        let (number, catalogue) =
            state.catalogue.between_changes(|log| (begin(), origin(None).list(log, log.range())))?;
        let topics = state.topics.snapshot();
        drop(changes);
        let topics = topics.sorted();
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let partitions = partitions.map(|one| origin(Some((Arc::clone(one.topic()), Arc::downgrade(one))))).collect();
        let (cluster_id, leader_epoch) = (state.cluster_id.clone(), state.leader_epoch());
        Ok(Self {
            cut: Cut { cluster_id, leader_epoch, logs: vec![catalogue], hold: Hold { broker, number } },
            partitions,
        })
    }
}

impl Cut {
    /// Checks that the cut has not been abandoned. A deleted topic fails only the reads of its own segments.
    ///
    /// # Errors
    /// [`CutError::NotLeader`], [`CutError::LowDisk`], [`CutError::Replaced`].
    pub fn check(&self) -> Result<(), CutError> {
        check(&self.hold.broker, self.hold.number).map(drop)
    }
}

impl CutSegment {
    /// Fills `buffer` from `position` on. Pages that come from the disk do not stay in the page cache. Blocks.
    ///
    /// # Errors
    /// The disk's error, [`io::ErrorKind::NotFound`] if the segment has been removed or replaced, or a [`CutError`].
    pub fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        if position.saturating_add(buffer.len() as u64) > self.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let disk = Arc::clone(self.broker()?.partitions.files.disk());
        let file = disk.open_existing(&self.path()?);
        let read = file.and_then(|file| residency::read_without_caching(&*file, position, buffer));
        // The name may have passed to another file meanwhile.
        self.path()?;
        if read? == buffer.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// The modification time of its file in milliseconds since 1970, on which its retention may depend. Blocks.
    #[must_use]
    pub fn modified_ms(&self) -> Option<u64> {
        let time = self.broker().ok()?.partitions.files.disk().modified(&self.path().ok()?).ok()??;
        Some(time.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis() as u64)
    }

    fn broker(&self) -> io::Result<Arc<BrokerState>> {
        leader(self.origin.broker.upgrade()).map_err(io::Error::other)
    }

    fn path(&self) -> io::Result<PathBuf> {
        let path = self.origin.with_log(&*self.broker()?, |log, _| log.segment_path(self.base_offset, self.identity));
        let removed =
            || io::Error::new(io::ErrorKind::NotFound, "the segment was deleted or compacted during the backup");
        path.map_err(io::Error::other)?.ok_or_else(removed)
    }
}

/// Releases a cut when it is dropped. A preview has no number.
struct Hold {
    broker: Weak<BrokerState>,
    number: Option<u64>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some((broker, number)) = self.broker.upgrade().zip(self.number) {
            broker.partitions.release_cut(number);
        }
    }
}

/// A log of one term.
#[derive(Clone)]
struct Origin {
    broker: Weak<BrokerState>,
    /// The partition with its topic's name; `None` for the catalogue.
    partition: Option<(Arc<str>, Weak<Partition>)>,
}

impl Origin {
    fn partition(&self) -> Result<Option<Arc<Partition>>, CutError> {
        let Some((topic, partition)) = &self.partition else { return Ok(None) };
        partition.upgrade().map(Some).ok_or_else(|| CutError::TopicDeleted(topic.to_string()))
    }

    fn with_log<T>(&self, broker: &BrokerState, work: impl FnOnce(&Log, LogRange) -> T) -> Result<T, CutError> {
        match self.partition()? {
            Some(partition) => partition.list_durable(work).map_err(|reason| closed(&partition, &reason)),
            None => Ok(broker.catalogue.with_log(|log| work(log, log.range())).ok_or(CatalogueError::Offline)?),
        }
    }

    /// Lists a partition once its part of the cut is durable. Blocks until then, or until the cut is released.
    fn await_cut(&self, number: Option<u64>) -> Result<CutLog, CutError> {
        loop {
            let _broker = check(&self.broker, number)?;
            if let Some(partition) = self.partition()? {
                let listed = partition.list_cut(|log, range| self.list(log, range));
                if let Some(log) = listed.map_err(|reason| closed(&partition, &reason))? {
                    return Ok(log);
                }
                // A sync that was already running may not have covered the cut.
                partition.sync_soon();
            }
            std::thread::sleep(DURABILITY_POLL);
        }
    }

    fn list(&self, log: &Log, range: LogRange) -> CutLog {
        let segments = log.segments_in(range).map(|segment| CutSegment {
            base_offset: segment.base_offset,
            bytes: segment.bytes,
            identity: segment.identity,
            origin: self.clone(),
        });
        CutLog {
            directory: log.directory().file_name().unwrap_or_default().to_string_lossy().into_owned(),
            topic_id: self.partition.as_ref().map(|_| base64(log.topic_id())),
            start: range.start,
            end: range.end.offset,
            expires_at_ms: log.expiry_of(range),
            segments: segments.collect(),
        }
    }
}

fn leader(broker: Option<Arc<BrokerState>>) -> Result<Arc<BrokerState>, CutError> {
    let leads = |broker: &Arc<BrokerState>| match &broker.partitions.replication {
        Some(hub) => hub.is_leader() && hub.phase() == LeaderPhase::Serving,
        None => !broker.partitions.maintenance.stopping().load(Ordering::Relaxed),
    };
    broker.filter(leads).ok_or(CutError::NotLeader)
}

/// Returns the broker if it still leads, and still holds the cut with this number.
fn check(broker: &Weak<BrokerState>, number: Option<u64>) -> Result<Arc<BrokerState>, CutError> {
    let broker = leader(broker.upgrade())?;
    match number.filter(|_| broker.partitions.cuts.held() != number) {
        None => Ok(broker),
        Some(number) if number == broker.partitions.cuts.latest() => Err(CutError::LowDisk),
        Some(_) => Err(CutError::Replaced),
    }
}

fn closed(partition: &Partition, reason: &AppendError) -> CutError {
    match reason {
        AppendError::Deleted => CutError::TopicDeleted(partition.topic().to_string()),
        _ => CutError::Offline(format!("{}-{}", partition.topic(), partition.index())),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CutError> + Send + 'static,
) -> Result<T, CutError> {
    let joined = tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(work)).await;
    joined.map_err(|_| CutError::TimedOut)?.map_err(|_| CutError::NotLeader)?
}
