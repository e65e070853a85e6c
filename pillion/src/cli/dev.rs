//! `pillion dev`: `pillion run` on a PostgreSQL of its own.

mod banner;
mod connector;
mod database;
mod repair;
mod subscription;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use pillion_cdc::internal::tolerate_migrations;
use pillion_cdc::{ConnectorConfig, OnFailure, PostgresUrl, TableName};
use pillion_console::TraceStore;
use pillion_trace_context::telemetry::TelemetrySettings;

use self::connector::DevConnector;
use self::database::{Database, TableState};
use self::repair::Repair;
use self::subscription::DevSubscription;
use super::flags::{BrokerFlags, CAPTURE_KINDS, ConfigurationFlags};
use super::process::{self, Kind};
use crate::config::{self, Configuration, Layers, Parts, Subscription};
use crate::embedded_postgres::{BinarySource, EmbeddedPostgres, EmbeddedPostgresOptions};
use crate::sidecar::Sidecar;
use crate::signals;
use crate::trace_view::TraceView;

const PARTS: Parts = Parts { broker: true, connector: true };

/// Run the broker and the connector with an embedded PostgreSQL and a trace view, for local development
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dev                                       temporary data, removed on exit
  pillion dev --data-dir ./dev --postgres-port 5433 --otlp-port 4318
  pillion dev --table orders.outbox --table payments.outbox
  pillion dev --capture tables --table 'public.*'   capture the tables that you create

Without --data-dir, the data is temporary: its default applies only to `broker` and `run`.
A connector that fails is retried (on.failure=pause), and a row that cannot be published becomes
a dead letter unless you set on.error. Your migrations can create, drop and recreate the outbox.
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
    /// Do not create received_events, nor the subscription that fills it
    #[arg(long)]
    no_subscription: bool,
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
        let kept = self.broker.data_dir.take();
        // Settings are checked before PostgreSQL is started for them.
        self.configuration.read(PARTS, |layers| self.add_to(layers, "postgresql://postgres@127.0.0.1/postgres"))?;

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
            let (mut sidecar, mut repair, is_secured) = self.start(&url).await?;
            if let Some(traces) = &traces {
                sidecar.show_traces(traces);
            }
            let serving = async {
                until(|| sidecar.is_on_hold() || repair.has_started()).await;
                sidecar.announce()?;
                let example = banner::example(&url, repair.first_connector().context("no connector is configured")?);
                banner::print(&sidecar, &url, &example, traces.as_ref(), is_secured)?;
                if sidecar.is_on_hold() { sidecar.ended().await } else { repair.run(&mut sidecar).await }
            };
            let outcome = tokio::select! {
                () = stop.cancelled() => Ok(()),
                ended = postgres.ended() => ended,
                ended = Box::pin(serving) => ended,
            };
            repair.stop().await;
            outcome.and(sidecar.stop().await)
        };
        let outcome = served.await;
        outcome.and(postgres.stop().await)
    }

    /// Starts everything but PostgreSQL. Also returns whether the broker's first listener needs TLS or SASL.
    async fn start(&self, url: &str) -> Result<(Sidecar, Repair, bool)> {
        let mut layers = self.configuration.layers(PARTS, |layers| self.add_to(layers, url));
        let [schedule, outbox] =
            [config::SCHEDULE_TABLE, config::SCHEDULE_OUTBOX_TABLE].map(|key| layers.value(key).map(str::to_owned));
        let has_outbox = layers.value(config::CAPTURE).is_none_or(|kind| !kind.trim().eq_ignore_ascii_case("tables"));
        let is_implicit = has_outbox && !self.no_subscription && !layers.has_subscriptions();
        if is_implicit {
            layers.add_flag("pillion dev", "subscription.dev.topics.pattern", r"outbox\.event\..*".to_owned());
        }
        let mut configuration = Configuration::read(layers, PARTS)?;
        let mut database = Database::open(url).await?;
        let mut timers = None;
        if let Some(connector) = configuration.connector.as_mut().filter(|_| has_outbox) {
            timers = add_schedule(&database, connector, schedule.as_deref(), outbox.is_some()).await?;
        }
        let own = EmbeddedPostgres::connector_url(url).parse()?;
        let (mut connectors, mut local) = supervised(&mut configuration, &own, schedule.is_none())?;
        local.retain(|it| !is_implicit || !connectors.iter().any(|one| one.config.tables.contains(&it.config.table)));
        let outboxes = connectors.iter().map(|it| &it.config).filter(|config| !config.capture.is_enabled());
        let outboxes = outboxes.flat_map(|it| it.tables.iter().map(|table| (table, Some(&*it.publication))));
        let others = local.iter().map(|it| &it.config.table).chain(&timers).map(|table| (table, None));
        database.watch(&Vec::from_iter(outboxes.chain(others))).await?;
        for connector in &mut connectors {
            // The developer could not fix the cause without a running PostgreSQL.
            if let Err(error) = connector.adopt_if_recreated(&database).await {
                let reason = format!("{error:#}");
                tracing::warn!(reason, "the outbox's existing rows are not published; use `pillion outbox republish`");
            }
        }
        let mut tables = Vec::new();
        for subscription in &local {
            tables.push(database.state_of(&subscription.config.table).await?);
        }
        let is_secured = configuration.broker.as_ref().is_some_and(|broker| {
            let first = broker.listeners.first().and_then(|first| broker.security_protocol(&first.name));
            first != Some(pillion_broker::SecurityProtocol::Plaintext)
        });
        let sidecar = Sidecar::start(configuration).await?;
        let start = |(subscription, table)| DevSubscription::start(subscription, is_implicit, table, &sidecar);
        let subscriptions = local.into_iter().zip(tables).filter(|_| !sidecar.is_on_hold()).map(start).collect();
        Ok((sidecar, Repair::new(database, connectors, subscriptions), is_secured))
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
        layers.add_default("on.failure", "pause");
        if layers.value("on.failure") == Some("pause") {
            // The stream keeps a row as it was written, so the developer could not correct it.
            layers.add_default("on.error", "dead-letter");
        }
    }
}

