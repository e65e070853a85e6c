//! The background work of share groups: writing dead letters, and pruning `__share_group_state`.
//!
//! Both let go of one thing because another is on disk, so both wait for a real sync, even with `log.durability=async`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pillion_trace_context::clock::now_ms;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{BrokerState, TopicChangeError, TopicRefusal, TopicSpec};
use crate::accounting::WarningRate;
use crate::config::group::{GroupConfig, GroupConfigError, check_dead_letter_topic};
use crate::config::topic::{DEAD_LETTERS_ENABLED, TopicConfig};
use crate::coordinator::share::coordinator::dead_letters::{DeadLetterError, DeadLetters};
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::window::Run;
use crate::metadata::catalogue::Topic;
use crate::partition::{AppendError, Partition};
use crate::security::{Access, Operation, Principal, Resource};
use crate::storage::in_words;
use crate::storage::names::{InvalidTopicName, check_topic_name};

/// The delay before dead letters that could not be written are tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The interval at which a sync is checked for with `log.durability=async`.
const SYNC_POLL: Duration = Duration::from_millis(5);
/// The most dead letters of one share partition before the others have their turn.
const LETTERS_PER_TURN: i64 = 2_000;

/// Why a share partition's dead letters have to wait.
#[derive(Debug, Error)]
enum Obstacle {
    #[error("the topic does not exist. Create it with {DEAD_LETTERS_ENABLED}=true")]
    Missing,
    #[error("the topic does not accept dead letters. Set {DEAD_LETTERS_ENABLED}=true on it")]
    NotEnabled,
    #[error("the topic is compacted, which would delete dead letters. Set cleanup.policy=delete on it")]
    Compacted,
    #[error(transparent)]
    Name(#[from] InvalidTopicName),
    #[error(transparent)]
    Prefix(#[from] GroupConfigError),
    #[error("the topic cannot be created")]
    Creation(#[from] TopicRefusal),
    #[error(transparent)]
    Write(#[from] DeadLetterError),
    #[error(transparent)]
    Sync(#[from] AppendError),
    #[error("the broker is stopping")]
    Stopping,
}

impl BrokerState {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run_share_upkeep(self: Arc<Self>, stop: CancellationToken) {
        let (warnings, mut failed) = (WarningRate::default(), BTreeMap::new());
        while !stop.is_cancelled() {
            self.prune_share_state(&stop).await;
            let (mut has_progressed, retry_times) = (false, std::mem::take(&mut failed));
            for key in self.shares.archiving().into_iter().take_while(|_| !stop.is_cancelled()) {
                if let Some(retry_at) = retry_times.get(&key).filter(|at| **at > tokio::time::Instant::now()) {
                    failed.insert(key, *retry_at);
                    continue;
                }
                let config = self.group_configs.get(&key.group);
                let topic = config.share.dead_letter_topic.clone();
                let Err(obstacle) = self.write_dead_letters(&key, config, &stop).await else {
                    has_progressed = true;
                    continue;
                };
                if !stop.is_cancelled() && warnings.is_due() {
                    tracing::warn!(
                        group = ?key.group, dead_letter_topic = ?topic.unwrap_or_default(), error = in_words(&obstacle),
                        "cannot write a share group's dead letters; its partition stalls at the in-flight limit until they are written"
                    );
                }
                failed.insert(key, tokio::time::Instant::now() + RETRY_DELAY);
            }
            if !has_progressed {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = self.shares.upkeep_needed() => {}
                    () = tokio::time::sleep(RETRY_DELAY), if !failed.is_empty() => {}
                }
            }
        }
    }

    /// Writes a turn's worth of a share partition's dead letters, and archives their records once they are durable.
    async fn write_dead_letters(
        self: &Arc<Self>,
        key: &ShareKey,
        config: Arc<GroupConfig>,
        stop: &CancellationToken,
    ) -> Result<(), Obstacle> {
        let source =
            self.topics.snapshot().by_id(&key.topic_id).and_then(|topic| topic.partition(key.partition).cloned());
        if let Some(source) = source.as_ref().filter(|source| !source.is_offline()) {
            // An unclean start may have shortened the log. This forgets the offsets that now belong to other records.
            let _ = self.shares.position(key, source, self.leader_epoch(), 1);
        }
        // A shard that has stopped serving reports its dead letters again once it is reloaded.
        let Ok(waiting) = self.shares.dead_letters(key).await else { return Ok(()) };
        let mut left = LETTERS_PER_TURN;
        let within_turn = |run: Run| {
            let taken = run.offsets().min(left);
            left -= taken;
            (taken > 0).then_some(Run { last: run.first + taken - 1, ..run })
        };
        let runs: Vec<Run> = waiting.into_iter().map_while(within_turn).collect();
        let topic = config.share.dead_letter_topic.clone();
        // A group that consumes its own dead-letter topic would otherwise fill it for ever.
        if let Some((source, topic)) = source.zip(topic).filter(|(source, topic)| source.topic() != topic) {
            let (broker, group, letters) = (Arc::clone(self), Arc::clone(&key.group), runs.clone());
            let source_id = key.topic_id;
            let write = move || {
                let target = broker.dead_letter_topic(&topic)?;
                let (copies, pool) = (config.share.copies_dead_letters, &broker.partitions.decompression);
                let writer = DeadLetters::new(&group, (&source, source_id), &target, copies, pool);
                Ok::<_, Obstacle>(writer.withholding(!broker.may_copy(&config, source.topic())).write(&letters))
            };
            let written = tokio::task::spawn_blocking(write).await.map_err(|_| Obstacle::Stopping)??;
            // What was appended before a failure is archived too, or every retry would repeat it.
            synced(&written.partition, written.next_offset, stop).await?;
            let done = runs.iter().map(|run| Run { last: run.last.min(written.last_source_offset), ..*run });
            let done: Vec<Run> = done.filter(|run| run.first <= run.last).collect();
            let count: i64 = done.iter().map(Run::offsets).sum();
            self.shares.counters().dead_letters.fetch_add(count.unsigned_abs(), Ordering::Relaxed);
            self.shares.archive(key, &done);
            return Ok(written.outcome?);
        }
        self.shares.archive(key, &runs);
        Ok(())
    }

    /// Whether the user that chose a group's dead-letter topic may read `source`. A denial is logged and counted.
    fn may_copy(&self, config: &GroupConfig, source: &str) -> bool {
        config.dead_letter_author().is_none_or(|(user, host)| {
            let access = Access::new(self.authorizer.as_ref(), &Principal::User(user.into()), host);
            access.is_allowed(Operation::Read, Resource::Topic(source))
        })
    }

    /// Finds or creates a dead-letter topic, and checks that it may be one. Blocks.
    fn dead_letter_topic(&self, name: &str) -> Result<Arc<Topic>, Obstacle> {
        let settings = self.settings.in_force();
        check_topic_name(name)?;
        check_dead_letter_topic(name, settings.config())?;
        if self.topics.by_name(name).is_none() && settings.config().share_groups.create_dead_letter_topics {
            let config = TopicConfig::new([(DEAD_LETTERS_ENABLED, "true")], &self.topic_defaults());
            let config = config.map_err(|error| TopicRefusal::from(TopicChangeError::from(error)))?;
            let spec = TopicSpec { name: name.to_owned(), partitions: self.config.default_partitions, config };
            self.create_topics(vec![spec]).pop().transpose()?;
        }
        match self.topics.by_name(name).ok_or(Obstacle::Missing)? {
            topic if topic.is_internal() || !topic.config.accepts_dead_letters() => Err(Obstacle::NotEnabled),
            topic if topic.config.is_compacted() => Err(Obstacle::Compacted),
            topic => Ok(topic),
        }
    }

    /// Deletes the records that checkpoints have replaced. After a failure, the next checkpoint prunes them.
    async fn prune_share_state(self: &Arc<Self>, stop: &CancellationToken) {
        let mut prunable = Vec::new();
        for (partition, offset) in self.shares.take_prunable() {
            if synced(&partition, partition.offsets().log_end_offset, stop).await.is_ok() {
                prunable.push((partition, offset));
            }
        }
        if prunable.is_empty() {
            return;
        }
        let broker = Arc::clone(self);
        let prune = move || {
            let held = broker.hold_changes();
            prunable.retain(|(partition, offset)| partition.plan_start(*offset).is_ok());
            let written = broker.write_checkpoints();
            prunable.iter().for_each(|(partition, _)| partition.end_plan(written.is_ok()));
            drop(held);
            written?;
            let remove = |(partition, _): &(Arc<Partition>, i64)| partition.remove_segments(now_ms()).map(drop);
            prunable.iter().try_for_each(remove).map_err(TopicChangeError::from)
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(prune).await {
            tracing::warn!(error = in_words(&error), "cannot delete old share group state");
        }
    }
}

/// Waits until a sync has covered a partition below `offset`.
async fn synced(partition: &Arc<Partition>, offset: i64, stop: &CancellationToken) -> Result<(), Obstacle> {
    let (sender, receiver) = oneshot::channel();
    partition.when_durable(offset, Box::new(move |outcome| drop(sender.send(outcome))));
    partition.sync_soon();
    receiver.await.map_err(|_| Obstacle::Stopping)??;
    while partition.synced_end() < offset {
        if partition.is_closed() {
            return Err(AppendError::Offline.into());
        }
        partition.sync_soon();
        stop.run_until_cancelled(tokio::time::sleep(SYNC_POLL)).await.ok_or(Obstacle::Stopping)?;
    }
    Ok(())
}
