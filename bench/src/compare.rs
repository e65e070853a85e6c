//! `make bench-compare`: pillion's headline figures as ratios to tuned Debezium, Apache Kafka and its own at-least-once
//! delivery.
//!
//! Sides alternate and change places from round to round. A peer's JVMs are started once and warmed up under load. They
//! are paused while another side is measured, and dirty pages are written out before each load.

mod broker;
mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::table::{Load, Subject, Table};
use crate::cdc::pipeline::{Pipeline, Steady};
use crate::cdc::{Delivery, debezium_from_environment, in_turn};
use crate::children::{OwnFolder, Paused};
use crate::figures::{Figures, number};
use crate::limits::settle;
use crate::server::{Durability, KAFKA_PAUSE_SETTING, Kafka, Program};
use crate::suite::StealClock;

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
        let (begun, steal) = (Instant::now(), StealClock::start());
        let mut binaries = self.pillion.iter().map(|path| Program::pillion(Some(path))).collect::<Result<Vec<_>>>()?;
        if binaries.is_empty() {
            binaries.push(Program::pillion(None)?);
        }
        let kafka = if self.without_peers { None } else { Kafka::from_environment()?.map(Program::Kafka) };
        ensure!(self.without_peers || kafka.is_some(), "Apache Kafka is not configured. {PEERS_HINT}");
        ensure!(self.saga_load.is_some() || !self.only.contains(&Group::Saga), "the saga group needs --saga-load");
        let folder = OwnFolder::data(&self.directory, "compare")?;
        let mut run = Run { options: self, directory: folder.path(), binaries, kafka, table: Table::default() };

        let outcome = run.all();
        println!("{}\n{FOOTNOTES}", run.table.render(run.binaries.len()));
        for (index, path) in self.pillion.iter().enumerate() {
            println!("Binary #{}: {}", index + 1, path.display());
        }
        let stolen = steal.percent().map_or_else(|| "unknown".to_owned(), |percent| format!("{} %", number(percent)));
        println!("Rounds: {}. It took {} s. CPU steal time: {stolen}.", self.rounds, begun.elapsed().as_secs());
        outcome
    }

    fn wants(&self, group: Group) -> bool {
        self.only.is_empty() || self.only.contains(&group)
    }

    /// The selected loads of the connectors.
    fn connector_loads(&self) -> Vec<Load> {
        let loads = [
            (Load::Steady(1_000), self.wants(Group::Latency) || self.wants(Group::Defaults)),
            (Load::AtLeastOnce, self.wants(Group::Latency)),
            (Load::Spread, self.wants(Group::Latency)),
            (Load::Steady(100), self.wants(Group::Rates)),
            (Load::Steady(10_000), self.wants(Group::Rates)),
            (Load::Drain, self.wants(Group::Drain)),
        ];
        loads.into_iter().filter_map(|(load, is_wanted)| is_wanted.then_some(load)).collect()
    }

    fn measure(&self, pipeline: &mut Pipeline, load: Load) -> Result<Figures> {
        let steady = match load {
            Load::Drain => return pipeline.drain(BACKLOG_ROWS_PER_SECOND * self.seconds),
            Load::Steady(rate) => Steady { rate, partitions: 1 },
            Load::Spread => Steady { rate: 1_000, partitions: 24 },
            _ => Steady { rate: 1_000, partitions: 1 },
        };
        pipeline.latency(steady, self.seconds)
    }
}

