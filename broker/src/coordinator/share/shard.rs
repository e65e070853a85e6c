//! The share partitions in one partition of `__share_group_state`: their records, timers and memory.
//!
//! The topic is not compacted, because updates share a key. Instead the shard regularly snapshots all of its share
//! partitions, and the log's start moves up to those snapshots. That bounds the topic and the time to replay it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pillion_wire::records::{BatchHeader, Record};
use pillion_wire::{EncodeError, ErrorCode};

use super::acknowledgement::{Acknowledgement, Outcome};
use super::key::ShareKey;
use super::limits::ShareLimits;
use super::partition::{Acquired, Batch, Demand, InFlightLimit, NO_OFFSET, SharePartition};
use super::record::{StateRecord, Value};
use super::window::{Owner, Run, State};
use super::{Refusal, UNAVAILABLE};
use crate::accounting::Charge;
use crate::config::group::ShareConfig;
use crate::coordinator::runtime::moment::{Moment, MonotonicMs};
use crate::coordinator::runtime::{Action, ActionOf, Growth, Persisted, Shard, WaiterId, share_partition_bytes};

/// The memory of each run beyond [`RESERVED_RUNS`].
const RUN_BYTES: usize = 128;
/// The runs that a share partition can always have. When memory is short, only this many offsets are in flight.
const RESERVED_RUNS: usize = 8;
/// The offsets beyond `share.partition.max.record.locks` that may be acquired to complete a batch.
const OVERSHOOT_MAX: i64 = 10_000;

pub(super) type Actions = Vec<ActionOf<ShareShard>>;

pub(crate) struct ShareShard {
    limits: Arc<ShareLimits>,
    partitions: BTreeMap<ShareKey, Entry>,
    /// For each share partition with locks or delays, a time no later than the first of their ends.
    timers: BTreeSet<(MonotonicMs, ShareKey)>,
    /// The share partitions with records that wait for their dead letters.
    archiving: BTreeSet<ShareKey>,
    /// The number of records that are not durable yet.
    unsettled: usize,
    /// The bytes in the log since the last checkpoint, and of that checkpoint.
    written_bytes: usize,
    checkpoint_bytes: usize,
    /// The offset below which the log is no longer needed.
    prunable: Option<i64>,
    /// The log has records that were not understood, so nothing may be deleted from it.
    has_foreign_records: bool,
}

struct Entry {
    partition: SharePartition,
    /// Whether its start offset is durable. Until then nothing is delivered, because a restart could choose a later one.
    is_ready: bool,
    timer: Option<MonotonicMs>,
    charge: Charge,
}

/// Where a fetch should read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The share partition has no start offset yet.
    Uninitialized,
    /// The in-flight limit is reached.
    Blocked,
    Offsets(Range<i64>),
}

/// The offset at which a share partition starts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Start {
    pub(crate) offset: i64,
    /// The leader epoch of the log that `offset` refers to.
    pub(crate) log_epoch: i32,
    /// Whether it replaces an existing start offset.
    pub(crate) replaces: bool,
    /// Whether the group has reserved the partition's memory.
    pub(crate) is_reserved: bool,
}

/// A topic's log as it is now.
pub(super) struct LogState<F> {
    pub(super) start: i64,
    pub(super) epoch: i32,
    /// As for [`SharePartition::match_log`].
    pub(super) end_of: F,
}

#[derive(Debug)]
pub(crate) struct Persist {
    record: StateRecord,
    then: Then,
}

/// What follows once a record is durable.
#[derive(Clone, Copy, Debug)]
enum Then {
    Nothing,
    Answer(WaiterId),
    /// The start offset that the waiter set is in force.
    Start(WaiterId),
    /// A checkpoint that began after this offset is complete.
    Prune(i64),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Fetches that wait for this share partition should try again.
    Wake(ShareKey),
    /// There are dead letters to write, or records to prune.
    Upkeep,
    /// The state of deleted topics should be looked for.
    Sweep,
}

