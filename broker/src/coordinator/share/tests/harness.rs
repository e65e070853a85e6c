//! One shard with one share partition, its state log, and a clock that the test moves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::records::{BatchBuilder, BatchHeader, Compression, Record};
use uuid::Uuid;

use super::super::acknowledgement::{Acknowledgement, Outcome};
use super::super::key::ShareKey;
use super::super::limits::ShareLimits;
use super::super::partition::{Batch, Demand};
use super::super::shard::{Actions, LogState, Persist, Position, ShareShard, Start};
use super::super::window::Owner;
use crate::config::BrokerConfig;
use crate::config::group::GroupConfig;
use crate::coordinator::runtime::moment::{Moment, MonotonicMs};
use crate::coordinator::runtime::{Action, CoordinatorMemory, Persisted, Shard, WaiterId};

pub(super) const LOCK_MS: u64 = 30_000;

pub(super) struct Harness {
    pub(super) key: ShareKey,
    pub(super) shard: ShareShard,
    limits: Arc<ShareLimits>,
    pub(super) now: Moment,
    /// The topic's batches, its start, and the leader epoch with the end of all earlier ones.
    pub(super) topic: Vec<Batch>,
    pub(super) topic_start: i64,
    pub(super) epoch: (i32, i64),
    /// The durable records of the state log, of which the first `pruned` are deleted.
    pub(super) log: Vec<Record>,
    pub(super) pruned: usize,
    unsynced: VecDeque<Persist>,
    pub(super) answers: BTreeMap<WaiterId, ErrorCode>,
    waiters: u64,
}

impl Harness {
    /// A share partition that starts at offset 0.
    pub(super) fn new(settings: &[(&str, &str)], memory: CoordinatorMemory) -> Self {
        let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        // These are Kafka's rules, unless a test sets others.
        let mut broker = BrokerConfig::new("data", "127.0.0.1:0");
        broker.set("group.share.redelivery.backoff.ms", "0").unwrap();
        broker.set("group.share.delivery.count.limit", "5").unwrap();
        let config = Arc::new(GroupConfig::load(settings, &broker));
        let limits = Arc::new(ShareLimits {
            config_of: Box::new(move |_| Arc::clone(&config)),
            updates_per_snapshot: 7,
            checkpoint_bytes: 2_000,
            memory,
            counters: Arc::default(),
        });
        let mut harness = Self {
            key: ShareKey { group: "workers".into(), topic_id: Uuid::from_u128(7), partition: 0 },
            shard: ShareShard::new(Arc::clone(&limits)),
            limits,
            now: Moment { monotonic: MonotonicMs(0), wall_ms: 1_000 },
            topic: Vec::new(),
            topic_start: 0,
            epoch: (0, i64::MAX),
            log: Vec::new(),
            pruned: 0,
            unsynced: VecDeque::new(),
            answers: BTreeMap::new(),
            waiters: 0,
        };
        harness.run(|shard, key, now, actions| shard.start_at(key, Start::default(), WaiterId::NOBODY, now, actions));
        harness.sync(usize::MAX);
        harness
    }

    pub(super) fn run<T>(&mut self, event: impl FnOnce(&mut ShareShard, &ShareKey, Moment, &mut Actions) -> T) -> T {
        let mut actions = Vec::new();
        let result = event(&mut self.shard, &self.key, self.now, &mut actions);
        for action in actions {
            match action {
                Action::Answer(waiter, answer) => {
                    self.answers.insert(waiter, answer.map_or_else(|(code, _)| code, |()| ErrorCode::None));
                }
                Action::Persist(persist) => self.unsynced.push_back(persist),
                Action::Effect(_) => {}
            }
        }
        result
    }

    pub(super) fn topic_end(&self) -> i64 {
        self.topic.last().map_or(0, |batch| batch.last + 1)
    }

    /// Appends a batch to the topic, after `gap` offsets without one.
    pub(super) fn append(&mut self, gap: i64, records: i64, is_deliverable: bool) {
        let first = self.topic_end() + gap;
        self.topic.push(Batch { first, last: first + records - 1, is_deliverable });
    }

    /// Acquires records, and returns each one's offset and delivery count.
    pub(super) fn fetch(&mut self, owner: u64, records: i64, is_strict: bool) -> Vec<(i64, i16)> {
        let (start, (epoch, earlier_end)) = (self.topic_start, self.epoch);
        let log = LogState { start, epoch, end_of: |_| earlier_end };
        let Position::Offsets(offsets) =
            self.run(|shard, key, now, actions| shard.position(key, log, records, now, actions))
        else {
            return Vec::new();
        };
        let batches: Vec<_> = self.topic.iter().filter(|batch| batch.last >= offsets.start).copied().collect();
        let demand = Demand { owner: Owner(owner), records, batch_size: 10, is_strict, is_first: true };
        let acquired =
            self.run(|shard, key, now, actions| shard.acquire(key, (offsets.start, &batches), demand, now, actions));
        let ranges = acquired.ranges.into_iter();
        ranges
            .flat_map(|range| {
                (range.first_offset..=range.last_offset).map(move |offset| (offset, range.delivery_count))
            })
            .collect()
    }

    pub(super) fn begin_acknowledging(&mut self, owner: u64, ranges: &[(i64, i64, Outcome)]) -> WaiterId {
        self.waiters += 1;
        let waiter = WaiterId(self.waiters);
        let ranges: Vec<_> =
            ranges.iter().map(|&(first, last, outcome)| Acknowledgement { first, last, outcome }).collect();
        self.run(|shard, key, now, actions| shard.acknowledge(key, (Owner(owner), &ranges), waiter, now, actions));
        waiter
    }

    pub(super) fn acknowledge(&mut self, owner: u64, ranges: &[(i64, i64, Outcome)]) -> ErrorCode {
        let waiter = self.begin_acknowledging(owner, ranges);
        self.sync(usize::MAX);
        self.answers[&waiter]
    }

    pub(super) fn advance(&mut self, millis: u64) {
        self.now.monotonic.0 += millis;
        if self.shard.next_deadline().is_some_and(|deadline| deadline <= self.now.monotonic) {
            self.run(|shard, _, now, actions| shard.tick(now, actions));
        }
    }

    /// Makes up to `count` records durable, and prunes what the shard lets go of.
    pub(super) fn sync(&mut self, count: usize) {
        for _ in 0..count {
            let Some(persist) = self.unsynced.pop_front() else { break };
            let offset = self.log.len() as i64;
            persist.encode(&mut |record| self.log.push(record)).unwrap();
            self.run(|shard, _, now, actions| shard.persisted(persist, offset, now, actions));
        }
        self.pruned = self.shard.take_prunable().map_or(self.pruned, |offset| offset as usize);
    }

    /// Restarts from the log, which `surviving` unsynced records have reached.
    pub(super) fn crash(&mut self, surviving: usize) {
        for persist in self.unsynced.drain(..).take(surviving) {
            persist.encode(&mut |record| self.log.push(record)).unwrap();
        }
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record::default());
        let header = BatchHeader::parse(&builder.build(None).unwrap()).unwrap();
        self.shard = ShareShard::new(Arc::clone(&self.limits));
        for record in &self.log[self.pruned..] {
            // The runtime logs a record that is not understood, and goes on.
            let _ = self.shard.replay(&header, record, self.now);
        }
        self.run(|shard, _, now, actions| shard.loaded(now, actions));
    }

    pub(super) fn start_offset(&self) -> i64 {
        self.shard.of_group(&self.key.group).next().unwrap().1.window().start()
    }
}
