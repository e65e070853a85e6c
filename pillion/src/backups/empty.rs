//! Keeps a node from doing harm with an empty data directory, which is what a supervisor gives it after a lost volume.
//!
//! A mark in the directory says that the node has not taken its slots over. It holds the reason, for doctor and status.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use pillion_backup::Store;
use pillion_broker::backup::{BackupSource, Restore};
use pillion_broker::{BrokerConfig, Disk, RealDisk, ReplicaSet};
use pillion_cdc::backup::{SlotUse, slot_use, uses_slot};
use pillion_cdc::{Backoff, Delivery, Status};
use pillion_console::Watched;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::copy_mark::CopyMark;
use super::restored::Restored;
use super::takeover::{Takeover, existing_histories};
use crate::config::{Configuration, Connector};
use crate::own_broker;

pub(crate) const MARK: &str = "pillion-empty";
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time for which an unreachable database delays the other parts.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest wait for a command that works on the directory. A large restore takes many minutes.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(50);

const DISPLACED: &str = "another data directory has been publishing from the replication slot. Start with that directory. If \
    it is lost, empty this one and run `pillion restore`, or without a backup run `pillion recover`";
const HAS_BACKUPS: &str = "another data directory has been publishing, and has backups. Start with that directory. If it is \
    lost, run `pillion restore`, or set backup.restore=if-empty. Only if the backups are lost too, run `pillion recover`";
const UNADOPTED: &str = "another data directory has been publishing from the replication slot, so the topics lack its \
    events. If it has backups, empty this one and run `pillion restore`. Otherwise, start once with --adopt-slot, and run \
    `pillion outbox audit --repair` or `pillion cdc audit --repair`";

/// Whether an at-least-once connector found its slot used. It streams from any position, so its streaming proves nothing.
pub(super) fn awaits_adoption(directory: &Path) -> bool {
    reason(directory).is_some_and(|it| it == UNADOPTED)
}

/// The reason why the node of this directory is not ready.
pub(crate) fn reason(directory: &Path) -> Option<String> {
    crate::config::read_text(&directory.join(MARK)).ok().filter(|text| !text.is_empty())
}

pub(crate) fn unmark(directory: &Path) -> std::io::Result<()> {
    if directory.join(MARK).exists() { std::fs::remove_file(directory.join(MARK)) } else { Ok(()) }
}

/// Tells an empty member that there are backups, so that a set which has lost all its volumes names the restore.
pub(super) async fn point_to_backups(set: ReplicaSet, store: Store, directory: PathBuf) {
    if has_records(&directory) {
        return;
    }
    while set.status().leader.is_none() {
        if existing_histories(&store).await.is_ok_and(|all| !all.is_empty()) {
            let advice = format!(
                "Node {} has no records, but {} has backups. If no other member has its data, run `pillion restore` as in \
                 docs/backups.md#replica-sets.",
                set.status().node_id,
                store.destination()
            );
            return set.advise_restore(advice);
        }
        sleep(RETRY_MAX).await;
    }
}

/// A member opens its logs only once there is a leader, so the files have to show this.
fn has_records(directory: &Path) -> bool {
    let entries = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files = entries(directory).flat_map(|log| entries(&log));
    files.any(|file| file.extension().is_some_and(|it| it == "log") && file.metadata().is_ok_and(|it| it.len() > 0))
}

/// Lets a `pillion recover` or `pillion restore` that runs beside the waiting node finish its work on the directory.
pub(crate) async fn until_unlocked(directory: &Path, limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    let path = directory.join(".lock");
    let is_locked =
        || path.exists() && RealDisk.lock(&path).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
    let mut backoff = Backoff::default();
    while is_locked() {
        ensure!(
            Instant::now() < deadline,
            "another process is still using the data directory {}. Start again when it has ended",
            directory.display()
        );
        let reason = "the start waits for another process that is using the data directory";
        if backoff.should_log(reason) {
            tracing::warn!("{reason}");
        }
        sleep(RETRY_MIN).await;
    }
    Ok(())
}

/// A connector that creates its slot and then waits for its table streams only for a moment, so its present state is not enough.
fn has_streamed(status: &Status) -> bool {
    status.snapshot().sessions > 0
}

/// The checks of one start.
pub(crate) struct Guard {
    directory: PathBuf,
    watched: Watched,
    /// Those whose slots have to be unused.
    connectors: Vec<Connector>,
    /// Whether the directory has never published, and `backup.restore` does not allow it to start empty.
    is_first_start: bool,
}

