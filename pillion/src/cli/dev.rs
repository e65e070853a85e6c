//! `pillion dev`: `pillion run` on a PostgreSQL of its own.

mod address;
mod banner;
mod connector;
mod database;
mod isolation;
mod plan;
mod receiver;
mod repair;
mod services;
mod subscription;
pub(super) mod test_control;
mod variables;

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use pillion_cdc::TableName;
use pillion_trace_context::telemetry::TelemetrySettings;
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use self::address::KeptAddress;
use self::isolation::Isolation;
use self::plan::Plan;
use self::repair::Repair;
use self::services::Services;
use super::flags::{BrokerFlags, CAPTURE_KINDS, ConfigurationFlags};
use super::process::{self, Kind};
use crate::config::{self, Layers, Parts};
use crate::embedded_postgres::{BinarySource, EmbeddedPostgres, EmbeddedPostgresOptions};
use crate::sidecar::Sidecar;
use crate::signals;
use crate::trace_view::TraceView;

const PARTS: Parts = Parts { broker: true, connector: true };

/// Run the project with an embedded PostgreSQL and a trace view, for local development
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dev                    the project in this folder
  pillion dev --data-dir ./dev   keep the data between runs
  pillion dev --listen 127.0.0.1:19092 --set ui.listen=127.0.0.1:19180

Without --data-dir, the data is temporary: its default applies only to `broker` and `run`.

Without a project, it creates one database with the tables outbox, scheduled_events and
received_events. See docs/without-a-project.md.

Each database of a project or of --config becomes one on the embedded server, and keeps its URL
across restarts. backup.url, cluster.postgres, bootstrap.servers and advertised.listeners are
ignored, unless they are given with --set or --keep.

An installed PostgreSQL is used if there is one; otherwise it is downloaded once (about 15 MB).
It listens on 127.0.0.1, and your service can use it. The first line on standard output is the
broker's address.

The web console shows the traces that your service exports with OTLP over HTTP; the variables
to set are printed at startup. The receiver is not started if OTEL_* variables send traces
elsewhere or disable them, unless --otlp-port is given. A project's .pillion-dev/env has these
variables, the databases' URLs and KAFKA_BOOTSTRAP_SERVERS.")]
pub(super) struct Arguments {
    #[command(flatten)]
    broker: BrokerFlags,
    #[command(flatten)]
    postgres: PostgresFlags,
    /// Publish the rows of an outbox, or the changes of ordinary tables [default: outbox]
    #[arg(long, value_name = "KIND", value_parser = CAPTURE_KINDS)]
    capture: Option<String>,
    /// Outbox table [default: public.outbox], or table to capture; can be repeated
    #[arg(long = "table", value_name = "[SCHEMA.]TABLE")]
    tables: Vec<String>,
    /// Do not create received_events, nor the subscription that fills it
    #[arg(long)]
    no_subscription: bool,
    /// Use this section's own database, or this ignored setting, as --config has it; can be repeated
    #[arg(long, value_name = "NAME", requires = "config")]
    keep: Vec<String>,
    /// Port of the OTLP/HTTP trace receiver on 127.0.0.1 [default: a free port, which a project keeps]
    #[arg(long, value_name = "PORT")]
    otlp_port: Option<u16>,
    /// Print the services' databases and the value of PILLION_TEST_CONTROL, for a test helper
    #[arg(long, hide = true)]
    test_control: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

/// Flags of commands that start a PostgreSQL.
#[derive(Debug, Args)]
pub(super) struct PostgresFlags {
    /// PostgreSQL binaries: auto (installed ones, or else a download), fetch (always download), or a directory with `postgres` and `initdb`
    #[arg(long, value_name = "auto|fetch|DIR", env = "PILLION_POSTGRES_BINARIES", default_value = "auto")]
    postgres_binaries: BinarySource,
    /// PostgreSQL port on 127.0.0.1; 0 picks a free port
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    postgres_port: u16,
}

impl PostgresFlags {
    /// Options for a cluster in `directory`, or a temporary one.
    pub(super) fn options(self, directory: Option<PathBuf>) -> EmbeddedPostgresOptions {
        EmbeddedPostgresOptions {
            binaries: self.postgres_binaries,
            directory,
            port: self.postgres_port,
            password: None,
        }
    }
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        // The receiver is dropped last, after this process has flushed its spans.
        let (view, chosen) = receiver::start(self.otlp_port, self.state_parent())?;
        let adjust = |settings: &mut TelemetrySettings| {
            settings.export = chosen.export;
            settings.metrics = chosen.metrics;
            settings.logs = chosen.logs;
        };
        process::run_adjusted(Kind::Conversation, None, adjust, self.run(view.as_ref()))
    }

    /// The folder of `.pillion-dev`; `None` if the addresses are temporary.
    fn state_parent(&self) -> Option<&Path> {
        let file = self.configuration.config.first()?;
        match &self.broker.data_dir {
            Some(directory) => Some(directory),
            None if file.starts_with("/dev") => None,
            None => file.parent(),
        }
    }

