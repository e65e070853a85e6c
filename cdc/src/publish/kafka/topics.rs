//! Topics the connector needs, made when they are missing: also where the cluster makes none by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_client::{
    Admin, AdminError, Client, ConfigChange, ConfigOperation, ConfigResource, ErrorCode, Header, NewTopic, Offset,
    TopicListing, partition_of_key,
};
use pillion_trace_context::causes;
use tokio::time::Instant;

use super::creation::create_topic;
use super::errors::{of_admin, of_client};
use super::partition_counts::PartitionCounts;
use super::topic_room::{TopicRoom, partition_limit};
use super::topic_rules::{TopicRules, request_refusal};
use super::{lagging_groups, progress_topic, recreated};
use crate::config::{TopicCreation, TopicSettings};
use crate::handle::Connector;
use crate::publish::PublishError;
use crate::router::OutboxEvent;
use crate::status::Status;
use crate::status::unused_partitions::UnusedPartitions;

/// Topics of which it is remembered what was asked; beyond it they are asked again.
const ASKED_MAX: usize = 10_000;
/// A cluster's brokers learn of a new topic a moment after its controller: how often they are asked, and the pause between.
const LOOKS_MAX: usize = 200;
const LOOK_PAUSE: Duration = Duration::from_millis(10);

/// The longest time for which a new publisher waits for the readers of topics whose keys are to move. It covers two of a
/// consumer's automatic commits, and ends before the connector counts as stalled.
const READERS_TIMEOUT: Duration = Duration::from_secs(15);

const CLEANUP_POLICY: &str = "cleanup.policy";
/// The time that the brokers of a Kafka cluster get to apply a topic's new setting.
const CONFIG_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct Counted {
    /// The partitions that get keyed records.
    used: usize,
    total: usize,
}

/// Makes topics, and knows what they take.
pub(super) struct Topics {
    admin: Admin,
    owner: Header,
    creation: TopicCreation,
    /// The dead-letter topic, if `outbox.retention.ms` relies on its letters not expiring.
    permanent: Option<String>,
    /// The dead-letter topic of an outbox.
    letters: Option<String>,
    rules: BTreeMap<Arc<str>, TopicRules>,
    partition_counts: Arc<Mutex<PartitionCounts>>,
    max_request_size: Option<usize>,
    /// The `max.message.bytes` that a topic gets once an event needs it, if `max.event.bytes` was raised.
    raised_batch_bytes: Option<usize>,
    /// The partitions that this publisher has counted, by topic.
    counted: BTreeMap<Arc<str>, Counted>,
    status: Status,
    /// The broker's `declared.topics`, with their partitions.
    declared: BTreeMap<String, Option<i32>>,
    /// Whether keys may move to added partitions. A captured row that moved would leave its old version behind for ever.
    may_move_keys: bool,
    /// Missing topics that the cluster has refused to create for [`ids`](Self::ids).
    refused: BTreeSet<Arc<str>>,
    room: Option<TopicRoom>,
    /// See [`Publisher::set_compactable_topics`](crate::publish::Publisher::set_compactable_topics).
    pub(super) compactable: BTreeSet<String>,
}

impl Topics {
    pub(super) fn new(admin: Admin, connector: &Connector, partition_counts: Arc<Mutex<PartitionCounts>>) -> Topics {
        Topics {
            admin,
            owner: super::predecessor::owner(connector).header(),
            creation: connector.topic_creation.clone(),
            permanent: connector.outbox_retention.map(|_| connector.dead_letter_topic.clone()),
            letters: (!connector.capture.is_enabled()).then(|| connector.dead_letter_topic.clone()),
            rules: BTreeMap::new(),
            partition_counts,
            max_request_size: connector.kafka.max_request_size,
            raised_batch_bytes: connector.raised_record_bytes(),
            counted: BTreeMap::new(),
            status: connector.status.clone(),
            declared: connector.kafka.declared_topics.clone(),
            may_move_keys: !connector.kafka.keeps_original_partitions && !connector.capture.is_enabled(),
            refused: BTreeSet::new(),
            room: TopicRoom::of(connector),
            compactable: BTreeSet::new(),
        }
    }

