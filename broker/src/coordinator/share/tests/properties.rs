//! Random histories with crashes, checked against a model that has one entry for each record.

use std::collections::BTreeMap;

use pillion_wire::ErrorCode;
use proptest::prelude::*;

use super::super::acknowledgement::Outcome;
use super::super::window::Owner;
use super::harness::{Harness, LOCK_MS};
use crate::coordinator::runtime::{CoordinatorMemory, WaiterId};

const DELIVERY_LIMIT: i16 = 4;
const RECORD_LOCKS: i64 = 100;

#[derive(Debug, Clone)]
enum Step {
    Append {
        gap: i64,
        records: i64,
        is_deliverable: bool,
    },
    Fetch {
        owner: u64,
        records: i64,
        is_strict: bool,
    },
    /// Acknowledges consecutive offsets, from one of those that `holder` holds on.
    Acknowledge {
        owner: u64,
        holder: u64,
        from: usize,
        outcomes: Vec<Outcome>,
    },
    Advance(u64),
    Close(u64),
    Sync(usize),
    Crash(usize),
    /// Writes the dead letters, and archives their records unless a crash comes first.
    DeadLetters {
        crashes: bool,
    },
}

#[derive(Debug, Default)]
struct Record {
    holder: Option<(u64, u64)>,
    /// The count of its last delivery since the last crash.
    count: Option<i16>,
    /// It was accepted, rejected or exhausted since the last crash.
    is_finished: bool,
    is_confirmed: bool,
    was_accepted: bool,
    has_dead_letter: bool,
}

impl Record {
    fn fail(&mut self) {
        self.holder = None;
        self.is_finished = self.count >= Some(DELIVERY_LIMIT);
    }
}

struct World {
    harness: Harness,
    records: BTreeMap<i64, Record>,
    /// The offsets that each unanswered request accepted or rejected.
    unconfirmed: Vec<(WaiterId, Vec<i64>)>,
}

impl World {
    fn new() -> Self {
        let settings = [
            ("share.delivery.count.limit", "4"),
            ("share.partition.max.record.locks", "100"),
            ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ];
        Self {
            harness: Harness::new(&settings, CoordinatorMemory::default()),
            records: BTreeMap::new(),
            unconfirmed: Vec::new(),
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Append { gap, records, is_deliverable } => {
                self.harness.append(gap, records, is_deliverable);
                let end = self.harness.topic_end();
                self.records
                    .extend((end - records..end).filter(|_| is_deliverable).map(|offset| (offset, Record::default())));
            }
            Step::Fetch { owner, records, is_strict } => drop(self.fetch(owner, records, is_strict)),
            Step::Acknowledge { owner, holder, from, outcomes } => {
                let held =
                    self.records.iter().filter(|(_, record)| record.holder.is_some_and(|(one, _)| one == holder));
                let held: Vec<i64> = held.map(|(offset, _)| *offset).collect();
                if let Some(first) = held.get(from % held.len().max(1)) {
                    self.acknowledge(owner, (*first..).zip(outcomes).collect());
                }
            }
            Step::Advance(millis) => {
                self.harness.advance(millis);
                let now = self.harness.now.monotonic.0;
                self.records
                    .values_mut()
                    .filter(|one| one.holder.is_some_and(|(_, until)| until <= now))
                    .for_each(Record::fail);
            }
            Step::Close(owner) => {
                self.harness.run(|shard, key, now, actions| shard.release(&key.group, Owner(owner), now, actions));
                self.records
                    .values_mut()
                    .filter(|one| one.holder.is_some_and(|(holder, _)| holder == owner))
                    .for_each(Record::fail);
            }
            Step::Sync(count) => self.harness.sync(count),
            Step::Crash(surviving) => {
                self.harness.crash(surviving);
                self.records
                    .values_mut()
                    .for_each(|one| (one.holder, one.count, one.is_finished) = (None, None, false));
            }
            Step::DeadLetters { crashes } => self.write_dead_letters(crashes),
        }
        for (_, offsets) in self.unconfirmed.extract_if(.., |(waiter, _)| self.harness.answers.contains_key(waiter)) {
            offsets.iter().for_each(|offset| self.records.get_mut(offset).unwrap().is_confirmed = true);
        }
        let mut passed = self.records.range(..self.harness.start_offset());
        assert_eq!(
            passed.find(|(_, one)| !one.was_accepted && !one.has_dead_letter).map(|(offset, _)| offset),
            None,
            "lost"
        );
    }

