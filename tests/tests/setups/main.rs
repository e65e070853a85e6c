//! The seeded test of database set-ups: every committed outbox row reaches its topic once and in order.
//!
//! A seed determines a set-up ([`setup`]) and a sequence of writes, DDL, restarts and failovers ([`steps`]). They run
//! against real servers and the `pillion` binary, and the topics are compared with a model ([`model`]). The connector runs
//! concurrently, so a seed repeats the steps but not their timing.
//!
//! `SEEDS` selects seeds, as in `17`, `0..300` (without 300) or `3,20..25`. `JOBS` says how many run at a time, and
//! `VERBOSE=1` prints the steps of seeds that pass too.

mod connector;
mod failover;
mod model;
mod scenario;
mod servers;
mod setup;
mod steps;
mod tables;
mod topics;
mod writers;

use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::scenario::Scenario;
use crate::servers::IdleServers;
use crate::setup::Setup;

/// Seed 0 has its own test, which is in the short tier.
const DEFAULT_SEEDS: &str = "1..8";
/// A seed spends much of its time waiting, so this is more than the number of cores in CI.
const DEFAULT_JOBS: usize = 3;

#[tokio::test]
async fn the_first_setup_publishes_every_committed_row_once() {
    assert!(passes(0, &mut IdleServers::default()).await, "run it again with `make test-setups SEEDS=0`");
}

#[test]
fn every_committed_row_is_published_once_on_every_setup() -> Result<()> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let seeds = parse_seeds(&variable("SEEDS").unwrap_or_else(|| DEFAULT_SEEDS.to_owned()));
    let seeds = Mutex::new(seeds.context("SEEDS must look like 17, 0..300 or 3,20..25")?.into_iter());
    let jobs = variable("JOBS").map_or(Ok(DEFAULT_JOBS), |jobs| jobs.parse()).context("JOBS must be a number")?;
    let failed = Mutex::new(Vec::new());
    // Servers end with the thread that started them, so each job has a thread and a runtime of its own.
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                let mut idle = IdleServers::default();
                while let Some(seed) = next(&seeds) {
                    if !runtime.block_on(passes(seed, &mut idle)) {
                        failed.lock().unwrap().push(seed.to_string());
                    }
                }
            });
        }
    });
    let failed = failed.into_inner()?;
    assert!(failed.is_empty(), "run the failed seeds again with `make test-setups SEEDS={}`", failed.join(","));
    Ok(())
}

fn next(seeds: &Mutex<impl Iterator<Item = u64>>) -> Option<u64> {
    seeds.lock().ok()?.next()
}

fn parse_seeds(text: &str) -> Result<Vec<u64>> {
    let mut seeds = Vec::new();
    for part in text.split(',') {
        match part.split_once("..") {
            Some((first, end)) => seeds.extend(first.parse::<u64>()?..end.parse()?),
            None => seeds.push(part.parse()?),
        }
    }
    ensure!(!seeds.is_empty(), "{text} selects no seed");
    Ok(seeds)
}

/// Runs one seed and prints its outcome.
async fn passes(seed: u64, idle: &mut IdleServers) -> bool {
    let (started, setup) = (Instant::now(), Setup::draw(seed));
    let result = match Scenario::create(&setup, idle).await {
        Ok(scenario) => scenario.run(idle).await,
        Err(error) => Err(error.context("the set-up failed")),
    };
    let (elapsed, summary) = (started.elapsed(), setup.summary());
    match &result {
        Ok(outcome) => println!("seed {seed} ok in {elapsed:.1?} ({summary}): {outcome}"),
        Err(error) => println!("seed {seed} FAILED in {elapsed:.1?} ({summary}): {error:#}\n--- set-up\n{setup:?}\n"),
    }
    result.is_ok()
}