    /// As [`ensure`](Self::ensure), unless an outbox row names a new topic for which there is [no room](super::topic_room).
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn ensure_if_room(&mut self, topic: &str) -> Result<(), PublishError> {
        let is_routed = self.letters.as_deref().is_some_and(|letters| letters != topic);
        let Some(room) = self.room.as_ref().filter(|_| is_routed) else { return self.ensure(topic).await.map(drop) };
        // The creation reports a name that is invalid, and an ACL that hides the topic.
        if !matches!(self.admin.topic_ids(&[topic.to_owned()]).await.as_deref(), Ok([None])) {
            return self.ensure(topic).await.map(drop);
        }
        if let Some(error) = room.recent_refusal(topic) {
            return Err(error);
        }

        let judged = room.judge(&self.admin.list_topics().await.map_err(of_admin)?);
        if let Some(letters) = self.letters.as_deref().filter(|_| judged.needs_dead_letter_topic) {
            // The first dead letter reports a failure.
            let _ = self.create_for_letters(letters).await;
        }
        let reason = match judged.refusal {
            Some(reason) => reason,
            None => match self.ensure(topic).await {
                Ok(_) => return Ok(()),
                Err(error) => partition_limit(&error).ok_or(error)?,
            },
        };
        self.room.as_mut().map_or(Ok(()), |room| Err(room.refuse(topic, reason)))
    }

    async fn create_for_letters(&self, letters: &str) -> Result<(), PublishError> {
        if matches!(self.admin.topic_ids(&[letters.to_owned()]).await.map_err(of_admin)?[..], [None]) {
            self.ensure(letters).await?;
        }
        Ok(())
    }

    /// Creates a topic for records if it is missing, and restores its settings if another client has recreated it.
    /// Returns its id, or zero.
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn ensure(&self, topic: &str) -> Result<u128, PublishError> {
        let (mut lasting, mut is_new) = (self.wanted(topic), false);
        // Letters do not expire unless the user says so, or the cluster refuses that.
        if self.letters.as_deref() == Some(topic) && !lasting.configs.iter().any(|(name, _)| name == "retention.ms") {
            lasting.configs.push(("retention.ms".to_owned(), "-1".to_owned()));
            is_new = self.create(lasting.clone()).await.unwrap_or(false);
        }
        is_new = is_new || self.create(self.wanted(topic)).await?;
        self.status.add_destination(topic);
        if !is_new && !lasting.configs.is_empty() {
            match self.configure_if_unused(&lasting).await {
                // A user who may write to a topic need not be allowed to alter it. Doctor reports rows that will expire.
                Err(error) if error.error_code().is_some_and(|code| !code.is_retriable()) => {
                    tracing::warn!(topic, reason = causes::text(&error), "the topic's settings cannot be applied");
                }
                configured => configured.map_err(of_admin)?,
            }
        }
        self.identify(topic, is_new, [self.wanted(topic)]).await
    }

    /// Applies the settings to a topic that has never had a record, whoever has created it. Its partitions stay, because
    /// consumers may already have been assigned them.
    async fn configure_if_unused(&self, wanted: &NewTopic) -> Result<(), AdminError> {
        let ends = self.admin.list_offsets(&wanted.name, Offset::Latest).await?;
        if ends.iter().any(|end| end.offset != Some(0)) {
            return Ok(());
        }
        let overridden: &[&str] = if self.compactable.contains(&wanted.name) { &[CLEANUP_POLICY] } else { &[] };
        recreated::restore_configs(&self.admin, wanted, overridden).await
    }

    /// See [`Publisher::topic_ids`](crate::publish::Publisher::topic_ids).
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn ids(&mut self, topics: &[Arc<str>]) -> Result<Vec<Option<u128>>, PublishError> {
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let names: Vec<String> = topics.iter().map(ToString::to_string).collect();
        let mut ids = Vec::with_capacity(topics.len());
        for (topic, id) in topics.iter().zip(self.admin.topic_ids(&names).await.map_err(of_admin)?) {
            let id = match id.map(|id| id.as_u128()) {
                Some(id) if self.partition_counts.lock().has_id(topic, id) != Some(false) => {
                    self.partition_counts.lock().set_id(topic, id);
                    id
                }
                Some(_) => self.ensure(topic).await?,
                None if self.refused.contains(topic) || self.refused.len() >= ASKED_MAX => 0,
                None => match self.create(self.wanted(topic)).await {
                    Ok(is_new) => self.identify(topic, is_new, [self.wanted(topic)]).await?,
                    // The topic's first record reports the cause. Until then the other topics continue.
                    Err(_) => {
                        self.refused.insert(Arc::clone(topic));
                        0
                    }
                },
            };
            ids.push((id != 0).then_some(id));
        }
        Ok(ids)
    }

    fn wanted(&self, topic: &str) -> NewTopic {
        let TopicSettings { partitions, replication_factor, mut configs } = self.creation.of(topic);
        if self.permanent.as_deref() == Some(topic) {
            let limits = ["retention.ms", "retention.bytes"];
            configs.retain(|(name, _)| !limits.contains(&name.as_str()));
            configs.extend(limits.map(|name| (name.to_owned(), "-1".to_owned())));
        }
        let chooses_retention = |(name, _): &(String, String)| name == CLEANUP_POLICY || name.starts_with("retention.");
        if self.compactable.contains(topic) && !configs.iter().any(chooses_retention) {
            configs.push((CLEANUP_POLICY.to_owned(), "compact".to_owned()));
        }
        let partitions = self.declared.get(topic).copied().flatten().unwrap_or(partitions);
        NewTopic { partitions, replication_factor, configs, ..NewTopic::new(topic) }
    }

