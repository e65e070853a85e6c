//! Simulates conditional commits on a whole broker: the coordinator, the journal and several partitions.
//!
//! Two producers mix conditional commits with ordinary transactions. A seed chooses their requests and the faults: syncs that
//! stall or fail, power cuts, further cuts during the start, and starts with an unreadable or full partition. The broker's
//! threads are real, so a seed may need several runs to repeat a failure. `model` has the rules that every run must keep.
//!
//! `PILLION_SEED` is the first seed of the long test, and `PILLION_STORIES` the number of its runs.

/// Prints a step together with its seed, which names the thread.
macro_rules! trace {
    ($($message:tt)*) => {
        println!("{}: {}", std::thread::current().name().unwrap_or_default(), format_args!($($message)*))
    };
}

mod model;
mod producer;

use std::ops::Range;
use std::time::Duration;

use pillion_broker::SimulatedDisk;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::machine::{JOURNAL, Machine, batch_now, produce_all};
use super::producer::find_coordinator;
use crate::backups::{block_on, restore_to_disk};
use crate::support::{PATIENCE, create_topic, delete_topic, eventually};
use model::{FILLER, Model, PARTITIONS, RECREATED};
use producer::{Link, Producer};

const ROUNDS: usize = 5;
/// A run mostly waits for the coordinator's retries.
const CONCURRENT_RUNS: usize = 12;
const IDS: [&str; 2] = ["first", "second"];
const COORDINATOR: &str = "/data/__transaction_state-0";
/// How long a producer waits for a response while syncs are stalled. It affects only which states are reached.
const STALLED_TIMEOUT: Duration = Duration::from_millis(15);

