//! Broker and connectors in one process, started and stopped in order.
//!
//! A connector is a client like any other: it speaks Kafka's protocol to the broker's address, also when that broker
//! is in this process. Invariant: the broker answers before a connector starts, and ends after all of them. A
//! connector's fatal error ends the process, unless that connector has `on.failure=pause`. The console answers first
//! and ends last, so that it can say what is not there yet, or any more.
//!
//! In a member of a replica set, the connectors publish only while it leads, `on.failure` defaults to `pause`, and a halt
//! of the member ends the process.

use std::collections::HashMap;
use std::io::{IsTerminal, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use pillion_broker::{Broker, BrokerConfig, ReplicaSet, RunningBroker, SecurityProtocol};
use pillion_cdc::{Connector, ConnectorConfig, ConnectorError, StartError};
use pillion_console::{Cluster, Console, Watched, WatchedConnector};
use pillion_trace_context::telemetry::{self, LogFormat, TelemetrySettings};
use tokio::task::{Id, JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::arbiter::PostgresArbiter;
use crate::backups::{self, Backups};
use crate::config::redaction::escaped;
use crate::config::{self, Configuration, NamedConnector};
use crate::reloading::{Reloading, Reread};
use crate::subscriptions::Subscriptions;
use crate::{failures, initial_topics, own_broker, pruning, source_checks};

/// Spans of this target are there for the log's lines only and are not exported: they last as long as the process.
pub(crate) const LOG_CONTEXT: &str = "log_context";

const RECORD_INTERVAL: Duration = Duration::from_secs(1);
const CRASHED: &str = "the connector crashed";

/// What runs. Stop it: dropping it ends the process's work without waiting for it.
pub(crate) struct Sidecar {
    broker: Option<RunningBroker>,
    connectors: Connectors,
    subscriptions: Subscriptions,
    backups: Backups,
    console: Option<Console>,
    data_directory: Option<DataDirectory>,
    topic_creation: Option<AbortOnDropHandle<()>>,
}

/// The broker's data directory, for messages.
struct DataDirectory {
    /// Absolute, because the usual mistake is another working directory.
    path: PathBuf,
    was_empty: bool,
}

/// A running connector, for messages.
#[derive(Default)]
struct ConnectorLabel {
    /// `None` for the connector of the plain keys.
    name: Option<String>,
    /// Its database, slot and brokers.
    route: String,
    uses_own_broker: bool,
}

/// Connectors at work, and what each is called in messages.
#[derive(Default)]
struct Connectors {
    tasks: JoinSet<Result<(), ConnectorError>>,
    labels: HashMap<Id, ConnectorLabel>,
    stop: CancellationToken,
    /// Where the console looks, if there is one.
    watched: Watched,
    /// The set whose leadership they wait for, if this process is a member of one.
    replica_set: Option<ReplicaSet>,
    _source_checks: Option<AbortOnDropHandle<()>>,
    pruning: JoinSet<()>,
}

/// Divides the memory budget among the table connectors.
fn share_memory_budget(configuration: &mut Configuration) {
    let budget =
        configuration.broker.as_ref().map_or_else(pillion_broker::MemoryBudget::detect, BrokerConfig::memory_budget);
    let Some(bytes) = budget.bytes().and_then(|bytes| usize::try_from(bytes).ok()) else { return };
    if !configuration.subscriptions.is_empty() {
        crate::allocator::fit_to(budget);
    }
    let named = configuration.named_connectors.iter_mut().map(|named| &mut named.config);
    let connectors: Vec<_> =
        configuration.connector.iter_mut().chain(named).filter(|it| it.capture.is_enabled()).collect();
    if let Some(share) = bytes.checked_div(connectors.len()) {
        crate::allocator::fit_to(budget);
        connectors.into_iter().for_each(|config| config.set_memory_budget(share));
    }
}

impl Sidecar {
    /// Starts what the configuration has.
    ///
    /// # Errors
    /// When the broker or the console cannot start: data directory, addresses.
    pub(crate) async fn start(mut configuration: Configuration) -> Result<Self> {
        telemetry::queue_logs();
        share_memory_budget(&mut configuration);
        for warning in &configuration.warnings {
            tracing::warn!("{warning}");
        }
        let has_login = has_login(&configuration)?;
        let backups = backups::Prepared::new(&mut configuration)?;
        let mut options = std::mem::take(&mut configuration.console_options);
        options.check_certificate()?;
        options.login = Some(has_login);
        options.awaits_start = true;
        options.memory_budget = configuration.broker.as_ref().map(BrokerConfig::memory_budget);
        if let Some(budget) = options.memory_budget {
            crate::allocator::fit_to(budget);
        }
        let console = Console::start_with(&configuration.console, &options).await?;
        let watched = console.as_ref().map(Console::watched).cloned().unwrap_or_default();
        let data_directory = configuration.broker.as_ref().map(DataDirectory::of);
        let broker = match configuration.broker.take() {
            Some(config) => {
                watched.broker_is_coming();
                Some(match configuration.arbiter.take().map(|url| PostgresArbiter::of_member(url, &config)) {
                    Some(arbiter) => Broker::start_member(config, Arc::new(arbiter)).await?,
                    None => Broker::start(config).await?,
                })
            }
            None => None,
        };
        for (name, address) in broker.iter().flat_map(|broker| broker.addresses()) {
            tracing::info!(listener = name, %address, "broker is listening");
        }
        let backups = match backups.zip(broker.as_ref()) {
            Some((prepared, broker)) => prepared.start(broker, &mut configuration, &watched).await?,
            None => Backups::default(),
        };
        let replica_set = broker.as_ref().and_then(RunningBroker::replica_set);
        let named = configuration.named_connectors.iter().map(|named| &named.config);
        let sources = configuration.connector.iter().chain(named).map(|it| (it.postgres.clone(), it.status.clone()));
        let check = |set| AbortOnDropHandle::new(tokio::spawn(source_checks::run(set, sources.collect())));
        let _source_checks = replica_set.clone().map(check);
        let connectors = Connectors { watched: watched.clone(), replica_set, _source_checks, ..Connectors::default() };
        let topic_creation =
            broker.as_ref().and_then(|broker| initial_topics::create_as_leader(broker, configuration.initial_topics));
        let subscriptions = Subscriptions::default();
        let mut sidecar = Self { broker, connectors, subscriptions, backups, console, data_directory, topic_creation };
        let own = sidecar.broker.as_ref();
        if let Some(broker) = own {
            broker.internal_access().into_iter().for_each(|access| watched.log_in_through(access));
            watched.show_cluster(own_broker::cluster(broker));
            watched.broker_started(broker.observer());
        }
        if let Some(config) = configuration.connector {
            sidecar.connectors.start(None, config, own.filter(|_| !configuration.is_bootstrap_given));
        }
        for NamedConnector { name, config, is_bootstrap_given } in configuration.named_connectors {
            sidecar.connectors.start(Some(name), config, own.filter(|_| !is_bootstrap_given));
        }
        for subscription in configuration.subscriptions {
            sidecar.subscriptions.start(subscription, own, &watched);
        }
        sidecar.connectors.pruning = pruning::start(&watched, sidecar.backups.destination.is_some());
        watched.started();
        // The caller prints to standard output next, which may be the same terminal or file.
        telemetry::flush_logs();
        Ok(sidecar)
    }

    /// Address of the broker's first listener, connectable from this machine.
    pub(crate) fn broker_address(&self) -> Option<SocketAddr> {
        self.broker.as_ref().map(own_broker::address)
    }

    /// The broker and the console's view of the process, for a part that the caller runs itself.
    pub(crate) fn parts(&self) -> (Option<&RunningBroker>, &Watched) {
        (self.broker.as_ref(), &self.connectors.watched)
    }

    /// Whether the data directory was restored, so that nothing may reach PostgreSQL.
    pub(crate) fn is_on_hold(&self) -> bool {
        self.backups.is_on_hold
    }

    /// The console's URL, if there is one.
    pub(crate) fn console_url(&self) -> Option<String> {
        self.console.as_ref().and_then(Console::page_url)
    }

    /// Where the console is, if there is one.
    pub(crate) fn console_address(&self) -> Option<SocketAddr> {
        self.console.as_ref().and_then(Console::page_address)
    }

    /// Has the console show the sagas of the service at this address.
    pub(crate) fn show_sagas(&self, url: String) {
        self.connectors.watched.show_sagas(url);
    }

    /// Shows these traces in the console, if there is one.
    pub(crate) fn show_traces(&self, traces: &pillion_console::TraceStore) {
        if let Some(console) = &self.console {
            console.show_traces(traces);
        }
    }

    /// Prints the address the broker's first listener is bound to: the first line on standard output, for scripts.
    pub(crate) fn announce(&self) -> Result<()> {
        let Some(broker) = &self.broker else { return Ok(()) };
        let mut stdout = std::io::stdout().lock();
        writeln!(stdout, "{}", broker.address())?;
        stdout.flush()?;
        Ok(())
    }

    /// Waits until a connector or a subscription fails, or the replica set's member halts; forever without either.
    ///
    /// # Errors
    /// Always, with the reason.
    pub(crate) async fn ended(&mut self) -> Result<()> {
        let replica_set = self.connectors.replica_set.clone();
        let (label, ended) = tokio::select! {
            biased;
            Some(reason) = async { Some(replica_set?.halted().await) } => return Err(reason.into()),
            Some(ended) = self.connectors.next() => ended,
            Some(error) = self.subscriptions.failure() => return Err(error),
            else => return std::future::pending().await,
        };
        let directory = self.data_directory.as_ref().filter(|_| label.uses_own_broker);
        let error = match ended {
            Ok(Ok(())) => anyhow!("the connector stopped unexpectedly"),
            Ok(Err(error)) => match (&error, directory) {
                (ConnectorError::Start(StartError::NoProgress { slot, .. }), Some(directory)) => {
                    directory.explain(slot, &error)
                }
                _ => error.into(),
            },
            Err(error) => anyhow::Error::new(error).context(CRASHED),
        };
        Err(label.attribute(error))
    }

    /// Prints what is running to standard error. Among JSON logs it is one more JSON line, so that parsers keep working.
    fn print_banner(&self) {
        let version = env!("CARGO_PKG_VERSION");
        let listeners = self.broker.iter().flat_map(RunningBroker::addresses).map(|(_, address)| address.to_string());
        let kafka = self.broker.as_ref().map(|_| listeners.collect::<Vec<_>>().join(", "));
        let data_directory = self.data_directory.as_ref().map(|directory| directory.path.display().to_string());
        let console = self.console_url();
        let replica_set = self.connectors.replica_set.as_ref().map(|set| {
            let status = set.status();
            format!("{}, node {}, on {}", status.name, status.node_id, set.peer_address())
        });
        let format = TelemetrySettings::from_environment("pillion", version).ok().and_then(|read| read.log_format);
        if !format.map_or_else(|| std::io::stderr().is_terminal(), |format| format == LogFormat::Human) {
            return tracing::info!(version, kafka, data_directory, console, replica_set, "pillion started");
        }
        let connector = |label: &ConnectorLabel| match &label.name {
            Some(name) => format!("{name}: {}", label.route),
            None => label.route.clone(),
        };
        let mut connectors: Vec<String> = self.connectors.labels.values().map(connector).collect();
        connectors.sort();
        let rows = [("Kafka", kafka), ("Data directory", data_directory), ("Web console", console)].into_iter();
        let rows = rows.chain([("Replica set", replica_set), ("Backups", self.backups.destination.clone())]);
        let rows = rows.chain(connectors.into_iter().map(|connector| ("Connector", Some(connector))));
        let rows = rows.chain(self.subscriptions.routes.iter().map(|route| ("Subscription", Some(route.clone()))));
        let lines: String =
            rows.filter_map(|(name, value)| Some(format!("  {name:16}{}\n", escaped(&value?)))).collect();
        telemetry::write_stderr(&format!("\npillion {version} started. Press Ctrl-C to stop it.\n{lines}"));
    }

    /// Stops the connectors, then the broker.
    ///
    /// # Errors
    /// What the connectors could not finish; the broker is stopped all the same.
    pub(crate) async fn stop(mut self) -> Result<()> {
        let mut outcome = Ok(());
        drop(self.topic_creation.take());
        self.connectors.watched.stopping();
        self.connectors.pruning.shutdown().await;
        self.backups.stop().await;
        self.connectors.stop.cancel();
        self.subscriptions.stop().await;
        while let Some((label, ended)) = self.connectors.next().await {
            let ended = ended.context(CRASHED).and_then(|ended| ended.context("the connector did not stop cleanly"));
            outcome = outcome.and(ended.map_err(|error| label.attribute(error)));
        }
        if let Some(broker) = self.broker {
            let closed = broker.shutdown().await.context("the broker did not stop cleanly");
            outcome = outcome.and(closed);
        }
        if let Some(console) = self.console {
            console.stop().await;
        }
        outcome
    }
}

/// Whether the console requires a login.
///
/// # Errors
/// When `ui.login=true`, but nothing could check a password.
fn has_login(configuration: &Configuration) -> Result<bool> {
    let wanted = configuration.console_options.login;
    let Some(broker) = &configuration.broker else {
        let first =
            configuration.connector.as_ref().or(configuration.named_connectors.first().map(|named| &named.config));
        let first = first.map(|it| &it.security).or(configuration.subscriptions.first().map(|it| &it.config.security));
        if wanted == Some(true) && first.is_none_or(|first| first.mechanism().is_none()) {
            bail!(
                "ui.login=true needs a cluster that checks passwords; connect to it with PLAIN or SCRAM, or remove ui.login"
            );
        }
        return Ok(wanted == Some(true));
    };
    let has_users = broker.authenticates_clients() || config::has_authorizer(broker);
    let has_tls = broker.listeners.iter().any(|one| broker.security_protocol(&one.name) == Some(SecurityProtocol::Ssl));
    match wanted {
        Some(true) if !has_users && !has_tls => {
            bail!(
                "ui.login=true needs a broker with users; add a SASL listener (see docs/security.md), or remove ui.login"
            )
        }
        Some(false) if has_users && configuration.console.listen.is_some() => {
            tracing::warn!(
                "ui.login=false: anyone who reaches the console bypasses the broker's authentication and ACLs"
            );
        }
        _ => {}
    }
    Ok(wanted.unwrap_or(has_users))
}

impl DataDirectory {
    fn of(config: &BrokerConfig) -> Self {
        let path = std::path::absolute(&config.data_directory).unwrap_or_else(|_| config.data_directory.clone());
        Self { was_empty: !path.join("meta.properties").exists(), path }
    }

    /// Explains a used slot without a progress record. A failed start initializes the directory, so the next one
    /// does not find it empty.
    fn explain(&self, slot: &str, error: &ConnectorError) -> anyhow::Error {
        let state = if self.was_empty { "was empty" } else { "has no record of this connector" };
        anyhow!(
            "the data directory {} {state}, but replication slot {slot} has been used before. The likely cause is a \
             different working directory or --data-dir, or a lost volume. Start again with the previous data \
             directory. If it is lost, empty this one and run `pillion restore`, or without a backup see \
             docs/operations.md#recover-a-lost-volume.\nDetails: {error}",
            self.path.display()
        )
    }
}

impl ConnectorLabel {
    /// Adds the connector's name to its error, if it has one.
    fn attribute(&self, error: anyhow::Error) -> anyhow::Error {
        match &self.name {
            Some(name) => error.context(format!("connector {name}")),
            None => error,
        }
    }
}

impl Connectors {
    /// Starts one; `broker` takes the place of its brokers.
    fn start(&mut self, name: Option<String>, mut config: ConnectorConfig, broker: Option<&RunningBroker>) {
        if let Some(broker) = broker {
            own_broker::direct_to(broker, &mut config.bootstrap_servers, &mut config.security);
        }
        let span = match &name {
            Some(name) => tracing::error_span!(target: LOG_CONTEXT, "connector", name),
            None => tracing::Span::none(),
        };
        let brokers = config.bootstrap_servers.join(",");
        span.in_scope(|| {
            tracing::info!(database = %config.postgres, slot = config.slot, broker = brokers, "connector is starting");
        });
        let (bootstrap_servers, security) = (config.bootstrap_servers.clone(), config.security.clone());
        self.watched.show_cluster(Cluster { bootstrap_servers, security });
        self.watched.connector_started(WatchedConnector {
            name: name.clone().unwrap_or_else(|| "default".to_owned()),
            status: config.status.clone(),
            config: Arc::new(config.clone()),
        });
        let mut route = format!("{}, slot {}, to {brokers}", config.postgres, config.slot);
        if config.capture.is_enabled() {
            route.push_str(&format!(", topics {}.*", config.capture.topic_prefix()));
        }
        let (replica_set, stop) = (self.replica_set.clone(), self.stop.clone());
        let running = async move {
            match replica_set {
                Some(set) => Connector::run_while_leader(config, &set.status().name, set.leadership(), stop).await,
                None => Connector::run_on_thread(config, stop).await,
            }
        };
        let task = self.tasks.spawn(running.instrument(span));
        self.labels.insert(task.id(), ConnectorLabel { name, route, uses_own_broker: broker.is_some() });
    }

    /// The next one that ends; `None` when none is left. Dropping the future takes nothing.
    async fn next(&mut self) -> Option<(ConnectorLabel, Result<Result<(), ConnectorError>, JoinError>)> {
        let (id, ended) = match self.tasks.join_next_with_id().await? {
            Ok((id, ended)) => (id, Ok(ended)),
            Err(error) => (error.id(), Err(error)),
        };
        Some((self.labels.remove(&id).unwrap_or_default(), ended))
    }
}

/// Runs a configuration until `stop` is cancelled or a part cannot go on; stops in order either way. SIGHUP has it read
/// anew by `reread`.
pub(crate) async fn run(configuration: Configuration, reread: Reread, stop: CancellationToken) -> Result<()> {
    let mut reloading = Reloading::new(reread, configuration.fixed.clone())?;
    let mut sidecar = Sidecar::start(configuration).await?;
    let mut recorder = sidecar.data_directory.as_ref().map(|directory| failures::Recorder::new(&directory.path));
    let outcome = match sidecar.announce().map(|()| sidecar.print_banner()) {
        Ok(()) => loop {
            if let Some(recorder) = &mut recorder {
                recorder.record(&sidecar.connectors.watched, None).await;
            }
            let has_clients = !sidecar.connectors.labels.is_empty() || !sidecar.subscriptions.routes.is_empty();
            tokio::select! {
                () = stop.cancelled() => break Ok(()),
                ended = sidecar.ended() => break ended,
                () = reloading.asked() => {}
                () = tokio::time::sleep(RECORD_INTERVAL), if has_clients => continue,
            }
            if let Some(console) = &sidecar.console {
                console.reload_certificate().await;
            }
            reloading.reload(sidecar.broker.as_ref()).await;
        },
        Err(error) => Err(error),
    };
    if let Some(recorder) = &mut recorder {
        recorder.record(&sidecar.connectors.watched, outcome.as_ref().err()).await;
    }
    let stopped = sidecar.stop().await;
    outcome.and(stopped)
}
