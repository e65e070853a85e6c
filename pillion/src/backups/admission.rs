//! Keeps a broker from writing among another deployment's backups, which would stop that deployment's restores.

use std::time::Instant;

use anyhow::{Result, bail, ensure};
use pillion_backup::{Heartbeat, History, Store};
use pillion_broker::backup::BackupSource;
use pillion_trace_context::clock::now_ms;
use tokio::sync::watch;
use tokio::time::sleep;

use super::note::Note;
use super::ownership::{Databases, Ownership};
use super::takeover::existing_histories;

/// The error for a destination whose backups belong to someone else.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} has backups that were taken beside other databases, so this broker writes nothing there. Give each deployment its \
     own backup.url. If they are this deployment's, empty the data directory and run `pillion restore`, or move them \
     elsewhere if they are no longer needed"
)]
pub(super) struct ForeignBackups(pub(super) String);

/// The permission to write to the destination. Once it is given, it lasts as long as the process.
pub(super) struct Admission {
    store: Store,
    source: BackupSource,
    databases: Databases,
    is_given: watch::Sender<bool>,
}

impl Admission {
    pub(super) fn new(store: Store, source: BackupSource, databases: Databases) -> Self {
        Self { store, source, databases, is_given: watch::Sender::new(false) }
    }

    pub(super) fn is_given(&self) -> bool {
        *self.is_given.borrow()
    }

    /// Fails with [`ForeignBackups`], or if the destination or a database cannot be read.
    pub(super) async fn require(&self) -> Result<()> {
        if !self.is_given() {
            ensure!(self.may_write().await?, ForeignBackups(self.store.destination().to_string()));
            self.is_given.send_replace(true);
        }
        Ok(())
    }

    /// Returns once it is given. After a refusal, only the backups' attempts check again.
    pub(super) async fn until_given(&self, heartbeat: &Heartbeat) {
        while self.require().await.is_err_and(|error| !error.is::<ForeignBackups>()) {
            sleep(heartbeat.interval()).await;
        }
        // `self` keeps the sender alive.
        let _ = self.is_given.subscribe().wait_for(|is_given| *is_given).await;
    }

    async fn may_write(&self) -> Result<bool> {
        let note = Note::load(&self.source).await?;
        let own = History::read(&self.store, &note.history).await?;
        let was_restored_here = note.restored_from == Some(self.store.destination().to_string());
        if (was_restored_here || !own.backups.is_empty()) && !own.has_other_writer(note.number) {
            return Ok(true);
        }
        let all = existing_histories(&self.store).await?;
        for history in all.iter().filter(|it| it.superseded(&all).is_none()) {
            let is_ancestor =
                own.backups.is_empty() && note.ancestors.iter().flatten().any(|it| it.history == history.id);
            if is_ancestor || self.databases.own_history(&self.store, history).await? == Ownership::Own {
                return Ok(true);
            }
        }
        Ok(all.is_empty())
    }
}

/// Fails if a broker is writing its heartbeat. A slot stops a resume beside the original's database, but not beside a clone.
pub(super) async fn require_no_writer(store: &Store) -> Result<()> {
    // A restore must not depend on the destination any more.
    let before = Heartbeat::read_all(store).await.unwrap_or_default();
    let is_recent =
        |it: &&Heartbeat| it.released_after.is_none() && now_ms() - it.time_ms < it.timeout().as_millis() as i64;
    let Some(recent) = before.iter().rfind(is_recent) else { return Ok(()) };
    let started = Instant::now();
    while started.elapsed() < 2 * recent.interval() {
        sleep(recent.interval() / 5).await;
        if Heartbeat::read_all(store).await.is_ok_and(|now| now != before) {
            bail!(
                "pillion on {:?} is still backing up to {} beside other databases. Stop it if this node replaces it. \
                 Otherwise give this deployment its own backup.url",
                recent.host,
                store.destination()
            );
        }
    }
    Ok(())
}
