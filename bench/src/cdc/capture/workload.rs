//! pgbench's tables, and the rows and changes that a connector has to publish from them.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cdc::database::Database;
use crate::figures::number;

pub(super) const TABLES: [&str; 4] = ["pgbench_accounts", "pgbench_branches", "pgbench_tellers", "pgbench_history"];
pub(super) const PUBLICATION: &str = "pillion_tables";
/// The slot that keeps a backlog. Each side drains a copy of it.
pub(super) const BACKLOG_SLOT: &str = "backlog";

/// The same work for every side.
pub(super) struct Workload {
    pub(super) name: String,
    /// Whether the records come from a snapshot of the tables, or else from [`BACKLOG_SLOT`].
    pub(super) is_snapshot: bool,
    /// The number of records that each of [`TABLES`] must yield.
    pub(super) records: [u64; 4],
}

/// Creates and publishes the tables. The history gets a primary key, which pgbench omits.
pub(super) fn create_tables(database: &Database, scale: u16) -> Result<()> {
    eprintln!("creating pgbench's tables");
    pgbench(database, &["--initialize", "--init-steps=dtGvp", &format!("--scale={scale}")])?;
    database.execute(&format!(
        "ALTER TABLE pgbench_history ADD COLUMN id bigserial PRIMARY KEY;
         CREATE PUBLICATION {PUBLICATION} FOR TABLE {} WITH (publish_via_partition_root = true)",
        TABLES.join(", ")
    ))
}

impl Workload {
    /// The rows that the tables have now.
    pub(super) fn snapshot(database: &Database) -> Result<Workload> {
        // Counting also sets the rows' hint bits, which would slow down the first side.
        let mut records = [0; 4];
        for (table, rows) in TABLES.iter().zip(&mut records) {
            *rows = database.text(&format!("SELECT count(*) FROM {table}"))?.parse()?;
        }
        database.execute("ANALYZE; CHECKPOINT")?;
        let name = format!("snapshot of {} rows", number(records.iter().sum::<u64>() as f64));
        Ok(Workload { name, is_snapshot: true, records })
    }

    /// Runs pgbench's standard transaction, which changes one row of each table, `count` times.
    pub(super) fn transactions(database: &Database, count: u32) -> Result<Workload> {
        let name = format!("backlog of {} pgbench transactions", number(count.into()));
        eprintln!("writing the {name}");
        database.make_slot(BACKLOG_SLOT)?;
        let clients = if count.is_multiple_of(2) { 2 } else { 1 };
        let (clients, each) = (format!("--client={clients}"), format!("--transactions={}", count / clients));
        pgbench(database, &["--no-vacuum", "--protocol=prepared", &clients, &each])?;
        database.execute("CHECKPOINT")?;
        Ok(Workload { name, is_snapshot: false, records: [count.into(); 4] })
    }

    /// Empties the tables, and inserts `rows` accounts in one transaction.
    pub(super) fn one_transaction(database: &Database, rows: u32) -> Result<Workload> {
        let name = format!("one transaction of {} rows", number(rows.into()));
        eprintln!("writing {name}");
        database.execute(&format!("TRUNCATE {}", TABLES.join(", ")))?;
        database.make_slot(BACKLOG_SLOT)?;
        database.execute(&format!(
            "INSERT INTO pgbench_accounts SELECT aid, (aid - 1) / 100000 + 1, 0, '' FROM generate_series(1, {rows}) AS aid"
        ))?;
        database.execute("CHECKPOINT")?;
        Ok(Workload { name, is_snapshot: false, records: [rows.into(), 0, 0, 0] })
    }

    /// Releases a backlog's WAL.
    pub(super) fn remove(self, database: &Database) -> Result<()> {
        database.drop_slot(BACKLOG_SLOT)
    }
}

fn pgbench(database: &Database, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(database.program("pgbench"));
    command.args(arguments).arg(database.url()).env("PGOPTIONS", "-c synchronous_commit=off");
    let output = command.output().context("cannot run pgbench")?;
    ensure!(output.status.success(), "pgbench failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