impl ShareShard {
    /// Sets the start offset and responds once that is durable. A share partition that has one keeps it, unless
    /// `replaces` is set.
    pub(super) fn start_at(
        &mut self,
        key: &ShareKey,
        Start { offset, log_epoch, replaces, is_reserved }: Start,
        waiter: WaiterId,
        now: Moment,
        actions: &mut Actions,
    ) {
        let memory = &self.limits.memory;
        if !self.partitions.contains_key(key) {
            if !is_reserved && !memory.admits(Growth::Addition, footprint(key, 0), "a share partition") {
                return actions.push(Action::Answer(waiter, Err((ErrorCode::KafkaStorageError, memory.shortage()))));
            }
            self.insert(key.clone(), SharePartition::new(now.wall_ms));
        }
        if let Some(entry) = self.partitions.get_mut(key)
            && (replaces || entry.partition.window().start() == NO_OFFSET)
        {
            entry.partition.reset(offset, log_epoch);
            entry.is_ready = false;
        }
        self.commit(key, Then::Start(waiter), now, actions);
    }

    /// Where a fetch for `records` records should read.
    pub(super) fn position(
        &mut self,
        key: &ShareKey,
        log: LogState<impl FnOnce(i32) -> i64>,
        records: i64,
        now: Moment,
        actions: &mut Actions,
    ) -> Position {
        let config = &(self.limits.config_of)(&key.group).share;
        let limit = self.in_flight_limit(config);
        let Some(partition) = self.ready(key) else { return Position::Uninitialized };
        partition.match_log(log.epoch, log.end_of);
        partition.shorten_delays(config, now.monotonic);
        let offsets = partition.next_offsets(log.start, records, limit);
        self.commit(key, Then::Nothing, now, actions);
        offsets.map_or(Position::Blocked, Position::Offsets)
    }

    /// As [`SharePartition::acquire`].
    pub(super) fn acquire(
        &mut self,
        key: &ShareKey,
        batches: (i64, &[Batch]),
        demand: Demand,
        now: Moment,
        actions: &mut Actions,
    ) -> Acquired {
        let config = &(self.limits.config_of)(&key.group).share;
        let (limit, until) = (self.in_flight_limit(config), now.monotonic.after(config.lock_duration));
        let Some(partition) = self.ready(key) else { return Acquired::default() };
        let acquired = partition.acquire(batches, demand, (limit, config.delivery_limit), until);
        count(&self.limits.counters.acquired, acquired.records);
        self.commit(key, Then::Nothing, now, actions);
        acquired
    }

    /// Applies acknowledgements and responds once they are durable.
    pub(super) fn acknowledge(
        &mut self,
        key: &ShareKey,
        (owner, acknowledgements): (Owner, &[Acknowledgement]),
        waiter: WaiterId,
        now: Moment,
        actions: &mut Actions,
    ) {
        let limits = Arc::clone(&self.limits);
        let config = &(limits.config_of)(&key.group).share;
        let Some(partition) = self.ready(key) else {
            let unknown = (ErrorCode::UnknownTopicOrPartition, "the group has not fetched from this partition");
            return actions.push(Action::Answer(waiter, Err(unknown)));
        };
        let window = partition.window();
        let splits: usize = acknowledgements.iter().map(|one| window.splits(one.first, one.last)).sum();
        let (start, is_small) = (window.start(), window.end() - window.start() <= RESERVED_RUNS as i64);
        let growth = if is_small { 0 } else { splits * RUN_BYTES };
        let outcome = match limits.memory.admits(Growth::Acknowledgement, growth, "an acknowledgement") {
            true => partition.acknowledge(owner, acknowledgements, config, now.monotonic),
            false => Err((ErrorCode::KafkaStorageError, limits.memory.shortage())),
        };
        if outcome.is_err() {
            return actions.push(Action::Answer(waiter, outcome));
        }
        for Acknowledgement { first, last, outcome } in acknowledgements {
            let counter = match outcome {
                Outcome::Accept => &limits.counters.accepted,
                Outcome::Release => &limits.counters.released,
                Outcome::Reject => &limits.counters.rejected,
                Outcome::Gap | Outcome::Renew => continue,
            };
            count(counter, (last - start.max(*first) + 1).max(0));
        }
        if acknowledgements.iter().all(|one| one.outcome == Outcome::Renew) {
            self.commit(key, Then::Nothing, now, actions);
            actions.push(Action::Answer(waiter, Ok(())));
        } else {
            self.commit(key, Then::Answer(waiter), now, actions);
        }
    }

