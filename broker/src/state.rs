//! What every handler reaches: configuration, topics, and the means to make and delete them.

mod admission;
mod alterations;
pub(crate) mod cluster;
mod conditional_commits;
mod declared_topics;
mod deletion;
pub(crate) mod group_offsets;
mod internal_topics;
pub(crate) mod offset_retries;
pub(crate) mod readers;
pub(crate) mod rejoining;
mod replica;
mod share_upkeep;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use thiserror::Error;
use uuid::Uuid;

use crate::accounting::WarningRate;
use crate::config::declared_topics::DeclaredTopic;
use crate::config::topic::{TopicConfig, TopicConfigError, TopicValues};
use crate::config::{BrokerConfig, DynamicConfigError, Limits, Settings, SettingsInForce};
use crate::coordinator::groups::coordinator::{BrokerCluster, GroupCoordinator};
use crate::coordinator::groups::limits::GroupLimits;
use crate::coordinator::runtime::CoordinatorMemory;
use crate::coordinator::share::coordinator::ShareCoordinator;
use crate::coordinator::transactions::coordinator::TransactionCoordinator;
use crate::coordinator::transactions::limits::TransactionLimits;
use crate::metadata::catalogue::{Catalogue, CatalogueError, ConfigEntry, GroupConfigs, Topic, TopicRecord, Topics};
use crate::metadata::checkpoints::CheckpointFiles;
use crate::metrics::Metrics;
use crate::partition::{Partition, PartitionShared};
use crate::security::authentication::Authentication;
use crate::security::authorizer::Authorizer;
use crate::security::quotas::Quotas;
use crate::spans::BrokerSpans;
use crate::storage::log::{Log, LogConfig, LogError};

pub(crate) use admission::{TopicAdmission, TopicRefusal};
use cluster::ClusterHandle;
use conditional_commits::ConditionalCommits;
use deletion::{Leftovers, StaleCheckpoints};
use offset_retries::OffsetRetries;
use rejoining::Rejoining;

/// The broker, as handlers see it.
pub(crate) struct BrokerState {
    /// What the broker started with. What can change while it runs is in `settings`.
    pub(crate) config: BrokerConfig,
    /// The settings in force.
    pub(crate) settings: Settings,
    /// The limits derived from the memory budget.
    pub(crate) limits: Limits,
    pub(crate) cluster_id: String,
    /// The data directory's id.
    pub(crate) directory_id: Uuid,
    /// The replica set, as this term sees it; `None` on a single node.
    pub(crate) cluster: Option<Arc<ClusterHandle>>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) catalogue: Catalogue,
    pub(crate) partitions: Arc<PartitionShared>,
    /// Consumer groups and their committed offsets.
    pub(crate) groups: Arc<GroupCoordinator>,
    /// `None` unless this start follows a restore.
    pub(crate) rejoining: Option<Arc<Rejoining>>,
    pub(crate) offset_retries: OffsetRetries,
    /// Share groups' progress in each partition.
    pub(crate) shares: ShareCoordinator,
    /// The settings of single groups.
    pub(crate) group_configs: Arc<GroupConfigs>,
    /// Transactional producers and what is in their transactions.
    pub(crate) transactions: TransactionCoordinator,
    /// The ACLs, if `authorizer.class.name` is set.
    pub(crate) authorizer: Option<Arc<Authorizer>>,
    /// The listeners' security settings, and the SCRAM credentials.
    pub(crate) authentication: Authentication,
    /// The client quotas and their usage.
    pub(crate) quotas: Arc<Quotas>,
    /// Spans of produced batches.
    pub(crate) spans: BrokerSpans,
    /// What is counted.
    pub(crate) metrics: Arc<Metrics>,
    /// Whether the data directory's file system ignores case, as the default one of macOS does.
    ignores_case: bool,
    /// Held while topics are made, changed or deleted: one change at a time.
    topic_changes: Mutex<Leftovers>,
    conditional_commits: ConditionalCommits,
    topic_refusals: WarningRate,
    checkpoint_files: CheckpointFiles,
    stale_checkpoints: Mutex<StaleCheckpoints>,
    /// The entries of `declared.topics` that could not be applied, each with the error.
    declaration_failures: Mutex<Vec<(DeclaredTopic, String)>>,
}

/// A topic to be made.
#[derive(Debug, Clone)]
pub(crate) struct TopicSpec {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) config: TopicConfig,
}

