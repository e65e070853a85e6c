//! `make bench-compare`: pillion's headline figures as ratios to tuned Debezium, Apache Kafka and its own at-least-once
//! delivery.
//!
//! Sides alternate and change places from round to round. A peer's JVMs are started once and warmed up under load. They
//! are paused while another side is measured, and dirty pages are written out before each load.

mod connectors;
mod loads;
mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::connectors::Connectors;
use crate::children::{OwnFolder, Paused};
use crate::connection::Connection;
use crate::figures::Figures;
use crate::limits::{sendfile_loop, settle, warm_free_memory, write_and_sync_loop};
use crate::load::Load;
use crate::memory::with_peaks;
use crate::runner::results::{Results, Side};
use crate::runner::{Runner, Step};
use crate::server::{Durability, KAFKA_PAUSE_SETTING, Kafka, Program, Server, pillion_binary};

const BULK_SYNCED: &str = "bulk produce, synced";
const SINGLE: &str = "single records on 8 connections, synced";
const ROUNDTRIP: &str = "producer to consumer, synced";
const BULK_UNSYNCED: &str = "bulk produce, unsynced";
const FETCH: &str = "fetch, unsynced";
const FETCH_ON_REQUEST: &str = "sendfile on request";
const PACED: &str = "bulk produce, unsynced, 50,000 records/s";
const SAGA: &str = "saga";

/// A bulk load ends early if it has written this many records for each second of `--seconds`.
const BULK_RECORDS_PER_SECOND: u64 = 500_000;
/// The rate of [`PACED`], whose topic is then fetched.
const PACED_RECORDS_PER_SECOND: u64 = 50_000;
const RECORD_BYTES: u64 = 1024;
const ROUNDTRIPS_PER_SECOND: u64 = 625;
/// Brokers remove a deleted topic's files in the background, which must not disturb the next load.
const DELETE_TIME: Duration = Duration::from_secs(1);
/// The orders of the saga, for each second of `--seconds`.
const ORDERS_PER_SECOND: u64 = 500;

const PEERS_HINT: &str = "Run `make bench-compare`, which fetches the peers, or pass --without-peers";
const FOOTNOTES: &str = "\
Each cell has the median, then the range of the rounds and its share of the median.
The ratio is pillion's median divided by the other. Steady loads have 1,000 rows/s unless noted.
Connector: rows have 500 bytes, and the consumer is librdkafka (kcat) with read_committed. Pillion delivers exactly once
unless noted, and its broker syncs every write. Debezium delivers at least once into a Kafka that does not sync.
Pillion's connector is a separate process.
Broker: records have 1 KiB, on one partition. Bulk produce sends batches of 100, and fetch reads 1 MiB from the page cache.
Memory is the peak during the load. Private memory excludes mapped files. The JVM of Debezium has no heap limit.";

/// A group of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Group {
    /// Commit to consumer at 1,000 rows/s: exactly once and at least once, on 1 and on 24 partitions.
    Latency,
    /// Commit to consumer at 100 and 10,000 rows/s.
    Rates,
    /// Commit to consumer at 1,000 rows/s, beside Debezium with its defaults.
    Defaults,
    /// A backlog of one-row transactions.
    Drain,
    /// The cost to the database: an application's transactions per second, and PostgreSQL's CPU time.
    Database,
    /// Commit to consumer and a backlog, with every span exported.
    Tracing,
    /// Commit to consumer and a backlog, with 2 ms of round trip to PostgreSQL.
    RemotePostgres,
    /// The same with 2 ms from the connector to Kafka, which is needed even with --without-peers.
    RemoteKafka,
    /// Commit to consumer on three nodes.
    Replicas,
    /// The broker, syncing.
    Synced,
    /// The broker, not syncing.
    Unsynced,
    /// Orders per second of the example saga; needs --saga-load.
    Saga,
}

/// Compare pillion with Apache Kafka and Debezium, which KAFKA_HOME (or KAFKA_CLASSPATH) and DEBEZIUM name
#[derive(Debug, Clone, Args)]
pub(crate) struct Comparison {
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Duration of a steady load; backlogs, broker loads and warm-ups grow with it
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Run only these groups of rows [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "GROUP")]
    only: Vec<Group>,
    /// Measure only pillion
    #[arg(long)]
    without_peers: bool,
    /// Path of a pillion binary; repeat it to compare several [default: next to this program]
    #[arg(long)]
    pillion: Vec<PathBuf>,
    /// A setting of pillion's connector, such as commit.interval.ms=2
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = setting)]
    connector_settings: Vec<(String, String)>,
    /// A setting of pillion's broker
    #[arg(long = "broker-set", value_name = "KEY=VALUE", value_parser = setting)]
    broker_settings: Vec<(String, String)>,
    /// Path of the saga_load example, which runs the pillion binary of its own build
    #[arg(long, value_name = "PATH")]
    saga_load: Option<PathBuf>,
    /// Directory for bench-compare.jsonl and for broker data, which is removed afterwards; the databases use the
    /// temporary directory
    #[arg(long, default_value = "target/bench")]
    directory: PathBuf,
}