    /// As [`SharePartition::reject`]. It responds once that is durable.
    pub(super) fn reject(&mut self, key: &ShareKey, offset: i64, waiter: WaiterId, now: Moment, actions: &mut Actions) {
        let config = (self.limits.config_of)(&key.group);
        let unknown = (ErrorCode::UnknownTopicOrPartition, "no share group of this name reads this partition");
        let outcome = self.ready(key).ok_or(unknown).and_then(|partition| partition.reject(offset, &config.share));
        if outcome.is_err() {
            return actions.push(Action::Answer(waiter, outcome));
        }
        count(&self.limits.counters.rejected, 1);
        self.commit(key, Then::Answer(waiter), now, actions);
    }

    /// Whether a group other than `group` has started a topic.
    pub(super) fn has_other_group(&self, topic_id: uuid::Uuid, group: &str) -> bool {
        self.partitions.keys().any(|key| key.topic_id == topic_id && *key.group != *group)
    }

    /// Releases the locks of a member whose session has ended.
    pub(super) fn release(&mut self, group: &Arc<str>, owner: Owner, now: Moment, actions: &mut Actions) {
        let config = (self.limits.config_of)(group);
        let mut released = Vec::new();
        for (key, entry) in self.partitions.range_mut(ShareKey::of_group(group)) {
            if entry.partition.release(&config.share, now.monotonic, |holder, _| holder == owner) > 0 {
                released.push(key.clone());
            }
        }
        for key in released {
            self.commit(&key, Then::Nothing, now, actions);
        }
    }

    /// Deletes the share partitions in `keys` that `is_deleted` selects, and responds once that is durable.
    pub(super) fn delete(
        &mut self,
        keys: impl RangeBounds<ShareKey>,
        is_deleted: impl Fn(&ShareKey) -> bool,
        waiter: WaiterId,
        actions: &mut Actions,
    ) {
        let deleted: Vec<_> =
            self.partitions.range(keys).map(|(key, _)| key).filter(|key| is_deleted(key)).cloned().collect();
        if deleted.is_empty() {
            actions.push(Action::Answer(waiter, Ok(())));
        }
        let last = deleted.len();
        for (number, key) in (1..).zip(deleted) {
            if let Some(timer) = self.partitions.remove(&key).and_then(|entry| entry.timer) {
                self.timers.remove(&(timer, key.clone()));
            }
            self.archiving.remove(&key);
            let then = if number == last { Then::Answer(waiter) } else { Then::Nothing };
            self.persist(StateRecord { key, value: Value::Tombstone }, then, actions);
        }
    }

    /// The share partitions of a group.
    pub(super) fn of_group(&self, group: &Arc<str>) -> impl Iterator<Item = (&ShareKey, &SharePartition)> {
        self.partitions.range(ShareKey::of_group(group)).map(|(key, entry)| (key, &entry.partition))
    }

    /// The share partitions with records that wait for their dead letters.
    pub(super) fn archiving(&self) -> impl Iterator<Item = &ShareKey> {
        self.archiving.iter()
    }

    /// The records of a share partition that wait for their dead letters.
    pub(super) fn dead_letters(&self, key: &ShareKey) -> Vec<Run> {
        let runs = self.partitions.get(key).into_iter().flat_map(|entry| entry.partition.window().runs());
        runs.filter(|run| matches!(run.state, State::Archiving { .. })).collect()
    }

    /// Archives records whose dead letters are durable.
    pub(super) fn archive(&mut self, key: &ShareKey, runs: &[Run], now: Moment, actions: &mut Actions) {
        if let Some(entry) = self.partitions.get_mut(key) {
            runs.iter().for_each(|run| entry.partition.archive(run.first, run.last));
            self.commit(key, Then::Nothing, now, actions);
        }
    }

    pub(super) fn runs(&self, key: &ShareKey) -> Vec<Run> {
        self.partitions.get(key).into_iter().flat_map(|entry| entry.partition.window().runs()).collect()
    }

    pub(super) fn has_unsettled(&self) -> bool {
        self.unsettled > 0
    }

    pub(super) fn take_prunable(&mut self) -> Option<i64> {
        self.prunable.take()
    }

    fn ready(&mut self, key: &ShareKey) -> Option<&mut SharePartition> {
        let entry = self.partitions.get_mut(key).filter(|entry| entry.is_ready)?;
        Some(&mut entry.partition).filter(|partition| partition.window().start() != NO_OFFSET)
    }

