//! The broker's state on a member of a replica set: its logs as replicas, and the catalogue's committed changes.
//!
//! Invariant: a partition's directory belongs to the topic that the applied catalogue names, also after a crash. So the
//! files of a topic whose name is reused go before the catalogue's change is recorded as applied, and everything else
//! happens after that.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::{BrokerState, Leftovers, TopicChangeError};
use crate::config::topic::TopicConfig;
use crate::metadata::catalogue::{BROKER_CONFIG_PREFIX, CATALOGUE_ID, CatalogueError, Topic, TopicRecord};
use crate::partition::ReplicaLog;
use crate::security::authentication::bootstrap::Users;
use crate::security::authentication::credentials::SCRAM_KEYS;
use crate::security::authorizer::{ACL_PREFIX, Authorizer};
use crate::security::quotas::QUOTA_PREFIX;
use crate::storage::discarded;

const JOURNAL_RESET_TIMEOUT: Duration = Duration::from_secs(30);

impl BrokerState {
    /// A partition's log, or with [`CATALOGUE_ID`] the catalogue's.
    pub(crate) fn replica_log(&self, topic_id: Uuid, index: i32) -> Option<Arc<dyn ReplicaLog>> {
        if (topic_id, index) == (CATALOGUE_ID, 0) {
            return self.catalogue.replica_log();
        }
        Some(Arc::clone(self.topics.snapshot().by_id(&topic_id)?.partition(index)?) as _)
    }

    /// Calls [`ReplicaLog::refresh`] on every log, the catalogue's included.
    pub(crate) fn refresh_replicas(&self) {
        self.catalogue.replica_log().inspect(|log| log.refresh());
        self.topics.snapshot().all().flat_map(|topic| &topic.partitions).for_each(|partition| partition.refresh());
    }

    /// Calls [`ReplicaLog::check_tail`] on every log, and returns whether all have passed. Blocks.
    pub(crate) fn check_tails(&self, known_epoch: i32) -> bool {
        let topics = self.topics.snapshot();
        let partitions = topics.all().flat_map(|topic| &topic.partitions);
        let failed = partitions.filter(|partition| !partition.check_tail(known_epoch)).count();
        self.catalogue.replica_log().is_none_or(|log| log.check_tail(known_epoch)) && failed == 0
    }

    /// Prepares a new leader to serve: applies the rest of its catalogue, and stores the configured SCRAM users. The hub
    /// must be serving, and no coordinator may be running yet. Blocks, and may wait for the followers.
    ///
    /// # Errors
    /// [`TopicChangeError`]; the term must end then.
    pub(crate) fn begin_leading(&self) -> Result<(), TopicChangeError> {
        self.catalogue.await_inherited_log()?;
        self.apply_committed_catalogue()?;
        let users = Users::load(&self.config).unwrap_or_else(|error| {
            tracing::warn!("{error}. The SCRAM users stay as they are");
            Users::default()
        });
        Ok(self.authentication.load_users(&users, &self.catalogue)?)
    }

    /// Makes topics, settings, users, ACLs and quotas follow the committed part of the catalogue. Blocks.
    ///
    /// # Errors
    /// [`TopicChangeError`]; the term must end then.
    pub(crate) fn apply_committed_catalogue(&self) -> Result<(), TopicChangeError> {
        self.apply_changes(&mut self.topic_changes.lock())?;
        self.catalogue.publish_applied();
        Ok(())
    }

