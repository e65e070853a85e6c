//! The periodic backups of this process's broker.
//!
//! They run on their own threads, so a slow or hanging destination cannot take the broker's. The bound on the retained
//! WAL is enforced outside them for the same reason.

mod admission;
pub(crate) mod control;
pub(crate) mod copy_mark;
pub(crate) mod empty;
mod note;
mod ownership;
pub(crate) mod restored;
mod runner;
mod silence;
mod slots;
mod takeover;

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use pillion_backup::{BackupConfig, Destination, Heartbeat, HeartbeatWriter, Pacing, Reservation, Store};
use pillion_broker::{ReplicaSet, RunningBroker};
use pillion_cdc::Terms;
pub(crate) use pillion_console::documents::Backups as BackupState;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::config::{Configuration, Connector};
use control::{Kind, Request, Update};
use ownership::Databases;
use restored::{ON_HOLD, Restored};
use runner::Runner;
pub(crate) use slots::Slots;
pub(crate) use takeover::existing_histories;

/// Enough for the reader and the writes to a directory.
const BLOCKING_THREADS_MAX: usize = 6;
/// Half of the time that Docker gives a container to stop.
const LAST_BACKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Dropping it abandons a running backup, which releases its cut.
pub(crate) struct Backups {
    pub(crate) destination: String,
    requests: mpsc::Sender<Request>,
    pacing: Pacing,
    tasks: JoinSet<()>,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

/// Everything that is checked before the broker starts.
pub(crate) struct Prepared {
    config: BackupConfig,
    store: Option<Store>,
    directory: PathBuf,
    restored: Option<Restored>,
    databases: Databases,
    memory: Reservation,
    pacing: Pacing,
    state: watch::Sender<BackupState>,
}

impl Prepared {
    /// `None` without a broker.
    pub(crate) fn new(configuration: &mut Configuration, memory: Reservation) -> Result<Option<Self>> {
        let Some(broker) = &mut configuration.broker else { return Ok(None) };
        let (config, directory) = (configuration.backup.clone(), broker.data_directory.clone());
        let mut restored = Restored::read(&directory)?;
        if let Some(restored) = restored.as_mut().filter(|it| it.is_automatic) {
            restored.is_automatic = false;
            restored.write(&directory)?;
        }
        match restored {
            Some(_) if configuration.arbiter.is_some() => bail!(
                "{} was restored as a single node; start it once with --resume-after-restore and without --cluster, and \
                 then convert it as in docs/backups.md#replica-sets",
                directory.display()
            ),
            None if config.resumes => tracing::warn!("no restore is waiting, so remove --resume-after-restore"),
            Some(_) => broker.follow_restore(),
            None => {}
        }
        let awaits_resume = restored.is_some() && !config.resumes;
        let store = if awaits_resume { None } else { Store::open(&config)? };
        let mut state = BackupState { awaits_resume, ..BackupState::default() };
        if let Some(destination) = &config.destination {
            state.destination = Some(destination.to_string());
            state.interval_ms = config.interval.as_millis() as u64;
        }
        if awaits_resume {
            broker.delete_nothing();
            state.stops_connectors = !configuration.connectors.is_empty() || !configuration.subscriptions.is_empty();
            state.problems = vec![ON_HOLD.to_owned()];
        }
        Ok(Some(Self {
            config,
            store,
            directory,
            restored,
            databases: Databases::of(configuration),
            memory,
            pacing: Pacing::default(),
            state: watch::Sender::new(state),
        }))
    }

    /// Whether the directory was restored, and waits to be resumed.
    pub(crate) fn is_on_hold(&self) -> bool {
        self.restored.is_some() && !self.config.resumes
    }

    /// `None` if there are no backups and no restore to report on.
    pub(crate) fn state(&self) -> Option<watch::Receiver<BackupState>> {
        (self.store.is_some() || self.is_on_hold()).then(|| self.state.subscribe())
    }

