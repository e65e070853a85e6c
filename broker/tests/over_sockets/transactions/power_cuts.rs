//! A whole broker that loses its power, or one disk operation, at a seeded point of a mixed workload.
//!
//! The clients survive: they retry against the restarted broker, and commit unless it tells them to abort. In the end,
//! consumers must see exactly what was acknowledged. `PILLION_STORIES` sets the number of runs.

use std::collections::HashMap;
use std::ops::Range;

use pillion_wire::ErrorCode;
use pillion_wire::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use pillion_wire::messages::offset_fetch::OffsetFetchRequestTopic;
use pillion_wire::messages::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use pillion_wire::messages::{OffsetCommitRequest, OffsetFetchRequest, TxnOffsetCommitRequest};
use pillion_wire::records::BatchProducer;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::machine::{Machine, batch_now, first_error, produce_all};
use super::producer::{ID, Identity, add, add_offsets, end_with, find_coordinator, init, read_committed, stable};
use crate::support::{Client, create_topic, eventually, list_offset, producer_id};

const STORIES: u64 = 40;
/// The runs of the short tier.
const FIRST_STORIES: Range<u64> = 0..4;
const ROUNDS: i64 = 12;
const PLAIN: &str = "events";
const COMPACTED: &str = "latest";
const PARTITIONS: [Partition; 5] = [(PLAIN, 0), (PLAIN, 1), (PLAIN, 2), (COMPACTED, 0), (COMPACTED, 1)];
/// The groups whose offsets are committed outside and inside transactions.
const GROUPS: [&str; 2] = ["plain", "transactional"];

