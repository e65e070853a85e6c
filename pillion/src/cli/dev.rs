//! `pillion dev`: `pillion run` on a PostgreSQL of its own.

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use pillion_cdc::OnFailure;
use pillion_console::TraceStore;
use pillion_trace_context::telemetry::TelemetrySettings;

use super::flags::{BrokerFlags, CAPTURE_KINDS, ConfigurationFlags};
use super::process::{self, Kind};
use crate::config::{self, Layers, Parts};
use crate::embedded_postgres::{BinarySource, EmbeddedPostgres, EmbeddedPostgresOptions};
use crate::sidecar::Sidecar;
use crate::signals;
use crate::trace_view::TraceView;

/// Run the broker and the connector with an embedded PostgreSQL and a trace view, for local development
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dev                                       temporary data, removed on exit
  pillion dev --data-dir ./dev --postgres-port 5433 --otlp-port 4318
  pillion dev --table orders.outbox --table payments.outbox
  pillion dev --capture tables --table 'public.*'   capture the tables that you create

Without --data-dir, the data is temporary: its default applies only to `broker` and `run`.
A connector with --capture tables is retried (on.failure=pause) until its tables exist.
With an outbox, the table scheduled_events is ready, and the topics outbox.event.* are delivered
into received_events unless you configure subscriptions.

An installed PostgreSQL is used if there is one; otherwise it is downloaded once (about 15 MB).
It listens on 127.0.0.1, and your service can use it. The first line on standard output is the
broker's address.

The web console shows the traces that your service exports with OTLP over HTTP; the variables
to set are printed at startup. The receiver is not started if OTEL_* variables send traces
elsewhere or disable them, unless --otlp-port is given.")]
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
    /// Port of the OTLP/HTTP trace receiver on 127.0.0.1 [default: a free port]
    #[arg(long, value_name = "PORT")]
    otlp_port: Option<u16>,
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
        EmbeddedPostgresOptions { binaries: self.postgres_binaries, directory, port: self.postgres_port }
    }
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        // The receiver is dropped last, after this process has flushed its spans.
        let traces = match self.otlp_port {
            Some(port) => Some(TraceView::start(port).context("cannot use --otlp-port")?),
            None => {
                TraceView::start_if_wanted(&TelemetrySettings::from_environment("pillion", env!("CARGO_PKG_VERSION"))?)?
            }
        };
        let adjust = |settings: &mut TelemetrySettings| {
            if let Some(traces) = traces.as_ref().filter(|_| settings.export.is_none()) {
                traces.take_spans_of(settings);
            }
        };
        process::run_adjusted(Kind::Conversation, None, adjust, self.run(traces.as_ref().map(TraceView::store)))
    }

    async fn run(mut self, traces: Option<TraceStore>) -> Result<()> {
        let stop = signals::stop_on_signal()?;
        let parts = Parts { broker: true, connector: true };
        let kept = self.broker.data_dir.take();
        // Settings are checked before PostgreSQL is started for them.
        self.configuration.read(parts, |layers| self.add_to(layers, "postgresql://postgres@127.0.0.1/postgres"))?;

        let options = std::mem::take(&mut self.postgres).options(kept.as_ref().map(|kept| kept.join("postgres")));
        let mut postgres = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            started = EmbeddedPostgres::start(options) => started?,
        };
        // A temporary broker lives in PostgreSQL's temporary directory and goes with it.
        let base = kept.as_deref().unwrap_or(postgres.directory());
        self.broker.data_dir = Some(base.join("broker"));
        let url = postgres.url("postgres");
        let served = async {
            let mut configuration = self.configuration.read(parts, |layers| self.add_to(layers, &url))?;
            // A new database has no tables yet, and the user can create them only while it runs.
            let named = configuration.named_connectors.iter_mut().map(|named| &mut named.config);
            for connector in named.chain(&mut configuration.connector).filter(|one| one.capture.is_enabled()) {
                connector.on_failure = OnFailure::Pause;
            }
            let is_secured = configuration.broker.as_ref().is_some_and(|broker| {
                let first = broker.listeners.first().and_then(|first| broker.security_protocol(&first.name));
                first != Some(pillion_broker::SecurityProtocol::Plaintext)
            });
            let tables = configuration.connector.as_ref().filter(|connector| connector.capture.is_enabled());
            let topic_prefix = tables.map(|connector| connector.capture.topic_prefix().to_owned());
            let mut sidecar = Sidecar::start(configuration).await?;
            if let Some(traces) = &traces {
                sidecar.show_traces(traces);
            }
            let table = self.tables.first().and_then(|list| list.split(',').next()).unwrap_or("outbox");
            let example = example(&url, table, topic_prefix.as_deref());
            let outcome = match sidecar
                .announce()
                .and_then(|()| print_addresses(&sidecar, &url, &example, traces.as_ref(), is_secured))
            {
                Ok(()) => tokio::select! {
                    () = stop.cancelled() => Ok(()),
                    ended = sidecar.ended() => ended,
                    ended = postgres.ended() => ended,
                },
                Err(error) => Err(error),
            };
            outcome.and(sidecar.stop().await)
        };
        let outcome = served.await;
        outcome.and(postgres.stop().await)
    }

    fn add_to(&self, layers: &mut Layers, url: &str) {
        self.broker.add_to(layers);
        layers.add_flag("pillion dev", config::POSTGRES_URL, EmbeddedPostgres::connector_url(url));
        layers.add_flag("pillion dev", config::AUTO_INIT, "true".to_owned());
        if let Some(kind) = &self.capture {
            layers.add_flag("--capture", config::CAPTURE, kind.clone());
        }
        if !self.tables.is_empty() {
            layers.add_flag("--table", config::TABLE_INCLUDE_LIST, self.tables.join(","));
        }
        if layers.value(config::CAPTURE).is_none_or(|kind| !kind.trim().eq_ignore_ascii_case("tables")) {
            add_saga_defaults(layers);
        }
    }
}

