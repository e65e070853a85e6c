//! The seeded test of table capture: writers, DDL and snapshots run while the connector is killed again and again.
//!
//! In the end, each key's events must be its committed changes, each snapshot record must be current at its place, and
//! replaying the topics must give the tables ([`history`]). The connector runs concurrently, so a seed repeats the steps but
//! not their timing. All snapshots are requested, because a first snapshot withholds changes and a resynchronization adds
//! deletes; `end_to_end/migrations` covers those. `KILLS` is the total number of kills, at most ten on each database, and `SEED` the first seed.

mod history;
mod planted_faults;
mod topics;
mod workload;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use pillion_test_kit::{PATIENCE, Pillion, Program, wait_for};
use pillion_test_postgres::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::history::History;
use self::topics::Topics;

/// The tables of schema.sql. The last two join the list later.
const TABLES: [&str; 5] = ["plain", "whole", "parted", "unlisted", "unpublished"];
const KILLS_PER_SEED: usize = 10;
const DEFAULT_KILLS: usize = 4;
const WRITERS: usize = 3;
/// A crash here is one of processes, so `fsync` can stay off. No standby exists: see `workload::commit_invisibly`.
const SETTINGS: [&str; 4] =
    ["fsync=off", "deadlock_timeout=30ms", "synchronous_standby_names=none", "synchronous_commit=local"];

#[tokio::test]
async fn replaying_the_topics_gives_the_tables_after_random_changes_and_kills() -> Result<()> {
    let variable = |name: &str, default| match std::env::var(name) {
        Ok(text) if !text.is_empty() => text.parse::<usize>().with_context(|| format!("{name} must be a number")),
        _ => Ok(default),
    };
    let (first, kills) = (variable("SEED", 0)?, variable("KILLS", DEFAULT_KILLS)?.max(2));
    let rounds = kills.min(KILLS_PER_SEED);
    for seed in first..first + kills.div_ceil(rounds) {
        let (started, mut run) = (Instant::now(), Run::prepare(seed as u64).await?);
        let outcome = run.run(rounds).await;
        outcome.with_context(|| {
            format!("{}\nrepeat it with `make capture-kills SEED={seed} KILLS={rounds}`", run.log())
        })?;
        println!("seed {seed} ok in {:.1?}: {}", started.elapsed(), run.topics.summary());
    }
    Ok(())
}

struct Run {
    random: StdRng,
    /// Whether large transactions outlast half of `transaction.timeout.ms`, so that they are committed in parts.
    splits_transactions: bool,
    connector: Option<Program>,
    /// The tables in `table.include.list`.
    listed: BTreeMap<&'static str, History>,
    /// The steps so far, and the logs of the connectors that were killed.
    log: Vec<String>,
    topics: Topics,
    server: Server,
}

impl Run {
    async fn prepare(seed: u64) -> Result<Run> {
        let (server, topics) = tokio::try_join!(Server::start_with(&SETTINGS), Topics::start())?;
        server.connect().await?.batch_execute(include_str!("schema.sql")).await?;
        let random = StdRng::seed_from_u64(seed);
        let splits_transactions = seed % 4 == 3;
        Ok(Run {
            random,
            splits_transactions,
            connector: None,
            listed: BTreeMap::new(),
            log: Vec::new(),
            topics,
            server,
        })
    }

    async fn run(&mut self, rounds: usize) -> Result<()> {
        let additions = [0, 0, 0, self.random.random_range(1..rounds), self.random.random_range(1..rounds)];
        for round in 0..rounds {
            let added =
                TABLES.into_iter().zip(additions).filter(|(_, at)| *at == round).map(|(table, _)| table).collect();
            let is_over = Cell::new(false);
            let (mut writers, large_rows) = (Vec::new(), if self.splits_transactions { 2500 } else { 300 });
            for _ in 0..WRITERS {
                writers.push(workload::write(
                    self.server.connect().await?,
                    StdRng::from_rng(&mut self.random),
                    large_rows,
                    &is_over,
                ));
            }
            let disturbances = async {
                self.disturb(round, added).await?;
                is_over.set(true);
                Ok(())
            };
            tokio::try_join!(try_join_all(writers), disturbances)?;
        }
        self.splits_transactions = false;
        self.start().await?;
        self.check().await
    }

