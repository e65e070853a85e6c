//! The share coordinator: the shards of `__share_group_state`, and the fetches that wait for their share partitions.

pub(crate) mod dead_letters;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use pillion_wire::ErrorCode;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::acknowledgement::Acknowledgement;
use super::key::ShareKey;
use super::limits::{ShareCounters, ShareLimits};
use super::partition::{Acquired, Demand, NO_OFFSET};
use super::shard::{Actions, Effect, LogState, ShareShard};
pub(crate) use super::shard::{Position, Start};
use super::window::{Owner, Run};
use super::{Refusal, UNAVAILABLE};
use crate::config::BrokerConfig;
use crate::coordinator::groups::shard::activity::Reading;
use crate::coordinator::runtime::moment::Moment;
use crate::coordinator::runtime::{Action, CoordinatorMemory, Hosted, Shards, WaiterId};
use crate::metadata::catalogue::{GroupConfigs, Topic, Topics};
use crate::partition::scan::Scan;
use crate::partition::{HighWatermarkWatcher, Partition};
pub(crate) use crate::storage::names::SHARE_STATE_TOPIC;

/// See [`ShareLimits::checkpoint_bytes`].
const CHECKPOINT_BYTES: usize = 1 << 20;

type HostedShard = Arc<Hosted<ShareShard>>;
type Watchers = Mutex<BTreeMap<(ShareKey, u64), Arc<dyn HighWatermarkWatcher>>>;

pub(crate) struct ShareCoordinator {
    shards: Arc<Shards<ShareShard>>,
    topics: Arc<Topics>,
    memory: CoordinatorMemory,
    counters: Arc<ShareCounters>,
    watchers: Arc<Watchers>,
    upkeep: Arc<Notify>,
    /// Numbers members and watches.
    next_id: AtomicU64,
}

/// A group's member, from the opening of its share session until the session ends.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) group: Arc<str>,
    pub(crate) owner: Owner,
    has_left: AtomicBool,
}

impl Member {
    pub(crate) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Acquire)
    }
}

/// Keeps a watcher registered until it is dropped.
pub(crate) struct Watch {
    watchers: Arc<Watchers>,
    id: (ShareKey, u64),
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.watchers.lock().remove(&self.id);
    }
}

/// How far a group has come in a partition.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    /// -1 while it is unset, as is the lag.
    pub(crate) start_offset: i64,
    /// The offsets up to the high watermark that are neither accepted nor archived (KIP-1226).
    pub(crate) lag: i64,
}

impl ShareCoordinator {
    pub(crate) fn new(
        config: &BrokerConfig,
        configs: Arc<GroupConfigs>,
        topics: Arc<Topics>,
        memory: CoordinatorMemory,
    ) -> Self {
        let (counters, watchers, upkeep) = (Arc::default(), Arc::<Watchers>::default(), Arc::new(Notify::new()));
        let limits = ShareLimits {
            config_of: Box::new(move |group| configs.get(group)),
            updates_per_snapshot: config.share_groups.updates_per_snapshot,
            checkpoint_bytes: CHECKPOINT_BYTES,
            memory: memory.clone(),
            counters: Arc::clone(&counters),
        };
        let (waiting, bell, existing) = (Arc::clone(&watchers), Arc::clone(&upkeep), Arc::clone(&topics));
        let outside = Arc::new(move |shard: &HostedShard, _, effect| match effect {
            Effect::Wake(key) => {
                waiting.lock().range((key.clone(), 0)..=(key, u64::MAX)).for_each(|(_, watcher)| watcher.moved());
            }
            Effect::Upkeep => bell.notify_one(),
            Effect::Sweep => sweep(shard, &existing),
        });
        let shards = Arc::new(Shards::new(limits, outside));
        Self { shards, topics, memory, counters, watchers, upkeep, next_id: AtomicU64::new(0) }
    }

    /// As [`Shards::start`].
    pub(crate) fn start(&self, tasks: &TaskTracker, stop: CancellationToken) {
        self.shards.start(self.state_topic(), tasks, stop);
    }

