//! The periodic backups of this process's broker.
//!
//! They run on their own threads, so a slow or hanging destination cannot take the broker's. The bound on the retained
//! WAL is enforced outside them for the same reason.

pub(crate) mod control;
mod note;
pub(crate) mod restored;
mod runner;
mod slots;

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use pillion_backup::{BackupConfig, Destination, Store};
use pillion_broker::RunningBroker;
use pillion_broker::internal::backup::{reserve_memory, source};
use pillion_cdc::ConnectorConfig;
use pillion_console::Watched;
use pillion_console::internal::update_backups;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::config::Configuration;
use crate::own_broker;
use restored::{ON_HOLD, Restored};
use runner::Runner;
use slots::Slots;

/// Enough for the reader and the writes to a directory.
const BLOCKING_THREADS_MAX: usize = 6;

/// A connector that publishes to this process's broker, with its name.
type OwnConnector = (String, ConnectorConfig);

#[derive(Default)]
pub(crate) struct Backups {
    tasks: JoinSet<()>,
    runtime: Option<Runtime>,
    /// The destination, for the banner.
    pub(crate) destination: Option<String>,
    /// Whether the directory was restored, and waits to be resumed.
    pub(crate) is_on_hold: bool,
}

/// Everything that is checked before the broker starts.
pub(crate) struct Prepared {
    config: BackupConfig,
    store: Option<Store>,
    directory: PathBuf,
    restored: Option<Restored>,
}

impl Prepared {
    /// Also reserves the backups' memory. `None` without a broker.
    pub(crate) fn new(configuration: &mut Configuration) -> Result<Option<Self>> {
        let Some(broker) = &mut configuration.broker else { return Ok(None) };
        let (config, directory) = (configuration.backup.clone(), broker.data_directory.clone());
        let restored = Restored::read(&directory)?;
        match restored {
            Some(_) if configuration.arbiter.is_some() => bail!(
                "{} was restored as a single node; start it once with --resume-after-restore and without --cluster, and \
                 then convert it as in docs/backups.md#replica-sets",
                directory.display()
            ),
            None if config.resumes => tracing::warn!("no restore is waiting, so remove --resume-after-restore"),
            _ => {}
        }
        let store = if restored.is_none() || config.resumes { Store::open(&config)? } else { None };
        if store.is_some() {
            reserve_memory(broker, pillion_backup::MEMORY_BYTES);
        }
        Ok(Some(Self { config, store, directory, restored }))
    }

    /// Resumes after a restore if that was requested, and starts the backups. Otherwise, a restored directory's
    /// connectors and subscriptions are removed from `configuration`.
    pub(crate) async fn start(
        mut self,
        broker: &RunningBroker,
        configuration: &mut Configuration,
        watched: &Watched,
    ) -> Result<Backups> {
        if let Some(destination) = &self.config.destination {
            update_backups(watched, |status| {
                status.destination = Some(destination.to_string());
                status.interval_ms = self.config.interval.as_millis() as u64;
            });
        }
        let connectors = own_connectors(broker, configuration);
        match self.restored.take() {
            Some(restored) if self.config.resumes => restored.resume(broker, &self.directory, &connectors).await?,
            Some(_) => {
                tracing::warn!("{ON_HOLD}");
                let stopped = configuration.connector.take().iter().count()
                    + configuration.named_connectors.drain(..).count()
                    + configuration.subscriptions.drain(..).count();
                update_backups(watched, |status| {
                    (status.awaits_resume, status.stops_connectors) = (true, stopped > 0);
                    status.problems = vec![ON_HOLD.to_owned()];
                });
                return Ok(Backups { tasks: JoinSet::new(), runtime: None, destination: None, is_on_hold: true });
            }
            None => {}
        }
        Backups::start(self, broker, connectors, watched)
    }
}

fn own_connectors(broker: &RunningBroker, configuration: &Configuration) -> Vec<OwnConnector> {
    let plain = configuration.connector.iter().filter(|_| !configuration.is_bootstrap_given).map(|it| ("default", it));
    let named = configuration.named_connectors.iter().filter(|it| !it.is_bootstrap_given);
    let direct = |(name, config): (&str, &ConnectorConfig)| {
        let mut config = config.clone();
        own_broker::direct_to(broker, &mut config.bootstrap_servers, &mut config.security);
        (name.to_owned(), config)
    };
    plain.chain(named.map(|it| (&*it.name, &it.config))).map(direct).collect()
}

impl Backups {
    /// Without a destination, it only drops the slot copies of earlier backups.
    fn start(
        prepared: Prepared,
        broker: &RunningBroker,
        connectors: Vec<OwnConnector>,
        watched: &Watched,
    ) -> Result<Self> {
        let Prepared { config, store, directory, .. } = prepared;
        let mut backups = Self::default();
        let slots = Arc::new(Slots::new(&config, connectors, watched.clone()));
        backups.tasks.spawn(Arc::clone(&slots).enforce_bound(source(broker)));
        let Some(store) = store else { return Ok(backups) };
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("pillion-backup")
            .enable_all()
            .build()
            .context("cannot start the backup's threads")?;
        backups.destination = Some(store.destination().to_string());
        if let Destination::Directory(path) = store.destination() {
            let paths = [path.clone(), directory.clone()];
            runtime.spawn_blocking(move || {
                let [one, other] = paths.map(|path| path.ancestors().find_map(|at| Some(at.metadata().ok()?.dev())));
                if one == other {
                    tracing::warn!(
                        "backup.url is on the data directory's file system, so it takes its space and is lost with it"
                    );
                }
            });
        }
        let requests = control::listen(&directory, &mut backups.tasks);
        let runner = Runner::new(config, store, source(broker), slots, watched.clone());
        backups.tasks.spawn_on(runner.run(requests), runtime.handle());
        backups.runtime = Some(runtime);
        Ok(backups)
    }

    /// Abandons a running backup, which releases its cut.
    pub(crate) async fn stop(&mut self) {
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