    /// Starts the connector with more tables, requests snapshots and alters tables at random moments, and kills it.
    async fn disturb(&mut self, round: usize, added: Vec<&'static str>) -> Result<()> {
        self.listed.extend(added.iter().map(|&table| (table, History::default())));
        self.start().await?;
        let client = self.server.connect().await?;
        let position = client.query_one("SELECT last_value FROM journal_position_seq", &[]).await?.get(0);
        self.listed
            .iter_mut()
            .filter(|(table, _)| added.contains(table))
            .for_each(|(_, history)| history.captured_after = position);
        for table in added {
            self.request_snapshot(table, None).await?;
        }
        for step in 0..self.random.random_range(1..=5) {
            match self.random.random_range(0..3) {
                0 => {
                    let table = workload::table(&mut self.random);
                    let from =
                        (table != "parted" && self.random.random_bool(0.3)).then(|| self.random.random_range(0..200));
                    self.request_snapshot(table, from).await?;
                }
                _ => workload::alter(&client, &mut self.random, round * 10 + step).await?,
            }
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..150))).await;
        }
        if self.random.random_bool(0.1) {
            self.log.push("--- PostgreSQL crashes".to_owned());
            self.server.stop_immediately().await?;
            self.server.restart().await?;
            self.wait_until_streaming().await?;
        }
        self.ensure_is_running()?;
        let mut connector = self.connector.take().context("a connector")?;
        connector.kill().await?;
        self.log.push(format!("{}\n--- killed", connector.log()));
        Ok(())
    }

    fn command(&self, line: &str) -> Pillion {
        let tables = self.listed.keys().map(|table| format!("--table=public.{table}"));
        // The oracle compares each record with its change, and a reselected value can be newer than that.
        let exact_values = "unavailable.value.mode=placeholder";
        Pillion::new(line)
            .args(["--postgres", &self.server.url(), "--capture", "tables"])
            .args(tables)
            .set([exact_values])
    }

    async fn start(&mut self) -> Result<()> {
        let client = self.server.connect().await?;
        let walsenders = "SELECT FROM pg_stat_replication";
        wait_for("the last walsender to end", || async {
            Ok(client.query(walsenders, &[]).await?.is_empty().then_some(()))
        })
        .await?;
        let command = self
            .command(&format!("cdc --auto-init --bootstrap {}", self.topics.bootstrap()))
            .set(["ui.listen=none", "schemas.enable=false", "skipped.operations=none", "snapshot.mode=no_data"])
            // The journal has one entry for a truncate, and none for the deletes that would otherwise replace it.
            .set(["truncate.event.mode=every-partition"])
            .set([format!("incremental.snapshot.chunk.size={}", [7, 20, 60].choose(&mut self.random).unwrap())]);
        self.connector = Some(command.set(self.splits_transactions.then_some("transaction.timeout.ms=1000")).spawn()?);
        self.wait_until_streaming().await
    }

    async fn wait_until_streaming(&mut self) -> Result<()> {
        let (client, deadline) = (self.server.connect().await?, Instant::now() + PATIENCE);
        while client
            .query("SELECT FROM pg_stat_replication WHERE state IN ('catchup', 'streaming')", &[])
            .await?
            .is_empty()
        {
            self.ensure_is_running()?;
            ensure!(Instant::now() < deadline, "the connector does not stream");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    fn ensure_is_running(&mut self) -> Result<()> {
        ensure!(!self.connector.as_mut().context("a connector")?.has_ended()?, "the connector has stopped");
        Ok(())
    }

    async fn request_snapshot(&mut self, table: &str, range: Option<u32>) -> Result<()> {
        let mut command = self.command(&format!("cdc snapshot public.{table}"));
        let Some(history) = self.listed.get_mut(table) else { return Ok(()) };
        self.log.push(format!("--- a snapshot of {table} is requested, from {range:?}"));
        if let Some(from) = range {
            command = command.args([format!("--from={from}"), format!("--to={}", from + 100)]);
        } else {
            let position =
                self.server.connect().await?.query_one("SELECT (pg_current_wal_lsn() - '0/0')::int8", &[]).await?;
            history.requested_after = position.get::<_, i64>(0).cast_unsigned();
        }
        command.succeed().await.map(drop)
    }

    /// Reads until the topics are correct. They are incomplete before that, so a failure counts once no more records arrive.
    async fn check(&mut self) -> Result<()> {
        let client = self.server.connect().await?;
        for (table, history) in &mut self.listed {
            history.load(&client, table).await?;
        }
        let mut deadline = Instant::now() + PATIENCE;
        loop {
            if self.topics.poll().await? {
                deadline = Instant::now() + PATIENCE;
                if self.compare().is_ok() {
                    break;
                }
            }
            self.ensure_is_running()?;
            if Instant::now() > deadline {
                return self.compare();
            }
        }
        // Records that arrive later must not make the topics wrong again.
        self.connector.as_mut().context("a connector")?.terminate().await?;
        self.topics.poll().await?;
        self.compare()
    }

    fn compare(&self) -> Result<()> {
        let check = |(table, history): (&&str, &History)| {
            history.check(&self.topics.records[table]).with_context(|| format!("table {table}"))
        };
        self.listed.iter().try_for_each(check)
    }

    fn log(&self) -> String {
        format!("{}\n{}", self.log.join("\n"), self.connector.as_ref().map(Program::log).unwrap_or_default())
    }
}
