//! Starting and stopping a broker.
//!
//! Start: lock the data directory, read `meta.properties`, replay the catalogue or take over what Kafka left, open every log, begin a leader epoch
//! if the last stop was not clean, then bind and serve. Stop: serve no one new, let answers in flight go out, sync
//! and trim the logs, leave the clean-stop marker.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use thiserror::Error;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::api::connection::{self, SecuredListener};
use crate::api::dispatch::{APIS, RequestResources};
use crate::api::network::listener::BoundListener;
use crate::clock::now_ms;
use crate::config::Volume;
use crate::config::topic::{TopicConfig, TopicConfigError};
use crate::config::{BrokerConfig, Durability, ListenerConfig, SecurityProtocol, SettingsInForce};
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::transactions::coordinator::TRANSACTIONS_TOPIC;
use crate::metadata::catalogue::{Catalogue, CatalogueError, TopicRecord};
use crate::metadata::checkpoints::Checkpoints;
use crate::metrics::Metrics;
use crate::partition::Signal;
use crate::partition::sync::{DirtyBytes, SyncScheduler};
use crate::partition::{
    ClosingSync, DeferredSyncs, GuardedDisk, Journal, LogMemory, PartitionShared, Reserve, SpaceGuard,
};
use crate::security::authentication::bootstrap::Users;
use crate::security::authentication::{
    InternalAccess, InternalToken, ListenerSecurity, LoadedSecurity, SecurityConfigError,
};
use crate::security::authorizer::Authorizer;
use crate::server::kafka_directory::{self, AdoptionError};
use crate::server::leftovers::{self, LeftoversError};
use crate::server::maintenance::Maintenance;
use crate::server::observer::BrokerObserver;
use crate::server::opening::{KnownTopic, open_topics, replay_journal};
use crate::state::BrokerState;
use crate::storage::data_directory::{DataDirectory, DataDirectoryError};
use crate::storage::decompression::DecompressionPool;
use crate::storage::disk::{Disk, OpenFiles, RealDisk, is_out_of_space};
use crate::storage::journal;