/// Keeps failures from ending the process, which would take the developer's database with it, unless an outbox connector
/// has `on.failure=stop`. Returns the connectors of the database `own`, and takes its subscriptions out of the
/// configuration.
fn supervised(
    configuration: &mut Configuration,
    own: &PostgresUrl,
    is_schedule_implicit: bool,
) -> Result<(Vec<DevConnector>, Vec<Subscription>)> {
    let is_own = |url: &PostgresUrl| {
        (url.port(), url.database()) == (own.port(), own.database())
            && ["127.0.0.1", "localhost"].contains(&&*url.host())
    };
    let first =
        configuration.connector.iter_mut().map(|it| (it, configuration.is_bootstrap_given, is_schedule_implicit));
    let named = configuration.named_connectors.iter_mut().map(|it| (&mut it.config, it.is_bootstrap_given, false));
    let mut connectors = Vec::new();
    for (config, is_bootstrap_given, is_schedule_implicit) in first.chain(named) {
        let ends_process = config.on_failure == OnFailure::Stop && !config.capture.is_enabled();
        let is_taken_over = is_own(&config.postgres) && configuration.arbiter.is_none();
        config.on_failure = if is_taken_over || ends_process { OnFailure::Stop } else { OnFailure::Pause };
        if is_own(&config.postgres) && !ends_process {
            tolerate_migrations(config, is_schedule_implicit);
        }
        connectors.extend(
            is_own(&config.postgres).then(|| DevConnector::new(config.clone(), !is_bootstrap_given, ends_process)),
        );
    }
    for subscription in &mut configuration.subscriptions {
        subscription.config.set("on.failure", "pause").map_err(anyhow::Error::msg)?;
    }
    Ok((connectors, configuration.subscriptions.extract_if(.., |it| is_own(&it.config.postgres)).collect()))
}

/// Defaults to the table `scheduled_events` if that name is free, and to the outbox that it was created for or the first.
/// Returns the table.
async fn add_schedule(
    database: &Database,
    connector: &mut ConnectorConfig,
    given: Option<&str>,
    has_outbox: bool,
) -> Result<Option<TableName>> {
    let table: TableName = given.unwrap_or("scheduled_events").trim().parse()?;
    let first = connector.tables.iter().find(|table| is_plain(table));
    let Some(outbox) = database.outbox_of(&table, &connector.tables).await?.or(first).cloned() else { return Ok(None) };
    if given.is_none() {
        if connector.tables.contains(&table) || database.state_of(&table).await? == TableState::Unmarked {
            tracing::warn!(%table, "scheduled events are off, because this table is yours; name another in schedule.table");
            return Ok(None);
        }
        connector.set(config::SCHEDULE_TABLE, &table.to_string())?;
    }
    if !has_outbox {
        connector.set(config::SCHEDULE_OUTBOX_TABLE, &outbox.to_string())?;
    }
    Ok(Some(table))
}

/// Waits for a state of this process, for at most half a minute.
async fn until(condition: impl Fn() -> bool) {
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