    /// As [`Shards::lead`].
    pub(crate) fn lead(&self, partitions: &[Arc<Partition>]) {
        self.shards.lead(partitions);
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.shards.is_leading()
    }

    /// Whether a shard is still reading its log.
    pub(crate) fn is_loading(&self) -> bool {
        self.shards.all().any(|shard| shard.ask(|_, _| ()) == Err(ErrorCode::CoordinatorLoadInProgress))
    }

    /// As [`Shards::stop`].
    pub(crate) fn stop(&self) {
        self.shards.stop();
    }

    /// As [`Hosted::time_out`].
    pub(crate) fn time_out(&self) {
        self.shards.all().for_each(Hosted::time_out);
    }

    pub(crate) fn counters(&self) -> &ShareCounters {
        &self.counters
    }

    /// The accounts that share sessions are charged to.
    pub(crate) fn memory(&self) -> &CoordinatorMemory {
        &self.memory
    }

    pub(crate) fn new_member(&self, group: Arc<str>) -> Member {
        Member { group, owner: Owner(self.next_id.fetch_add(1, Ordering::Relaxed)), has_left: AtomicBool::new(false) }
    }

    /// Releases a member's locks. It acquires no more.
    pub(crate) fn release(&self, member: &Member) {
        member.has_left.store(true, Ordering::Release);
        for shard in self.shards.all() {
            shard.tell(|core, now, actions| core.release(&member.group, member.owner, now, actions));
        }
    }

    /// Tells `watcher` whenever records of a share partition become available other than by an append.
    pub(crate) fn watch(&self, key: ShareKey, watcher: Arc<dyn HighWatermarkWatcher>) -> Watch {
        let id = (key, self.next_id.fetch_add(1, Ordering::Relaxed));
        self.watchers.lock().insert(id.clone(), watcher);
        Watch { watchers: Arc::clone(&self.watchers), id }
    }

    /// Sets a start offset as [`ShareShard::start_at`] does. `check` runs under the shard's lock, so a deletion of the
    /// group either fails it or finds the new state.
    pub(crate) fn start_at<C: FnOnce() -> Result<(), Refusal>>(
        &self,
        key: &ShareKey,
        start: Start,
        check: C,
    ) -> Pending {
        request(self.shard(key), |core, waiter, now, actions| match check() {
            Ok(()) => core.start_at(key, start, waiter, now, actions),
            Err(refusal) => actions.push(Action::Answer(waiter, Err(refusal))),
        })
    }

    /// Where a fetch for `records` records should read `partition`, which this broker leads in `epoch`.
    ///
    /// # Errors
    /// Why the shard does not serve.
    pub(crate) fn position(
        &self,
        key: &ShareKey,
        partition: &Partition,
        epoch: i32,
        records: i64,
    ) -> Result<Position, Refusal> {
        if !self.is_leading() {
            return Ok(Position::Uninitialized);
        }
        let start = partition.offsets().log_start_offset;
        let end_of = |epoch| match epoch {
            ..0 => partition.offsets().log_end_offset,
            _ => partition.end_of_epoch(epoch).map_or(start, |(_, end)| end),
        };
        let log = LogState { start, epoch, end_of };
        let position = |shard| apply(shard, |core, now, actions| core.position(key, log, records, now, actions));
        self.shard(key).and_then(position).map_err(|code| (code, UNAVAILABLE))
    }

    /// Locks available records of a scan for a member. There are none if another member was quicker.
    pub(crate) fn acquire(&self, key: &ShareKey, member: &Member, scan: &Scan, demand: Demand) -> Acquired {
        let acquire = |core: &mut ShareShard, now, actions: &mut Actions| match member.has_left() {
            true => Acquired::default(),
            false => core.acquire(key, (scan.from, &scan.batches), demand, now, actions),
        };
        self.shard(key).and_then(|shard| apply(shard, acquire)).unwrap_or_default()
    }

