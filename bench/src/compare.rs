//! `make bench-compare`: pillion's headline figures as ratios to tuned Debezium, Apache Kafka and its own at-least-once
//! delivery.
//!
//! Sides alternate and change places from round to round. A peer's JVMs are started once and warmed up under load. They
//! are paused while another side is measured, and dirty pages are written out before each load.

mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::cdc::pipeline::{Pipeline, Steady};
use crate::cdc::relay::Ways;
use crate::cdc::{Delivery, debezium_from_environment};
use crate::children::{OwnFolder, Paused};
use crate::connection::Connection;
use crate::figures::Figures;
use crate::limits::settle;
use crate::load::Load;
use crate::memory::with_peaks;
use crate::runner::results::{Results, Side};
use crate::runner::{Runner, Step};
use crate::server::{Durability, KAFKA_PAUSE_SETTING, Kafka, Program, Server, pillion_binary};

const STEADY: ConnectorLoad = ConnectorLoad {
    name: "commit to consumer, 1,000 rows/s",
    groups: &[Group::Latency, Group::Defaults],
    steady: Some(Steady { rate: 1_000, partitions: 1 }),
    delivery: Delivery::ExactlyOnce,
    peers: &[Side::TunedDebezium, Side::Debezium],
};
const AT_LEAST_ONCE: ConnectorLoad = ConnectorLoad {
    name: "commit to consumer, 1,000 rows/s, at least once",
    groups: &[Group::Latency],
    delivery: Delivery::AtLeastOnce,
    peers: &[],
    ..STEADY
};
const SPREAD: ConnectorLoad = ConnectorLoad {
    name: "commit to consumer, 1,000 rows/s, 24 partitions",
    steady: Some(Steady { rate: 1_000, partitions: 24 }),
    delivery: Delivery::ExactlyOnce,
    ..AT_LEAST_ONCE
};
const SLOW: ConnectorLoad = ConnectorLoad {
    name: "commit to consumer, 100 rows/s",
    groups: &[Group::Rates],
    steady: Some(Steady { rate: 100, partitions: 1 }),
    delivery: Delivery::ExactlyOnce,
    peers: &[Side::TunedDebezium],
};
const FAST: ConnectorLoad = ConnectorLoad {
    name: "commit to consumer, 10,000 rows/s",
    steady: Some(Steady { rate: 10_000, partitions: 1 }),
    ..SLOW
};
const DRAIN: ConnectorLoad =
    ConnectorLoad { name: "backlog of one-row transactions", groups: &[Group::Drain], steady: None, ..SLOW };

const BULK_SYNCED: &str = "bulk produce, synced";
const SINGLE: &str = "single records on 8 connections, synced";
const ROUNDTRIP: &str = "producer to consumer, synced";
const BULK_UNSYNCED: &str = "bulk produce, unsynced";
const FETCH: &str = "fetch, unsynced";
const SAGA: &str = "saga";

/// A bulk load ends early if it has written this many records for each second of `--seconds`.
const BULK_RECORDS_PER_SECOND: u64 = 250_000;
const ROUNDTRIPS_PER_SECOND: u64 = 625;
/// Brokers remove a deleted topic's files in the background, which must not disturb the next load.
const DELETE_TIME: Duration = Duration::from_secs(1);
/// The size of a backlog, for each second of `--seconds`.
const BACKLOG_ROWS_PER_SECOND: u64 = 40_000;
/// The orders of the saga, for each second of `--seconds`.
const ORDERS_PER_SECOND: u64 = 500;
/// Debezium's warm-up loads, with their durations as multiples of `--seconds`. The JVM compiles code by how often it
/// runs, so the first is faster than most measured loads.
const WARM_UP: [(u64, u64); 2] = [(5_000, 4), (1_000, 1)];

const PEERS_HINT: &str = "Run `make bench-compare`, which fetches the peers, or pass --without-peers";
const FOOTNOTES: &str = "\
Each cell has the median, then the value of each round. The ratio is pillion's median divided by the other.
Connector: rows have 500 bytes, and the consumer is librdkafka (kcat) with read_committed. Pillion delivers exactly once
unless noted, and its broker syncs every write. Debezium delivers at least once into a Kafka that does not sync.
Pillion's connector is a separate process with commit.interval.ms=0, as in pillion run, unless --set names that key.
Broker: records have 1 KiB, on one partition. Bulk produce sends batches of 100, and fetch reads 1 MiB from the page cache.
Memory is the peak during the load. Private memory excludes mapped files. The JVM of Debezium has no heap limit.";