    /// The partition of a record with a key, which does not change when partitions are added.
    pub(super) fn place(&self, client: &Client, topic: &str, key: &[u8]) -> Option<i32> {
        let counted =
            self.counted.get(topic).filter(|counted| client.known_partitions(topic) <= Some(counted.total))?;
        Some(partition_of_key(key, counted.used as i32))
    }

    /// As [`place`](Self::place), for a topic's first keyed record and after its growth.
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn count_and_place(
        &mut self,
        client: &Client,
        topic: &Arc<str>,
        key: &[u8],
    ) -> Result<i32, PublishError> {
        self.status.add_destination(topic);
        let (id, total) = self.describe(topic).await?;
        if client.known_partitions(topic).is_some_and(|known| known != total) {
            client.refresh_metadata().await.map_err(of_client)?;
        }
        let mut counts = self.partition_counts.lock();
        let used = counts.count(topic, id).filter(|count| (1..=total).contains(count)).unwrap_or(total.max(1));
        counts.set_count(topic, id, used);
        if used < total {
            self.status.add_unused_partitions(UnusedPartitions {
                topic: Arc::clone(topic),
                used,
                total,
                obstacle: None,
            });
        }
        if self.counted.len() >= ASKED_MAX {
            self.counted.clear();
        }
        self.counted.insert(Arc::clone(topic), Counted { used, total });
        Ok(partition_of_key(key, used as i32))
    }

    /// Reports the topics that have gained partitions, or moves their keys if the settings and the readers allow that. Call
    /// it before the publisher's first record.
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn review_partitions(&self, client: &Client) -> Result<(), PublishError> {
        if self.partition_counts.lock().is_empty() {
            return Ok(());
        }
        let (deadline, mut unused) = (Instant::now() + READERS_TIMEOUT, Vec::new());
        for TopicListing { name, topic_id, partitions, .. } in self.admin.list_topics().await.map_err(of_admin)? {
            let (id, total) = (topic_id.as_u128(), partitions as usize);
            let Some(used) = self.partition_counts.lock().count(&name, id).filter(|used| *used < total) else {
                continue;
            };
            let mut obstacle = None;
            if self.may_move_keys {
                obstacle = lagging_groups::until_read(client, &name, used, deadline).await.err();
                if obstacle.is_none() {
                    tracing::info!(topic = name, "the keys move from {used} to {total} partitions");
                    self.partition_counts.lock().set_count(&name, id, total);
                    continue;
                }
            }
            unused.push(UnusedPartitions { topic: name.into(), used, total, obstacle });
        }
        self.status.clear_unused_partitions();
        unused.into_iter().for_each(|topic| self.status.add_unused_partitions(topic));
        Ok(())
    }

    /// What a progress record is to say of the topics.
    pub(super) fn progress_headers(&self) -> Vec<Header> {
        let mut headers = self.partition_counts.lock().headers();
        headers.push(self.owner.clone());
        headers
    }

    /// Goes by what the last progress record says of the topics: another connector may have written it.
    pub(super) fn resume(&self, progress_headers: &[Header]) {
        self.partition_counts.lock().resume(progress_headers);
        super::authorship::add_destinations(&self.status, progress_headers);
    }

    /// Makes a topic for progress records if it is missing.
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn ensure_progress(&self, topic: &str) -> Result<(), PublishError> {
        let is_new = progress_topic::ensure(&self.admin, topic, &self.creation).await?;
        // Only partition 0 is used.
        let alternatives = progress_topic::alternatives(topic, &self.creation).into_iter();
        self.identify(topic, is_new, alternatives.map(|wanted| NewTopic { partitions: -1, ..wanted })).await.map(drop)
    }

    /// Whether a topic other than `progress_topic` is still the one that was published to. If none is, the cluster may
    /// have lost all its data.
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn has_survivor(&self, progress_topic: &str) -> Result<bool, PublishError> {
        let mut topics = self.partition_counts.lock().identified();
        topics.retain(|topic| topic != progress_topic);
        let ids = self.admin.topic_ids(&topics).await.map_err(of_admin)?;
        let known = self.partition_counts.lock();
        Ok(topics.iter().zip(ids).any(|(topic, id)| id.and_then(|id| known.has_id(topic, id.as_u128())) == Some(true)))
    }