    /// Applies acknowledgements before it returns. The result arrives once they are durable.
    pub(crate) fn acknowledge(&self, key: &ShareKey, owner: Owner, acknowledgements: &[Acknowledgement]) -> Pending {
        request(self.shard(key), |core, waiter, now, actions| {
            core.acknowledge(key, (owner, acknowledgements), waiter, now, actions)
        })
    }

    /// Rejects one record for an operator, who holds no lock.
    pub(crate) fn reject(&self, key: &ShareKey, offset: i64) -> Pending {
        request(self.shard(key), |core, waiter, now, actions| core.reject(key, offset, waiter, now, actions))
    }

    /// Whether another share group is known to have started a topic.
    pub(crate) fn has_other_group(&self, topic_id: Uuid, group: &str) -> bool {
        self.shards.all().any(|shard| shard.ask(|core, _| core.has_other_group(topic_id, group)) == Ok(true))
    }

    /// Deletes a group's state for one topic, or for all topics. `check` runs under each shard's lock, and can refuse.
    pub(crate) fn delete(
        &self,
        group: &Arc<str>,
        topic_id: Option<Uuid>,
        check: &(dyn Fn() -> Result<(), Refusal> + Sync),
    ) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
        let is_deleted = |key: &ShareKey| topic_id.is_none_or(|id| id == key.topic_id);
        let delete = |shard: &HostedShard| {
            let deleted = request(Ok(shard), |core, waiter, _, actions| match check() {
                Ok(()) => core.delete(ShareKey::of_group(group), is_deleted, waiter, actions),
                Err(refusal) => actions.push(Action::Answer(waiter, Err(refusal))),
            });
            // An earlier deletion of the same state may not be durable yet.
            (deleted, read_durable(shard, |_| ()))
        };
        let pending = self.check_loaded().map(|()| self.shards.all().map(delete).collect::<Vec<_>>());
        async move {
            for (deleted, settled) in pending? {
                deleted.outcome().await.map_err(|(code, _)| code)?;
                settled.await?;
            }
            Ok(())
        }
    }

    /// Deletes all state of a group, and calls `done` once that is durable.
    pub(crate) fn delete_group(&self, group: &Arc<str>, done: Box<dyn FnOnce(Result<(), ErrorCode>) + Send>) {
        let deleted = self.delete(group, None, &|| Ok(()));
        match self.shards.all().next() {
            Some(shard) => shard.spawn(async move { done(deleted.await) }),
            None => done(self.check_loaded()),
        }
    }

    /// Deletes the state of topics that no longer exist.
    pub(crate) fn forget_deleted_topics(&self) {
        self.shards.all().for_each(|shard| sweep(shard, &self.topics));
    }

    /// A group's durable progress, sorted by topic and partition. It includes the `listed` topics, which may have no state yet.
    ///
    /// # Errors
    /// Why a shard does not serve.
    pub(crate) async fn progress(&self, group: &Arc<str>, listed: &[Uuid]) -> Result<Vec<Progress>, ErrorCode> {
        self.check_loaded()?;
        let read = |shard| {
            let (group, topics) = (Arc::clone(group), Arc::clone(&self.topics));
            read_durable(shard, move |core| progress_in(core, &group, &topics))
        };
        let mut progress = Vec::new();
        for pending in self.shards.all().map(read).collect::<Vec<_>>() {
            progress.extend(pending.await?);
        }
        Ok(self.with_new_partitions(progress, listed))
    }

    /// A group's current progress in the shards that serve, for metrics.
    pub(crate) fn lags(&self, group: &Arc<str>, listed: &[Uuid]) -> Vec<Progress> {
        let read =
            |shard: &HostedShard| shard.ask(|core, _| progress_in(core, group, &self.topics)).unwrap_or_default();
        let progress = self.shards.all().flat_map(read).collect();
        // The partitions of a shard that does not serve are not new.
        if self.check_loaded().is_ok() && self.shards.all().all(|shard| shard.ask(|_, _| ()).is_ok()) {
            self.with_new_partitions(progress, listed)
        } else {
            progress
        }
    }

    /// A group's start offsets in these topics.
    ///
    /// # Errors
    /// The reason that a shard does not serve.
    pub(crate) fn readings(
        &self,
        group: &Arc<str>,
        topic_ids: &[Uuid],
    ) -> Result<BTreeMap<Arc<str>, Reading>, ErrorCode> {
        self.check_loaded()?;
        let (mut progress, mut readings) = (Vec::new(), BTreeMap::<_, Reading>::new());
        for shard in self.shards.all() {
            progress.extend(shard.ask(|core, _| progress_in(core, group, &self.topics))?);
        }
        for one in self.with_new_partitions(progress, topic_ids) {
            if topic_ids.contains(&one.topic_id) && one.start_offset != NO_OFFSET {
                readings.entry(one.topic).or_default().offsets.insert(one.partition, one.start_offset);
            }
        }
        Ok(readings)
    }

    /// The runs of each of a group's partitions. They are copied one partition at a time.
    pub(crate) fn windows(&self, group: &Arc<str>) -> impl Iterator<Item = (ShareKey, Vec<Run>)> {
        self.shards.all().flat_map(move |shard| {
            let keys = shard.ask(|core, _| core.of_group(group).map(|(key, _)| key.clone()).collect::<Vec<_>>());
            keys.into_iter().flatten().map(move |key| {
                let runs = shard.ask(|core, _| core.runs(&key)).unwrap_or_default();
                (key, runs)
            })
        })
    }

    /// Adds the partitions without state of the group's topics, which it will read from their start, and sorts all.
    fn with_new_partitions(&self, mut progress: Vec<Progress>, listed: &[Uuid]) -> Vec<Progress> {
        let known: BTreeSet<_> = progress.iter().map(|one| (one.topic_id, one.partition)).collect();
        let topic_ids: BTreeSet<_> = known.iter().map(|(topic_id, _)| topic_id).chain(listed).copied().collect();
        let topics = self.topics.snapshot();
        for topic in topic_ids.iter().filter_map(|id| topics.by_id(id)) {
            for partition in topic.partitions.iter().filter(|partition| !known.contains(&(topic.id, partition.index())))
            {
                let start_offset = partition.offsets().log_start_offset;
                let lag = partition.lag(start_offset) as i64;
                progress.push(Progress {
                    topic: Arc::clone(&topic.name),
                    topic_id: topic.id,
                    partition: partition.index(),
                    start_offset,
                    lag,
                });
            }
        }
        progress.sort_by(|left, right| (&left.topic, left.partition).cmp(&(&right.topic, right.partition)));
        progress
    }

    /// Waits until there may be dead letters to write or records to prune.
    pub(crate) async fn upkeep_needed(&self) {
        self.upkeep.notified().await;
    }

    /// The share partitions with records that wait for their dead letters.
    pub(crate) fn archiving(&self) -> Vec<ShareKey> {
        let read = |shard: &HostedShard| shard.ask(|core, _| core.archiving().cloned().collect::<Vec<_>>());
        self.shards.all().flat_map(|shard| read(shard).unwrap_or_default()).collect()
    }

    /// The records that wait for their dead letters, once that state is durable.
    ///
    /// # Errors
    /// Why the shard does not serve.
    pub(crate) async fn dead_letters(&self, key: &ShareKey) -> Result<Vec<Run>, ErrorCode> {
        let shard = self.shard(key)?;
        let runs = shard.ask(|core, _| core.dead_letters(key))?;
        read_durable(shard, |_| ()).await.map(|()| runs)
    }

    /// Archives records whose dead letters are durable.
    pub(crate) fn archive(&self, key: &ShareKey, runs: &[Run]) {
        if let Ok(shard) = self.shard(key) {
            shard.tell(|core, now, actions| core.archive(key, runs, now, actions));
        }
    }

    /// The partitions of the state topic whose records are no longer needed below an offset. Each is returned once.
    pub(crate) fn take_prunable(&self) -> Vec<(Arc<Partition>, i64)> {
        let Some(topic) = self.state_topic() else { return Vec::new() };
        let take = |(shard, partition): (&HostedShard, &Arc<Partition>)| {
            Some((Arc::clone(partition), shard.ask(|core, _| core.take_prunable()).ok()??))
        };
        self.shards.all().zip(&topic.partitions).filter_map(take).collect()
    }

    /// `__share_group_state`, unless it is missing or is a user's topic of that name.
    pub(crate) fn state_topic(&self) -> Option<Arc<Topic>> {
        self.topics.by_name(SHARE_STATE_TOPIC).filter(|topic| topic.is_internal())
    }

    /// Without the topic there is no state, but with it there may be state that has not been loaded.
    fn check_loaded(&self) -> Result<(), ErrorCode> {
        if self.is_leading() || self.state_topic().is_none() {
            Ok(())
        } else {
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }

    fn shard(&self, key: &ShareKey) -> Result<&HostedShard, ErrorCode> {
        self.shards.of(&key.placement())
    }
}

