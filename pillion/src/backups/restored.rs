//! The mark of a restored data directory. While it exists the broker serves, but nothing reaches PostgreSQL or the
//! backups, so a rehearsal with production's settings cannot affect production.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use pillion_backup::{Ancestor, BackupError, Entry, History, Manifest, Progress, Store};
use pillion_broker::RunningBroker;
use pillion_broker::backup::Restore;
use pillion_cdc::backup::{Rewind, SlotCopy, rewind_slot, uses_slot};
use pillion_cdc::undone::record_restore;
use serde::{Deserialize, Serialize};

use super::note::Note;
use super::ownership::{Databases, Identities, Ownership};
use super::{admission, empty};
use crate::config::Connector;
use crate::local_login::LocalLogin;
use crate::own_broker;

const FILE: &str = "restored.json";
const PARTIAL_FILE: &str = "restored.tmp";

pub(crate) const ON_HOLD: &str = "the data directory was restored from a backup, so connectors, scheduled events, \
    subscriptions and backups are stopped. If it replaces the original, start once with --resume-after-restore";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Restored {
    history: String,
    number: u64,
    slots: Vec<SlotCopy>,
    #[serde(default)]
    connectors: Vec<String>,
    #[serde(default)]
    ancestors: Vec<Ancestor>,
    #[serde(default)]
    databases: Identities,
    url: Option<String>,
    /// Set while only `backup.restore` has used the directory, so that no client has written to it.
    #[serde(default)]
    pub(crate) is_automatic: bool,
    /// Whether a person has chosen an earlier time than that of the newest backup.
    #[serde(default)]
    is_chosen_time: bool,
    /// The time of the backup, in milliseconds since 1970.
    time_ms: Option<i64>,
}

/// A backup to restore, among all histories of its destination.
pub(crate) struct Chosen<'a> {
    pub(crate) store: &'a Store,
    pub(crate) all: &'a [History],
    pub(crate) history: &'a History,
    pub(crate) entry: &'a Entry,
    pub(crate) manifest: &'a Manifest,
    pub(crate) is_automatic: bool,
    pub(crate) is_chosen_time: bool,
}

impl Chosen<'_> {
    /// Writes the backup and its mark. The writes block the calling thread.
    pub(crate) async fn restore(self, directory: &Path, progress: Progress<'_>) -> Result<()> {
        let Self { store, all, history, entry, manifest, is_automatic, is_chosen_time } = self;
        let header = &manifest.header;
        let mark = Restored {
            history: entry.history.clone(),
            number: entry.number,
            slots: serde_json::from_value(header.slots.clone().into())?,
            connectors: header.connectors.clone(),
            databases: header.databases.clone(),
            ancestors: history.line(all),
            url: Some(store.destination().to_string()),
            is_automatic,
            is_chosen_time,
            time_ms: Some(entry.time_ms),
        };
        // Running clients may know the epoch of any later backup, also of one after an earlier restore.
        let mut leader_epoch = header.leader_epoch;
        for newest in all.iter().filter_map(|history| history.backups.last()) {
            let related = newest.header(store).await.ok().filter(|it| it.cluster_id == header.cluster_id);
            leader_epoch = leader_epoch.max(related.map_or(0, |it| it.leader_epoch));
        }
        let mut target = match Restored::read(directory).ok().flatten() {
            Some(earlier) if earlier.is_automatic && !Restore::is_vacant(directory) => {
                Restore::discard(directory).and_then(|()| Restore::begin(directory))
            }
            Some(earlier) if earlier.is_of(entry) && manifest.is_whole() => Restore::begin_again(directory),
            _ => Restore::begin(directory),
        }?;
        mark.write(directory)?;
        pillion_backup::restore(store, entry, manifest, directory, &mut target, progress).await?;
        if header.requires_login {
            LocalLogin::mark_closed(directory)?;
        }
        empty::unmark(directory)?;
        target.finish(&header.cluster_id, leader_epoch)?;
        pillion_backup::restore_times(manifest, directory);
        Ok(())
    }
}