    fn in_flight_limit(&self, config: &ShareConfig) -> InFlightLimit {
        match self.limits.memory.has_room(Growth::Addition, RUN_BYTES) {
            true => InFlightLimit { offsets: config.record_locks, overshoot: OVERSHOOT_MAX, covers_retries: false },
            false => InFlightLimit { offsets: RESERVED_RUNS as i64, overshoot: 0, covers_retries: true },
        }
    }

    fn insert(&mut self, key: ShareKey, partition: SharePartition) {
        let charge = self.limits.memory.share_partitions.charge(0);
        self.partitions.insert(key, Entry { partition, is_ready: true, timer: None, charge });
    }

    /// Stores what an event changed in a share partition, and updates its timer and its charge.
    fn commit(&mut self, key: &ShareKey, then: Then, now: Moment, actions: &mut Actions) {
        let Some(entry) = self.partitions.get_mut(key) else { return };
        let (mut timeout, mut is_archiving) = (None, false);
        for run in entry.partition.window().runs() {
            match run.state {
                State::Acquired { until, .. } | State::Delayed { until } => {
                    timeout = Some(timeout.map_or(until, |first| until.min(first)))
                }
                State::Archiving { .. } => is_archiving = true,
                _ => {}
            }
        }
        if let Some(timeout) = timeout.filter(|timeout| entry.timer.is_none_or(|timer| *timeout < timer)) {
            if let Some(timer) = entry.timer.replace(timeout) {
                self.timers.remove(&(timer, key.clone()));
            }
            self.timers.insert((timeout, key.clone()));
        }
        if !is_archiving {
            self.archiving.remove(key);
        } else if self.archiving.insert(key.clone()) {
            actions.push(Action::Effect(Effect::Upkeep));
        }
        entry.charge.set(footprint(key, entry.partition.window().runs().len()));
        if entry.partition.take_wakeup() {
            actions.push(Action::Effect(Effect::Wake(key.clone())));
        }
        let is_awaited = !matches!(then, Then::Nothing);
        if let Some(value) = entry.partition.take_record(is_awaited, self.limits.updates_per_snapshot, now.wall_ms) {
            self.persist(StateRecord { key: key.clone(), value }, then, actions);
        }
    }

    fn persist(&mut self, record: StateRecord, then: Then, actions: &mut Actions) {
        self.unsettled += 1;
        self.written_bytes += record.approximate_bytes();
        actions.push(Action::Persist(Persist { record, then }));
    }

    /// Snapshots every share partition, after which the log is not needed below `offset`.
    fn checkpoint(&mut self, offset: i64, now: Moment, actions: &mut Actions) {
        let snapshot = |(key, entry): (&ShareKey, &mut Entry)| StateRecord {
            key: key.clone(),
            value: entry.partition.take_snapshot(now.wall_ms),
        };
        let snapshots: Vec<_> = self.partitions.iter_mut().map(snapshot).collect();
        let last = snapshots.len();
        self.written_bytes = 0;
        for (number, record) in (1..).zip(snapshots) {
            self.persist(record, if number == last { Then::Prune(offset) } else { Then::Nothing }, actions);
        }
        self.checkpoint_bytes = std::mem::take(&mut self.written_bytes);
        if last == 0 && self.unsettled == 0 {
            self.prunable = Some(offset);
            actions.push(Action::Effect(Effect::Upkeep));
        }
    }
}

impl Persisted for Persist {
    fn approximate_bytes(&self) -> usize {
        self.record.approximate_bytes()
    }

    fn encode(&self, put: &mut dyn FnMut(Record)) -> Result<(), EncodeError> {
        self.record.encode().map(put)
    }

    fn can_wait(&self) -> bool {
        matches!(self.then, Then::Nothing)
    }
}

impl Shard for ShareShard {
    type Limits = ShareLimits;
    type Answer = Result<(), Refusal>;
    type Persist = Persist;
    type Effect = Effect;

    const LOOK_THROUGH: Duration = Duration::from_secs(600);

    /// Records must not be delivered if their acknowledgements cannot be stored.
    const SERVES_OFFLINE: bool = false;

    fn new(limits: Arc<ShareLimits>) -> Self {
        Self {
            limits,
            partitions: BTreeMap::new(),
            timers: BTreeSet::new(),
            archiving: BTreeSet::new(),
            unsettled: 0,
            written_bytes: 0,
            checkpoint_bytes: 0,
            prunable: None,
            has_foreign_records: false,
        }
    }