/// A load of the connectors.
struct ConnectorLoad {
    name: &'static str,
    /// The groups that select it.
    groups: &'static [Group],
    /// `None` drains a backlog.
    steady: Option<Steady>,
    /// Pillion's guarantee.
    delivery: Delivery,
    /// The peers that run it too, if they are started.
    peers: &'static [Side],
}

/// A group of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Group {
    /// Commit to consumer at 1,000 rows/s: exactly once, at least once, and on 24 partitions.
    Latency,
    /// Commit to consumer at 100 and 10,000 rows/s.
    Rates,
    /// Commit to consumer at 1,000 rows/s, beside Debezium with its defaults.
    Defaults,
    /// A backlog of one-row transactions.
    Drain,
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
    /// A setting of pillion's connector, such as commit.interval.ms=0
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = setting)]
    connector_settings: Vec<(String, String)>,
    /// A setting of pillion's broker
    #[arg(long = "broker-set", value_name = "KEY=VALUE", value_parser = setting)]
    broker_settings: Vec<(String, String)>,
    /// Path of the saga_load example, which runs the pillion binary of its own build
    #[arg(long, value_name = "PATH")]
    saga_load: Option<PathBuf>,
    /// Directory for broker data, which is removed afterwards; the databases use the temporary directory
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
        let kafka = if self.without_peers { None } else { Kafka::from_environment()?.map(Program::Kafka) };
        ensure!(self.without_peers || kafka.is_some(), "Apache Kafka is not configured. {PEERS_HINT}");
        ensure!(self.saga_load.is_some() || !self.only.contains(&Group::Saga), "the saga group needs --saga-load");
        let folder = OwnFolder::data(&self.directory, "compare")?;
        let runner = Runner::new(self.rounds.into(), Results::default());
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

    fn measure_connector(&self, pipeline: &mut Pipeline, load: &ConnectorLoad) -> Result<Figures> {
        match load.steady {
            Some(steady) => pipeline.latency(steady, self.seconds),
            None => pipeline.drain(BACKLOG_ROWS_PER_SECOND * self.seconds),
        }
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
        let fetch = format!("fetch --topic bulk-{round} --records {} --seconds {half}", u64::MAX);
        let loads = match durability {
            Durability::Synced => vec![(BULK_SYNCED, bulk), (SINGLE, single), (ROUNDTRIP, roundtrip)],
            Durability::Written => vec![(BULK_UNSYNCED, bulk), (FETCH, fetch)],
        };
        let mut results = Vec::new();
        for (name, command) in loads {
            let load = Load::against(&server.target(), &command)?;
            settle(load.bulk_bytes());
            let is_bulk = load.bulk_bytes() > 0;
            let figures = if is_bulk { with_peaks(&[("broker", server.process())], || load.run()) } else { load.run() };
            results.push((name, figures?));
        }
        Connection::open(server.address())?.delete_topic(&format!("bulk-{round}"))?;
        thread::sleep(DELETE_TIME);
        Ok(results)
    }
}