/// Settings of the broker that could not be changed.
#[derive(Debug, Error)]
pub(crate) enum SettingsChangeError {
    /// A change that is not taken.
    #[error(transparent)]
    Config(#[from] DynamicConfigError),
    /// The catalogue could not be written.
    #[error("cannot write the catalogue")]
    Catalogue(#[from] CatalogueError),
}

/// A topic that could not be made or deleted.
#[derive(Debug, Error)]
pub(crate) enum TopicChangeError {
    /// There is one of that name.
    #[error("topic {0} already exists")]
    Exists(String),
    /// There is one whose name becomes the same in metric names, where dots are underscores.
    #[error(
        "topic {name} collides with {existing}: dots and underscores are treated as the same character in metric names"
    )]
    Collides {
        /// The name wanted.
        name: String,
        /// The topic there is.
        existing: String,
    },
    /// Another topic would have the same directories.
    #[error(
        "topic {name} collides with {existing}, because the data directory's file system ignores case; choose another name"
    )]
    DiffersInCase { name: String, existing: String },
    /// There is none.
    #[error("topic does not exist")]
    Unknown,
    /// A setting that is not taken.
    #[error(transparent)]
    Config(#[from] TopicConfigError),
    /// The catalogue could not be written.
    #[error("cannot write the catalogue")]
    Catalogue(#[from] CatalogueError),
    /// A log could not be opened.
    #[error("cannot open a log")]
    Log(#[from] LogError),
    /// A partition's directory could not be moved out of the way.
    #[error("cannot change the files in {}", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// What the operating system said.
        #[source]
        source: std::io::Error,
    },
}

impl BrokerState {
    pub(crate) fn new(
        config: BrokerConfig,
        settings: SettingsInForce,
        (cluster_id, directory_id): (String, Uuid),
        catalogue: Catalogue,
        partitions: Arc<PartitionShared>,
    ) -> Self {
        let (topics, topic_changes) = (Arc::new(Topics::default()), Mutex::default());
        let checkpoint_files = CheckpointFiles::default();
        let limits = Limits::of(&config);
        let memory = CoordinatorMemory::new(limits.coordinator_bytes);
        let authorizer = config
            .authorization
            .is_enabled()
            .then(|| Arc::new(Authorizer::new(&config.authorization, memory.settings.clone())));
        let quotas = Arc::new(Quotas::new(&config.authorization, memory.settings.clone()));
        let group_configs = Arc::new(GroupConfigs::new(&config, memory.settings.clone()));
        let cluster = Arc::new(BrokerCluster {
            topics: Arc::clone(&topics),
            group_configs: Arc::clone(&group_configs),
            waits_for_readers: config.log.waits_for_readers,
        });
        let is_replicated = partitions.replication.is_some();
        let group_limits = GroupLimits { memory: memory.clone(), cluster, is_replicated, ..(&config).into() };
        let groups = Arc::new(GroupCoordinator::new(group_limits));
        let shares = ShareCoordinator::new(&config, Arc::clone(&group_configs), Arc::clone(&topics), memory.clone());
        let transaction_limits = TransactionLimits { memory, ..(&config).into() };
        let (for_markers, of_offsets) = (Arc::clone(&topics), Arc::clone(&groups));
        let transactions =
            TransactionCoordinator::new(transaction_limits, for_markers, of_offsets, partitions.leader_epoch);
        let spans = BrokerSpans::new(settings.config());
        let metrics = Arc::clone(&partitions.metrics);
        // The data directory always has a `.lock`.
        let ignores_case = matches!(partitions.disk().length_of(&config.data_directory.join(".LOCK")), Ok(Some(_)));
        Self {
            ignores_case,
            offset_retries: OffsetRetries::default(),
            rejoining: config.follows_restore.then(|| Rejoining::new(std::time::Instant::now()).into()),
            authentication: Authentication::new(limits.credential_bytes),
            config,
            settings: Settings::new(settings),
            limits,
            cluster_id,
            directory_id,
            cluster: None,
            topics,
            catalogue,
            partitions,
            groups,
            shares,
            group_configs,
            transactions,
            authorizer,
            quotas,
            spans,
            metrics,
            topic_changes,
            conditional_commits: ConditionalCommits::default(),
            topic_refusals: WarningRate::default(),
            checkpoint_files,
            stale_checkpoints: Mutex::default(),
            declaration_failures: Mutex::default(),
        }
    }

    /// Makes topics: durable in the catalogue first, then in service. Each has its own outcome. Blocks.
    pub(crate) fn create_topics(&self, specs: Vec<TopicSpec>) -> Vec<Result<Arc<Topic>, TopicRefusal>> {
        let mut leftovers = self.topic_changes.lock();
        let mut admission = TopicAdmission::new(self);
        let defaults = self.topic_defaults();
        let mut records = Vec::new();
        let planned: Vec<Result<_, TopicRefusal>> = specs
            .into_iter()
            .map(|mut spec| {
                admission.admit(&spec)?;
                self.clear_leftovers(&mut leftovers, &spec.name)?;
                self.clear_stale_checkpoints(&spec.name)?;
                // The broker's own settings may have changed since the request was looked at.
                spec.config = spec.config.over(&defaults);
                let record = TopicRecord::of(&spec);
                records.push((spec.name.clone(), Some(record.clone())));
                Ok((spec, record))
            })
            .collect();
        if let Err(error) = self.catalogue.put_topics(records) {
            let error = Arc::new(error);
            let refuse = |_| TopicChangeError::Catalogue(CatalogueError::Shared(Arc::clone(&error))).into();
            return planned.into_iter().map(|planned| Err(planned.map_or_else(|error| error, refuse))).collect();
        }
        let made: Vec<_> = planned
            .into_iter()
            .map(|planned| planned.map(|(spec, record)| self.new_topic(&spec.name, &record, spec.config)))
            .collect();
        self.topics.add(made.iter().flatten().cloned());
        self.schedule_flushes(made.iter().flatten());
        made
    }

    /// Wakes the maintenance thread if one of the topics has `flush.ms`. That thread then checks every topic, so it is
    /// not woken for the others.
    fn schedule_flushes<'a>(&self, mut topics: impl Iterator<Item = &'a Arc<Topic>>) {
        if topics.any(|topic| topic.config.flush_ms() < i64::MAX) {
            self.partitions.maintenance.topics_changed();
        }
    }

    /// A new topic in service.
    fn new_topic(&self, name: &str, record: &TopicRecord, config: TopicConfig) -> Arc<Topic> {
        let name: Arc<str> = name.into();
        let partitions = self.new_partitions(&name, record.topic_id, 0..record.partitions, &config);
        Arc::new(Topic { name, id: record.topic_id, partitions, config })
    }

    /// New partitions. Their directories are known to be missing, so nothing is looked for.
    fn new_partitions(
        &self,
        name: &Arc<str>,
        topic_id: Uuid,
        indexes: Range<i32>,
        config: &TopicConfig,
    ) -> Vec<Arc<Partition>> {
        let log_config = Arc::new(LogConfig::of(config, self.partitions.durability));
        let internal = crate::storage::names::is_internal(name);
        let open = |index| {
            let directory = self.partition_directory(name, index);
            let files = Arc::clone(&self.partitions.files);
            let log = Log::nothing(files, &directory, topic_id, Arc::clone(&log_config));
            Arc::new(Partition::new(Arc::clone(name), index, internal, log, Arc::clone(&self.partitions)))
        };
        indexes.map(open).collect()
    }

    /// Writes down how far every log is on disk, and where it starts. Blocks.
    ///
    /// # Errors
    /// [`TopicChangeError::Io`]; what was written before stays.
    pub(crate) fn write_checkpoints(&self) -> Result<(), TopicChangeError> {
        let root = self.data_directory();
        let deletions = self.stale_checkpoints.lock().deletions();
        let written = self.checkpoint_files.write(
            self.partitions.disk(),
            root,
            &self.topics,
            self.partitions.replication.is_some(),
        );
        self.stale_checkpoints.lock().note_write(deletions, written.is_ok());
        written.map_err(|source| TopicChangeError::Io { path: root.to_owned(), source })
    }

    /// Does the writes that a full disk kept the start from doing, if there are any, and then allows appends. Blocks.
    ///
    /// # Errors
    /// The error of the catalogue or the checkpoint files; appends keep waiting.
    pub(crate) fn complete_start(&self) -> Result<(), TopicChangeError> {
        if !self.partitions.space.start_is_pending() {
            return Ok(());
        }
        // After a clean stop the stored epoch is kept, so this only reads it. A member's epoch is stored with its term.
        if self.partitions.replication.is_none() && self.catalogue.begin_leader_epoch(true)? < self.leader_epoch() {
            self.catalogue.begin_leader_epoch(false)?;
        }
        self.write_checkpoints()?;
        self.partitions.space.set_start_pending(false);
        Ok(())
    }

    /// Where a partition's files are.
    pub(crate) fn partition_directory(&self, topic: &str, index: i32) -> PathBuf {
        self.data_directory().join(format!("{topic}-{index}"))
    }

    /// What holds now for a topic that does not say otherwise.
    pub(crate) fn topic_defaults(&self) -> TopicValues {
        self.settings.in_force().config().topic_defaults()
    }

    /// Where everything is kept.
    pub(crate) fn data_directory(&self) -> &Path {
        &self.config.data_directory
    }

    /// The same, whatever the process's working directory.
    pub(crate) fn absolute_data_directory(&self) -> PathBuf {
        std::path::absolute(self.data_directory()).unwrap_or_else(|_| self.data_directory().to_owned())
    }

    /// The epoch this broker leads every partition in.
    pub(crate) fn leader_epoch(&self) -> i32 {
        self.partitions.leader_epoch
    }
}

impl TopicRecord {
    fn of(spec: &TopicSpec) -> Self {
        Self { topic_id: Uuid::new_v4(), partitions: spec.partitions, configs: config_entries(&spec.config) }
    }
}

/// A topic's settings as the catalogue keeps them.
fn config_entries(config: &TopicConfig) -> Vec<ConfigEntry> {
    let entry = |(name, value): (&&str, &String)| ConfigEntry { name: (*name).to_owned(), value: value.clone() };
    config.entries().iter().map(entry).collect()
}
