//! `backup.restore=if-empty`: waits until the original is silent, restores its newest backup, and resumes.
//!
//! No client reaches the directory before it has resumed, so any step can be repeated, and an outdated restore discarded.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pillion_backup::{
    BackupError, Destination, Entry, Heartbeat, HeartbeatWriter, History, Selection, Store, histories,
};
use pillion_broker::backup::{BackupSource, Restore};
use pillion_broker::{Broker, BrokerConfig};
use pillion_cdc::backup::SlotUse;
use pillion_trace_context::clock::now_ms;
use tokio::time::{sleep, timeout};

use super::admission::ForeignBackups;
use super::empty::{Guard, MARK};
use super::note::Note;
use super::ownership::{Databases, Ownership};
use super::restored::{Chosen, Restored, with_advice};
use super::silence::{self, Activity};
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
    own: HeartbeatWriter,
    /// The last heartbeat and backup, and the time since which they have been readable and unchanged.
    seen: Option<(Activity, Instant)>,
    may_have_seen_original: bool,
    /// The silent activity over which this node has written its own heartbeat.
    claimed: Option<Activity>,
}

/// A directory that the first backup would create has none. One without a parent is not mounted.
pub(crate) async fn existing_histories(store: &Store) -> Result<Vec<History>> {
    match (histories(store).await, store.destination()) {
        (Err(BackupError::Missing { .. }), Destination::Directory(path))
            if path.parent().is_some_and(|it| it.is_dir()) =>
        {
            Ok(Vec::new())
        }
        (missing @ Err(BackupError::Missing { .. }), Destination::Directory(_)) => missing.context(
            "cannot read the backups; check backup.url, and that its volume is mounted. At a first start, create the directory",
        ),
        (all, _) => all.context("cannot read the backups; check backup.url, and that its volume is mounted"),
    }
}

/// Fails if another node took over while this directory was offline. If the destination is unreadable, a later backup reports the fork.
pub(super) async fn require_no_successor(store: &Store, source: &BackupSource, databases: &Databases) -> Result<()> {
    let Ok(Ok(all)) = timeout(SUCCESSOR_TIMEOUT, histories(store)).await else { return Ok(()) };
    let own = Note::load(source).await?.history;
    let Some(own) = all.iter().find(|it| it.id == own) else { return Ok(()) };
    if let Some(superseded) = own.superseded(&all)
        && !has_foreign_successor(store, &all, own, databases).await.unwrap_or(false)
    {
        bail!(
            "a restore has replaced this data directory: its {superseded}. Move the directory away, and the next start waits \
             for its successor or restores that. To read its last records, serve it with `pillion broker` without backup.url"
        );
    }
    Ok(())
}

/// Whether the databases are still those of history `own`, and its successor has run beside others.
async fn has_foreign_successor(store: &Store, all: &[History], own: &History, databases: &Databases) -> Result<bool> {
    for head in all.iter().filter(|it| it.superseded(all).is_none()) {
        if databases.own_history(store, head).await? == Ownership::Own {
            return Ok(false);
        }
    }
    databases.have_run_since(store, own).await
}

impl<'a> Takeover<'a> {
    pub(super) fn new(configuration: &'a Configuration, broker: &'a BrokerConfig, store: &'a Store) -> Self {
        let own = super::heartbeat(&configuration.backup, store);
        // The mark shows that an earlier process has waited in this directory.
        let may_have_seen_original = broker.data_directory.join(MARK).exists();
        Self { configuration, broker, store, own, seen: None, may_have_seen_original, claimed: None }
    }

