//! The log against a plain model, on a disk that fails in every way a disk can.
//!
//! A seed makes a story: settings, appends of several producers, transactions, syncs, rolls, retention, deletions,
//! compactions, expiry of producers, stops, power cuts in the middle of any of these and of the recovery behind them,
//! lost checkpoint files, full and failing disks, `log.durability=async`, and at the end a flipped bit. After every step and every start the log is held against [`model`]. A failure prints its seed and story;
//! `make simulate SEED=n` tells that story again, and `make simulate` goes on until it finds one. A seed means other steps as
//! soon as the generator changes, so each fault that it finds becomes an explicit scenario in `recovery/tests/stories.rs`.

mod appending;
mod broker;
mod checks;
mod compacting;
mod deleting;
mod expected_producers;
mod model;
mod operations;
mod reader;
mod recovered;
mod rotting;
mod run;

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};

/// Stories that every test run tells.
const SEEDS: u64 = 2_000;

/// Tells the stories of seeds from `first` on, on all processors, until one goes wrong.
fn tell(first: u64, count: u64) {
    let next = AtomicU64::new(first);
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed - first >= count {
                        return;
                    }
                    if count > SEEDS && seed.is_multiple_of(10_000) {
                        println!("{seed} seeds");
                    }
                    if !holds(seed) {
                        next.store(u64::MAX / 2, Ordering::Relaxed);
                        panic!("the log broke a promise: make simulate SEED={seed}");
                    }
                }
            });
        }
    });
}

/// Tells one story; prints it when it goes wrong.
fn holds(seed: u64) -> bool {
    let story = run::Story::default();
    let told = std::panic::catch_unwind(AssertUnwindSafe(|| run::run(seed, &story)));
    if told.is_err() {
        let story = story.lock();
        eprintln!("the story of seed {seed}:\n{}", story.join("\n"));
    }
    told.is_ok()
}

#[test]
fn a_log_keeps_its_promises_whatever_the_disk_does() {
    tell(0, SEEDS);
}

/// `PILLION_SIMULATE` is a seed to tell the story of, or a first seed and a plus: from there on without end.
#[test]
#[ignore = "goes on without end; make simulate runs it"]
fn stories_without_end() {
    let asked = std::env::var("PILLION_SIMULATE").unwrap_or_default();
    match asked.strip_suffix('+') {
        Some(first) => tell(first.parse().expect("a first seed"), u64::MAX / 4),
        None => match asked.parse() {
            Ok(seed) => assert!(holds(seed), "the log broke a promise"),
            Err(_) => tell(rand::random::<u32>().into(), u64::MAX / 4),
        },
    }
}
