//! `make bench-capture`: table capture on pgbench's tables, beside a tuned Debezium in the same run.

mod measurement;
mod workload;

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Result;
use clap::{Args, ValueEnum};

use self::workload::Workload;
use super::database::Database;
use super::relay::Ways;
use super::{Delivery, TUNED_DEBEZIUM, in_turn, ways};
use crate::figures::number;
use crate::suite::StealClock;
use crate::suite::results::{Results, Side};
use crate::suite::table::aligned;

const SIDES: [Side; 3] = [Side::Pillion, Side::Kafka, Side::Debezium];
const HEAD: [&str; 5] = ["work", "pillion", "pillion → Kafka", "Debezium → Kafka", "pillion / Debezium"];
/// The label, name and unit of the figures that follow a load's rate in the table.
const DETAILS: [(&str, &str, &str); 6] = [
    ("… record size", "bytes_each", "bytes"),
    ("… connector and broker", "cpu_us_each", "CPU µs a row"),
    ("… connector's peak, private", "connector_private_mb", "MB"),
    ("… connector's peak, resident", "connector_peak_mb", "MB"),
    ("… broker's peak, private", "broker_private_mb", "MB"),
    ("… broker's peak, resident", "broker_peak_mb", "MB"),
];
const FOOTNOTES: &str = "\
PostgreSQL, connector, broker and read_committed consumers all run on this machine. Each table has a topic with one
partition, and the number of its records is verified. A pgbench transaction changes four rows. Pillion delivers exactly once
and its broker syncs every write; Debezium delivers at least once and Kafka does not sync. The clock starts when the
connector streams from its slot, or for a snapshot when it has created its slot, so the JVM's start is not included.
Private memory excludes mapped files and is sampled every 10 ms.";

/// The format of keys and values, which is the same on every side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// JSON with the schema in every record, which is the default of both connectors.
    Schemas,
    /// JSON with schemas.enable=false.
    Schemaless,
}

/// Measure table capture, and a tuned Debezium if KAFKA_HOME (or KAFKA_CLASSPATH) and DEBEZIUM are set
#[derive(Debug, Clone, Args)]
pub(crate) struct CaptureSuite {
    /// Number of rounds of the snapshot and the backlog
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// pgbench's scale factor; the snapshot has 100,000 rows for each
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    scale: u16,
    /// Number of pgbench transactions in the backlog; 0 skips it
    #[arg(long, default_value_t = 100_000)]
    transactions: u32,
    /// Number of rows of the large transaction and the large table, which only pillion reads, once and without
    /// schemas; 0 skips them
    #[arg(long, default_value_t = 10_000_000)]
    large_rows: u32,
    /// Record formats of the snapshot and the backlog
    #[arg(long, value_enum, value_delimiter = ',', default_value = "schemas,schemaless")]
    formats: Vec<Format>,
    /// Path of the pillion binary [default: next to this program]
    #[arg(long)]
    pillion: Option<PathBuf>,
    /// Directory for broker data and the JSON results; the database uses the temporary directory
    #[arg(long, default_value = "target/bench")]
    directory: PathBuf,
}

impl CaptureSuite {
    /// Runs every load and prints the table, which is partial if a load fails.
    pub(crate) fn run(&self) -> Result<()> {
        let (begun, steal) = (Instant::now(), StealClock::start());
        fs::create_dir_all(&self.directory)?;
        let mut ways = ways(&self.directory, self.pillion.as_deref(), Delivery::ExactlyOnce)?;
        ways.debezium_settings = &TUNED_DEBEZIUM;
        let results = Results::to_file(&self.directory.join("bench-capture.jsonl"))?;
        let mut run = Run { database: Database::start()?, ways, results, loads: Vec::new() };
        println!("{}", run.database.version()?);

        let outcome = self.measure(&mut run);
        if let Some(percent) = steal.percent() {
            println!("CPU steal time was {} % during the run", number(percent));
        }
        println!("\n{}\n{FOOTNOTES}", run.table());
        let (seconds, lines) = (begun.elapsed().as_secs(), run.results.path().display());
        println!("Rounds: {}, medians are shown. It took {seconds} s. Every measurement: {lines}", self.rounds);
        outcome
    }

    fn measure(&self, run: &mut Run) -> Result<()> {
        let sides = run.ways.connectors();
        workload::create_tables(&run.database, self.scale)?;
        let snapshot = Workload::snapshot(&run.database)?;
        run.compare(&snapshot, &self.formats, &sides, self.rounds)?;
        if self.transactions > 0 {
            let backlog = Workload::transactions(&run.database, self.transactions)?;
            run.compare(&backlog, &self.formats, &sides, self.rounds)?;
            backlog.remove(&run.database)?;
        }
        if self.large_rows > 0 {
            let transaction = Workload::one_transaction(&run.database, self.large_rows)?;
            run.compare(&transaction, &[Format::Schemaless], &[Side::Pillion], 1)?;
            transaction.remove(&run.database)?;
            run.compare(&Workload::snapshot(&run.database)?, &[Format::Schemaless], &[Side::Pillion], 1)?;
        }
        Ok(())
    }
}

struct Run {
    database: Database,
    ways: Ways,
    results: Results,
    /// The names of the loads, in the order of the table.
    loads: Vec<String>,
}

impl Run {
    fn compare(&mut self, workload: &Workload, formats: &[Format], sides: &[Side], rounds: u16) -> Result<()> {
        for &format in formats {
            let load = format!("{}, {} schemas", workload.name, if format == Format::Schemas { "with" } else { "no" });
            self.loads.push(load.clone());
            for round in 1..=usize::from(rounds) {
                for side in in_turn(round, sides.to_vec()) {
                    let figures = measurement::measure(&self.database, &self.ways, side, workload, format)?;
                    let rate = number(figures.get("rows_per_s").unwrap_or_default());
                    eprintln!("round {round}: {}, {load}: {rate} rows/s", side.name());
                    self.results.add(round, side, &load, figures)?;
                }
            }
        }
        Ok(())
    }

    fn table(&self) -> String {
        let mut lines = Vec::new();
        for load in &self.loads {
            for (label, figure, unit) in [(load.as_str(), "rows_per_s", "rows/s")].into_iter().chain(DETAILS) {
                let [pillion, kafka, debezium] = SIDES.map(|side| self.results.median(side, load, figure));
                let cell = |value: Option<f64>, unit: &str| {
                    value.map_or_else(|| "–".to_owned(), |value| format!("{} {unit}", number(value)))
                };
                let ratio = cell(pillion.zip(debezium).map(|(pillion, debezium)| pillion / debezium), "×");
                lines.push([label.to_owned(), cell(pillion, unit), cell(kafka, unit), cell(debezium, unit), ratio]);
            }
        }
        aligned(&HEAD.map(str::to_owned), &lines)
    }
}