impl Comparison {
    /// Runs every selected group and prints the table, which is partial if a load fails.
    pub(crate) fn run(&self) -> Result<()> {
        let mut binaries = self.pillion.iter().map(|path| pillion_binary(Some(path))).collect::<Result<Vec<_>>>()?;
        if binaries.is_empty() {
            binaries.push(pillion_binary(None)?);
        }
        let kafka = Kafka::from_environment()?;
        ensure!(self.without_peers || kafka.is_some(), "Apache Kafka is not configured. {PEERS_HINT}");
        ensure!(self.saga_load.is_some() || !self.only.contains(&Group::Saga), "the saga group needs --saga-load");
        let folder = OwnFolder::data(&self.directory, "compare")?;
        let runner = Runner::new(self.rounds.into(), Results::to_file(&self.directory.join("bench-compare.jsonl"))?);
        let mut run = Run { options: self, directory: folder.path(), binaries, kafka, runner };

        let outcome = run.all();
        let mut footnotes = FOOTNOTES.to_owned();
        for (index, path) in self.pillion.iter().enumerate() {
            footnotes += &format!("\nBinary #{}: {}", index + 1, path.display());
        }
        run.runner.report(&table::render(&run.runner.results, run.binaries.len()), &footnotes);
        outcome
    }

    fn wants(&self, groups: &[Group]) -> bool {
        self.only.is_empty() || groups.iter().any(|group| self.only.contains(group))
    }

    /// The free memory that is kept warm for the page cache: more than the largest load writes.
    fn warm_bytes(&self) -> u64 {
        BULK_RECORDS_PER_SECOND * RECORD_BYTES * self.seconds * 3 / 2
    }

    /// Runs the plain loops that correspond to the loads of one durability.
    fn measure_machine(&self, file: &Path, durability: Durability) -> Result<Vec<(&str, Figures)>> {
        let (time, bytes) = (Duration::from_secs(self.seconds), |rate| rate * RECORD_BYTES * self.seconds);
        let sendfile = |is_on_request| sendfile_loop(file, bytes(PACED_RECORDS_PER_SECOND), time / 2, is_on_request);
        Ok(match durability {
            Durability::Synced => vec![(BULK_SYNCED, write_and_sync_loop(file, bytes(BULK_RECORDS_PER_SECOND), time)?)],
            Durability::Written => vec![(FETCH, sendfile(false)?), (FETCH_ON_REQUEST, sendfile(true)?)],
        })
    }

    /// Runs the loads of one durability on new topics.
    fn measure_broker(&self, server: &Server, durability: Durability, round: usize) -> Result<Vec<(&str, Figures)>> {
        let (seconds, half) = (self.seconds, self.seconds as f64 / 2.0);
        let (records, count) = (BULK_RECORDS_PER_SECOND * seconds, ROUNDTRIPS_PER_SECOND * seconds);
        let produce = format!("produce --create --records {records}");
        let bulk = format!("{produce} --topic bulk-{round} --seconds {seconds} --warmup {}", records / 40);
        let single = format!(
            "{produce} --topic single-{round} --batch-records 1 --connections 8 --seconds {half} --warmup 1000"
        );
        let roundtrip = format!("roundtrip --create --topic roundtrip-{round} --count {count} --warmup {}", count / 5);
        let paced = format!(
            "{produce} --topic paced-{round} --rate {PACED_RECORDS_PER_SECOND} --seconds {seconds} --warmup 1000"
        );
        let fetch = |records: u64| format!("fetch --topic paced-{round} --records {records} --seconds {half}");
        // The bulk load comes last, because the disk may stay busy after it.
        let loads = match durability {
            Durability::Synced => vec![(ROUNDTRIP, roundtrip), (SINGLE, single), (BULK_SYNCED, bulk)],
            Durability::Written => vec![
                (PACED, paced),
                ("fetch, first pass", fetch(PACED_RECORDS_PER_SECOND * seconds)),
                (FETCH, fetch(u64::MAX)),
                (BULK_UNSYNCED, bulk),
            ],
        };
        let mut results = Vec::new();
        for (name, command) in loads {
            let load = Load::against(&server.target(), &command)?;
            settle(0);
            let is_bulk = load.bulk_bytes() > 0;
            let figures = if is_bulk { with_peaks(&[("broker", server.process())], || load.run()) } else { load.run() };
            results.push((name, figures?));
        }
        Connection::open(server.address())?.delete_topic(&format!("bulk-{round}"))?;
        if durability == Durability::Written {
            Connection::open(server.address())?.delete_topic(&format!("paced-{round}"))?;
        }
        thread::sleep(DELETE_TIME);
        Ok(results)
    }
}

