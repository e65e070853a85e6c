//! Broker and connectors in one process, started and stopped in order.
//!
//! A connector is a client like any other: it speaks Kafka's protocol to the broker's address, also when that broker
//! is in this process. Invariant: the broker answers before a connector starts, and ends after all of them. A
//! connector's fatal error ends the process, unless that connector has `on.failure=pause`. The console answers first
//! and ends last, so that it can say what is not there yet, or any more.
//!
//! In a member of a replica set, the connectors publish only while it leads, `on.failure` defaults to `pause`, and a halt
//! of the member ends the process.

mod idle;
mod logins;
mod memory;
mod parts;
mod work;

use std::io::{IsTerminal, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use pillion_broker::{Broker, BrokerConfig, RunningBroker};
use pillion_cdc::schedule::is_awaited_by_timers;
use pillion_cdc::subscription::SubscriptionStatus;
use pillion_cdc::{ConnectorError, StartError};
use pillion_console::{Console, StartCondition, Watched};
use pillion_trace_context::telemetry::{self, LogFormat, TelemetrySettings};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::parts::{Part, Parts};
pub(crate) use self::work::{Name, Work};
use crate::arbiter::PostgresArbiter;
use crate::backups::empty::Guard;
use crate::backups::{BackupState, Backups, Slots};
use crate::config::redaction::escaped;
use crate::config::{Configuration, Connector, Subscription};
use crate::pruning::Pruning;
use crate::reloading::{Reloading, Reread};
use crate::{backups, failures, initial_topics, own_broker, source_checks};

use logins::Logins;
pub(crate) use logins::{ConsoleLogin, console_login};
use rustix::fs::Mode;

const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// What runs. Stop it: dropping it ends the process's work without waiting for it.
pub(crate) struct Sidecar {
    broker: Option<RunningBroker>,
    pub(crate) parts: Parts,
    /// They outlast the parts, for the last backup.
    backups: Option<Backups>,
    /// Whether the data directory was restored, so that nothing may reach PostgreSQL.
    pub(crate) is_on_hold: bool,
    watched: Watched,
    console: Option<Console>,
    data_directory: Option<DataDirectory>,
    /// The tasks that serve the broker itself.
    tasks: Vec<AbortOnDropHandle<()>>,
    /// Commands use the local credential only while its file is open.
    local_login: Option<std::fs::File>,
}

/// The broker's data directory, for messages.
struct DataDirectory {
    /// Absolute, because the usual mistake is another working directory.
    path: PathBuf,
    was_empty: bool,
}

/// A process whose console responds, before it has touched its data directory.
struct Starting {
    configuration: Configuration,
    watched: Watched,
    backup_memory: pillion_backup::Reservation,
    logins: Option<Logins>,
}

impl Starting {
    /// The caller keeps the console until the start has succeeded, so that it can outlast a failure.
    async fn begin(mut configuration: Configuration) -> Result<(Self, Option<Console>)> {
        telemetry::queue_logs();
        memory::share_budget(&mut configuration);
        for warning in &configuration.warnings {
            tracing::warn!("{warning}");
        }
        let login = console_login(&configuration)?;
        if let Some(broker) = &mut configuration.broker {
            broker.needs_internal_listener = login != ConsoleLogin::Off;
        }
        let backup_memory =
            pillion_backup::Reservation::of(configuration.broker.as_ref().and_then(|it| it.memory_budget().bytes()));
        if let (Some(broker), Some(_)) = (&mut configuration.broker, &configuration.backup.destination) {
            broker.reserve_memory(pillion_backup::MEMORY_BYTES);
        }
        let config = &mut configuration.console;
        config.check_certificate()?;
        config.login = Some(login != ConsoleLogin::Off);
        config.has_open_monitoring = login == ConsoleLogin::Implied;
        config.awaits_start = true;
        config.memory_budget = configuration.broker.as_ref().map(BrokerConfig::memory_budget);
        if let Some(budget) = config.memory_budget {
            crate::allocator::fit_to(budget);
        }
        let console = Console::start(config).await?;
        let watched = console.as_ref().map(Console::watched).cloned().unwrap_or_default();
        let connectors =
            configuration.connectors.iter().map(|it| StartCondition::of_connector(it.name(), &it.handle()));
        let subscriptions = configuration.subscriptions.iter().map(|it| StartCondition::of_subscription(&it.config));
        watched.set_start_conditions(connectors.chain(subscriptions));
        let logins = Logins::new(&configuration, console.as_ref());
        Ok((Self { configuration, watched, backup_memory, logins }, console))
    }

    /// Waits until the data directory may be opened. It may be dropped at any point.
    async fn admit(&mut self) -> Result<Option<Guard>> {
        Box::pin(Guard::admit(&mut self.configuration, &self.watched)).await
    }
}

impl Sidecar {
    /// Starts what the configuration has.
    ///
    /// # Errors
    /// When the broker or the console cannot start: data directory, addresses.
    pub(crate) async fn start(configuration: Configuration) -> Result<Self> {
        Self::start_except(configuration, &[]).await
    }

    /// As [`Self::start`], but the parts named in `held` wait until the caller starts them.
    pub(crate) async fn start_except(configuration: Configuration, held: &[Name]) -> Result<Self> {
        let (mut starting, console) = Starting::begin(configuration).await?;
        let guard = starting.admit().await?;
        Ok(Self { console, ..Self::start_admitted(starting, guard, held).await? })
    }

    /// As [`Self::start`], but it follows `sidecar.ordinal`, and returns `None` if it was stopped while it waited.
    async fn start_unless_stopped(configuration: Configuration, stop: &CancellationToken) -> Result<Option<Self>> {
        let ordinal = configuration.sidecar_ordinal;
        let directory = configuration.broker.as_ref().map(|broker| broker.data_directory.clone());
        let (mut starting, console) = Starting::begin(configuration).await?;
        let watched = starting.watched.clone();
        if ordinal.is_some_and(|ordinal| ordinal > 0) {
            idle::report_further_replica(&watched);
            stop.cancelled().await;
            return Ok(None);
        }
        let started = match stop.run_until_cancelled(starting.admit()).await {
            None => return Ok(None),
            Some(Ok(guard)) => Self::start_admitted(starting, guard, &[]).await,
            Some(Err(error)) => Err(error),
        };
        if let Err(error) = &started
            && ordinal.is_some()
        {
            stop.run_until_cancelled(idle::after_failed_start(&watched, error, directory.as_deref())).await;
        }
        Ok(Some(Self { console, ..started? }))
    }

    async fn start_admitted(starting: Starting, guard: Option<Guard>, held: &[Name]) -> Result<Self> {
        let Starting { mut configuration, watched, backup_memory, logins } = starting;
        let backups = backups::Prepared::new(&mut configuration, backup_memory)?;
        initial_topics::create(&configuration).await?;
        let data_directory = configuration.broker.as_ref().map(DataDirectory::of);
        let (broker, local_login) = start_broker(&mut configuration, &watched, logins).await?.unzip();
        let is_on_hold = backups.as_ref().is_some_and(backups::Prepared::is_on_hold);
        let (mut own_backups, mut tasks) = (None, Vec::new());
        let state = backups.as_ref().and_then(backups::Prepared::state);
        let mut slots =
            Arc::new(Slots::new(&configuration.backup, &configuration.connectors, None, watch::Sender::default()));
        if let Some((broker, backups)) = broker.as_ref().zip(backups) {
            direct_to(broker, &mut configuration);
            backups.state().into_iter().for_each(|state| watched.show_backups(state));
            if let Some(guard) = guard {
                tasks.push(guard.watch(broker.backup_source()).await?);
            }
            if !is_on_hold {
                (slots, own_backups) = backups.start(broker, &configuration.connectors).await?;
            }
            if let Some(set) = broker.replica_set() {
                let sources = configuration.connectors.iter().map(|it| (it.config.postgres.clone(), it.status.clone()));
                tasks.push(AbortOnDropHandle::new(tokio::spawn(source_checks::run(set, sources.collect()))));
            }
            tasks.extend(initial_topics::create_as_leader(broker, configuration.initial_topics.clone()));
            broker.internal_access().into_iter().for_each(|access| watched.log_in_through(access));
            watched.show_cluster(own_broker::cluster(broker));
            watched.broker_started(broker.observer());
        }
        let mut parts = Parts::default();
        if is_on_hold {
            tracing::warn!("{}", backups::restored::ON_HOLD);
        } else {
            for work in all_work(configuration, slots, state) {
                work.show_in(&watched);
                let part = parts.add(work, broker.as_ref().and_then(RunningBroker::replica_set));
                if held.contains(&part.work.name()) { part.hold().await } else { part.start() }
            }
        }
        watched.started();
        // The caller prints to standard output next, which may be the same terminal or file.
        telemetry::flush_logs();
        Ok(Self {
            broker,
            parts,
            backups: own_backups,
            is_on_hold,
            watched,
            console: None,
            data_directory,
            tasks,
            local_login: local_login.flatten(),
        })
    }

    /// Address of the broker's first listener, connectable from this machine.
    pub(crate) fn broker_address(&self) -> Option<SocketAddr> {
        self.broker.as_ref().map(own_broker::address)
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
        self.watched.show_sagas(url);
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
        let replica_set = self.broker.as_ref().and_then(RunningBroker::replica_set);
        let (work, mut error) = tokio::select! {
            biased;
            Some(reason) = async { Some(replica_set?.halted().await) } => return Err(reason.into()),
            failure = self.parts.failure() => failure,
        };
        if let Some(cause @ ConnectorError::Start(StartError::NoProgress { slot, .. })) = error.downcast_ref()
            && matches!(work, Work::Connector(connector) if connector.uses_own_broker)
            && let Some(directory) = &self.data_directory
        {
            error = directory.explain(slot, cause);
        }
        Err(work.name().attribute(error))
    }

    /// Prints what is running to standard error. Among JSON logs it is one more JSON line, so that parsers keep working.
    fn print_banner(&self) {
        let version = env!("CARGO_PKG_VERSION");
        let listeners = self.broker.iter().flat_map(RunningBroker::addresses).map(|(_, address)| address.to_string());
        let kafka = self.broker.as_ref().map(|_| listeners.collect::<Vec<_>>().join(", "));
        let data_directory = self.data_directory.as_ref().map(|directory| directory.path.display().to_string());
        let console = self.console_url();
        let replica_set = self.broker.as_ref().and_then(RunningBroker::replica_set).map(|set| {
            let status = set.status();
            format!("{}, node {}, on {}", status.name, status.node_id, set.peer_address())
        });
        let format = TelemetrySettings::from_environment("pillion", version).ok().and_then(|read| read.log_format);
        if !format.map_or_else(|| std::io::stderr().is_terminal(), |format| format == LogFormat::Human) {
            return tracing::info!(version, kafka, data_directory, console, replica_set, "pillion started");
        }
        let mut parts: Vec<_> = self.parts.iter().filter_map(Work::banner_row).collect();
        parts.extend(self.backups.as_ref().map(|backups| ("Backups", backups.destination.clone())));
        parts.sort();
        let rows = [("Kafka", kafka), ("Data directory", data_directory), ("Web console", console)].into_iter();
        let login = self
            .local_login
            .is_some()
            .then(|| "`pillion console`; for a Kafka client, see `pillion add client --help`".to_owned());
        let rows = rows
            .chain([("Log in with", login), ("Replica set", replica_set)])
            .filter_map(|(name, value)| Some((name, value?)));
        let lines: String =
            rows.chain(parts).map(|(name, value)| format!("  {name:16}{}\n", escaped(&value))).collect();
        telemetry::write_stderr(&format!("\npillion {version} started. Press Ctrl-C to stop it.\n{lines}"));
    }

    /// Stops the parts, takes a single node's last backup, and stops the broker.
    ///
    /// # Errors
    /// What the connectors could not finish; the broker is stopped all the same.
    pub(crate) async fn stop(self) -> Result<()> {
        drop(self.tasks);
        self.watched.stopping();
        let mut outcome = self.parts.stop().await;
        if let Some(broker) = self.broker {
            if let Some(backups) = self.backups {
                // A member's peers have its records, and wait for its handover.
                if broker.replica_set().is_none() {
                    backups.take_last(&broker).await;
                }
                backups.stop().await;
            }
            let closed = broker.shutdown().await.context("the broker did not stop cleanly");
            outcome = outcome.and(closed);
        }
        if let Some(console) = self.console {
            console.stop().await;
        }
        outcome
    }
}

/// Resolves the cluster of every connector and subscription that has no `bootstrap.servers`.
fn direct_to(broker: &RunningBroker, configuration: &mut Configuration) {
    configuration.direct_connectors(|servers, security| own_broker::direct_to(broker, servers, security));
    for Subscription { config, .. } in configuration.subscriptions.iter_mut().filter(|it| it.uses_own_broker) {
        own_broker::direct_to(broker, &mut config.bootstrap_servers, &mut config.security);
    }
}

/// The parts of a configuration, in the order in which they start.
fn all_work(
    Configuration { connectors, mut subscriptions, .. }: Configuration,
    slots: Arc<Slots>,
    state: Option<watch::Receiver<BackupState>>,
) -> Vec<Work> {
    // The databases of `pillion dev` are reset on purpose.
    for Subscription { config, .. } in subscriptions.iter_mut().filter(|it| !it.config.is_disposable) {
        connectors.iter().for_each(|connector| config.senders.add(connector.name(), &connector.handle()));
    }
    introduce_peers(&connectors);
    let mut all = vec![Work::SlotCopies(slots)];
    all.extend(connectors.iter().cloned().map(Box::new).map(Work::Connector));
    let subscriptions = Vec::from_iter(subscriptions.into_iter().map(|it| Arc::new(it.config)));
    let pruning = Pruning::of_all(&connectors, &subscriptions, state.as_ref());
    all.extend(subscriptions.into_iter().map(|config| Work::Subscription(config, SubscriptionStatus::default())));
    all.extend(pruning.into_iter().map(Arc::new).map(Work::Pruning));
    all
}

/// Lets each connector's timers wait for the backlogs of the other outboxes, which may have replies.
fn introduce_peers(connectors: &[Connector]) {
    for other in connectors.iter().filter(|other| is_awaited_by_timers(&other.config)) {
        for own in connectors.iter().filter(|own| own.section != other.section) {
            own.status.await_connector(other.name(), &other.status);
        }
    }
}

/// Starts the broker if the configuration has one, and also returns the file of its local credential.
async fn start_broker(
    configuration: &mut Configuration,
    watched: &Watched,
    logins: Option<Logins>,
) -> Result<Option<(RunningBroker, Option<std::fs::File>)>> {
    let Some((config, logins)) = configuration.broker.take().zip(logins) else { return Ok(None) };
    watched.broker_is_coming();
    let broker = match configuration.arbiter.take().map(|url| PostgresArbiter::of_member(url, &config)) {
        Some(arbiter) => Broker::start_member(config, Arc::new(arbiter)).await?,
        None => Broker::start(config).await?,
    };
    if let Err(refusal) = Box::pin(logins.refuse_lockout(&broker)).await {
        broker.shutdown().await?;
        return Err(refusal);
    }
    for (name, address) in broker.addresses() {
        tracing::info!(listener = name, %address, "broker is listening");
    }
    let local_login = logins.publish(&broker);
    Ok(Some((broker, local_login)))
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

/// Runs a configuration until `stop` is cancelled or a part cannot go on; stops in order either way. SIGHUP has it read
/// anew by `reread`.
pub(crate) async fn run(configuration: Configuration, reread: Reread, stop: CancellationToken) -> Result<()> {
    let mut reloading = Reloading::new(reread, configuration.fixed.clone())?;
    // Backups and temporary files hold records too, and other users must not read them.
    let mask = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(mask | Mode::RWXO);
    let Some(mut sidecar) = Sidecar::start_unless_stopped(configuration, &stop).await? else { return Ok(()) };
    let mut recorder = sidecar.data_directory.as_ref().map(|directory| failures::Recorder::new(&directory.path));
    let outcome = match sidecar.announce().map(|()| sidecar.print_banner()) {
        Ok(()) => loop {
            if let Some(recorder) = &mut recorder {
                recorder.record(sidecar.parts.iter().filter_map(Work::failure_entry), None).await;
            }
            let has_clients = sidecar.parts.iter().any(|work| work.failure_entry().is_some());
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
        recorder.record(sidecar.parts.iter().filter_map(Work::failure_entry), outcome.as_ref().err()).await;
    }
    // A failure may mean that this directory is stale, so it must not become the newest backup.
    if outcome.is_err()
        && let Some(backups) = sidecar.backups.take()
    {
        backups.stop().await;
    }
    let stopped = sidecar.stop().await;
    outcome.and(stopped)
}
