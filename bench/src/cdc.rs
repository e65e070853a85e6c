//! `make bench-cdc`: the connector's measurements in one run, each beside what Postgres' walsender does alone.
//!
//! One Postgres serves all. For every shape of backlog and every round each side drains a copy of the same replication
//! slot, sides alternating; then latencies, starts, restarts and kills. The sides: the walsender drained to nowhere, our
//! connector and broker, our connector in front of Apache Kafka, Debezium in front of Apache Kafka. Figures are medians
//! over the rounds; every measurement is also a JSON line in a file.

mod application;
pub(crate) mod backlog;
pub(crate) mod capture;
mod consumer;
pub(crate) mod database;
pub(crate) mod drain;
mod kcat;
mod kill;
mod latency;
mod life;
pub(crate) mod pipeline;
pub(crate) mod relay;
mod scale;
mod writers;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use self::backlog::Shape;
use self::database::Database;
use self::relay::Ways;
use self::scale::Scale;
use crate::runner::results::Side;
use crate::runner::table::{self, Column, Figure, Row, Table};
use crate::runner::{Paths, Selection, Step, Turn};
use crate::server::kafka_if_configured;

const DRAIN_FIGURES: [Figure<'_>; 6] = [
    ("{}", "rows_per_s", "rows/s"),
    ("… then until the slot is confirmed", "confirmed_after_s", "s"),
    ("… connector and broker", "cpu_us_each", "CPU µs a row"),
    ("… walsender", "walsender_cpu_us_each", "CPU µs a row"),
    ("… connector's peak", "connector_peak_mb", "MB"),
    ("… broker's peak", "broker_peak_mb", "MB"),
];
const LATENCY_FIGURES: [Figure<'_>; 4] = [
    ("{}", "commit_to_consumer_p50_us", "µs p50"),
    ("… a lone transaction of that broker", latency::OWN_TRANSACTION, "µs p50"),
    ("…", "commit_to_consumer_p99_us", "µs p99"),
    ("… connector and broker", "cpu_us_each", "CPU µs a row"),
];
const LIFE_FIGURES: [Figure<'_>; 7] = [
    ("start to streaming", "start_to_streaming_ms", "ms"),
    ("start to a row that waits", "start_to_first_row_ms", "ms"),
    ("connector idle", "connector_idle_mb", "MB"),
    ("broker idle", "broker_idle_mb", "MB"),
    ("Postgres accepts again to streaming", "restart_to_streaming_ms", "ms"),
    ("… to a new row at the consumer", "restart_to_row_ms", "ms"),
    ("kill -9 to the standby's first row", "standby_to_row_ms", "ms"),
];
const KILL_FIGURES: [Figure<'_>; 3] = [
    ("{}: lost", "lost", "rows"),
    ("{}: repeated", "repeated", "rows"),
    ("{}: order stepped back", "steps_back", "rows"),
];

const WALSENDER: Column = Column::new("walsender", Side::Walsender);
const KAFKA: Column = Column::new("pillion → Kafka", Side::Kafka);
const DEBEZIUM: Column = Column::new("Debezium → Kafka", Side::Debezium);
const TABLE: Table = Table {
    medians: &[WALSENDER, Column::PILLION, KAFKA, DEBEZIUM],
    ratios: &[("pillion / walsender", Column::PILLION, WALSENDER)],
};
const FOOTNOTES: &str = "\
Rows have 500 bytes of payload. Everything runs on this machine: Postgres, connector, broker and consumer, which reads
committed records of a topic of one partition. Each broker has its default settings: pillion syncs before it acknowledges, Kafka
does not. Walsender: pg_recvlogical to /dev/null. Rates count from when the walsender streams until the consumer has all
rows, CPU is connector and broker, user and system. Latency counts from the commit's acknowledgement.";

/// The settings of someone who runs Debezium for low latency and high throughput.
pub(crate) const TUNED_DEBEZIUM: [&str; 5] = [
    "poll.interval.ms=5",
    "max.batch.size=8192",
    "max.queue.size=32768",
    "producer.linger.ms=0",
    "producer.batch.size=262144",
];

/// What the connector is to promise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Delivery {
    /// Publish each row exactly once, using transactions.
    #[default]
    ExactlyOnce,
    /// Publish each row at least once.
    AtLeastOnce,
}

impl Delivery {
    /// As the option `delivery` has it.
    fn name(self) -> &'static str {
        match self {
            Self::ExactlyOnce => "exactly-once",
            Self::AtLeastOnce => "at-least-once",
        }
    }
}