fn setting(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("a setting has the form KEY=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

struct Run<'a> {
    options: &'a Comparison,
    directory: &'a Path,
    binaries: Vec<PathBuf>,
    kafka: Option<Kafka>,
    runner: Runner,
}

impl Run<'_> {
    /// A failed load ends its phase, and the other phases still run.
    fn all(&mut self) -> Result<()> {
        let mut errors = Vec::new();
        let mut note = |outcome: Result<()>| errors.extend(outcome.err().map(|error| format!("{error:#}")));
        let mut connectors = Connectors::new(self.options, self.directory, &self.binaries, self.kafka.as_ref());
        for phase in loads::PHASES {
            note(connectors.run(phase, &mut self.runner));
        }
        drop(connectors);
        for (group, durability) in [(Group::Synced, Durability::Synced), (Group::Unsynced, Durability::Written)] {
            if self.options.wants(&[group]) {
                note(self.brokers(durability));
            }
        }
        if let Some(program) = &self.options.saga_load
            && self.options.wants(&[Group::Saga])
        {
            note(self.runner.run_load(SAGA, &[Side::Build(0)], |_| saga(program, self.options.seconds)));
        }
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }

    /// Every broker runs through all rounds. Kafka has two more as its warm-up.
    fn brokers(&mut self, durability: Durability) -> Result<()> {
        let (options, folder) = (self.options, OwnFolder::data(self.directory, "brokers")?);
        let settings: Vec<_> =
            options.broker_settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let mut brokers = Vec::new();
        if let Some(kafka) = self.kafka.clone().filter(|_| !options.without_peers).map(Program::Kafka) {
            eprintln!("starting and warming up Kafka");
            // By default it would remove a deleted topic's files a minute later, during another load.
            let settings = [KAFKA_PAUSE_SETTING, ("log.segment.delete.delay.ms", "0")];
            let server = kafka.start(&folder.path().join("kafka"), durability, &settings)?;
            for round in [0, usize::from(options.rounds) + 1] {
                options.measure_broker(&server, durability, round)?;
            }
            brokers.push((Side::Kafka, Some(Paused::new(server.process())?), server));
        }
        for (index, binary) in self.binaries.iter().enumerate() {
            let (pillion, folder) = (Program::Pillion(binary.clone()), folder.path().join(index.to_string()));
            let server = pillion.start(&folder, durability, &settings)?;
            brokers.push((Side::Build(index), Some(Paused::new(server.process())?), server));
        }
        let sides: Vec<Side> = brokers.iter().map(|(side, ..)| *side).chain([Side::Machine]).collect();
        let _memory = warm_free_memory(options.warm_bytes())?;
        self.runner.run(&[Step::new(format!("broker loads, {}", durability.name()), &sides, ())], |(), turn| {
            let Some((_, paused, server)) = brokers.iter_mut().find(|(side, ..)| *side == turn.side) else {
                let results = options.measure_machine(&folder.path().join("file"), durability)?;
                return results.into_iter().try_for_each(|(load, figures)| turn.record(load, figures));
            };
            *paused = None;
            let results = options.measure_broker(server, durability, turn.round);
            server.check_running()?;
            *paused = Some(Paused::new(server.process())?);
            results?.into_iter().try_for_each(|(load, figures)| turn.record(load, figures))
        })
    }
}

fn saga(program: &Path, seconds: u64) -> Result<Figures> {
    settle(0);
    let output = Command::new(program).args([&(ORDERS_PER_SECOND * seconds).to_string(), "0"]).output();
    let output = output.with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(output.status.success(), "saga_load failed:\n{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let rate = text.split_once("done at ").and_then(|(_, rest)| rest.split_once('/')?.0.parse().ok());
    Ok(Figures::of("orders_per_s", rate.with_context(|| format!("saga_load printed no rate:\n{text}"))?))
}
