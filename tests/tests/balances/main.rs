//! The seeded test of subscriptions and scheduled events: under faults, each event takes effect once and in its key's order.
//!
//! One service sends deposits and timers, and another keeps a running balance per key ([`workload`]). A seed determines
//! their choices and the order of the faults ([`scenario`]), but not the timing. [`history`] compares the two databases.
//! [`year`] puts two such services through lost slots, upgrades and restores.
//!
//! `SEEDS` is a seed or a range, such as `0..10`. `ROUNDS` is how often each fault occurs, and `PILLION` names another binary.

mod databases;
mod deployment;
mod history;
mod planted;
mod scenario;
mod workload;
mod year;

use std::ops::Range;
use std::time::Instant;

use anyhow::{Context, Result};

use crate::deployment::Layout;
use crate::scenario::Fault::{
    self, FailOver, FreezeDeliverers, KillBroker, KillDeliverer, KillReceiver, KillSender, KillWorkers, LoseReplies,
    PoisonKeys, Republish,
};

#[tokio::test(flavor = "multi_thread")]
async fn one_process() -> Result<()> {
    run_seeds(
        Layout::OneProcess,
        &[KillDeliverer, KillWorkers, PoisonKeys, KillSender, KillReceiver, LoseReplies, Republish],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_deliverers_through_pgbouncer() -> Result<()> {
    run_seeds(Layout::TwoDeliverers, &[FreezeDeliverers, KillDeliverer, KillBroker, KillReceiver, Republish]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lossy_failover() -> Result<()> {
    run_seeds(Layout::OneProcess, &[FailOver, KillDeliverer, KillWorkers, Republish]).await
}

/// PgBouncer keeps idle clients connected, so a deliverer may get no error from the failover.
#[tokio::test(flavor = "multi_thread")]
async fn lossy_failover_through_pgbouncer() -> Result<()> {
    run_seeds(Layout::TwoDeliverers, &[FailOver, Republish]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_set() -> Result<()> {
    run_seeds(Layout::ReplicaSet, &[KillDeliverer, KillDeliverer, KillWorkers, KillReceiver, Republish]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache Kafka: make test-balances ON_KAFKA=1"]
async fn apache_kafka() -> Result<()> {
    let faults = [KillDeliverer, KillBroker, KillWorkers, KillSender, KillReceiver, LoseReplies, FailOver, Republish];
    run_seeds(Layout::Kafka, &faults).await
}

fn seeds() -> Result<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().context("SEEDS must look like 17 or 0..10");
    let seeds = variable("SEEDS").unwrap_or_else(|| "0".to_owned());
    let seeds = match seeds.split_once("..") {
        Some((first, end)) => number(first)?..number(end)?,
        None => number(&seeds)?..number(&seeds)? + 1,
    };
    anyhow::ensure!(!seeds.is_empty(), "SEEDS selects no seed");
    Ok(seeds)
}

async fn run_seeds(layout: Layout, faults: &[Fault]) -> Result<()> {
    let rounds = variable("ROUNDS").map_or(Ok(1), |rounds| rounds.parse()).context("ROUNDS must be a number")?;
    for seed in seeds()? {
        let started = Instant::now();
        let summary = scenario::run(layout, faults.repeat(rounds), seed).await;
        let summary = summary.with_context(|| format!("{layout:?} failed with SEEDS={seed} ROUNDS={rounds}"))?;
        println!("{layout:?}, seed {seed}, passed in {:.1?}: {summary}", started.elapsed());
    }
    Ok(())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
