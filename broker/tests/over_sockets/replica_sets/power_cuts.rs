//! Whole sets under load, with faults that a seed chooses. Threads and sockets are real, so a seed repeats the faults but
//! not their timing.

use std::sync::atomic::Ordering;

use pillion_broker::ReplicaSetCommand;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{History, Load, Producer};

const ROUNDS: usize = 6;

/// Causes one fault, and starts all members again.
fn fault(set: &mut Set, random: &mut StdRng, size: i32) {
    let (leader, any) = (set.leader(), random.random_range(1..=size));
    match random.random_range(0..7) {
        0 | 1 => set.cut_power(leader, random.random()),
        2 => set.cut_power(any, random.random()),
        3 => (1..=size).for_each(|node| set.cut_power(node, random.random())),
        4 => set.stop(any),
        5 => {
            // The second power cut falls into the election or the change of terms.
            set.cut_power(leader, random.random());
            set.start(leader);
            set.cut_power(any, random.random());
        }
        // It is refused while no follower is in sync.
        _ => drop(set.execute(ReplicaSetCommand::Switchover { to: None })),
    }
    let running = set.running();
    (1..=size).filter(|node| !running.contains(node)).for_each(|node| set.start(node));
}

fn run(seed: u64) {
    eprintln!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let size = if seed % 3 == 2 { 2 } else { 3 };
    let (mut set, history) = (Set::formed(size, &[("log.segment.bytes", "16384")]), History::default());
    let mut producers = [0, 1, 1].map(|partition| Producer::new(&mut set.leader_client(), TOPIC, partition));
    let members = Vec::from_iter(1..=size);
    for _ in 0..ROUNDS {
        // Without this wait, a producer may be refused at once, and the next fault meets members that are catching up.
        let is_steady = random.random_bool(0.7);
        if is_steady {
            set.await_in_sync(&members);
        }
        let (leader, batches) = (set.leader(), if is_steady { random.random_range(1..60) } else { 0 });
        let before = set.status(leader);
        Load::default().run(set.address(leader), &mut producers, &history, |load| {
            let is_due = || {
                let status = set.status(leader);
                load.acknowledged.load(Ordering::Relaxed) >= batches
                    || status.epoch != before.epoch
                    || status.commits_blocked
            };
            set.wait_for("acknowledgements", || is_due().then_some(()));
            fault(&mut set, &mut random, size);
        });
    }
    set.await_in_sync(&members);
    producers.iter_mut().for_each(|producer| producer.finish(set.address(set.leader())));
    history.check(&mut set.leader_client(), TOPIC, &producers);
    set.await_equal_replicas();
}

#[test]
fn three_members_keep_every_acknowledged_record() {
    run(1);
}

#[test]
fn two_members_keep_every_acknowledged_record() {
    run(2);
}

/// `PILLION_SEEDS=100..200 cargo test -p pillion-broker --test over_sockets -- --ignored replica_sets`
#[test]
#[ignore = "runs for minutes"]
fn many_seeds() {
    let seeds = std::env::var("PILLION_SEEDS").unwrap_or_else(|_| "0..100".to_owned());
    let (first, end) = seeds.split_once("..").expect("the seeds are FIRST..END");
    (first.parse().expect("it is a number")..end.parse().expect("it is a number")).for_each(run);
}
