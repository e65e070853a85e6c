//! `pillion-bench`: a load generator for Kafka's protocol, and the benchmarks made with it.
//!
//! ```text
//! load::{produce, fetch, roundtrip, connections, partitions, librdkafka} ── one measurement over the wire ── figures
//! load::{commits, transactions, group::{start, rebalance, size}} ── the same of the coordinators
//! null                a broker that stores nothing: the generator's own ceiling
//! server              brokers under test: ours, Apache Kafka, the null broker ── children
//! runner              the flags, the rounds and the table of the benchmarks below, except backlog
//! suite, limits       `make bench`: the broker beside Apache Kafka and the machine's limits
//! backlog             `make backlog`: a full log in little memory, read back and checked
//! cdc                 `make bench-cdc`: the outbox connector beside the walsender alone, Kafka and Debezium
//! cdc::capture        `make bench-capture`: table capture on pgbench's tables, beside Debezium
//! compare             `make bench-compare`: the headline figures, as ratios to tuned Debezium and Apache Kafka
//! tracing             `make bench-tracing`: broker and connector with tracing off, at 1 % and at 100 %
//! ```
//!
//! Linux only: processes are measured through `/proc`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backlog;
mod batch;
mod cdc;
mod children;
mod compare;
mod connection;
mod coordinator;
mod figures;
mod latency;
mod limits;
mod load;
mod memory;
mod null;
mod process;
mod proxy;
mod runner;
mod server;
mod socket;
mod start;
mod suite;
mod tracing;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use serde_json::Value;

use crate::figures::Figures;

/// Load generator and benchmarks for brokers that speak Kafka's protocol
#[derive(Debug, Parser)]
#[command(version, max_term_width = 100)]
struct CommandLine {
    /// Print one JSON line instead of a list
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Load(load::Load),
    Start(start::StartLoad),
    Null(null::NullBroker),
    Limits(limits::Limits),
    Suite(suite::Suite),
    Backlog(backlog::Backlog),
    Cdc(cdc::CdcSuite),
    Capture(cdc::capture::CaptureSuite),
    Tracing(tracing::TracingSuite),
    Compare(compare::Comparison),
}

fn main() -> ExitCode {
    let line = CommandLine::parse();
    match run(line) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("pillion-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(line: CommandLine) -> Result<()> {
    children::end_all_on_signals()?;
    let figures = match line.command {
        Command::Load(load) => load.run(),
        Command::Start(load) => load.run(),
        Command::Limits(limits) => limits.run(),
        Command::Null(broker) => return broker.run(),
        Command::Suite(suite) => return suite.run(),
        Command::Backlog(backlog) => return backlog.run(),
        Command::Cdc(suite) => return suite.run(),
        Command::Capture(suite) => return suite.run(),
        Command::Tracing(suite) => return suite.run(),
        Command::Compare(comparison) => return comparison.run(),
    };
    print(&figures?, line.json);
    Ok(())
}

fn print(figures: &Figures, json: bool) {
    if json {
        println!("{}", Value::Object(figures.to_json()));
    } else {
        print!("{figures}");
    }
}