    fn apply_changes(&self, leftovers: &mut Leftovers) -> Result<(), TopicChangeError> {
        let Some(changes) = self.catalogue.committed_changes()? else { return Ok(()) };
        let (mut deleted, mut changed, defaults) = (Vec::new(), Vec::new(), self.topic_defaults());
        for (name, record) in changes.topics()? {
            let is_kept = |topic: &Arc<Topic>| {
                record
                    .as_ref()
                    .is_some_and(|new| new.topic_id == topic.id && new.partitions >= topic.partitions.len() as i32)
            };
            let gone = self.topics.by_name(&name).filter(|topic| !is_kept(topic));
            if let Some(topic) = gone.as_ref().filter(|_| changes.is_rebuilt) {
                self.await_journal_reset(topic)?;
            }
            let Some(record) = record else {
                deleted.extend(gone);
                continue;
            };
            let config =
                TopicConfig::stored(record.configs.iter().map(|entry| (&entry.name, &entry.value)), &defaults)?;
            self.free_name(leftovers, &name, gone, changes.has_gone_back)?;
            changed.push((name, record, config));
        }
        let (has_gone_back, keys) = (changes.has_gone_back, changes.apply()?);
        for topic in &deleted {
            if has_gone_back {
                self.take_out_of_service(leftovers, topic);
                self.keep_segments(topic);
            }
            self.discard_topic(leftovers, topic);
        }
        self.put_in_service(changed.into_iter().map(|(name, record, config)| self.topic_of(&name, &record, config)));
        Ok(self.reload_entries(&keys)?)
    }

    /// Waits until no replay of the journal can write a topic's old bytes to a later copy of the same topic.
    fn await_journal_reset(&self, topic: &Topic) -> Result<(), TopicChangeError> {
        if topic.partitions.iter().all(|partition| partition.await_journal_reset(JOURNAL_RESET_TIMEOUT)) {
            return Ok(());
        }
        let source = std::io::Error::other("the journal's checkpoint does not complete. Check the disk");
        Err(TopicChangeError::Io { path: self.data_directory().to_owned(), source })
    }

    /// Removes the checkpoints and files of any earlier topic of this name. In this order, a crash in between leaves no
    /// log that seems to have lost records.
    fn free_name(
        &self,
        leftovers: &mut Leftovers,
        name: &str,
        earlier: Option<Arc<Topic>>,
        has_gone_back: bool,
    ) -> Result<(), TopicChangeError> {
        if let Some(topic) = &earlier {
            self.take_out_of_service(leftovers, topic);
        }
        self.clear_stale_checkpoints(name)?;
        earlier.iter().filter(|_| has_gone_back).for_each(|topic| self.keep_segments(topic));
        self.clear_leftovers(leftovers, name)
    }

    /// Moves aside the records of a topic that an unclean election has lost.
    fn keep_segments(&self, topic: &Topic) {
        for index in 0..topic.partitions.len() as i32 {
            discarded::keep_segments(self.partitions.disk(), &self.partition_directory(&topic.name, index));
        }
    }

    /// A topic as its record describes it, with the partitions that are in service already.
    fn topic_of(&self, name: &str, record: &TopicRecord, config: TopicConfig) -> Arc<Topic> {
        let Some(topic) = self.topics.by_name(name) else { return self.new_topic(name, record, config) };
        let mut partitions = topic.partitions.clone();
        partitions.extend(self.new_partitions(
            &topic.name,
            topic.id,
            partitions.len() as i32..record.partitions,
            &config,
        ));
        Arc::new(Topic { name: Arc::clone(&topic.name), id: topic.id, partitions, config })
    }

    /// Reloads the settings, users, ACLs and quotas among these keys of the catalogue.
    fn reload_entries(&self, keys: &[String]) -> Result<(), CatalogueError> {
        let has = |prefix| keys.iter().any(|key| key.starts_with(prefix));
        let catalogue = &self.catalogue;
        if has(BROKER_CONFIG_PREFIX) {
            let (every, own) = (catalogue.broker_config(None)?, catalogue.broker_config(Some(self.config.node_id))?);
            self.put_in_force(self.settings.in_force().with_stored(every, own));
        }
        if has(SCRAM_KEYS) {
            self.authentication.credentials.load(catalogue, false)?;
        }
        if has(ACL_PREFIX) {
            Authorizer::load(self.authorizer.as_deref(), catalogue)?;
        }
        if has(QUOTA_PREFIX) {
            self.quotas.load(catalogue)?;
        }
        self.group_configs.reload(catalogue, &self.config, keys)
    }
}