    async fn run(mut self, view: Option<&TraceView>) -> Result<()> {
        let stop = signals::stop_on_signal()?;
        let traces = view.map(TraceView::store);
        let state_parent = self.state_parent().map(Path::to_owned);
        let kept = self.broker.data_dir.take();
        // Settings are checked before PostgreSQL is started for them.
        self.plan("postgresql://postgres@127.0.0.1:1/")?;

        let mut options = std::mem::take(&mut self.postgres).options(kept.as_ref().map(|kept| kept.join("postgres")));
        let address = state_parent.and_then(|parent| {
            let applied = KeptAddress::apply(&parent, &mut options);
            applied.inspect_err(|error| tracing::warn!("the database URLs are temporary: {error:#}")).ok()
        });
        // A port that the user chose, such as 4318, may belong to a real collector at the next start.
        if let Some((address, view)) = address.as_ref().zip(view)
            && self.otlp_port.is_none()
        {
            address.keep_receiver_port(view.address().port())?;
        }
        self.link_project(kept.as_deref());
        let mut postgres = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            started = EmbeddedPostgres::start(options) => started?,
        };
        // A temporary broker lives in PostgreSQL's temporary directory and goes with it.
        let base = kept.as_deref().unwrap_or(postgres.directory());
        self.broker.data_dir = Some(base.join("broker"));
        let served = async {
            let (mut plan, mut repairs) = (self.plan(&postgres.url(""))?, Vec::new());
            for name in plan.databases.clone() {
                repairs.push(plan.prepare(&name).await?);
            }
            let banner = banner::Banner::new(&plan, address.as_ref());
            let exports = self.exports(&plan, view);
            let write_variables = |broker: Option<SocketAddr>| {
                let lines = Vec::from_iter(exports.iter().cloned().chain(broker.map(variables::of_broker)));
                address.iter().try_for_each(|address| address.write_variables(&lines.join("\n")))
            };
            // A script may read the file as soon as a port is open, so it is also written before the start.
            write_variables(plan.configuration.broker.as_ref().and_then(variables::fixed_address))?;
            let mut sidecar = Sidecar::start_except(plan.configuration, &plan.held).await?;
            if let Some(traces) = &traces {
                sidecar.show_traces(traces);
            }
            let serving = async {
                write_variables(sidecar.broker_address())?;
                until(|| sidecar.is_on_hold || repairs.iter().all(|it| it.has_started(&mut sidecar.parts))).await;
                sidecar.announce()?;
                let services = Services::of(&sidecar.parts, &plan.server, |url| plan::is_embedded(url, plan.port));
                let (_control, greeting) = open_test_control(services, address.as_ref()).await?;
                banner.print(&sidecar, repairs.iter().find_map(Repair::first_connector), traces.as_ref())?;
                if self.test_control {
                    writeln!(std::io::stdout(), "Test control {greeting}")?;
                }
                if sidecar.is_on_hold {
                    return sidecar.ended().await;
                }
                Repair::run(&mut repairs, &plan.databases, &mut sidecar).await
            };
            let outcome = tokio::select! {
                () = stop.cancelled() => Ok(()),
                ended = postgres.ended() => ended,
                ended = Box::pin(serving) => ended,
            };
            outcome.and(sidecar.stop().await)
        };
        let outcome = served.await;
        outcome.and(postgres.stop().await)
    }

    /// Lets the commands in the project's folder find a run with `--data-dir`.
    fn link_project(&self, data_directory: Option<&Path>) {
        if let Some((file, directory)) = self.configuration.config.first().zip(data_directory)
            && let Err(error) = super::project::link_data_directory(file, directory)
        {
            tracing::warn!(%error, "other commands will find the databases only if you set their variables");
        }
    }

    /// The lines of `.pillion-dev/env`, except for the broker's address.
    fn exports(&self, plan: &Plan, view: Option<&TraceView>) -> Vec<String> {
        let mut exports = variables::of_databases(&plan.server, &plan.isolation.variables);
        exports.extend(variables::of_jdbc(&plan.server, &plan.isolation.variables));
        exports.extend(match view {
            Some(view) => variables::of_receiver(&view.store().endpoint(), self.otlp_port),
            None => variables::of_collector(config::variable),
        });
        exports
    }

    /// `server` is the embedded server's URL without a database.
    fn plan(&self, server: &str) -> Result<Plan> {
        let mut layers = self.configuration.layers(PARTS, |layers| self.add_to(layers));
        let mut isolation = Isolation::default();
        if !self.configuration.config.is_empty() {
            isolation = Isolation::apply(&mut layers, server, &self.keep)?;
        }
        // The data directory is replaced once PostgreSQL runs.
        layers.ignore_unset(|key| key != config::LOG_DIRS);
        Plan::new(layers, isolation, server, !self.no_subscription)
    }

    fn add_to(&self, layers: &mut Layers) {
        self.broker.add_to(layers);
        layers.add_flag("pillion dev", config::AUTO_INIT, "true".to_owned());
        if let Some(kind) = &self.capture {
            layers.add_flag("--capture", config::CAPTURE, kind.clone());
        }
        if !self.tables.is_empty() {
            layers.add_flag("--table", config::TABLE_INCLUDE_LIST, self.tables.join(","));
        }
    }
}

/// Serves `pillion test` until the handle is dropped. The JSON has what a test helper needs to know.
async fn open_test_control(services: Services, kept: Option<&KeptAddress>) -> Result<(AbortOnDropHandle<()>, Value)> {
    let databases = json!(services.addresses());
    let (address, serving) = test_control::start(services).await?;
    if let Some(kept) = kept {
        kept.write_test_control(&address)?;
    }
    Ok((serving, json!({ "address": address.to_string(), "services": databases })))
}

/// Waits for a state of this process, for at most half a minute.
async fn until(mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() && started.elapsed() < Duration::from_secs(30) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Whether an entry of `table.include.list` is certainly a name, and not a pattern.
fn is_plain(table: &TableName) -> bool {
    [&table.schema, &table.name]
        .iter()
        .all(|part| !part.is_empty() && part.chars().all(|it| it.is_alphanumeric() || "_-".contains(it)))
}

impl Default for PostgresFlags {
    fn default() -> Self {
        Self { postgres_binaries: BinarySource::Auto, postgres_port: 0 }
    }
}
