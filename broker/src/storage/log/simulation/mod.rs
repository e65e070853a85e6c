//! The log against a plain model, on a disk that fails in every way a disk can.
//!
//! A seed makes a story: settings, appends of several producers, transactions, syncs, journal rounds and checkpoints,
//! rolls, retention, deletions, compactions, expiry of producers, stops, power cuts in the middle of any of these and of
//! the replay and recovery after them, lost checkpoint files, full and failing disks, `log.durability=async`, and at the
//! end a flipped bit. After every step and every start the log is checked against [`model`].
//!
//! A failure prints its seed and story. `make simulate SEED=n` repeats that story, `make simulate STORIES=n` runs so many
//! from `SEED` or 0, and `make simulate` runs until one fails. A seed means other steps as soon as the generator changes,
//! so each fault that it finds becomes an explicit scenario in `recovery/tests/stories.rs`.

mod appending;
mod broker;
mod checks;
mod compacting;
mod deleting;
mod expected_producers;
mod journaling;
mod model;
mod operations;
mod reader;
mod recovered;
mod rotting;
mod run;

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The number of seeds in the whole test suite, and in its short tier.
const SEEDS: u64 = 2_000;
const FIRST_SEEDS: u64 = 200;

/// Runs `count` stories from the seed `first` on, on all processors, and gives up after `failures_max` failures.
fn tell(first: u64, count: u64, failures_max: usize) {
    let (begun, held, failed) = (AtomicU64::new(0), AtomicU64::new(0), Mutex::new(Vec::new()));
    let run = || {
        while failed.lock().len() < failures_max
            && let number = begun.fetch_add(1, Ordering::Relaxed)
            && number < count
        {
            if !holds(first + number) {
                failed.lock().push(first + number);
            } else if (held.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(10_000) {
                println!("at seed {}", first + number);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(run);
        }
    });
    let (held, failed) = (held.into_inner(), failed.into_inner());
    println!("{held} of {} stories held, from seed {first}", held + failed.len() as u64);
    assert!(failed.is_empty(), "the log broke a promise. Repeat each of {failed:?} with make simulate SEED=n");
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
    tell(0, FIRST_SEEDS, 1);
}

#[test]
fn a_log_keeps_its_promises_with_further_seeds() {
    tell(FIRST_SEEDS, SEEDS - FIRST_SEEDS, 1);
}

/// `PILLION_SIMULATE` is one seed, or a first seed and a plus to run without end. With `PILLION_STORIES`, it is the first
/// of so many seeds.
#[test]
#[ignore = "goes on without end; make simulate runs it"]
fn stories_without_end() {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let seed = variable("PILLION_SIMULATE");
    let first = seed.as_ref().map(|seed| seed.trim_end_matches('+').parse().expect("SEED is a number"));
    match (variable("PILLION_STORIES"), first) {
        (Some(count), _) => tell(first.unwrap_or(0), count.parse().expect("STORIES is a number"), 20),
        (None, Some(first)) if seed.is_some_and(|seed| !seed.ends_with('+')) => tell(first, 1, 1),
        (None, _) => tell(first.unwrap_or_else(|| rand::random::<u32>().into()), u64::MAX / 4, 1),
    }
}
