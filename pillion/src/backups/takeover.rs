//! `backup.restore=if-empty`: waits until the original is silent, restores its newest backup, and resumes.
//!
//! No client reaches the directory before it has resumed, so any step can be repeated, and an outdated restore discarded.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pillion_backup::{BackupError, Destination, Entry, Heartbeat, History, Selection, Store, histories, now_ms};
use pillion_broker::internal::backup::{BackupSource, Restore, delete_nothing};
use pillion_broker::{Broker, BrokerConfig};
use pillion_cdc::internal::backup::SlotUse;
use pillion_console::internal::problems::is_backup_overdue;
use tokio::time::{sleep, timeout};

use super::empty::Guard;
use super::note::Note;
use super::restored::{Chosen, Restored, with_advice};
use crate::config::Configuration;
use crate::own_broker;

/// The time in which the heartbeat of a node that began at the same moment arrives.
const CLAIM_TIME: Duration = Duration::from_secs(2);
/// The delay after a failed download, which would otherwise be repeated without a pause.
const DOWNLOAD_DELAY: Duration = Duration::from_secs(30);
/// The longest time for which the destination delays an ordinary start.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Takeover<'a> {
    configuration: &'a Configuration,
    broker: &'a BrokerConfig,
    store: &'a Store,
    own: Heartbeat,
    /// The last heartbeat and backup, and the time since which they have been readable and unchanged.
    seen: Option<(Activity, Instant)>,
}

#[derive(PartialEq)]
struct Activity {
    heartbeat: Option<Heartbeat>,
    newest: Option<Entry>,
}

/// A directory that the first backup would create has none. One without a parent is not mounted.
pub(super) async fn existing_histories(store: &Store) -> Result<Vec<History>> {
    match (histories(store).await, store.destination()) {
        (Err(BackupError::Missing { .. }), Destination::Directory(path))
            if path.parent().is_some_and(|it| it.is_dir()) =>
        {
            Ok(Vec::new())
        }
        (all, _) => all.context("cannot read the backups; check backup.url, and that its volume is mounted"),
    }
}

/// Fails if another node took over while this directory was offline. If the destination is unreadable, a later backup reports the fork.
pub(super) async fn require_no_successor(store: &Store, source: &BackupSource) -> Result<()> {
    let Ok(Ok(all)) = timeout(SUCCESSOR_TIMEOUT, histories(store)).await else { return Ok(()) };
    let own = Note::load(source).await?.history;
    if let Some(superseded) = all.iter().find(|it| it.id == own).and_then(|it| it.superseded(&all)) {
        bail!(
            "a restore has replaced this data directory: its {superseded}. Move the directory away, and the next start waits \
             for its successor or restores that. To read its last records, serve it with `pillion broker` without backup.url"
        );
    }
    Ok(())
}

impl<'a> Takeover<'a> {
    pub(super) fn new(configuration: &'a Configuration, broker: &'a BrokerConfig, store: &'a Store) -> Self {
        Self { configuration, broker, store, own: super::heartbeat(&configuration.backup), seen: None }
    }

    /// Succeeds if the directory has resumed, or there is nothing to restore. An error is the reason to wait.
    pub(super) async fn attempt(&mut self, guard: &Guard) -> Result<()> {
        // While the destination is unreadable, the original may be unable to write to it.
        let seen = self.seen.take();
        let all = existing_histories(self.store).await?;
        let newest = all.last().and_then(|history| history.backups.last()).cloned();
        let activity = Activity { heartbeat: Heartbeat::read(self.store).await?, newest };
        let since = seen.filter(|(earlier, _)| *earlier == activity).map_or_else(Instant::now, |(_, since)| since);
        let (activity, _) = self.seen.insert((activity, since));
        activity.require_silence(self.own.writer, since.elapsed(), self.configuration.backup.interval, now_ms())?;
        if all.is_empty() {
            let had_backups = self.broker.data_directory.join("meta.properties").exists()
                || activity.heartbeat.is_none() && matches!(guard.evidence().await, Ok(SlotUse::BackedUp));
            ensure!(
                !had_backups,
                "backups were taken, but {} has none; check backup.url, and that its volume is mounted. Only if they are \
                 lost, run `pillion recover`",
                self.store.destination()
            );
            return Ok(());
        }
        let (history, entry) = Selection::default().find(self.store, &all)?;
        self.own.write(self.store).await?;
        let restoring = async {
            if let (Err(error), ()) = tokio::join!(self.download(guard, &all, history, entry), sleep(CLAIM_TIME)) {
                guard.show(&format!("{error:#}"));
                sleep(DOWNLOAD_DELAY.min(self.own.timeout())).await;
                return Err(error);
            }
            self.require_claim().await
        };
        tokio::select! {
            restored = restoring => restored?,
            lost = self.keep_claim() => lost?,
        }
        // A resume is not abandoned, because it changes the slots. It fails by itself if they are in use.
        tokio::select! {
            resumed = self.resume() => resumed,
            never = super::keep_beating(self.own.clone(), self.store.clone()) => match never {},
        }
    }