/// A change that has been applied or refused, and whose outcome arrives once it is durable.
pub(crate) struct Pending(oneshot::Receiver<Result<(), Refusal>>);

impl Pending {
    /// # Errors
    /// Why the change was refused, or is not known to be durable.
    pub(crate) async fn outcome(self) -> Result<(), Refusal> {
        self.0.await.unwrap_or(Err((ErrorCode::NotCoordinator, UNAVAILABLE)))
    }
}

fn request(
    shard: Result<&HostedShard, ErrorCode>,
    handle: impl FnOnce(&mut ShareShard, WaiterId, Moment, &mut Actions),
) -> Pending {
    let (sender, receiver) = oneshot::channel();
    let reply = move |answer: Result<_, ErrorCode>| {
        // The request's connection may be gone.
        let _ = sender.send(answer.unwrap_or_else(|code| Err((code, UNAVAILABLE))));
    };
    match shard {
        Ok(shard) => shard.request(Box::new(reply), handle),
        Err(code) => reply(Err(code)),
    }
    Pending(receiver)
}

/// Hands an event to a shard and returns its result at once.
fn apply<T>(
    shard: &HostedShard,
    handle: impl FnOnce(&mut ShareShard, Moment, &mut Actions) -> T,
) -> Result<T, ErrorCode> {
    let mut result = None;
    shard.tell(|core, now, actions| result = Some(handle(core, now, actions)));
    result.ok_or_else(|| shard.ask(|_, _| ()).err().unwrap_or(ErrorCode::CoordinatorLoadInProgress))
}