fn setting(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("a setting has the form KEY=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// A warm Debezium and its Kafka.
struct Peer {
    side: Side,
    /// Declared before the pipeline, so that its processes are resumed before they are ended.
    paused: Option<[Paused; 2]>,
    pipeline: Pipeline,
}

struct Run<'a> {
    options: &'a Comparison,
    directory: &'a Path,
    binaries: Vec<PathBuf>,
    kafka: Option<Program>,
    runner: Runner,
}

impl Run<'_> {
    fn all(&mut self) -> Result<()> {
        self.connectors()?;
        for (group, durability) in [(Group::Synced, Durability::Synced), (Group::Unsynced, Durability::Written)] {
            if self.options.wants(&[group]) {
                self.brokers(durability)?;
            }
        }
        match &self.options.saga_load {
            Some(program) if self.options.wants(&[Group::Saga]) => {
                self.runner.run_load(SAGA, &[Side::Build(0)], |_| saga(program, self.options.seconds))
            }
            _ => Ok(()),
        }
    }

    /// Pillion is started for each load, because it needs no warm-up and its settings differ.
    fn connectors(&mut self) -> Result<()> {
        let (options, mut peers) = (self.options, self.warm_debeziums()?);
        let mut steps = Vec::new();
        for load in [STEADY, AT_LEAST_ONCE, SPREAD, SLOW, FAST, DRAIN] {
            let mut sides: Vec<Side> = (0..self.binaries.len()).map(Side::Build).collect();
            sides.extend(peers.iter().map(|peer| peer.side).filter(|side| load.peers.contains(side)));
            if options.wants(load.groups) {
                steps.push(Step::new(load.name, &sides, load));
            }
        }
        self.runner.run(&steps, |load, turn| {
            let figures = if let Side::Build(index) = turn.side {
                let ways = Ways {
                    directory: self.directory.to_owned(),
                    pillion: self.binaries[index].clone(),
                    broker_settings: options.broker_settings.clone(),
                    delivery: load.delivery,
                    ..Ways::default()
                };
                let mut pipeline = Pipeline::pillion(&ways, &options.connector_settings)?;
                options.measure_connector(&mut pipeline, load)?
            } else {
                let peer = peers.iter_mut().find(|peer| peer.side == turn.side).context("the peer is not running")?;
                peer.paused = None;
                let figures = options.measure_connector(&mut peer.pipeline, load)?;
                peer.paused = Some(peer.pipeline.pause()?);
                figures
            };
            turn.record(load.name, figures)
        })
    }

    fn warm_debeziums(&self) -> Result<Vec<Peer>> {
        let (options, mut peers) = (self.options, Vec::new());
        let Some(kafka) = &self.kafka else { return Ok(peers) };
        let debeziums: [(Side, &[Group]); 2] = [
            (Side::TunedDebezium, &[Group::Latency, Group::Rates, Group::Drain]),
            (Side::Debezium, &[Group::Defaults]),
        ];
        for (side, _) in debeziums.into_iter().filter(|(_, groups)| options.wants(groups)) {
            eprintln!("starting and warming up {}", side.name());
            let program = debezium_from_environment().with_context(|| format!("DEBEZIUM is not set. {PEERS_HINT}"))?;
            let is_tuned = side == Side::TunedDebezium;
            let mut pipeline =
                Pipeline::debezium(&self.directory.join(format!("{side:?}")), kafka, &program, is_tuned)?;
            if is_tuned {
                options.measure_connector(&mut pipeline, &DRAIN)?;
            }
            for (rate, multiple) in WARM_UP {
                pipeline.latency(Steady { rate, partitions: 1 }, multiple * options.seconds)?;
            }
            peers.push(Peer { side, paused: Some(pipeline.pause()?), pipeline });
        }
        Ok(peers)
    }

    /// Every broker runs through all rounds. Kafka has a round 0 as its warm-up.
    fn brokers(&mut self, durability: Durability) -> Result<()> {
        let (options, folder) = (self.options, OwnFolder::data(self.directory, "brokers")?);
        let settings: Vec<_> =
            options.broker_settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let mut brokers = Vec::new();
        if let Some(kafka) = &self.kafka {
            eprintln!("starting and warming up Kafka");
            // By default it would remove a deleted topic's files a minute later, during another load.
            let settings = [KAFKA_PAUSE_SETTING, ("log.segment.delete.delay.ms", "0")];
            let server = kafka.start(&folder.path().join("kafka"), durability, &settings)?;
            options.measure_broker(&server, durability, 0)?;
            brokers.push((Side::Kafka, Some(Paused::new(server.process())?), server));
        }
        for (index, binary) in self.binaries.iter().enumerate() {
            let (pillion, folder) = (Program::Pillion(binary.clone()), folder.path().join(index.to_string()));
            let server = pillion.start(&folder, durability, &settings)?;
            brokers.push((Side::Build(index), Some(Paused::new(server.process())?), server));
        }
        let sides: Vec<Side> = brokers.iter().map(|(side, ..)| *side).collect();
        self.runner.run(&[Step::new(format!("broker loads, {}", durability.name()), &sides, ())], |(), turn| {
            let (_, paused, server) =
                brokers.iter_mut().find(|(side, ..)| *side == turn.side).context("the broker is not running")?;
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