    /// Why its topic will refuse this event. Remembered rules only ever let one pass: they may have been eased since.
    pub(super) async fn refusal(&mut self, event: &OutboxEvent) -> Option<String> {
        if let Some(reason) = request_refusal(event, self.max_request_size) {
            return Some(reason);
        }
        let raised = |rules: &TopicRules| self.raised_batch_bytes.filter(|bytes| rules.needs_raising(event, *bytes));
        if self.rules.get(&event.topic).is_some_and(|rules| rules.refusal(event).is_none() && raised(rules).is_none()) {
            return None;
        }
        let mut rules = self.describe_rules(&event.topic).await?;
        if let Some(bytes) = raised(&rules) {
            self.raise_size_limit(&event.topic, bytes).await;
            rules = self.describe_rules(&event.topic).await?;
        }
        if self.rules.len() >= ASKED_MAX {
            self.rules.clear();
        }
        let refusal = rules.refusal(event);
        self.rules.insert(Arc::clone(&event.topic), rules);
        refusal
    }

    /// Returns `None` if the cluster is away, or the topic is so new that not every broker knows it.
    async fn describe_rules(&self, topic: &str) -> Option<TopicRules> {
        let described = self.admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await;
        match described.ok()?.pop()?.result {
            Ok(configs) => Some(TopicRules::of(&configs)),
            // Producing may be allowed where describing is not.
            Err(error) => error.error_code().is_some_and(|code| !code.is_retriable()).then(TopicRules::default),
        }
    }

    async fn raise_size_limit(&self, topic: &str, bytes: usize) {
        let change =
            ConfigChange { name: "max.message.bytes".to_owned(), operation: ConfigOperation::Set(bytes.to_string()) };
        match self.admin.alter_configs_incremental(ConfigResource::Topic(topic.to_owned()), vec![change]).await {
            Ok(()) => {
                tracing::info!(topic, bytes, "the topic's max.message.bytes was raised for max.event.bytes");
                tokio::time::sleep(CONFIG_DELAY).await;
            }
            Err(error) => {
                tracing::warn!(topic, reason = causes::text(&error), "the topic's max.message.bytes cannot be raised")
            }
        }
    }

    pub(super) async fn partitions_of(&self, topic: &str) -> Result<usize, PublishError> {
        self.describe(topic).await.map(|(_, partitions)| partitions)
    }

    /// The id, which is zero if the cluster has none, and the number of partitions.
    async fn describe(&self, topic: &str) -> Result<(u128, usize), PublishError> {
        let mut looks = 1;
        loop {
            match self.admin.describe_topics(&[topic.to_owned()]).await {
                Ok(found) => {
                    return Ok(found.first().map_or((0, 0), |it| (it.topic_id.as_u128(), it.partitions.len())));
                }
                Err(error) if looks < LOOKS_MAX && error.error_code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                Err(error) => return Err(of_admin(error)),
            }
            looks += 1;
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Remembers the id of a topic that exists, and returns it. If another client has recreated the topic, it gets the
    /// first of `alternatives` that the cluster accepts.
    async fn identify(
        &self,
        topic: &str,
        is_new: bool,
        alternatives: impl IntoIterator<Item = NewTopic>,
    ) -> Result<u128, PublishError> {
        let (id, partitions) = self.describe(topic).await?;
        let is_replaced = !is_new && self.partition_counts.lock().has_id(topic, id) == Some(false);
        let mut restored = Ok(());
        for wanted in alternatives.into_iter().filter(|_| is_replaced) {
            restored = recreated::restore(&self.admin, &wanted, partitions).await;
            if !matches!(restored, Err(PublishError::Refused(_))) {
                break;
            }
        }
        restored?;
        let mut known = self.partition_counts.lock();
        if (is_new || is_replaced) && known.forget(topic) {
            tracing::warn!(
                topic,
                "the topic was deleted with its records; it exists again with its configured settings"
            );
        }
        known.set_id(topic, id);
        Ok(id)
    }

    /// Returns whether the topic was missing.
    async fn create(&self, wanted: NewTopic) -> Result<bool, PublishError> {
        let topic = wanted.name.clone();
        let error = match create_topic(&self.admin, wanted, &self.creation, false).await {
            Ok(()) => return Ok(true),
            Err(error @ AdminError::Client(_)) => return Err(of_admin(error)),
            Err(error) => error,
        };
        // Producing may be allowed where ACLs or a topic policy forbid creating the topic.
        let exists = error.error_code() == Some(ErrorCode::TopicAlreadyExists)
            || matches!(progress_topic::exists(&self.admin, &topic).await, Ok(true));
        if exists { Ok(false) } else { Err(of_admin(error)) }
    }
}
