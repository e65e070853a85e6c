//! An application at full speed: pgbench, whose transactions each update a row and insert an outbox row.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::backlog::{AGGREGATE, KEYS, padding};
use super::database::Database;
use crate::children::OwnFolder;
use crate::figures::Figures;
use crate::limits::settle;

/// Measures the application's rate and PostgreSQL's CPU time. `await_rows` must wait until so many rows are published,
/// so that the CPU time includes all the work of a walsender that lags.
pub(super) fn run(database: &Database, seconds: u64, await_rows: impl FnOnce(u64) -> Result<()>) -> Result<Figures> {
    let folder = OwnFolder::data(&std::env::temp_dir(), "pillion-bench-application")?;
    let (script, pad) = (folder.path().join("script.sql"), padding());
    let transaction = format!(
        "\\set id random(1, {KEYS})
         BEGIN;
         UPDATE orders SET version = version + 1 WHERE id = :id;
         INSERT INTO outbox VALUES (gen_random_uuid(), '{AGGREGATE}', :id, 'OrderPlaced', '{{\"pad\": \"{pad}\"}}');
         COMMIT;"
    );
    fs::write(&script, transaction)?;
    database.execute(&format!(
        "TRUNCATE outbox;
         DROP TABLE IF EXISTS orders;
         CREATE TABLE orders (id int PRIMARY KEY, version bigint);
         INSERT INTO orders SELECT generate_series(1, {KEYS}), 0"
    ))?;
    settle(0);
    let mut command = Command::new(database.program("pgbench"));
    command.args(["--no-vacuum", "--protocol=prepared", "--client=8", &format!("--time={seconds}"), "--file"]);
    let cpu = database.cpu_time()?;
    let output = command.arg(script).arg(database.url()).output().context("cannot run pgbench")?;
    ensure!(output.status.success(), "pgbench failed: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let after = |label: &str| {
        let value = text.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<f64>().ok());
        value.with_context(|| format!("pgbench did not print \"{label}\":\n{text}"))
    };
    let transactions = after("actually processed:")?;
    await_rows(transactions as u64)?;
    let mut figures = Figures::of("transactions_per_s", after("tps =")?);
    figures.add("postgres_cpu_us_each", database.cpu_time()?.saturating_sub(cpu).as_secs_f64() * 1e6 / transactions);
    Ok(figures)
}