type Partition = (&'static str, i32);

/// The clients, and what the broker has acknowledged to them.
struct Workload {
    machine: Machine,
    client: Client,
    random: StdRng,
    /// The disk operation that fails, until the restart after it.
    failing: Option<u64>,
    idempotent: i64,
    producer: Identity,
    sequences: HashMap<(Identity, Partition), i32>,
    values: HashMap<Partition, Vec<String>>,
    offsets: [i64; 2],
}

impl Workload {
    fn new(seed: u64) -> Self {
        let machine = Machine::new(&[("log.cleaner.backoff.ms", "5")]);
        let mut client = machine.client();
        find_coordinator(&mut client);
        create_topic(&mut client, PLAIN, 3, &[("segment.bytes", "4000")]);
        let compacted = [("segment.bytes", "2000"), ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
        create_topic(&mut client, COMPACTED, 2, &compacted);
        let (idempotent, producer) = (producer_id(&mut client), init(&mut client, ID, 5));
        let (random, (sequences, values)) = (StdRng::seed_from_u64(seed), Default::default());
        Self { machine, client, random, failing: None, idempotent, producer, sequences, values, offsets: [-1; 2] }
    }

    fn run(&mut self) {
        for round in 0..ROUNDS {
            match self.random.random_range(0..4) {
                0 => {
                    let (_, written) = self.produce((self.idempotent, 0), false, &PARTITIONS, round, 12);
                    self.acknowledge(written);
                    self.commit_offset(round);
                }
                kind => self.transaction(round, kind == 1),
            }
        }
    }

    /// Repeats a request until it succeeds or the producer is fenced, and restarts the broker after a fault.
    fn retry(&mut self, mut request: impl FnMut(&mut Client) -> i16) -> bool {
        let (fenced, mut code) = (ErrorCode::InvalidProducerEpoch.code(), 0);
        let mut printed = 0;
        eventually("a request", || {
            code = request(&mut self.client);
            if code == 0 || code == fenced {
                return true;
            }
            if std::mem::replace(&mut printed, code) != code {
                println!("error {code} at disk operation {}", self.machine.disk.operations());
            }
            let operations = self.machine.disk.operations();
            if self.machine.disk.is_cut() || self.failing.take_if(|failing| *failing <= operations).is_some() {
                self.restart();
            }
            false
        });
        code == 0
    }

    /// Restarts the broker, sometimes with another power cut during its start or soon after.
    fn restart(&mut self) {
        self.machine.stop();
        if self.machine.disk.is_cut() || self.random.random() {
            self.machine.crash(self.random.random());
        }
        if self.random.random_ratio(1, 3) {
            self.machine.disk.cut_power_at(self.machine.disk.operations() + self.random.random_range(1..80));
        }
        match self.machine.try_start() {
            Ok(client) => self.client = client,
            Err(_) if self.machine.disk.is_cut() => self.restart(),
            Err(error) => panic!("the broker does not start: {error:?}"),
        }
    }

    /// Returns whether every batch was acknowledged, and the batches' values.
    fn produce(
        &mut self,
        (id, epoch): Identity,
        transactional: bool,
        partitions: &[Partition],
        round: i64,
        version: i16,
    ) -> (bool, Vec<(Partition, String)>) {
        let (mut batches, mut written) = (Vec::new(), Vec::new());
        for partition in partitions {
            let sequence = self.sequences.entry(((id, epoch), *partition)).or_default();
            let value = format!("{round}.{sequence}{:width$}", "", width = self.random.random_range(0..600));
            let producer = BatchProducer { id, epoch, base_sequence: *sequence, transactional };
            batches.push((partition.0, partition.1, batch_now(&value, Some(producer))));
            written.push((*partition, value));
            *sequence += 1;
        }
        let request = produce_all(batches);
        let is_acknowledged = self.retry(|client| first_error(&client.call(&request, version)));
        assert!(is_acknowledged || transactional && version >= 12, "only an early append can be fenced by a start");
        (is_acknowledged, written)
    }

    fn acknowledge(&mut self, written: Vec<(Partition, String)>) {
        written.into_iter().for_each(|(partition, value)| self.values.entry(partition).or_default().push(value));
    }

    /// Two requests with records and an offset, with explicit additions if `is_classic`.
    fn transaction(&mut self, round: i64, is_classic: bool) {
        let (producer, mut written) = (self.producer, Vec::new());
        let (produce_version, end_version) = if is_classic { (11, 4) } else { (12, 5) };
        let mut commit = !self.random.random_ratio(1, 6);
        let split = self.random.random_range(1..PARTITIONS.len());
        for partitions in [&PARTITIONS[..split], &PARTITIONS[split - 1..]] {
            for (topic, index) in partitions.iter().filter(|_| is_classic) {
                assert!(self.retry(|client| add(client, producer, topic, &[*index], 3)[0]));
            }
            let (is_acknowledged, values) = self.produce(producer, true, partitions, round, produce_version);
            written.extend(values);
            if !is_acknowledged {
                println!("fenced in round {round}");
                commit = false;
                break;
            }
        }
        assert!(!is_classic || self.retry(|client| add_offsets(client, producer, GROUPS[1], 3)));
        let request = transactional_offset(producer, round);
        assert!(self.retry(|client| client.call(&request, end_version).topics[0].partitions[0].error_code));
        assert!(self.retry(|client| end_with(client, producer, commit, end_version).error_code));
        self.producer.1 += i16::from(!is_classic);
        if commit {
            self.acknowledge(written);
            self.offsets[1] = round;
        }
    }

    fn commit_offset(&mut self, committed_offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: PLAIN.to_owned(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: GROUPS[0].to_owned(), topics, ..Default::default() };
        assert!(self.retry(|client| client.call(&request, 8).topics[0].partitions[0].error_code));
        self.offsets[0] = committed_offset;
    }

    /// Cuts the power once more, and compares what consumers see with what was acknowledged.
    fn check(mut self) {
        self.machine.crash(self.random.random());
        let mut client = self.machine.start();
        for (topic, index) in PARTITIONS {
            let end = list_offset(&mut client, topic, index, -1).offset;
            assert!(stable(&mut client, topic, index) >= end, "a transaction hangs in {topic}-{index}");
            let found = read_committed(&mut client, topic, index);
            let mut expected = self.values.remove(&(topic, index)).unwrap_or_default();
            if topic == COMPACTED {
                assert_eq!(found.last(), expected.last(), "{topic}-{index}");
                expected.retain(|value| found.contains(value));
            }
            assert_eq!(found, expected, "{topic}-{index}");
        }
        for (group, expected) in GROUPS.into_iter().zip(self.offsets) {
            let topics = Some(vec![OffsetFetchRequestTopic { name: PLAIN.to_owned(), partition_indexes: vec![0] }]);
            let request =
                OffsetFetchRequest { group_id: group.to_owned(), topics, require_stable: true, ..Default::default() };
            eventually("loading the offsets", || client.call(&request, 7).error_code == 0);
            let found = client.call(&request, 7).topics.remove(0).partitions.remove(0);
            assert_eq!((found.error_code, found.committed_offset), (0, expected), "group {group}");
        }
        self.machine.stop();
    }
}

fn transactional_offset((producer_id, producer_epoch): Identity, committed_offset: i64) -> TxnOffsetCommitRequest {
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics = vec![TxnOffsetCommitRequestTopic { name: PLAIN.to_owned(), partitions, ..Default::default() }];
    let (transactional_id, group_id) = (ID.to_owned(), GROUPS[1].to_owned());
    TxnOffsetCommitRequest { transactional_id, group_id, producer_id, producer_epoch, topics, ..Default::default() }
}

/// Runs the workload once without a fault, then with `arm` called for a seeded one of its disk operations.
fn run_stories(first_seed: u64, stories: Range<u64>, arm: impl Fn(&mut Workload, u64)) {
    let mut workload = Workload::new(first_seed);
    let before = workload.machine.disk.operations();
    workload.run();
    let operations = workload.machine.disk.operations() - before;
    workload.check();
    for seed in stories.map(|story| first_seed + story) {
        let mut workload = Workload::new(seed);
        let operation = workload.machine.disk.operations() + workload.random.random_range(1..=operations);
        println!("seed {seed}: a fault at disk operation {operation}");
        arm(&mut workload, operation);
        workload.run();
        workload.check();
    }
}

fn run_power_cuts(stories: Range<u64>) {
    run_stories(0, stories, |workload, operation| workload.machine.disk.cut_power_at(operation));
}

fn run_failed_operations(stories: Range<u64>) {
    run_stories(1 << 32, stories, |workload, operation| {
        workload.machine.disk.fail_nth_operation(operation);
        workload.failing = Some(operation);
    });
}

fn further_stories() -> Range<u64> {
    let end = std::env::var("PILLION_STORIES").map_or(STORIES, |count| count.parse().expect("is a number"));
    FIRST_STORIES.end..end
}

#[test]
fn a_power_cut_loses_nothing_acknowledged_and_tears_no_transaction() {
    run_power_cuts(FIRST_STORIES);
}

#[test]
fn a_power_cut_loses_nothing_with_further_seeds() {
    run_power_cuts(further_stories());
}

#[test]
fn a_failed_disk_operation_loses_nothing_acknowledged_and_tears_no_transaction() {
    run_failed_operations(FIRST_STORIES);
}

#[test]
fn a_failed_disk_operation_loses_nothing_with_further_seeds() {
    run_failed_operations(further_stories());
}