impl Guard {
    /// Returns once the broker may start, after a restore if one is configured. It returns a guard if the slots are in doubt.
    ///
    /// # Errors
    /// If the directory is empty, and only a person may restore its backups, or if staging would take over a slot that
    /// may be production's.
    pub(crate) async fn admit(configuration: &mut Configuration, watched: &Watched) -> Result<Option<Self>> {
        let (Some(broker), None) = (&configuration.broker, &configuration.arbiter) else { return Ok(None) };
        let (directory, mut connectors) = (&broker.data_directory.clone(), configuration.connectors.clone());
        CopyMark::require_finished(directory)?;
        // These options skip the connector's own checks, which keep staging away from production's slots.
        for connector in connectors.iter().filter(|it| it.config.adopt_slot || it.config.accept_timeline) {
            let check = CopyMark::require_adopted(directory, &connector.config.postgres);
            check.await.with_context(|| format!("connector {}", connector.name()))?;
        }
        connectors.retain(|it| uses_slot(&it.config) && !it.config.adopt_slot && it.config.slot_start_lsn.is_none());
        let restores = configuration.backup.restores_if_empty && configuration.backup.destination.is_some();
        let is_pending = || {
            Restore::is_vacant(directory)
                || restores && Restored::read(directory).ok().flatten().is_some_and(|it| it.is_automatic)
        };
        let was_pending = is_pending();
        let is_first_start = was_pending && !restores;
        let guard = Self { directory: directory.clone(), watched: watched.clone(), connectors, is_first_start };
        if was_pending && let Some(store) = Store::open(&configuration.backup)? {
            let (mut takeover, mut backoff) = (Takeover::new(configuration, broker, &store), Backoff::default());
            while is_pending() {
                let is_refused = match restores {
                    true => takeover.attempt(&guard).await.map(|()| false),
                    false => guard.needs_restore(&store, configuration.backup.resumes).await,
                };
                match is_refused.map_err(|error| format!("{error:#}")) {
                    Ok(false) => break,
                    Ok(true) => {
                        guard.show(HAS_BACKUPS);
                        bail!("the data directory {} is empty, but {HAS_BACKUPS}", directory.display());
                    }
                    Err(reason) => {
                        if backoff.should_log(&reason) {
                            tracing::warn!("the data directory is empty, and the start waits: {reason}");
                        }
                        guard.show(&reason);
                    }
                }
                sleep(backoff.next_delay(RETRY_MIN, RETRY_MAX)).await;
                until_unlocked(directory, LOCK_TIMEOUT).await?;
            }
        }
        let is_new = if was_pending { Restore::is_vacant(directory) } else { directory.join(MARK).exists() };
        if was_pending && !is_new {
            configuration.broker.iter_mut().for_each(BrokerConfig::follow_restore);
        }
        if !is_new || guard.connectors.is_empty() || Restored::read(directory)?.is_some() {
            guard.clear();
            return Ok(None);
        }
        if !was_pending && awaits_adoption(directory) {
            guard.show(UNADOPTED);
            return Ok(None);
        }
        guard.show("");
        Ok(Some(guard))
    }

    /// Checks the slots before the connectors start. The returned task keeps the node unready until each of them has
    /// streamed, or has an unused slot.
    pub(crate) async fn watch(mut self, source: BackupSource) -> Result<AbortOnDropHandle<()>> {
        let cluster_id = source.preview().await?.cluster_id;
        let _ = timeout(FIRST_CHECK_TIMEOUT, self.check(&cluster_id)).await;
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            let mut checked = Instant::now();
            while !self.connectors.is_empty() {
                sleep(TICK).await;
                if checked.elapsed() > RETRY_MAX {
                    self.check(&cluster_id).await;
                    checked = Instant::now();
                }
                self.connectors.retain(|it| !has_streamed(&it.status));
            }
            if !awaits_adoption(&self.directory) {
                self.clear();
            }
        })))
    }

    async fn check(&mut self, cluster_id: &str) {
        for Connector { config, status, uses_own_broker, section, .. } in self.connectors.clone() {
            let found = slot_use(&config, SLOT_TIMEOUT).await;
            let needs_adoption = self.is_first_start
                && config.delivery == Delivery::AtLeastOnce
                && matches!(found, Ok(SlotUse::Read | SlotUse::BackedUp));
            let is_displaced = match found {
                Err(_) => None,
                Ok(SlotUse::Unused) => Some(false),
                Ok(_) if uses_own_broker => Some(true),
                Ok(_) => own_broker::cluster_id_of(&config).await.map(|id| id == cluster_id),
            };
            match is_displaced {
                Some(true) if needs_adoption && !has_streamed(&status) => {
                    self.connectors.clear();
                    return self.show(UNADOPTED);
                }
                Some(true) if !has_streamed(&status) => self.show(DISPLACED),
                Some(_) => self.connectors.retain(|it| it.section != section),
                None => {}
            }
        }
    }

    /// The strongest evidence that the slots give of another data directory.
    pub(super) async fn evidence(&self) -> Result<SlotUse> {
        let uses = join_all(self.connectors.iter().map(|it| slot_use(&it.config, SLOT_TIMEOUT))).await;
        let mut strongest = SlotUse::Unused;
        for (connector, found) in self.connectors.iter().zip(uses) {
            let found = found.context("cannot check whether another data directory has been publishing")?;
            // Only a connector of the process's own broker has copies, whichever address it uses.
            if connector.uses_own_broker || found == SlotUse::BackedUp {
                strongest = strongest.max(found);
            }
        }
        Ok(strongest)
    }

    /// Fails only if the database or the destination that it cannot read would decide.
    async fn needs_restore(&self, store: &Store, resumes: bool) -> Result<bool> {
        match self.evidence().await {
            Ok(SlotUse::Unused) if !resumes => Ok(false),
            Ok(SlotUse::BackedUp) => Ok(true),
            _ if existing_histories(store).await?.is_empty() => Ok(false),
            evidence => evidence.map(|_| true),
        }
    }

    /// An empty reason only marks the directory. The broker reports a directory that cannot be written.
    pub(super) fn show(&self, reason: &str) {
        let reason = pillion_trace_context::redact::text(reason);
        let _ = RealDisk.create_private_directory(&self.directory);
        let _ = std::fs::write(self.directory.join(MARK), &reason);
        self.watched.show_empty_directory(Some(reason).filter(|text| !text.is_empty()));
    }

    fn clear(&self) {
        // The next start tries again.
        let _ = unmark(&self.directory);
        self.watched.show_empty_directory(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_wait_for_a_locked_directory_has_a_limit() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let lock = RealDisk.lock(&directory.path().join(".lock"))?;
        let outcome = until_unlocked(directory.path(), TICK).await;
        assert!(outcome.is_err_and(|error| error.to_string().contains("another process")));
        drop(lock);
        until_unlocked(directory.path(), LOCK_TIMEOUT).await
    }
}
