//! `pillion`: a Kafka-protocol broker and a Postgres outbox connector in one small binary.
//!
//! Unstable: this library serves only that binary, and may change in any release.
//!
//! ```text
//! cli ── config ──┬─ sidecar: broker + connector
//!                 ├─ embedded_postgres ── child_process
//!                 └─ demo: all of it, and the example services
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod allocator;
mod arbiter;
mod backups;
mod child_process;
mod cli;
mod config;
mod demo;
mod embedded_postgres;
mod failures;
mod http_exchange;
mod initial_topics;
mod local_login;
mod own_broker;
mod pruning;
mod reloading;
mod sidecar;
mod signals;
mod source_checks;
mod trace_view;

use std::io;
use std::process::ExitCode;

/// Runs the command that the process's arguments name, and returns its exit code.
pub fn run() -> ExitCode {
    match cli::CommandLine::read().execute() {
        Ok(()) => ExitCode::SUCCESS,
        // `pillion consume … | head`: the reader has seen enough.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            pillion_trace_context::telemetry::write_stderr(&(cli::failure_message(&error) + &cli::advice()));
            ExitCode::FAILURE
        }
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