    /// Resumes after a restore if that was requested, and starts the backups if there is a destination.
    pub(crate) async fn start(
        mut self,
        broker: &RunningBroker,
        connectors: &[Connector],
    ) -> Result<(Arc<Slots>, Option<Backups>)> {
        if let Some(restored) = self.restored.take() {
            restored.check_ownership(&self.databases, connectors, self.store.as_ref()).await?;
            restored.require_newest(connectors, self.store.as_ref()).await?;
            restored.resume(broker, &self.directory, connectors).await?;
        }
        let slots = Arc::new(Slots::new(&self.config, connectors, Some(broker.backup_source()), self.state.clone()));
        let Some(store) = self.store.take() else { return Ok((slots, None)) };
        if self.config.restores_if_empty && broker.replica_set().is_none() {
            takeover::require_no_successor(&store, &broker.backup_source(), &self.databases).await?;
        }
        let (runtime, mut tasks) = (self.runtime(&store)?, JoinSet::new());
        if let Some(set) = broker.replica_set() {
            tasks.spawn_on(empty::point_to_backups(set, store.clone(), self.directory.clone()), runtime.handle());
        }
        let (requests, receiver) = control::listen(&self.directory, &mut tasks);
        let terms = Terms(broker.replica_set().as_ref().map(ReplicaSet::leadership));
        let (destination, pacing) = (store.destination().to_string(), self.pacing.clone());
        tasks.spawn_on(
            Runner::new(self, store, broker.backup_source(), Arc::clone(&slots)).run(terms, receiver),
            runtime.handle(),
        );
        Ok((slots, Some(Backups { destination, requests, pacing, tasks, runtime: Some(runtime) })))
    }

    fn runtime(&self, store: &Store) -> Result<Runtime> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("pillion-backup")
            .enable_all()
            .build()
            .context("cannot start the backup's threads")?;
        if let Destination::Directory(path) = store.destination() {
            let paths = [path.clone(), self.directory.clone()];
            let pacing = self.pacing.clone();
            runtime.spawn_blocking(move || pacing.set_shares_disk(warn_if_on_one_disk(paths)));
        }
        Ok(runtime)
    }
}

impl Backups {
    /// Disconnects the clients of a single node, and backs up all that it has acknowledged.
    pub(crate) async fn take_last(&self, broker: &RunningBroker) {
        self.pacing.stop();
        broker.disconnect_clients().await;
        let (updates, mut outcome) = watch::channel(Update::Progress(0, 0));
        let taking = async {
            self.requests.send(Request { kind: Kind::Last, updates }).await.ok()?;
            outcome.wait_for(|update| matches!(update, Update::Done(_))).await.ok().map(drop)
        };
        if tokio::time::timeout(LAST_BACKUP_TIMEOUT, taking).await.ok().flatten().is_none() {
            tracing::warn!(
                "the last backup did not complete, so keep this data directory: a restore would lack its latest records"
            );
        }
    }

    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

impl Drop for Backups {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn heartbeat(config: &BackupConfig, store: &Store) -> HeartbeatWriter {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    HeartbeatWriter::new(Heartbeat::new(host, rand::random(), config.interval), store.clone())
}

async fn keep_beating(writer: &HeartbeatWriter) -> ! {
    loop {
        // Each backup writes it too, and reports the error.
        let _ = writer.beat().await;
        tokio::time::sleep(writer.heartbeat().interval()).await;
    }
}

/// `paths` are the directories of the backups and of the data, which need not exist yet. Returns whether they are.
pub(crate) fn warn_if_on_one_disk(paths: [PathBuf; 2]) -> bool {
    let device = |path| std::path::absolute(path).ok()?.ancestors().find_map(|at| Some(at.metadata().ok()?.dev()));
    let [one, other] = paths.map(device);
    if one == other {
        tracing::warn!("backup.url is on the data directory's file system, so it takes its space and is lost with it");
    }
    one == other
}
