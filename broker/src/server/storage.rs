//! A locked data directory, and the opening and closing of its logs.
//!
//! Open: replay the catalogue or take over what Kafka left, begin a leader epoch if the last stop was not clean, and
//! open every log. Close: sync and trim the logs, and leave the clean-stop marker.

#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Once};

use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;

use super::error::{StartError, StopError};
use crate::api::dispatch::APIS;
use crate::config::topic::{TopicConfig, TopicConfigError};
use crate::config::{BrokerConfig, SettingsInForce, Volume};
use crate::metadata::catalogue::{Catalogue, CatalogueError, CatalogueRole, TopicRecord};
use crate::metadata::checkpoints::{self, Checkpoints};
use crate::metrics::Metrics;
use crate::partition::sync::{DirtyBytes, SyncScheduler};
use crate::partition::{
    ClosingSync, DeferredSyncs, GuardedDisk, Journal, LogMemory, Partition, PartitionShared, ReplicationHub, Reserve,
    Signal, SpaceGuard,
};
use crate::security::authentication::LoadedSecurity;
use crate::security::authorizer::Authorizer;
use crate::server::opening::{KnownTopic, open_topics, replay_journal};
use crate::server::{descriptors, kafka_directory, leftovers};
use crate::state::BrokerState;
use crate::storage::data_directory::{DataDirectory, DataDirectoryError};
use crate::storage::decompression::DecompressionPool;
use crate::storage::disk::{Disk, OpenFiles, is_out_of_space};
use crate::storage::log::LogError;
use crate::storage::names::{APPLIED_CATALOGUE, CATALOGUE_DIRECTORY, partition_of};
use crate::storage::{discarded, journal};

/// Logs to be closed above which the whole file system is synced instead of each file.
const SYNCED_ONE_BY_ONE_MAX: usize = 64;

/// The logs that a member closes at once. Each takes up to eight syncs, and a change of leader waits for them.
const MEMBER_CLOSING_THREADS: usize = 16;

/// [`DataDirectory::open`] or [`DataDirectory::open_as_member`].
type OpenDirectory = fn(Arc<dyn Disk>, &Path, i32) -> Result<DataDirectory, DataDirectoryError>;

/// A data directory, with everything that outlasts the closing of its logs. All methods block.
pub(super) struct Storage {
    pub(super) directory: Mutex<DataDirectory>,
    pub(super) disk: Arc<dyn Disk>,
    reserve: Arc<Reserve>,
    maintenance: Arc<Signal>,
    metrics: Arc<Metrics>,
    limits_logged: Once,
}

impl Storage {
    /// Locks the data directory, and fits `config` to its volume.
    pub(super) fn lock(
        disk: Arc<dyn Disk>,
        config: &mut BrokerConfig,
        open: OpenDirectory,
    ) -> Result<Self, StartError> {
        let (root, maintenance) = (&config.data_directory, Arc::<Signal>::default());
        let reserve = Arc::new(Reserve::new(disk, root, Arc::clone(&maintenance)));
        let disk: Arc<dyn Disk> = Arc::new(GuardedDisk(Arc::clone(&reserve)));
        let directory = Mutex::new(open(Arc::clone(&disk), root, config.node_id)?);
        config.fit_to_volume(Volume::of_bytes(disk.space(root).map_or(0, |space| space.total)));
        Ok(Self {
            directory,
            disk,
            reserve,
            maintenance,
            metrics: Arc::new(Metrics::new(APIS.len())),
            limits_logged: Once::new(),
        })
    }