/// Measure the outbox connector, and Apache Kafka and Debezium if KAFKA_HOME (or KAFKA_CLASSPATH) and DEBEZIUM are set
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
DEBEZIUM is a program that runs Debezium's engine with the outbox event router and a Kafka sink
when it is called as
  DEBEZIUM run --pg URL --bootstrap HOST:PORT --slot SLOT --offsets FILE [--set KEY=VALUE]...
PILLION_POSTGRES_BINARIES is the directory of the PostgreSQL binaries to use instead of the newest installed version.")]
pub(crate) struct CdcSuite {
    #[command(flatten)]
    selection: Selection,
    /// Delivery guarantee of pillion's connector
    #[arg(long, value_enum, default_value = "exactly-once")]
    delivery: Delivery,
    /// Run Debezium with poll.interval.ms=5, larger batches and linger.ms=0 instead of its defaults
    #[arg(long)]
    tuned_debezium: bool,
    #[command(flatten)]
    paths: Paths,
}

impl CdcSuite {
    /// Runs everything and prints the table.
    pub(crate) fn run(&self) -> Result<()> {
        let scale = if self.selection.quick { Scale::quick() } else { Scale::full() };
        let rounds = self.selection.rounds(3);
        ensure!(rounds > 0, "at least one round is required");
        let debezium_settings: &[&str] = if self.tuned_debezium { &TUNED_DEBEZIUM } else { &[] };
        let ways = Ways { delivery: self.delivery, debezium_settings, ..ways(&self.paths)? };
        let mut runner = self.paths.runner("bench-cdc.jsonl", rounds)?;
        let mut database = Database::start()?;

        let sides = [vec![Side::Walsender], ways.connectors()].concat();
        for shape in Shape::ALL.into_iter().filter(|shape| self.selection.wants(shape.name())) {
            eprintln!("{}: writing the backlog", shape.name());
            let backlog = backlog::write(&database, shape, scale.backlog_rows)?;
            runner.run_load(shape.name(), &sides, |side| match side {
                Side::Walsender => drain::to_nowhere(&database, &backlog),
                side => drain::to_consumer(&database, &ways, side, &backlog),
            })?;
            backlog.remove(&database)?;
        }
        if [latency::NAME, life::NAME, kill::NAME].into_iter().any(|load| self.selection.wants(load)) {
            let step = Step::new("steady loads, restarts and kills", &ways.connectors(), ());
            runner.run(&[step], |(), turn| self.paced(&mut database, &ways, &scale, turn))?;
        }
        println!("{}, pillion's connector: delivery={}", database.version()?, self.delivery.name());
        runner.report(&TABLE.render(&rows(), &runner.results), FOOTNOTES);
        Ok(())
    }

    /// Measures one side under a steady load, at its start, when PostgreSQL restarts and when it is killed.
    fn paced(&self, database: &mut Database, ways: &Ways, scale: &Scale, turn: &mut Turn<'_>) -> Result<()> {
        if self.selection.wants(latency::NAME) {
            for rate in latency::RATES {
                turn.record(&latency::name(rate), latency::measure(database, ways, turn.side, rate, scale)?)?;
            }
        }
        if self.selection.wants(life::NAME) {
            turn.record(life::NAME, life::look(database, ways, turn.side)?)?;
        }
        if self.selection.wants(kill::NAME) {
            turn.record(kill::NAME, kill::count(database, ways, turn.side, scale)?)?;
        }
        Ok(())
    }
}

fn rows() -> Vec<Row> {
    let drains = Shape::ALL.map(|shape| table::rows(shape.name(), &DRAIN_FIGURES));
    let latencies = latency::RATES.map(|rate| table::rows(&latency::name(rate), &LATENCY_FIGURES));
    let (life, kill) = (table::rows(life::NAME, &LIFE_FIGURES), table::rows(kill::NAME, &KILL_FIGURES));
    [drains.concat(), latencies.concat(), life, kill].concat()
}

/// Pillion, and the peers that the environment names.
fn ways(paths: &Paths) -> Result<Ways> {
    let (kafka, debezium) = (kafka_if_configured()?, debezium_from_environment());
    Ok(Ways { directory: paths.directory.clone(), pillion: paths.pillion()?, kafka, debezium, ..Ways::default() })
}

/// The program that `DEBEZIUM` names.
pub(crate) fn debezium_from_environment() -> Option<PathBuf> {
    std::env::var_os("DEBEZIUM").filter(|program| !program.is_empty()).map(PathBuf::from)
}