/// Why a broker did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDirectory(#[from] DataDirectoryError),
    /// The catalogue cannot be read.
    #[error("cannot read the catalogue in {}", directory.display())]
    Catalogue {
        /// The data directory.
        directory: PathBuf,
        /// Why.
        #[source]
        source: CatalogueError,
    },
    /// The data directory is Apache Kafka's, and cannot be taken over.
    #[error(transparent)]
    Adoption(#[from] AdoptionError),
    /// The data directory holds folders that are nobody's.
    #[error(transparent)]
    Leftovers(#[from] LeftoversError),
    /// A topic's logs cannot be opened.
    #[error("cannot open topic {topic}")]
    Topic {
        /// The topic.
        topic: String,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A listener's address is not to be had, or the security settings cannot be used. In that case, the source holds a
    /// [`SecurityConfigError`].
    #[error("{}", listen_failure(bind, source))]
    Listen {
        /// The address.
        bind: String,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
    /// No listener was configured.
    #[error("no listener is configured. Specify one, for example 127.0.0.1:9092")]
    NoListener,
    /// The checkpoint files cannot be written.
    #[error("cannot write the checkpoint files in {}", directory.display())]
    Checkpoints {
        /// The data directory.
        directory: PathBuf,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The runtime ended while the broker started.
    #[error("the process began to shut down while the broker was starting")]
    RuntimeEnded,
}

fn listen_failure(bind: &str, source: &io::Error) -> String {
    if source.get_ref().is_some_and(|cause| cause.is::<SecurityConfigError>()) {
        return "the security settings cannot be used".to_owned();
    }
    format!("cannot listen on {bind}. Choose another address, or stop the process that uses it")
}

/// A broker to be started.
pub struct Broker;

/// A broker that serves. Dropping it without [`RunningBroker::shutdown`] ends it too, as an unclean stop.
pub struct RunningBroker {
    state: Arc<BrokerState>,
    resources: Arc<RequestResources>,
    directory: DataDirectory,
    addresses: Vec<(String, SocketAddr)>,
    internal_access: Option<InternalAccess>,
    connections: TaskTracker,
    maintenance: Maintenance,
    /// Ends every task when dropped.
    stop: DropGuard,
}

impl Broker {
    /// Starts a broker on the operating system's files. Must be called inside a tokio runtime with its time and
    /// I/O drivers.
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running then.
    pub async fn start(config: BrokerConfig) -> Result<RunningBroker, StartError> {
        Self::start_on(Arc::new(RealDisk), config).await
    }

    /// Starts a broker on a disk of the caller's.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub async fn start_on(disk: Arc<dyn Disk>, config: BrokerConfig) -> Result<RunningBroker, StartError> {
        let loading = tokio::task::spawn_blocking(move || (LoadedSecurity::load(&config), config));
        let (security, config) = loading.await.map_err(|_| StartError::RuntimeEnded)?;
        let first = config.listeners.first().ok_or(StartError::NoListener)?;
        let security = security.map_err(|error| StartError::Listen {
            bind: first.bind.clone(),
            source: io::Error::new(io::ErrorKind::InvalidInput, error),
        })?;
        let (bound, internal_access) = bind(&config, &security).await?;
        let configured = bound.iter().filter(|listener| !listener.is_internal).map(|listener| &listener.bound.listener);
        let addresses = configured.map(|listener| (listener.name.clone(), listener.bound)).collect();
        if config.durability == Durability::Async {
            tracing::warn!("log.durability=async: acknowledged records can be lost in a power failure");
        }
        let opened = tokio::task::spawn_blocking(move || open(disk, config, security)).await;
        let (state, directory) = opened.map_err(|_| StartError::RuntimeEnded)??;
        let resources = Arc::new(RequestResources::new(&state));
        let state = Arc::new(state);
        let (connections, stop) = (TaskTracker::new(), CancellationToken::new());
        state.groups.start(state.topics.by_name(OFFSETS_TOPIC), &connections, stop.clone());
        state.transactions.start(state.topics.by_name(TRANSACTIONS_TOPIC), &connections, stop.clone());
        state.shares.start(&connections, stop.clone());
        connections.spawn(Arc::clone(&state).run_share_upkeep(stop.clone()));
        let maintenance = Maintenance::start(&state);
        connection::serve(bound, &state, &resources, &connections, &stop);
        if state.authentication.needs_polling() {
            let (state, stop) = (Arc::clone(&state), stop.clone());
            connections.spawn(async move { stop.run_until_cancelled(state.authentication.poll()).await });
        }
        let stop = stop.drop_guard();
        Ok(RunningBroker { state, resources, directory, addresses, internal_access, connections, maintenance, stop })
    }
}

/// Binds the configured listeners, and the internal one if this process could not use a configured one freely.
async fn bind(
    config: &BrokerConfig,
    security: &LoadedSecurity,
) -> Result<(Vec<SecuredListener>, Option<InternalAccess>), StartError> {
    let bind_one = async |listener: &ListenerConfig| {
        let failed = |source| StartError::Listen { bind: listener.bind.clone(), source };
        BoundListener::bind(listener, config.send_buffer_bytes).await.map_err(failed)
    };
    let mut listeners = Vec::new();
    for (listener, security) in config.listeners.iter().zip(&security.listeners) {
        let bound = bind_one(listener).await?;
        security.warn_if_open(bound.listener.bound);
        listeners.push(SecuredListener { bound, security: Arc::clone(security), is_internal: false });
    }
    if !config.authorization.is_enabled() && !config.has_listener(|protocol| protocol != SecurityProtocol::Plaintext) {
        return Ok((listeners, None));
    }
    let internal =
        ListenerConfig { name: "PILLION_INTERNAL".to_owned(), bind: "127.0.0.1:0".to_owned(), advertised: None };
    let bound = bind_one(&internal).await?;
    let (token, access) = InternalToken::generate(bound.listener.bound);
    let security = Arc::new(ListenerSecurity::internal(config, &internal.name, token));
    listeners.push(SecuredListener { bound, security, is_internal: true });
    Ok((listeners, Some(access)))
}

impl RunningBroker {
    /// Where each listener is bound, by its name.
    #[must_use]
    pub fn addresses(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// Where the first listener is bound.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.addresses[0].1
    }

    /// The way in for code in this process. It exists if a listener is not PLAINTEXT or there is an authorizer;
    /// otherwise, [`RunningBroker::address`] needs no credentials.
    #[must_use]
    pub fn internal_access(&self) -> Option<InternalAccess> {
        self.internal_access.clone()
    }

    /// Looks at it from outside: what it has counted, and whether it is ready.
    #[must_use]
    pub fn observer(&self) -> BrokerObserver {
        BrokerObserver::new(&self.state, &self.resources)
    }

    /// Bytes of large requests that are being received or worked on: what `queued.max.request.bytes` bounds.
    #[must_use]
    pub fn request_bytes_in_use(&self) -> usize {
        self.resources.memory.in_use()
    }

    /// Takes from another configuration what can be changed while the broker runs; what was changed by requests stays
    /// in force over it. Answers the keys that differ and wait for the next start.
    ///
    /// The key stores, trust stores, key sets and SCRAM users file that the broker started with are read again.
    ///
    /// # Errors
    /// [`StopError::RuntimeEnded`].
    pub async fn reload(&self, mut config: BrokerConfig) -> Result<Vec<&'static str>, StopError> {
        config.fit_to_volume(self.state.config.topic_defaults().volume);
        let state = Arc::clone(&self.state);
        state.authentication.reload().await;
        let reloaded = tokio::task::spawn_blocking(move || {
            match Users::load(&state.config) {
                Ok(users) => users.apply(&state.authentication.credentials, &state.catalogue),
                Err(error) => tracing::warn!("{error}. The SCRAM users stay as they are"),
            }
            state.reload_settings(&config)
        });
        reloaded.await.map_err(|_| StopError::RuntimeEnded)
    }

    /// Stops cleanly: the next start finds nothing to recover.
    ///
    /// # Errors
    /// [`StopError`] when something could not be synced; the next start recovers then.
    pub async fn shutdown(self) -> Result<(), StopError> {
        let Self { state, directory, connections, maintenance, stop, .. } = self;
        drop(stop);
        // Members that wait for others are told to come again, or the connections would wait with them.
        state.groups.stop();
        state.transactions.stop();
        state.shares.stop();
        connections.close();
        connections.wait().await;
        let close = move || {
            maintenance.stop();
            close(&state, directory)
        };
        tokio::task::spawn_blocking(close).await.map_err(|_| StopError::RuntimeEnded)?
    }
}

/// Why a stop was not clean.
#[derive(Debug, Error)]
pub enum StopError {
    /// A log could not be synced.
    #[error(transparent)]
    Catalogue(#[from] CatalogueError),
    /// The marker could not be written.
    #[error(transparent)]
    DataDirectory(#[from] DataDirectoryError),
    /// The checkpoint files could not be written.
    #[error("cannot write the checkpoint files")]
    Checkpoints(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The runtime ended first.
    #[error("the process began to shut down before the logs were closed")]
    RuntimeEnded,
}

fn open(
    disk: Arc<dyn Disk>,
    mut config: BrokerConfig,
    security: LoadedSecurity,
) -> Result<(BrokerState, DataDirectory), StartError> {
    let open_files = crate::server::descriptors::raise_limit().min(LogMemory::open_files_max(&config));
    let (root, maintenance) = (config.data_directory.clone(), Arc::<Signal>::default());
    let reserve = Arc::new(Reserve::new(disk, &root, Arc::clone(&maintenance)));
    let disk: Arc<dyn Disk> = Arc::new(GuardedDisk(Arc::clone(&reserve)));
    let directory = DataDirectory::open(Arc::clone(&disk), &root, config.node_id)?;
    config.fit_to_volume(Volume::of_bytes(disk.space(&root).map_or(0, |space| space.total)));
    let clean = directory.was_stopped_cleanly();
    let failed = |source| StartError::Catalogue { directory: root.clone(), source };
    let files = Arc::new(OpenFiles::new(Arc::clone(&disk), open_files));
    let catalogue = Catalogue::open(&files, &root, clean).map_err(failed)?;
    // Kafka ignores a journal, so its entries say nothing about the segments of a directory that is adopted.
    let is_journal_obsolete = clean || catalogue.is_new();
    if catalogue.is_new()
        && let Some(adoption) = kafka_directory::find(&*disk, &root, config.node_id, &config.topic_defaults())?
    {
        adoption.store(&catalogue).map_err(failed)?;
    }
    let space = SpaceGuard::new(root.clone(), config.free_bytes_min).with_reserve(reserve);
    let leader_epoch = begin_leader_epoch(&catalogue, clean, &space).map_err(failed)?;
    let scheduler = SyncScheduler::default();
    let shared = Arc::new(PartitionShared {
        journal: Journal::of(&config, &files, &scheduler),
        files,
        scheduler,
        dirty: config.unsynced_bytes_max.map(DirtyBytes::new).unwrap_or_default(),
        deferred: DeferredSyncs::default(),
        space,
        memory: LogMemory::new(&config),
        decompression: DecompressionPool::new(&config),
        durability: config.durability,
        metrics: Arc::new(Metrics::new(APIS.len())),
        maintenance,
        leader_epoch,
    });
    let topics = catalogue.topics().map_err(failed)?;
    leftovers::clear(shared.disk(), &root, &topics)?;
    let stored = |node_id| catalogue.broker_config(node_id).map_err(failed);
    let settings = SettingsInForce::new(config.clone(), stored(None)?, stored(Some(config.node_id))?);
    let known = known_topics(topics, settings.config())?;
    replay_journal(shared.disk(), &root, is_journal_obsolete, &known)?;
    let unreadable = |source| StartError::DataDirectory(DataDirectoryError::Io { path: root.clone(), source });
    let checkpoints = Checkpoints::read(shared.disk(), &root, clean, now_ms()).map_err(unreadable)?;
    let opened = open_topics(known, &root, &checkpoints, &shared, settings.config().log.recovery_threads);
    let is_first_start = opened.is_empty() && catalogue.is_new();
    if !clean && !is_first_start {
        // What recovery found may be in the page cache only: nobody is shown what the next crash would take back.
        shared.disk().sync_all(&root).map_err(unreadable)?;
    }
    let identity = (directory.cluster_id().to_owned(), directory.directory_id());
    let mut state = BrokerState::new(config, settings, identity, catalogue, shared);
    state.group_configs.load(&state.catalogue, &state.config).map_err(failed)?;
    state.quotas.load(&state.catalogue).map_err(failed)?;
    Authorizer::load(state.authorizer.as_deref(), &state.catalogue).map_err(failed)?;
    state.topics.add(opened);
    if !clean {
        write_first_checkpoints(&state)?;
    }
    // From here on only a clean stop leaves the marker again.
    directory.begin()?;
    state.authentication.open(security, &state.catalogue).map_err(failed)?;
    prepare_volume(&state);
    Ok((state, directory))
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

/// Fills the reserve, and logs the settings that depend on the volume.
fn prepare_volume(state: &BrokerState) {
    if let Some(Err(error)) = state.partitions.space.reserve().map(Reserve::refill) {
        tracing::warn!(%error, "cannot reserve space for a full disk");
    }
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

/// Logs to be closed above which the whole file system is synced instead of each file.
const SYNCED_ONE_BY_ONE_MAX: usize = 64;

fn close(state: &BrokerState, directory: DataDirectory) -> Result<(), StopError> {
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
    for partition in &unsaved {
        partition.close(sync).map_err(CatalogueError::from)?;
    }
    if sync == ClosingSync::Whole {
        let root = state.data_directory();
        if let Err(source) = state.partitions.disk().sync_all(root) {
            unsaved.iter().for_each(|partition| partition.note_sync_failure());
            return Err(DataDirectoryError::Io { path: root.to_owned(), source }.into());
        }
    }
    // Also without a journal: a crash during an earlier removal may have left format 2.
    if !state.partitions.journal.as_deref().is_some_and(Journal::is_needed) {
        let removed = journal::remove(state.partitions.disk(), state.data_directory());
        removed.map_err(|source| DataDirectoryError::Io { path: state.data_directory().to_owned(), source })?;
    }
    state.catalogue.close()?;
    state.write_checkpoints().map_err(|error| StopError::Checkpoints(error.into()))?;
    if clean {
        directory.mark_clean()?;
    }
    Ok(())
}