    fn fetch(&mut self, owner: u64, records: i64, is_strict: bool) -> Vec<i64> {
        let acquired = self.harness.fetch(owner, records, is_strict);
        assert!(!is_strict || acquired.len() as i64 <= records);
        for (offset, count) in &acquired {
            let record = self.records.get_mut(offset).expect("only records are delivered");
            assert!(record.holder.is_none(), "{offset} has two holders");
            assert!(
                !record.is_finished && !record.is_confirmed && !record.has_dead_letter,
                "{offset} is delivered again"
            );
            assert!(*count <= DELIVERY_LIMIT && record.count.is_none_or(|before| before + 1 == *count));
            assert!(!is_strict || *count > 1 || offset - self.harness.start_offset() < RECORD_LOCKS);
            (record.holder, record.count) = (Some((owner, self.harness.now.monotonic.0 + LOCK_MS)), Some(*count));
        }
        acquired.into_iter().map(|(offset, _)| offset).collect()
    }

    fn acknowledge(&mut self, owner: u64, outcomes: Vec<(i64, Outcome)>) {
        let holder = |offset| self.records.get(offset).and_then(|record| record.holder);
        let is_valid = outcomes.iter().all(|(offset, _)| holder(offset).is_some_and(|(holder, _)| holder == owner));
        let ranges: Vec<_> = outcomes.iter().map(|&(offset, outcome)| (offset, offset, outcome)).collect();
        let waiter = self.harness.begin_acknowledging(owner, &ranges);
        let is_refused = self.harness.answers.get(&waiter).is_some_and(|code| *code != ErrorCode::None);
        assert_eq!(is_refused, !is_valid);
        let mut finished = Vec::new();
        for (offset, outcome) in outcomes.into_iter().filter(|_| is_valid) {
            let record = self.records.get_mut(&offset).unwrap();
            match outcome {
                Outcome::Renew => record.holder = Some((owner, self.harness.now.monotonic.0 + LOCK_MS)),
                Outcome::Release => record.fail(),
                _ => {
                    (record.holder, record.is_finished) = (None, true);
                    record.was_accepted |= outcome == Outcome::Accept;
                    finished.push(offset);
                }
            }
        }
        self.unconfirmed.push((waiter, finished));
    }

    fn write_dead_letters(&mut self, crashes: bool) {
        let runs = self.harness.shard.dead_letters(&self.harness.key);
        assert_eq!(self.harness.shard.archiving().count(), usize::from(!runs.is_empty()));
        self.harness.sync(usize::MAX);
        for offset in runs.iter().flat_map(|run| run.first..=run.last) {
            self.records.get_mut(&offset).expect("only records have dead letters").has_dead_letter = true;
        }
        match crashes {
            true => self.step(Step::Crash(0)),
            false => self.harness.run(|shard, key, now, actions| shard.archive(key, &runs, now, actions)),
        }
    }

    /// One well-behaved member must get the start offset to the end of the topic, also after a restart.
    fn finish(mut self) {
        self.step(Step::Advance(LOCK_MS));
        for _ in 0..=self.harness.topic_end() {
            if self.harness.start_offset() == self.harness.topic_end() {
                break;
            }
            self.step(Step::DeadLetters { crashes: false });
            let accepted = self.fetch(0, 500, false).into_iter().map(|offset| (offset, Outcome::Accept)).collect();
            self.acknowledge(0, accepted);
        }
        self.step(Step::Sync(usize::MAX));
        self.step(Step::Crash(0));
        assert_eq!(self.harness.start_offset(), self.harness.topic_end());
    }
}

fn step() -> impl Strategy<Value = Step> {
    use Outcome::{Accept, Reject, Release, Renew};
    let outcomes =
        proptest::collection::vec(proptest::sample::select(&[Accept, Accept, Release, Release, Reject, Renew]), 1..12);
    let gap = prop_oneof![5 => Just(0_i64), 1 => 1..150_i64];
    prop_oneof![
        4 => (gap, 1..25_i64, proptest::bool::weighted(0.8))
            .prop_map(|(gap, records, is_deliverable)| Step::Append { gap, records, is_deliverable }),
        8 => (0..3_u64, 1..40_i64, any::<bool>()).prop_map(|(owner, records, is_strict)| Step::Fetch { owner, records, is_strict }),
        10 => (0..3_u64, proptest::bool::weighted(0.1), 0..30_usize, outcomes).prop_map(|(holder, is_other, from, outcomes)| {
            Step::Acknowledge { owner: holder + u64::from(is_other), holder, from, outcomes }
        }),
        2 => (0..=LOCK_MS).prop_map(Step::Advance),
        1 => (0..3_u64).prop_map(Step::Close),
        4 => (1..6_usize).prop_map(Step::Sync),
        1 => (0..4_usize).prop_map(Step::Crash),
        1 => proptest::bool::weighted(0.3).prop_map(|crashes| Step::DeadLetters { crashes }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn no_record_is_lost_held_twice_or_delivered_after_its_confirmation(steps in proptest::collection::vec(step(), 1..200)) {
        let mut world = World::new();
        steps.into_iter().for_each(|step| world.step(step));
        world.finish();
    }
}