fn setting(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("a setting has the form KEY=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// A warm Debezium and its Kafka.
struct Peer {
    subject: Subject,
    /// Declared before the pipeline, so that its processes are resumed before they are ended.
    paused: Option<[Paused; 2]>,
    pipeline: Pipeline,
}

struct Run<'a> {
    options: &'a Comparison,
    directory: &'a Path,
    binaries: Vec<Program>,
    kafka: Option<Program>,
    table: Table,
}

impl Run<'_> {
    fn all(&mut self) -> Result<()> {
        self.connectors()?;
        for (group, durability) in [(Group::Synced, Durability::Synced), (Group::Unsynced, Durability::Written)] {
            if self.options.wants(group) {
                self.brokers(durability)?;
            }
        }
        match &self.options.saga_load {
            Some(program) if self.options.wants(Group::Saga) => self.saga(program),
            _ => Ok(()),
        }
    }

    fn rounds(&self) -> std::ops::RangeInclusive<usize> {
        1..=usize::from(self.options.rounds)
    }

    /// Pillion is started for each load, because it needs no warm-up and its settings differ.
    fn connectors(&mut self) -> Result<()> {
        let (options, mut peers) = (self.options, self.warm_debeziums()?);
        for round in self.rounds() {
            for load in options.connector_loads() {
                let takes_part = |subject: &Subject| match load {
                    Load::Steady(1_000) => true,
                    Load::Steady(_) | Load::Drain => *subject == Subject::TunedDebezium,
                    _ => false,
                };
                let subjects = (0..self.binaries.len()).map(Subject::Pillion);
                let subjects = subjects.chain(peers.iter().map(|peer| peer.subject).filter(takes_part));
                for subject in in_turn(round, subjects.collect()) {
                    eprintln!("round {round}: {}, {load}", subject.name());
                    let figures = if let Subject::Pillion(binary) = subject {
                        let delivery =
                            if load == Load::AtLeastOnce { Delivery::AtLeastOnce } else { Delivery::ExactlyOnce };
                        let (connector, broker) = (&options.connector_settings, &options.broker_settings);
                        let mut pipeline =
                            Pipeline::pillion(self.directory, &self.binaries[binary], delivery, connector, broker)?;
                        options.measure(&mut pipeline, load)?
                    } else {
                        let peer =
                            peers.iter_mut().find(|peer| peer.subject == subject).context("the peer is not running")?;
                        peer.paused = None;
                        let figures = options.measure(&mut peer.pipeline, load)?;
                        peer.paused = Some(peer.pipeline.pause()?);
                        figures
                    };
                    self.table.add(subject, load, figures);
                }
            }
        }
        Ok(())
    }

    fn warm_debeziums(&self) -> Result<Vec<Peer>> {
        let (options, mut peers) = (self.options, Vec::new());
        let Some(kafka) = &self.kafka else { return Ok(peers) };
        let wants_tuned = [Group::Latency, Group::Rates, Group::Drain].into_iter().any(|group| options.wants(group));
        for (subject, is_wanted) in
            [(Subject::TunedDebezium, wants_tuned), (Subject::DefaultDebezium, options.wants(Group::Defaults))]
        {
            if !is_wanted {
                continue;
            }
            eprintln!("starting and warming up {}", subject.name());
            let program = debezium_from_environment().with_context(|| format!("DEBEZIUM is not set. {PEERS_HINT}"))?;
            let (is_tuned, directory) =
                (subject == Subject::TunedDebezium, self.directory.join(format!("{subject:?}")));
            let mut pipeline = Pipeline::debezium(&directory, kafka, &program, is_tuned)?;
            if is_tuned {
                options.measure(&mut pipeline, Load::Drain)?;
            }
            for (rate, multiple) in WARM_UP {
                pipeline.latency(Steady { rate, partitions: 1 }, multiple * options.seconds)?;
            }
            peers.push(Peer { subject, paused: Some(pipeline.pause()?), pipeline });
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
            let server = kafka.start_with(&folder.path().join("kafka"), durability, &settings, |command| command)?;
            broker::measure(&server, durability, 0, options.seconds)?;
            brokers.push((Subject::Kafka, Some(Paused::new(server.process())?), server));
        }
        for (index, binary) in self.binaries.iter().enumerate() {
            let server =
                binary.start_with(&folder.path().join(index.to_string()), durability, &settings, |command| command)?;
            brokers.push((Subject::Pillion(index), Some(Paused::new(server.process())?), server));
        }
        for round in self.rounds() {
            for (subject, paused, server) in in_turn(round, brokers.iter_mut().collect()) {
                eprintln!("round {round}: {}, {} and other broker loads", subject.name(), Load::Bulk(durability));
                *paused = None;
                let results = broker::measure(server, durability, round, options.seconds);
                server.check_running()?;
                *paused = Some(Paused::new(server.process())?);
                results?.into_iter().for_each(|(load, figures)| self.table.add(*subject, load, figures));
            }
        }
        Ok(())
    }

    fn saga(&mut self, program: &Path) -> Result<()> {
        for round in self.rounds() {
            eprintln!("round {round}: the saga");
            settle(0);
            let orders = (ORDERS_PER_SECOND * self.options.seconds).to_string();
            let output = Command::new(program).args([&orders, "0"]).output();
            let output = output.with_context(|| format!("cannot start {}", program.display()))?;
            ensure!(output.status.success(), "saga_load failed:\n{}", String::from_utf8_lossy(&output.stderr));
            let text = String::from_utf8_lossy(&output.stdout);
            let rate = text.split_once("done at ").and_then(|(_, rest)| rest.split_once('/')?.0.parse().ok());
            let mut figures = Figures::default();
            figures.add("orders_per_s", rate.with_context(|| format!("saga_load printed no rate:\n{text}"))?);
            self.table.add(Subject::Pillion(0), Load::Saga, figures);
        }
        Ok(())
    }
}