struct Simulation {
    machine: Machine,
    random: StdRng,
    model: Model,
    producers: [Producer; 2],
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let journal_bytes = *["0", "16384", "65536"].choose(&mut random).expect("is not empty");
        let machine = Machine::new(&[("log.journal.bytes", journal_bytes)]);
        let mut client = machine.client();
        find_coordinator(&mut client);
        create_topic(&mut client, "events", 3, &[("segment.bytes", "3000")]);
        create_topic(&mut client, RECREATED, 1, &[]);
        Self { machine, random, model: Model::default(), producers: IDS.map(Producer::new) }
    }

    fn run(mut self) {
        self.verify();
        for _ in 0..ROUNDS {
            self.run_without_faults();
            match self.random.random_range(0..12) {
                0..5 => self.stall_syncs(),
                5..7 => self.fail_one_path(),
                7..9 => self.fail_one_operation(),
                9..11 => self.lose_the_last_markers(),
                _ => self.machine.stop(),
            }
            while self.random.random_ratio(1, 2) {
                match self.random.random_range(0..4) {
                    0 => self.cut_power_during_start(),
                    1 => self.start_with_a_full_log(),
                    _ => self.start_with_an_unreadable_log(),
                }
            }
            self.machine.start();
            self.perhaps_restore_a_backup();
            self.machine.broker().await_coordinators();
            self.steps(PATIENCE);
            self.verify();
        }
        self.machine.stop();
        assert_eq!(self.machine.format(), "1", "earlier releases must open the directory after a clean stop");
    }

    /// Lets the producers send some requests. Returns whether all of them succeeded.
    fn steps(&mut self, timeout: Duration) -> bool {
        let link = Link { machine: &self.machine, timeout };
        let mut has_succeeded = true;
        for _ in 0..self.random.random_range(1..5) {
            let producer = &mut self.producers[usize::from(self.random.random_ratio(1, 4))];
            has_succeeded &= producer.step(&link, &mut self.model, &mut self.random).is_some();
        }
        has_succeeded
    }

    fn run_without_faults(&mut self) {
        assert!(self.steps(PATIENCE), "a request failed without a fault");
        self.perhaps_restore_a_backup();
        assert!(self.steps(PATIENCE), "a request failed without a fault");
    }

    fn random_log(&mut self) -> String {
        match PARTITIONS.get(self.random.random_range(0..PARTITIONS.len() + 2)) {
            Some((topic, index)) => format!("/data/{topic}-{index}"),
            None => COORDINATOR.to_owned(),
        }
    }

    fn random_path(&mut self) -> String {
        if self.random.random_ratio(1, 4) { JOURNAL.to_owned() } else { self.random_log() }
    }

    /// Ends the process. Unless the power fails too, the page cache survives.
    fn end_process(&mut self) {
        if self.random.random_ratio(1, 3) {
            trace!("stop");
            self.machine.stop();
            if !self.machine.disk.is_cut() {
                return;
            }
        }
        trace!("power cut");
        self.machine.crash(self.random.random());
    }

    fn stall_syncs(&mut self) {
        let path = self.random_path();
        trace!("syncs of {path} stall");
        let held = self.machine.disk.hold_syncs_of(path);
        self.steps(STALLED_TIMEOUT);
        self.model.observe(&self.machine);
        self.machine.cut_power();
        drop(held);
        self.end_process();
    }

    fn fail_one_path(&mut self) {
        let path = self.random_path();
        let fails_syncs = self.random.random_ratio(2, 3);
        trace!("{} of {path} fail", if fails_syncs { "syncs" } else { "writes" });
        self.machine.disk.fail_syncs_of(&path, fails_syncs);
        self.machine.disk.fail_writes_of(&path, !fails_syncs);
        self.steps(PATIENCE);
        self.machine.disk.fail_writes_of(&path, false);
        self.steps(PATIENCE);
        self.model.observe(&self.machine);
        self.end_process();
        self.machine.disk.fail_syncs_of(&path, false);
    }

    fn fail_one_operation(&mut self) {
        let operation = self.machine.disk.operations() + self.random.random_range(1..25);
        trace!("a fault at disk operation {operation}");
        if self.random.random() {
            self.machine.disk.cut_power_at(operation);
        } else {
            self.machine.disk.fail_nth_operation(operation);
        }
        self.steps(PATIENCE);
        self.steps(PATIENCE);
        self.machine.crash(self.random.random());
    }

    /// The power fails right after some commits, and one of the recovery's first writes fails once.
    fn lose_the_last_markers(&mut self) {
        let link = Link { machine: &self.machine, timeout: PATIENCE };
        while !self.producers[0].has_unfinished_transaction() {
            self.producers[0].step(&link, &mut self.model, &mut self.random).expect("there is no fault yet");
        }
        trace!("a power cut, and a failure during the recovery");
        self.machine.cut_power();
        self.machine.lose_unsynced();
        self.machine.start();
        self.machine.disk.fail_nth_operation(self.machine.disk.operations() + self.random.random_range(1..3));
        self.model.observe(&self.machine);
        self.steps(PATIENCE);
        self.steps(PATIENCE);
        self.machine.crash(self.random.random());
    }

    fn cut_power_during_start(&mut self) {
        let operation = self.machine.disk.operations() + self.random.random_range(1..120);
        trace!("a start with a power cut at disk operation {operation}");
        self.machine.disk.cut_power_at(operation);
        if self.machine.try_start().is_ok() {
            self.steps(PATIENCE);
        }
        self.machine.crash(self.random.random());
    }

    /// The log gets space again while the producers run, so they race with the coordinator's next attempt.
    fn start_with_a_full_log(&mut self) {
        let path = self.random_log();
        trace!("a start while {path} is full");
        self.machine.disk.fail_writes_of(&path, true);
        if self.machine.try_start().is_ok() {
            self.model.observe(&self.machine);
            self.steps(PATIENCE);
            self.perhaps_restore_a_backup();
            self.machine.disk.fail_writes_of(&path, false);
            self.steps(PATIENCE);
            self.model.observe(&self.machine);
        }
        self.machine.disk.fail_writes_of(&path, false);
        self.end_process();
    }

    /// While a decision is unresolved, other records take the offsets of lost batches, and a topic is recreated.
    fn start_with_an_unreadable_log(&mut self) {
        let path = self.random_log();
        trace!("a start while {path} is unreadable");
        self.machine.disk.fail_reads_of(&path, true);
        if let Ok(mut client) = self.machine.try_start() {
            for _ in 0..3 {
                client.call(&produce_all(PARTITIONS.map(|(topic, index)| (topic, index, batch_now(FILLER, None)))), 12);
            }
            self.steps(PATIENCE);
            self.model.observe(&self.machine);
            if self.random.random() {
                trace!("{RECREATED} is recreated");
                self.machine.disk.fail_reads_of(&path, false);
                delete_topic(&mut client, RECREATED);
                create_topic(&mut client, RECREATED, 1, &[]);
                self.model.forget_topic(RECREATED);
                self.producers = IDS.map(Producer::new);
            }
        }
        self.end_process();
        self.machine.disk.fail_reads_of(&path, false);
    }

    /// A backup may fail, but one that succeeds has every acknowledged commit and no part of any other transaction.
    fn perhaps_restore_a_backup(&mut self) {
        if !self.random.random_ratio(1, 5) {
            return;
        }
        let source = self.machine.broker().backups();
        let Ok(cut) = block_on(async { source.begin_cut().await?.finish().await }) else { return };
        trace!("a backup is restored elsewhere");
        let disk = SimulatedDisk::new();
        restore_to_disk(&cut, &disk).expect("the restore succeeds");
        let mut restored = Machine::on(disk, &[]);
        self.model.clone().verify(&restored);
        restored.stop();
    }

    /// Ends every transaction by taking its id over, and compares the logs with the model.
    fn verify(&mut self) {
        let link = Link { machine: &self.machine, timeout: PATIENCE };
        for producer in &mut self.producers {
            eventually("taking the id over", || producer.take_over(&link).is_some());
        }
        self.model.verify(&self.machine);
    }
}

fn simulate(seeds: Range<u64>) {
    for seeds in Vec::from_iter(seeds).chunks(CONCURRENT_RUNS) {
        std::thread::scope(|scope| {
            for seed in seeds {
                let thread = std::thread::Builder::new().name(format!("seed {seed}"));
                thread.spawn_scoped(scope, || Simulation::new(*seed).run()).expect("a thread starts");
            }
        });
    }
}

#[test]
fn conditional_commits_stay_atomic_and_durable_under_faults() {
    simulate(0..4);
}

#[test]
fn conditional_commits_stay_atomic_with_further_seeds() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("is a number"));
    let first = number("PILLION_SEED", 4);
    simulate(first..first + number("PILLION_STORIES", 60));
}