    /// Succeeds if the directory has resumed, or there is nothing to restore. An error is the reason to wait.
    pub(super) async fn attempt(&mut self, guard: &Guard) -> Result<()> {
        let (all, activity, reason_to_wait) = self.observe().await?;
        if !all.is_empty() && !self.owns_backups(&all).await? {
            tracing::warn!("nothing is restored: {}", ForeignBackups(self.store.destination().to_string()));
            return Ok(());
        }
        if let Some(reason) = reason_to_wait {
            bail!(reason);
        }
        if all.is_empty() {
            // Without copies, a used slot is the only trace that backups leave in the database.
            let had_backups = self.broker.data_directory.join("meta.properties").exists()
                || activity.heartbeats.is_empty() && guard.evidence().await.is_ok_and(|it| it >= SlotUse::Read);
            ensure!(
                !had_backups,
                "an earlier data directory should have left backups, but {} has none; check backup.url, and that its volume \
                 is mounted. Only if there are none, run `pillion recover`",
                self.store.destination()
            );
            return Ok(());
        }
        let (history, entry) = Selection::default().find(self.store, &all)?;
        self.own.beat().await?;
        self.claimed = Some(activity);
        let restoring = async {
            if let (Err(error), ()) = tokio::join!(self.download(guard, &all, history, entry), sleep(CLAIM_TIME)) {
                guard.show(&format!("{error:#}"));
                sleep(DOWNLOAD_DELAY.min(self.own.heartbeat().timeout())).await;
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
            never = super::keep_beating(&self.own) => match never {},
        }
    }

    /// Reads the destination. Returns its histories, its activity, and the reason why the original may still be running.
    async fn observe(&mut self) -> Result<(Vec<History>, Activity, Option<String>)> {
        // While the destination is unreadable, the original may be running and unable to write to it.
        let seen = self.seen.take();
        let had_seen_original = std::mem::replace(&mut self.may_have_seen_original, true);
        let all = existing_histories(self.store).await?;
        let newest = all.last().and_then(|history| history.backups.last()).cloned();
        let activity = Activity { heartbeats: Heartbeat::read_all(self.store).await?, newest };
        let since = seen.filter(|(earlier, _)| *earlier == activity).map_or_else(Instant::now, |(_, since)| since);
        self.seen = Some((activity.clone(), since));
        self.may_have_seen_original = had_seen_original || !activity.is_released();
        if self.rival(&activity.heartbeats).is_some() {
            self.claimed = None;
        }
        let facts = silence::Facts {
            activity: &activity,
            unchanged: since.elapsed(),
            may_have_seen_original: self.may_have_seen_original,
            has_claim: self.claimed.as_ref().is_some_and(|claimed| claimed.newest == activity.newest),
            backup_interval: self.configuration.backup.interval,
            now_ms: now_ms(),
        };
        let reason_to_wait = facts.reason_to_wait();
        Ok((all, activity, reason_to_wait))
    }

    /// False if this is a new deployment, which starts empty. Fails if a person has to decide.
    async fn owns_backups(&self, all: &[History]) -> Result<bool> {
        let (history, _) = Selection::default().find(self.store, all)?;
        let evidence = match Databases::of(self.configuration).own_history(self.store, history).await? {
            Ownership::Own => return Ok(true),
            Ownership::Foreign if Restored::read(&self.broker.data_directory)?.is_none() => return Ok(false),
            Ownership::Foreign => "the databases were replaced during the restore".to_owned(),
            Ownership::Unproven(evidence) => evidence,
        };
        bail!(
            "the backups at {} may be another deployment's, because {evidence}. If this is staging or a clone, give it its \
             own backup.url. If the backups are its own, run `pillion restore`, and start once with --resume-after-restore",
            self.store.destination()
        )
    }

    async fn download(&self, guard: &Guard, all: &[History], history: &History, entry: &Entry) -> Result<()> {
        let (store, directory) = (self.store, &self.broker.data_directory);
        if !Restore::is_vacant(directory) && Restored::read(directory)?.is_some_and(|it| it.is_of(entry)) {
            return Ok(());
        }
        let manifest = &entry.manifest(store).await.map_err(with_advice)?;
        tracing::info!(history = entry.history, backup = entry.number, "restoring the newest backup");
        guard.show(&format!("backup {} of history {} is being restored", entry.number, entry.history));
        Chosen { store, all, history, entry, manifest, is_automatic: true, is_chosen_time: false }
            .restore(directory, &|_, _| {})
            .await
    }

    async fn resume(&self) -> Result<()> {
        let (directory, mut config) = (&self.broker.data_directory, own_broker::private(self.broker));
        let Some(restored) = Restored::read(directory)?.filter(|it| it.is_automatic) else { return Ok(()) };
        config.delete_nothing();
        let broker = Broker::start(config).await?;
        let resumed = restored.resume(&broker, directory, &self.configuration.connectors).await;
        broker.shutdown().await?;
        resumed
    }

    /// Ends only when another process writes the heartbeat. A failed request must not end a long download.
    async fn keep_claim(&self) -> Result<()> {
        loop {
            sleep(self.own.heartbeat().interval()).await;
            match self.require_claim().await {
                Ok(()) => drop(self.own.beat().await),
                Err(error) if error.is::<BackupError>() => {}
                lost => return lost,
            }
        }
    }

    async fn require_claim(&self) -> Result<()> {
        if let Some(rival) = self.rival(&Heartbeat::read_all(self.store).await?) {
            // The rival may give way too, and the two must not claim at the same moment again.
            sleep(CLAIM_TIME.mul_f64(rand::random())).await;
            bail!("pillion on {:?} has started meanwhile", rival.host);
        }
        Ok(())
    }

    /// A heartbeat that another process has written since this node's claim.
    fn rival<'h>(&self, heartbeats: &'h [Heartbeat]) -> Option<&'h Heartbeat> {
        let silent = &self.claimed.as_ref()?.heartbeats;
        heartbeats.iter().find(|it| it.writer != self.own.heartbeat().writer && !silent.contains(it))
    }
}