/// Schedules events into the first outbox, and subscribes to the outboxes' topics unless a subscription is configured.
fn add_saga_defaults(layers: &mut Layers) {
    let tables = layers.value(config::TABLE_INCLUDE_LIST).unwrap_or("outbox");
    let first = tables.split(',').next().unwrap_or_default().trim().to_owned();
    let is_taken = tables.contains("scheduled_events");
    // A pattern names no table whose columns could be copied.
    if !is_taken
        && !layers.has(config::SCHEDULE_TABLE)
        && first.chars().all(|it| it.is_alphanumeric() || "._".contains(it))
    {
        layers.add_default(config::SCHEDULE_TABLE, "public.scheduled_events");
        layers.add_default(config::SCHEDULE_OUTBOX_TABLE, &first);
    }
    if !layers.has_subscriptions() {
        layers.add_flag("pillion dev", "subscription.dev.topics.pattern", r"outbox\.event\..*".to_owned());
    }
}

impl Default for PostgresFlags {
    fn default() -> Self {
        Self { postgres_binaries: BinarySource::Auto, postgres_port: 0 }
    }
}

/// The first steps: how to cause an event, and its topic. Only a table connector has a `topic_prefix`.
fn example(url: &str, table: &str, topic_prefix: Option<&str>) -> (String, String) {
    let Some(prefix) = topic_prefix else {
        let row = "(id, aggregatetype, aggregateid, type, payload) VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{}')";
        let write = format!("Write an event:\n  psql '{url}' -c \"INSERT INTO {table} {row}\"");
        return (write, "outbox.event.order".to_owned());
    };
    (format!("Create a table with a primary key, and change a row:\n  psql '{url}'"), format!("{prefix}.SCHEMA.TABLE"))
}

fn print_addresses(
    sidecar: &Sidecar,
    url: &str,
    (write, topic): &(String, String),
    traces: Option<&TraceStore>,
    is_secured: bool,
) -> Result<()> {
    let settings = if is_secured { ", adding -F and a file with your TLS and SASL settings" } else { "" };
    let address = sidecar.broker_address().context("the broker has no address")?;
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "\nPostgreSQL  {url}\nKafka       {address}")?;
    if let Some(console) = sidecar.console_url() {
        writeln!(stdout, "Console     {console}")?;
        if let Some(endpoint) = traces.map(TraceStore::endpoint) {
            writeln!(
                stdout,
                "Traces      {console}/#/traces

To see your service's traces, start it with:
  export OTEL_EXPORTER_OTLP_ENDPOINT={endpoint} OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf"
            )?;
        }
    }
    writeln!(
        stdout,
        "
{write}
Read it{settings}:
  kcat -b {address} -C -t {topic}
  pillion consume {topic} -b {address} --read-committed --json

Press Ctrl-C to stop."
    )?;
    stdout.flush()?;
    Ok(())
}