    /// Opens the logs of a single node, or with `replica` those of one term of a replica set's member.
    pub(super) fn open(
        &self,
        config: BrokerConfig,
        security: LoadedSecurity,
        replica: Option<(Arc<ReplicationHub>, CatalogueRole)>,
    ) -> Result<BrokerState, StartError> {
        let open_files = descriptors::raise_limit().min(LogMemory::open_files_max(&config));
        let (root, mut directory) = (config.data_directory.clone(), self.directory.lock());
        let failed = |source| StartError::Catalogue { directory: root.clone(), source };
        let files = Arc::new(OpenFiles::new(Arc::clone(&self.disk), open_files));
        let space = SpaceGuard::new(root.clone(), config.free_bytes_min).with_reserve(Arc::clone(&self.reserve));
        let replication = replica.as_ref().map(|(hub, _)| Arc::clone(hub));
        if replica.is_some() {
            directory.reread()?;
            // A leader's catalogue is written while it opens.
            directory.begin()?;
            self.maintenance.stopping().store(false, Ordering::Relaxed);
        }
        let clean = directory.was_stopped_cleanly();
        let mut is_journal_obsolete = clean;
        let (leader_epoch, catalogue) = match replica {
            Some((hub, role)) => {
                let epoch = if let CatalogueRole::Leader { epoch, .. } = role { epoch } else { 0 };
                (epoch, Catalogue::open_replica(&files, &root, clean, hub, role).map_err(failed)?)
            }
            None => {
                let catalogue = Catalogue::open(&files, &root, clean).map_err(failed)?;
                // Kafka ignores a journal, so its entries say nothing about the segments of a directory that is adopted.
                is_journal_obsolete |= catalogue.is_new();
                self.adopt_kafkas_directory(&config, &catalogue)?;
                (begin_leader_epoch(&catalogue, clean, &space).map_err(failed)?, catalogue)
            }
        };
        let shared = self.partition_shared(&config, files, space, leader_epoch, replication);
        let topics = catalogue.topics().map_err(failed)?;
        let deleted = LazyCell::new(|| catalogue.deleted_topics().unwrap_or_default());
        leftovers::clear(shared.disk(), &root, &topics, move |topic| deleted.contains(topic))?;
        let stored = |node_id| catalogue.broker_config(node_id).map_err(failed);
        let settings = SettingsInForce::new(config.clone(), stored(None)?, stored(Some(config.node_id))?);
        let known = known_topics(topics, settings.config())?;
        replay_journal(shared.disk(), &root, is_journal_obsolete, &known)?;
        let unreadable = |source| StartError::DataDirectory(DataDirectoryError::Io { path: root.clone(), source });
        let checkpoints = Checkpoints::read(shared.disk(), &root, clean, now_ms()).map_err(unreadable)?;
        shared.replication.iter().filter(|_| checkpoints.has_lost_starts()).for_each(|hub| hub.report_lost_starts());
        let opened = open_topics(known, &root, &checkpoints, &shared, settings.config().log.recovery_threads);
        let is_first_start = opened.is_empty() && catalogue.is_new();
        if !clean && !is_first_start {
            // What recovery found may be in the page cache only: nobody is shown what the next crash would take back.
            shared.disk().sync_all(&root).map_err(unreadable)?;
        }
        let identity = (directory.cluster_id().to_owned(), directory.directory_id());
        let mut state = BrokerState::new(config, settings, identity, catalogue, shared);
        load_stored_rules(&state).map_err(failed)?;
        state.topics.add(opened);
        state.set_needs_commit_recovery(directory.had_conditional_commits());
        if !clean {
            write_first_checkpoints(&state)?;
        }
        if state.partitions.replication.is_none() {
            // From here on only a clean stop leaves the marker again.
            directory.begin()?;
        }
        state.authentication.open(security, &state.catalogue).map_err(failed)?;
        if let Err(error) = self.reserve.refill() {
            tracing::warn!(%error, "cannot reserve space for a full disk");
        }
        self.limits_logged.call_once(|| log_limits(&state));
        Ok(state)
    }