/// Reads a shard once everything that it has written so far is durable.
fn read_durable<T: Send + 'static, F: FnOnce(&ShareShard) -> T + Send + 'static>(
    shard: &HostedShard,
    read: F,
) -> impl Future<Output = Result<T, ErrorCode>> + use<T, F> {
    let (sender, receiver) = oneshot::channel();
    shard.read(ShareShard::has_unsettled, read, move |seen| drop(sender.send(seen)));
    async move { receiver.await.unwrap_or(Err(ErrorCode::NotCoordinator)) }
}

fn sweep(shard: &HostedShard, topics: &Topics) {
    shard.tell(|core, _, actions| {
        // Taken under the shard's lock, so it has every topic that the shard has state for and that still exists.
        let topics = topics.snapshot();
        core.delete(.., |key| topics.by_id(&key.topic_id).is_none(), WaiterId::NOBODY, actions);
    });
}

fn progress_in(core: &ShareShard, group: &Arc<str>, topics: &Topics) -> Vec<Progress> {
    let topics = topics.snapshot();
    let progress = core.of_group(group).filter_map(|(key, state)| {
        let topic = topics.by_id(&key.topic_id)?;
        let (partition, start_offset) = (topic.partition(key.partition)?, state.window().start());
        let from = start_offset.max(partition.offsets().log_start_offset);
        let lag = (partition.lag(from) as i64 - state.finished_from(from)).max(0);
        let lag = if start_offset == NO_OFFSET { NO_OFFSET } else { lag };
        Some(Progress {
            topic: Arc::clone(&topic.name),
            topic_id: topic.id,
            partition: key.partition,
            start_offset,
            lag,
        })
    });
    progress.collect()
}