    async fn download(&self, guard: &Guard, all: &[History], history: &History, entry: &Entry) -> Result<()> {
        let (store, directory) = (self.store, &self.broker.data_directory);
        if !Restore::is_vacant(directory) && Restored::read(directory)?.is_some_and(|it| it.is_of(entry)) {
            return Ok(());
        }
        let manifest = &entry.manifest(store).await.map_err(with_advice)?;
        tracing::info!(history = entry.history, backup = entry.number, "restoring the newest backup");
        guard.show(&format!("backup {} of history {} is being restored", entry.number, entry.history));
        Chosen { store, all, history, entry, manifest, is_automatic: true }.restore(directory, &|_, _| {}).await
    }

    async fn resume(&self) -> Result<()> {
        let (directory, mut config) = (&self.broker.data_directory, own_broker::private(self.broker));
        let Some(restored) = Restored::read(directory)?.filter(|it| it.is_automatic) else { return Ok(()) };
        delete_nothing(&mut config);
        let broker = Broker::start(config).await?;
        let resumed = restored.resume(&broker, directory, &self.configuration.connectors).await;
        broker.shutdown().await?;
        resumed
    }

    /// Ends only when another process writes the heartbeat. A failed request must not end a long download.
    async fn keep_claim(&self) -> Result<()> {
        loop {
            sleep(self.own.interval()).await;
            match self.require_claim().await {
                Ok(()) => drop(self.own.write(self.store).await),
                Err(error) if error.is::<BackupError>() => {}
                lost => return lost,
            }
        }
    }

    async fn require_claim(&self) -> Result<()> {
        match Heartbeat::read(self.store).await? {
            Some(other) if other.writer != self.own.writer => {
                bail!("pillion on {:?} has started meanwhile", other.host)
            }
            _ => Ok(()),
        }
    }
}

impl Activity {
    fn require_silence(&self, own: u64, unchanged: Duration, interval: Duration, now_ms: i64) -> Result<()> {
        match (&self.heartbeat, &self.newest) {
            (Some(other), _) if other.writer != own && unchanged < other.timeout() => bail!(
                "the original on {:?} may still be running; the restore begins once its heartbeat has stopped for {} s",
                other.host,
                other.timeout().as_secs()
            ),
            (None, Some(newest)) if !is_backup_overdue(newest.time_ms, interval, now_ms) => bail!(
                "the original writes no heartbeat and may still be running; the restore begins once its next backup is \
                 overdue. If it is lost, `pillion restore` does not wait"
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_is_lost_after_its_timeout_or_without_a_heartbeat_when_its_backup_is_overdue() {
        let interval = Duration::from_secs(300);
        let waits_seconds = |writer: Option<u64>| {
            let heartbeat = writer.map(|writer| Heartbeat::new(String::new(), writer, interval));
            let newest = Some(Entry { history: String::new(), number: 1, time_ms: 0, is_manual: false });
            let activity = Activity { heartbeat, newest };
            (0..1000)
                .find(|at| activity.require_silence(1, Duration::from_secs(*at), interval, *at as i64 * 1000).is_ok())
        };
        assert_eq!([Some(1), Some(2), None].map(waits_seconds), [Some(0), Some(60), Some(661)]);
    }
}
