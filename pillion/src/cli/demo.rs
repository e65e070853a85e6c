//! `pillion demo`: the command's flags.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use pillion_trace_context::telemetry::TelemetrySettings;

use super::dev::PostgresFlags;
use super::process::{self, Kind};
use crate::demo::{self, DemoOptions, Fault, Scenario, TraceView};

/// Run a demo with PostgreSQL, the broker, outbox connectors, example services and their traces
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion demo                      run until Ctrl-C, and print an address to open
  pillion demo --once               exit with 0 if every event arrived once and in order
  pillion demo --fault=db-paused    inject a failure and show the recovery
  OTEL_EXPORTER_OTLP_ENDPOINT=http://localhost:4317 pillion demo    export traces to Jaeger

If the example's `shop` binary is in the same directory as pillion, the demo runs a shop of eight
services and places three orders. Otherwise it runs a built-in outbox flow that needs no other
binary. To get the shop, run `make demo` or `cargo install --locked --path examples/saga` in a
clone of pillion's repository.")]
pub(super) struct Arguments {
    /// Exit after the orders, with 0 if every event arrived once and in order, and 1 otherwise
    #[arg(long)]
    once: bool,
    /// Inject a failure and show how the shop handles it (needs the `shop` binary)
    #[arg(long, value_name = "FAULT")]
    fault: Option<Fault>,
    /// Directory of the `shop` binary [default: the directory of this binary]
    #[arg(long, value_name = "DIR")]
    services_dir: Option<PathBuf>,
    /// Keep the data in this directory [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address of the broker's listener
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:0")]
    listen: String,
    #[command(flatten)]
    postgres: PostgresFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let mut settings = crate::trace_view::telemetry_settings()?;
        // The receiver is dropped last, after everything that sends spans to it.
        let traces = TraceView::start_if_wanted(&settings)?;
        let adjust = |settings: &mut TelemetrySettings| {
            if let Some(traces) = &traces {
                traces.take_spans_of(settings);
            }
        };
        adjust(&mut settings);
        let scenario = Scenario::choose(self.services_dir, self.fault, &settings)?;
        let options = DemoOptions {
            traces: traces.as_ref().map(TraceView::address),
            trace_store: traces.as_ref().map(TraceView::store),
            once: self.once,
            fault: self.fault,
            postgres: self.postgres.options(self.data_dir.as_ref().map(|directory| directory.join("postgres"))),
            data_directory: self.data_dir,
            listen: self.listen,
        };
        process::run_adjusted(Kind::Conversation, None, adjust, demo::run(&scenario, &options))
    }
}