    fn adopt_kafkas_directory(&self, config: &BrokerConfig, catalogue: &Catalogue) -> Result<(), StartError> {
        let root = &config.data_directory;
        if catalogue.is_new()
            && let Some(adoption) = kafka_directory::find(&*self.disk, root, config.node_id, &config.topic_defaults())?
        {
            adoption.store(catalogue).map_err(|source| StartError::Catalogue { directory: root.clone(), source })?;
        }
        Ok(())
    }

    fn partition_shared(
        &self,
        config: &BrokerConfig,
        files: Arc<OpenFiles>,
        space: SpaceGuard,
        leader_epoch: i32,
        replication: Option<Arc<ReplicationHub>>,
    ) -> Arc<PartitionShared> {
        let scheduler = SyncScheduler::default();
        Arc::new(PartitionShared {
            replication,
            journal: Journal::of(config, &files, &scheduler),
            files,
            scheduler,
            dirty: config.unsynced_bytes_max.map(DirtyBytes::new).unwrap_or_default(),
            deferred: DeferredSyncs::default(),
            cuts: Default::default(),
            space,
            memory: LogMemory::new(config),
            decompression: DecompressionPool::new(config),
            durability: config.durability,
            metrics: Arc::clone(&self.metrics),
            maintenance: Arc::clone(&self.maintenance),
            leader_epoch,
        })
    }

    /// Deletes the closed logs of these partitions, which then open empty. The checkpoints go last, so that after a crash
    /// a log that was deleted in part is still found to be damaged.
    pub(super) fn discard(&self, root: &Path, partitions: &[(Arc<str>, i32)]) -> io::Result<()> {
        for (topic, index) in partitions {
            tracing::warn!(%topic, partition = index, "discarding a damaged log, to copy it from the leader again");
            self.discard_log(&root.join(format!("{topic}-{index}")))?;
        }
        self.disk.sync_directory(root)?;
        checkpoints::forget(&*self.disk, root, partitions)
    }

    /// Deletes all logs, because the catalogue is damaged. It goes last, so that after a crash it is still found to be.
    pub(super) fn discard_all(&self, root: &Path) -> io::Result<()> {
        let directories = self.disk.list(root)?.into_iter().filter(|entry| entry.is_directory);
        let partitions =
            directories.filter_map(|entry| partition_of(&entry.name).map(|(topic, index)| (topic.into(), index)));
        self.discard(root, &Vec::from_iter(partitions))?;
        journal::remove(&*self.disk, root)?;
        checkpoints::forget_all(&*self.disk, root)?;
        self.discard_log(&root.join(CATALOGUE_DIRECTORY))?;
        self.disk.sync_directory(root)?;
        self.disk.remove(&root.join(APPLIED_CATALOGUE))?;
        self.disk.sync_directory(root)
    }

    fn discard_log(&self, directory: &Path) -> io::Result<()> {
        discarded::keep_segments(&*self.disk, directory);
        self.disk.remove(directory)
    }

    pub(super) fn close(&self, state: &BrokerState) -> Result<(), StopError> {
        state.partitions.scheduler.stop();
        let mut clean = state.complete_start().is_ok();
        let topics = state.topics.snapshot().sorted();
        let mut unsaved = Vec::new();
        for partition in topics.iter().flat_map(|topic| &topic.partitions) {
            match partition.is_unsaved() {
                Some(true) => unsaved.push(partition),
                Some(false) => {}
                None => clean = false,
            }
        }
        let sync = if unsaved.len() > SYNCED_ONE_BY_ONE_MAX { ClosingSync::Whole } else { ClosingSync::OneByOne };
        let threads = if state.partitions.replication.is_some() { MEMBER_CLOSING_THREADS } else { 1 };
        close_partitions(&unsaved, sync, threads).map_err(CatalogueError::from)?;
        if sync == ClosingSync::Whole {
            let root = state.data_directory();
            if let Err(source) = state.partitions.disk().sync_all(root) {
                unsaved.iter().for_each(|partition| partition.note_sync_failure());
                return Err(DataDirectoryError::Io { path: root.to_owned(), source }.into());
            }
        }
        state.close_conditional_commits();
        // Also without a journal: a crash during an earlier removal may have left format 2.
        if !state.partitions.journal.as_deref().is_some_and(Journal::is_needed) {
            let removed = journal::remove(state.partitions.disk(), state.data_directory());
            removed.map_err(|source| DataDirectoryError::Io { path: state.data_directory().to_owned(), source })?;
        }
        state.catalogue.close()?;
        state.write_checkpoints().map_err(|error| StopError::Checkpoints(error.into()))?;
        if clean {
            self.directory.lock().mark_clean()?;
        }
        Ok(())
    }
}

