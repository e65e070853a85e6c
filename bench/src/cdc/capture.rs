//! `make bench-capture`: table capture on pgbench's tables, beside a tuned Debezium in the same run.

mod measurement;
mod workload;

use anyhow::Result;
use clap::{Args, ValueEnum};

use self::workload::Workload;
use super::database::Database;
use super::relay::Ways;
use super::{DEBEZIUM, KAFKA, TUNED_DEBEZIUM, ways};
use crate::runner::results::Side;
use crate::runner::table::{self, Column, Figure, Row, Table};
use crate::runner::{Paths, Runner};

const FIGURES: [Figure<'_>; 7] = [
    ("{}", "rows_per_s", "rows/s"),
    ("… record size", "bytes_each", "bytes"),
    ("… connector and broker", "cpu_us_each", "CPU µs a row"),
    ("… connector's peak, private", "connector_private_mb", "MB"),
    ("… connector's peak, resident", "connector_peak_mb", "MB"),
    ("… broker's peak, private", "broker_private_mb", "MB"),
    ("… broker's peak, resident", "broker_peak_mb", "MB"),
];
const TABLE: Table = Table {
    medians: &[Column::PILLION, KAFKA, DEBEZIUM],
    ratios: &[("pillion / Debezium", Column::PILLION, DEBEZIUM)],
};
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
    #[command(flatten)]
    paths: Paths,
}

impl CaptureSuite {
    /// Runs every load and prints the table, which is partial if a load fails.
    pub(crate) fn run(&self) -> Result<()> {
        let ways = Ways { debezium_settings: &TUNED_DEBEZIUM, ..ways(&self.paths)? };
        let runner = self.paths.runner("bench-capture.jsonl", self.rounds.into())?;
        let mut run = Run { database: Database::start()?, ways, runner, rows: Vec::new() };
        println!("{}", run.database.version()?);
        let outcome = self.measure(&mut run);
        run.runner.report(&TABLE.render(&run.rows, &run.runner.results), FOOTNOTES);
        outcome
    }

    fn measure(&self, run: &mut Run) -> Result<()> {
        workload::create_tables(&run.database, self.scale)?;
        run.compare(&Workload::snapshot(&run.database)?, &self.formats)?;
        if self.transactions > 0 {
            let backlog = Workload::transactions(&run.database, self.transactions)?;
            run.compare(&backlog, &self.formats)?;
            backlog.remove(&run.database)?;
        }
        if self.large_rows > 0 {
            let transaction = Workload::one_transaction(&run.database, self.large_rows)?;
            run.once(&transaction)?;
            transaction.remove(&run.database)?;
            run.once(&Workload::snapshot(&run.database)?)?;
        }
        Ok(())
    }
}

struct Run {
    database: Database,
    ways: Ways,
    runner: Runner,
    rows: Vec<Row>,
}

impl Run {
    /// Measures every side in every round and format.
    fn compare(&mut self, workload: &Workload, formats: &[Format]) -> Result<()> {
        for &format in formats {
            let load = self.add_rows(workload, format);
            let measure = |side| measurement::measure(&self.database, &self.ways, side, workload, format);
            self.runner.run_load(&load, &self.ways.connectors(), measure)?;
        }
        Ok(())
    }

    /// Measures only pillion, once and without schemas.
    fn once(&mut self, workload: &Workload) -> Result<()> {
        let load = self.add_rows(workload, Format::Schemaless);
        let figures = measurement::measure(&self.database, &self.ways, Side::Pillion, workload, Format::Schemaless)?;
        self.runner.results.add(1, Side::Pillion, &load, figures)
    }

    /// Adds a load to the table, and returns its name.
    fn add_rows(&mut self, workload: &Workload, format: Format) -> String {
        let load = format!("{}, {} schemas", workload.name, if format == Format::Schemas { "with" } else { "no" });
        self.rows.extend(table::rows(&load, &FIGURES));
        load
    }
}
