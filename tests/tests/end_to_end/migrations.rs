//! A copy built from captured tables ends equal to them, through seeded writes, migrations, restarts and kills.
//!
//! A seed determines a [`plan`] but not its timing. Seeds mostly wait for the connector's next check of the catalog, so
//! many run at once, with a database, slot and topic prefix each. tests/README.md lists the environment variables.

mod copy;
mod migration;
mod plan;
mod run;
mod sink;
mod tables;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use futures_util::stream::{self, StreamExt};
use pillion_test_kit::{Pillion, Running};
use pillion_test_postgres::Server;

use self::plan::Plan;

/// What the seeds of one PostgreSQL version share.
struct Servers {
    version: u32,
    postgres: Server,
    broker: Running,
    binary: Option<PathBuf>,
}

impl Servers {
    async fn start(version: u32, jobs: usize) -> Result<Self> {
        // A slot is created as a copy of a temporary one, and a killed connector's session may linger.
        let limits = [("max_wal_senders", 3), ("max_replication_slots", 3), ("max_connections", 12)];
        let limits = limits.map(|(name, per_job)| format!("{name}={}", 10 + jobs * per_job));
        let mut settings = vec!["fsync=off", "full_page_writes=off", "shared_buffers=128MB", "lock_timeout=120s"];
        settings.extend(limits.iter().map(String::as_str));
        let postgres = Server::start_version(version, &settings).await?;
        let binary = variable("PILLION").map(PathBuf::from);
        let broker = binary.iter().fold(Pillion::server("broker"), Pillion::binary).start().await?;
        Ok(Self { version, postgres, broker, binary })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_ends_equal_to_the_tables_without_an_operator() -> Result<()> {
    let seeds = parse_seeds(&variable("SEEDS").unwrap_or("0..3".into()));
    let seeds = seeds.context("SEEDS must look like 17, 0..300 or 3,20..25")?;
    let jobs: usize = variable("JOBS").map_or(Ok(12), |jobs| jobs.parse()).context("JOBS must be a number")?;
    let kinds = plan::kinds(variable("STEPS").as_deref())?;
    let mut versions = Vec::new();
    for version in variable("VERSIONS").unwrap_or("15 18".into()).split_whitespace() {
        let version = version.parse().context("VERSIONS must look like \"15 18\"")?;
        versions.push(Arc::new(Servers::start(version, jobs).await?));
    }

    let runs = seeds.iter().flat_map(|seed| versions.iter().map(move |servers| (*seed, servers)));
    let runs = stream::iter(runs).map(|(seed, servers)| {
        let name = format!("seed {seed} on PostgreSQL {}", servers.version);
        let run = tokio::spawn(run::run(Arc::clone(servers), Plan::new(seed, &kinds)));
        async move {
            match run.await.map_err(anyhow::Error::from).flatten() {
                Ok(()) => println!("{name} passed"),
                Err(error) => {
                    println!("\n{name} FAILED: {error:#}\n");
                    return Some(name);
                }
            }
            None
        }
    });
    let failed: Vec<String> = runs.buffer_unordered(jobs.max(1)).filter_map(std::future::ready).collect().await;
    ensure!(failed.is_empty(), "{}; repeat one with `make capture-migrations SEEDS=n VERSIONS=v`", failed.join(", "));
    Ok(())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn parse_seeds(text: &str) -> Result<Vec<u64>> {
    let mut seeds = Vec::new();
    for part in text.split(',') {
        match part.split_once("..") {
            Some((first, end)) => seeds.extend(first.parse::<u64>()?..end.parse()?),
            None => seeds.push(part.parse()?),
        }
    }
    Ok(seeds)
}