    fn replay(&mut self, _: &BatchHeader, record: &Record, _: Moment) -> Result<(), String> {
        let decoded = StateRecord::decode(&record.key.clone().unwrap_or_default(), record.value.as_ref());
        self.has_foreign_records |= decoded.is_err();
        let record = decoded.map_err(|error| error.to_string())?;
        self.written_bytes += record.approximate_bytes();
        let delivery_limit = (self.limits.config_of)(&record.key.group).share.delivery_limit;
        match (record.value, self.partitions.get_mut(&record.key)) {
            (Value::Snapshot(snapshot), _) => {
                self.insert(record.key, SharePartition::from_snapshot(snapshot, delivery_limit))
            }
            (Value::Update(update), Some(entry)) => entry.partition.replay(&update, delivery_limit),
            // Its snapshot was pruned, so a newer snapshot or a tombstone follows.
            (Value::Update(_), None) => {}
            (Value::Tombstone, _) => drop(self.partitions.remove(&record.key)),
        }
        Ok(())
    }

    fn loaded(&mut self, now: Moment, actions: &mut Actions) {
        for key in self.partitions.keys().cloned().collect::<Vec<_>>() {
            if let Some(entry) = self.partitions.get_mut(&key) {
                entry.partition.restart_delays(&(self.limits.config_of)(&key.group).share, now.monotonic);
            }
            self.commit(&key, Then::Nothing, now, actions);
            actions.push(Action::Effect(Effect::Wake(key)));
        }
        self.look_through(now, actions);
    }

    fn tick(&mut self, now: Moment, actions: &mut Actions) {
        while self.next_deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            let Some((_, key)) = self.timers.pop_first() else { break };
            let Some(entry) = self.partitions.get_mut(&key) else { continue };
            entry.timer = None;
            let config = (self.limits.config_of)(&key.group);
            entry.partition.end_delays(now.monotonic);
            let expired = entry.partition.release(&config.share, now.monotonic, |_, until| until <= now.monotonic);
            count(&self.limits.counters.expired, expired);
            self.commit(&key, Then::Nothing, now, actions);
        }
    }

    fn next_deadline(&self) -> Option<MonotonicMs> {
        self.timers.first().map(|(deadline, _)| *deadline)
    }

    fn look_through(&mut self, _: Moment, actions: &mut Actions) {
        if !self.partitions.is_empty() {
            actions.push(Action::Effect(Effect::Sweep));
        }
    }

    fn persisted(&mut self, persist: Persist, offset: i64, now: Moment, actions: &mut Actions) {
        self.unsettled -= 1;
        match persist.then {
            Then::Nothing => {}
            Then::Answer(waiter) => actions.push(Action::Answer(waiter, Ok(()))),
            Then::Start(waiter) => {
                if let Some(entry) = self.partitions.get_mut(&persist.record.key) {
                    entry.is_ready = true;
                }
                actions.push(Action::Answer(waiter, Ok(())));
            }
            Then::Prune(offset) => {
                self.prunable = Some(offset);
                actions.push(Action::Effect(Effect::Upkeep));
            }
        }
        let is_due = self.written_bytes >= self.limits.checkpoint_bytes.max(4 * self.checkpoint_bytes);
        if is_due && !self.has_foreign_records {
            self.checkpoint(offset, now, actions);
        }
    }

    fn persist_failed(&mut self, persist: Persist, error: ErrorCode, actions: &mut Actions) {
        self.unsettled = self.unsettled.saturating_sub(1);
        if let Then::Answer(waiter) | Then::Start(waiter) = persist.then {
            actions.push(Action::Answer(waiter, Err((error, UNAVAILABLE))));
        }
    }

    fn unload(&mut self, _: ErrorCode, _: Moment, _: &mut Actions) {
        // Records that are on their way still become durable, and must not start a checkpoint of nothing.
        *self = Self { unsettled: self.unsettled, ..Self::new(Arc::clone(&self.limits)) };
    }
}

fn footprint(key: &ShareKey, runs: usize) -> usize {
    share_partition_bytes(&key.group) + runs.saturating_sub(RESERVED_RUNS) * RUN_BYTES
}

fn count(counter: &AtomicU64, records: i64) {
    counter.fetch_add(records.unsigned_abs(), Ordering::Relaxed);
}
