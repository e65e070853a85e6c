//! Cuts that race with a writer, retention and compaction, each restored and checked against the writer's history.
//!
//! Each of the writer's requests follows the response to the last, so a consistent cut has a prefix of them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::sync::mpsc;

use pillion_broker::SimulatedDisk;
use pillion_wire::records::{BatchProducer, Compression, Record};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::{COMPACTED, EAGER, block_on, overwrite, restore_to_directory, restore_to_disk};
use crate::groups::member as groups;
use crate::groups::share::consumer::{self as share, ACCEPT, Consumer};
use crate::support::{
    Client, TestBroker, batch, batch_of, create_topic, eventually, list_offset, produce, read_all, record,
};
use crate::transactions::producer::{self as transactions, ID, Identity, read_committed};

const CUTS: u64 = 8;
const STEPS_PER_CUT: i64 = 12;
const PARTITIONS: [(&str, i32); 3] = [("ledger", 0), ("table", 0), ("ledger", 1)];
const KEYS: i64 = 3;

#[test]
fn cuts_match_the_model_with_the_journal() {
    run(1, &[], true);
}

#[test]
fn cuts_match_the_model_with_classic_transactions() {
    run(2, &[("log.journal.bytes", "0")], false);
}

#[test]
fn cuts_match_the_model_with_asynchronous_durability() {
    run(3, &[("log.durability", "async")], true);
}

fn run(seed: u64, settings: &[(&str, &str)], bumps_epochs: bool) {
    let broker = share::start_on(&SimulatedDisk::new(), &[&EAGER, settings].concat());
    let (mut writer, mut random) = (Writer::new(&broker, bumps_epochs), StdRng::seed_from_u64(seed));
    let (source, topic_id, done) = (broker.backups(), writer.topic_id, &AtomicI64::new(0));
    for round in 0..CUTS {
        let (first, (responded, responses)) = (done.load(SeqCst), mpsc::channel());
        let (cut, steps) = std::thread::scope(|scope| {
            let writer = &mut writer;
            let writing = scope.spawn(move || {
                for step in first..first + STEPS_PER_CUT {
                    writer.step(step, || responded.send(()).expect("the test listens"));
                    done.store(step + 1, SeqCst);
                }
            });
            responses.iter().nth(random.random_range(10..40));
            let (before, pending) = (done.load(SeqCst), block_on(source.begin_cut()).expect("it begins"));
            let steps = before..=done.load(SeqCst) + 1;
            if round % 2 == 0 {
                writing.join().expect("a cut does not stop the writer");
            }
            (block_on(pending.finish()).expect("it finishes"), steps)
        });
        let disk = SimulatedDisk::new();
        restore_to_disk(&cut, &disk).expect("the restore succeeds");
        disk.crash(round);
        check(&share::start_on(&disk, &EAGER[2..]), topic_id, &steps);
        if round + 1 == CUTS {
            restore_to_directory(&cut);
        }
        drop(cut);
        eventually("compaction", || read_committed(&mut writer.client, "table", 0).len() < 9);
    }
    assert!(list_offset(&mut writer.client, "recent", 0, -2).offset > 0, "retention took part");
}

fn commits(step: i64) -> bool {
    step % 5 != 3
}

struct Writer {
    client: Client,
    consumer: Consumer,
    producer: Identity,
    topic_id: Uuid,
    bumps_epochs: bool,
}

impl Writer {
    fn new(broker: &TestBroker, bumps_epochs: bool) -> Self {
        let (mut client, topic_id) = share::queue(broker, &[]);
        create_topic(&mut client, "ledger", 2, &[("retention.ms", "-1"), ("segment.ms", "20")]);
        create_topic(&mut client, "table", 1, &COMPACTED);
        let short = [("retention.ms", "-1"), ("retention.bytes", "200"), ("segment.ms", "1")];
        create_topic(&mut client, "recent", 1, &short);
        transactions::find_coordinator(&mut client);
        broker.await_coordinators();
        let (producer, consumer) = (transactions::init(&mut client, ID, 4), Consumer::join(broker, "a", topic_id));
        Self { client, consumer, producer, topic_id, bumps_epochs }
    }

    fn step(&mut self, step: i64, responded: impl Fn()) {
        let succeeded = |code: i16| {
            assert_eq!(code, 0, "step {step}");
            responded();
        };
        let (client, (id, epoch)) = (&mut self.client, self.producer);
        let (base_sequence, write_version, end_version) =
            if self.bumps_epochs { (0, 12, 5) } else { (step as i32, 11, 3) };
        let record = Record { key: Some((step % KEYS).to_string().into()), ..record(step.to_string(), step + 1) };
        let producer = BatchProducer { id, epoch, base_sequence, transactional: true };
        let records = batch_of(&[record], Compression::None, Some(producer));
        for (topic, index) in PARTITIONS {
            if !self.bumps_epochs {
                assert_eq!(transactions::add(client, self.producer, topic, &[index], 3), [0]);
            }
            succeeded(transactions::write(client, topic, index, records.clone(), write_version).0);
        }
        self.producer = transactions::end(client, self.producer, commits(step), end_version);
        succeeded(produce(client, share::TOPIC, 0, batch(&["job"])).error_code);
        assert_eq!(self.consumer.fetch(), [(step, 1)]);
        succeeded(self.consumer.acknowledge(&[(step, step, &[ACCEPT])]));
        succeeded(groups::commit(client, "readers", share::TOPIC, 0, step + 1));
        overwrite(client, "recent", step + 1..step + 2);
    }
}

/// `steps` reaches from the steps that had ended before the cut to those that had begun after it.
fn check(broker: &TestBroker, topic_id: Uuid, steps: &RangeInclusive<i64>) {
    let client = &mut transactions::coordinator(broker);
    let [ledger, table, other] = PARTITIONS.map(|(topic, index)| {
        eventually("the markers", || {
            transactions::stable(client, topic, index) == list_offset(client, topic, index, -1).offset
        });
        Vec::from_iter(read_committed(client, topic, index).iter().map(|value| value.parse::<i64>().expect("a step")))
    });
    let latest = |values: &[i64]| BTreeMap::from_iter(values.iter().map(|step| (step % KEYS, *step)));
    assert_eq!((&ledger, latest(&ledger)), (&other, latest(&table)), "transactions are whole");

    let jobs = list_offset(client, share::TOPIC, 0, -1).offset;
    let transactions = jobs.max(ledger.last().map_or(0, |step| step + 1));
    assert_eq!(ledger, Vec::from_iter((0..transactions).filter(|step| commits(*step))));
    let committed = groups::fetch(client, "readers", (share::TOPIC, topic_id), 0, 9).committed_offset;
    let [start, recent] = [-2, -1].map(|which| list_offset(client, "recent", 0, which).offset);
    let counts = [recent, committed, share::progress(client)[0].0, jobs, transactions];
    assert!(counts.is_sorted() && transactions <= recent + 1, "{counts:?} is not a prefix of the requests");
    assert!(counts.iter().all(|count| steps.contains(count)), "{counts:?} is not the instant within {steps:?}");
    assert!(start <= (recent - 3).max(0), "retention after the cut moved the start to {start} of {recent}");
    assert!(read_all(client, "recent", 0).iter().map(|record| record.offset).eq(start..recent));
}
