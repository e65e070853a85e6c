//! A seeded soak of the broker with its default settings, in a 64 MiB memory cgroup on a 256 MiB volume.
//!
//! Each round runs all of [`load`] at once and ends with SIGKILL; some rounds also fill the volume. The broker must never
//! end by itself, must restart, must serve every acknowledged record ([`ledger`]), and must accept writes again. A share
//! group ([`queue`]) and a connector ([`outbox`]) that exist before the load must miss nothing. A seed determines
//! the requests, not their timing.
//!
//! `SEED` and `ROUNDS` choose a run, and `PILLION` a binary other than this build's.

#![allow(clippy::unwrap_used)]

mod container;
mod ledger;
mod load;
mod outbox;
mod queue;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pillion_client::{Client, ClientConfig, NewTopic, ProducerConfig, ProducerRecord};
use pillion_tests::http;
use pillion_tests::waiting::{PATIENCE, wait_for};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::container::Container;
use crate::ledger::Ledger;
use crate::load::Load;
use crate::outbox::Outbox;
use crate::queue::Queue;

/// One round of each kind.
const DEFAULT_ROUNDS: u64 = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, for a cgroup and a loop device: make soak"]
async fn as_root_the_broker_stays_within_its_memory_and_its_disk() -> Result<()> {
    let number = |name, default| match std::env::var(name).unwrap_or_default().as_str() {
        "" => Ok(default),
        text => text.parse::<u64>().with_context(|| format!("{name} must be a number")),
    };
    let (seed, rounds) = (number("SEED", 1)?, number("ROUNDS", DEFAULT_ROUNDS)?);
    let mut container = Container::start().await?;
    let outcome = soak(&mut container, seed, rounds).await;
    let is_killed = container.out_of_memory_kills()? > 0;
    let context = || format!("SEED={seed}, killed for memory: {is_killed}; the broker's log:\n{}", container.log());
    outcome.with_context(context)?;
    ensure!(!is_killed, context());
    Ok(())
}

async fn soak(container: &mut Container, seed: u64, rounds: u64) -> Result<()> {
    let (mut random, ledger) = (StdRng::seed_from_u64(seed), Ledger::default());
    create_topics(container.address(), [load::topics(), ledger::topics()].concat()).await?;
    let (queue, mut outbox) = (Queue::create(container.address()).await?, Outbox::start(container.address()).await?);
    for round in 0..rounds {
        let started = Instant::now();
        let load = Load::new(container.address(), container.console(), random.random(), round);
        let duration = Duration::from_millis(random.random_range(8_000..14_000));
        let address = container.address();
        let running =
            async { tokio::try_join!(load.run(), ledger.write(address), queue.work(address), outbox.write()) };
        let interfering = async {
            if round % 3 == 1 {
                container.fill_volume().await?;
            }
            // The duration is part of the scenario: it decides what SIGKILL interrupts.
            tokio::time::sleep(duration).await;
            anyhow::Ok(())
        };
        tokio::select! {
            ended = running => drop(ended?),
            interfered = interfering => interfered?,
        }
        let memory = container.kill().await?;
        if round % 3 == 1 {
            container.fill_volume().await?;
        }
        container.restart().await?;
        ledger.verify(container.address()).await?;
        container.release_volume()?;
        until_writable(container).await?;
        queue.verify(container.address(), &ledger).await?;
        outbox.verify(container.address()).await?;
        if round % 3 == 2 {
            fill_with_records_that_expire(container).await?;
        }
        println!("round {round}: {:.0?}, peak {} MiB resident; {ledger}; {load}", started.elapsed(), memory >> 20);
    }
    ledger.ensure_is_significant()?;
    drop(outbox);
    container.verify().await?;
    load::delete_everything(container.address()).await?;
    wait_for("the volume to be nearly empty", || async { Ok((container.used_bytes()? < 64 << 20).then_some(())) }).await
}

async fn connect(address: &str) -> Result<Client> {
    Ok(Client::connect(ClientConfig { bootstrap_servers: vec![address.to_owned()], ..ClientConfig::default() }).await?)
}

async fn create_topics(address: &str, topics: Vec<NewTopic>) -> Result<()> {
    for outcome in connect(address).await?.admin().create_topics(topics, PATIENCE).await? {
        outcome.result?;
    }
    Ok(())
}

fn topic(name: &str, partitions: i32, configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    NewTopic { partitions, configs, ..NewTopic::new(name) }
}

async fn is_ready(container: &Container) -> Result<bool> {
    Ok(http::request(container.console(), "GET", "/readyz", &[], None).await?.status == 200)
}

/// Waits for readiness, without writing meanwhile, and then for one acknowledged record.
async fn until_writable(container: &Container) -> Result<()> {
    wait_for("readiness", || async { Ok(is_ready(container).await?.then_some(())) }).await?;
    let producer = connect(container.address()).await?.producer(ProducerConfig::default());
    let record = ProducerRecord { topic: load::BULK.into(), value: Some("probe".into()), ..ProducerRecord::default() };
    tokio::time::timeout(PATIENCE, producer.send(record).await?).await.context("no write is accepted")??;
    Ok(())
}

/// Produces until the broker refuses, then shortens the retention: that alone must free the volume.
async fn fill_with_records_that_expire(container: &Container) -> Result<()> {
    let client = connect(container.address()).await?;
    load::set_retention(&client, load::BULK, "-1").await?;
    let producer = client.producer(ProducerConfig { delivery_timeout: Duration::from_secs(3), ..Default::default() });
    let record =
        ProducerRecord { topic: load::BULK.into(), value: Some(vec![1; 900_000].into()), ..Default::default() };
    let deadline = Instant::now() + PATIENCE * 2;
    while producer.send(record.clone()).await?.await.is_ok() || is_ready(container).await? {
        ensure!(Instant::now() < deadline, "the volume does not fill up");
    }
    ensure!(container.used_bytes()? > 128 << 20, "the broker refuses writes with half of its volume free");
    load::set_retention(&client, load::BULK, load::BULK_RETENTION_MS).await?;
    until_writable(container).await
}