/// Loads the groups' settings, the quotas and the ACLs from the catalogue.
fn load_stored_rules(state: &BrokerState) -> Result<(), CatalogueError> {
    state.group_configs.load(&state.catalogue, &state.config)?;
    state.quotas.load(&state.catalogue)?;
    Authorizer::load(state.authorizer.as_deref(), &state.catalogue)
}

/// Closes logs on up to `threads` threads, the caller's among them.
fn close_partitions(partitions: &[&Arc<Partition>], sync: ClosingSync, threads: usize) -> Result<(), LogError> {
    let next = AtomicUsize::new(0);
    let close_some = || {
        std::iter::from_fn(|| partitions.get(next.fetch_add(1, Ordering::Relaxed)))
            .try_for_each(|partition| partition.close(sync))
    };
    std::thread::scope(|scope| {
        let spawn = |_| std::thread::Builder::new().name("log-close".to_owned()).spawn_scoped(scope, close_some).ok();
        let others: Vec<_> = (1..threads.min(partitions.len())).filter_map(spawn).collect();
        close_some()?;
        others.into_iter().try_for_each(|other| other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The epoch to lead in. If the disk has no room to store a new one, appends wait until [`BrokerState::complete_start`] has stored it.
fn begin_leader_epoch(catalogue: &Catalogue, clean: bool, space: &SpaceGuard) -> Result<i32, CatalogueError> {
    match catalogue.begin_leader_epoch(clean) {
        Err(CatalogueError::Log(error)) if is_out_of_space(&error) => {
            space.set_start_pending(true);
            Ok(catalogue.begin_leader_epoch(true)? + 1)
        }
        begun => begun,
    }
}

/// Writes the checkpoints after a recovery. If the disk has no room, appends wait until [`BrokerState::complete_start`] has written them.
fn write_first_checkpoints(state: &BrokerState) -> Result<(), StartError> {
    match state.write_checkpoints() {
        Ok(()) => {}
        Err(error) if is_out_of_space(&error) => state.partitions.space.set_start_pending(true),
        Err(error) => {
            return Err(StartError::Checkpoints { directory: state.data_directory().to_owned(), source: error.into() });
        }
    }
    Ok(())
}

/// Logs the limits that depend on the memory budget and the volume.
fn log_limits(state: &BrokerState) {
    state.limits.log(&state.settings.in_force());
    let defaults = state.topic_defaults();
    tracing::info!(
        volume_bytes = defaults.volume.bytes(),
        free_bytes_min = state.config.free_bytes_min,
        segment_bytes = defaults.segment_bytes,
        "disk limits"
    );
}

fn known_topics(topics: Vec<(String, TopicRecord)>, config: &BrokerConfig) -> Result<Vec<KnownTopic>, StartError> {
    let defaults = config.topic_defaults();
    let known = topics.into_iter().map(|(name, record)| {
        let configs = record.configs.iter().map(|entry| (&entry.name, &entry.value));
        let config = TopicConfig::stored(configs, &defaults)
            .map_err(|error: TopicConfigError| StartError::Topic { topic: name.clone(), source: error.into() })?;
        Ok(KnownTopic { name: name.into(), id: record.topic_id, partitions: record.partitions, config })
    });
    known.collect()
}