impl Restored {
    pub(super) fn is_of(&self, entry: &Entry) -> bool {
        self.history == entry.history && self.number == entry.number
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(FILE);
        let read = match std::fs::read(&path) {
            // The broker reports a directory that cannot be used.
            Err(error) if error.kind() == ErrorKind::NotFound || !path.exists() => return Ok(None),
            read => read.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        read.map(Some).with_context(|| format!("cannot read {}", path.display()))
    }

    pub(super) fn write(&self, directory: &Path) -> Result<()> {
        let mut file = File::create(directory.join(PARTIAL_FILE))?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        std::fs::rename(directory.join(PARTIAL_FILE), directory.join(FILE))?;
        Ok(File::open(directory)?.sync_all()?)
    }

    /// Fails if a person resumes another deployment's backup. Where the evidence is unclear, that person's word decides.
    pub(super) async fn check_ownership(
        &self,
        databases: &Databases,
        all: &[Connector],
        store: Option<&Store>,
    ) -> Result<()> {
        if all.is_empty() && !self.slots.is_empty() {
            // The resume fails anyway, and names the missing connector.
            return Ok(());
        }
        let is_forced = all.iter().any(|it| it.config.adopt_slot || it.config.accept_timeline);
        match (databases.own(&self.databases, &self.slots).await, store) {
            (Ok(Ownership::Foreign), _) if !is_forced => bail!(
                "the backup was taken beside other databases, and the configured ones are newly set up. Check postgres.url \
                 and backup.url. If these databases replace the backup's, add --adopt-slot"
            ),
            (Ok(Ownership::Own), _) | (_, None) => Ok(()),
            (_, Some(store)) => admission::require_no_writer(store).await,
        }
    }

    /// Fails if the original has taken another backup since a person restored its newest one. The WAL is kept only for that
    /// backup, so this one could lose events.
    pub(super) async fn require_newest(&self, all: &[Connector], store: Option<&Store>) -> Result<()> {
        let is_decided = self.is_automatic || self.is_chosen_time || all.iter().any(|it| it.config.adopt_slot);
        let Some(store) = store.filter(|_| !is_decided) else { return Ok(()) };
        // A destination that cannot be read must not prevent a resume.
        let newest = History::read(store, &self.history).await.ok().and_then(|it| Some(it.backups.last()?.number));
        if let Some(newest) = newest.filter(|newest| *newest > self.number) {
            bail!(
                "this directory has backup {restored}, but the original has taken backup {newest} since. To lose nothing, \
                 stop the original and run `pillion restore` again into an empty directory. To go back to the older \
                 state on purpose, add --backup {restored} to that command",
                restored = self.number
            );
        }
        Ok(())
    }

    /// Rewinds the connectors' slots, begins a new history and removes the mark. It can be repeated after a crash.
    pub(super) async fn resume(self, broker: &RunningBroker, directory: &Path, all: &[Connector]) -> Result<()> {
        let (cluster_id, mut connectors) = (broker.backup_source().preview().await?.cluster_id, Vec::new());
        for mut connector in all.iter().cloned() {
            // This broker's public address may lead nowhere until it is ready.
            let was_own = self.connectors.iter().any(|name| name == connector.name());
            let config = &mut connector.config;
            if connector.uses_own_broker
                || own_broker::cluster_id_of(config).await.map_or(was_own, |id| id == cluster_id)
            {
                let access = own_broker::cluster(broker);
                (config.bootstrap_servers, config.security) = (access.bootstrap_servers, access.security);
                connectors.push(connector);
            }
        }
        let unclaimed = self.slots.iter().find(|copy| connectors.iter().all(|it| it.config.slot != copy.slot));
        if let Some(SlotCopy { slot, .. }) = unclaimed {
            bail!(
                "the backup was taken with a connector on slot {slot}, and none is configured; resume with `pillion run` \
                 and the original settings. If that connector is no longer needed, remove its entry from {}",
                directory.join(FILE).display()
            );
        }
        for (name, connector) in connectors.iter().map(|it| (it.name(), it.handle())) {
            match rewind_slot(&connector, &self.slots)
                .await
                .with_context(|| format!("cannot resume connector {name}"))?
            {
                Rewind::Complete => tracing::info!(connector = name, "the connector continues from the backup"),
                Rewind::Gap(gap) if connector.adopt_slot || !uses_slot(&connector) => {
                    tracing::warn!(connector = name, "{gap}")
                }
                Rewind::Gap(gap) => bail!("cannot resume connector {name}: {gap}"),
            }
        }
        let configs = Vec::from_iter(connectors.iter().map(|connector| &connector.config));
        record_restore(&configs, self.is_chosen_time, self.time_ms)
            .await
            .context("cannot tell the subscriptions of the restore")?;
        let note = Note {
            ancestors: Some(self.ancestors),
            restored_from: self.url,
            inherited_databases: self.databases,
            ..Note::with_new_history(self.slots)
        };
        note.save(&broker.backup_source()).await?;
        std::fs::remove_file(directory.join(FILE))?;
        File::open(directory)?.sync_all()?;
        let advice = if self.is_automatic { "" } else { "; remove --resume-after-restore" };
        tracing::info!(history = self.history, backup = self.number, "resumed after the restore{advice}");
        Ok(())
    }
}

/// Adds the next step to the error of a damaged manifest.
pub(crate) fn with_advice(error: BackupError) -> anyhow::Error {
    match error {
        BackupError::Missing { .. } | BackupError::Damaged { .. } => {
            anyhow!(
                "{error}; find a valid backup with `pillion backup verify --all`, and choose it with `pillion restore --backup NUMBER`"
            )
        }
        error => error.into(),
    }
}
