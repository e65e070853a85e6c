//! The mark of a restored data directory. While it exists the broker serves, but nothing reaches PostgreSQL or the
//! backups, so a rehearsal with production's settings cannot affect production.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result, bail};
use pillion_broker::RunningBroker;
use pillion_broker::internal::backup::source;
use pillion_cdc::internal::backup::{Rewind, SlotCopy, rewind_slot, uses_slot};
use serde::{Deserialize, Serialize};

use super::OwnConnector;
use super::note::Note;

const FILE: &str = "restored.json";

pub(crate) const ON_HOLD: &str = "the data directory was restored from a backup, so connectors, scheduled events, \
    subscriptions and backups are stopped. If it replaces the original, start once with --resume-after-restore";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Restored {
    pub(crate) history: String,
    pub(crate) number: u64,
    pub(crate) slots: Vec<SlotCopy>,
}

impl Restored {
    pub(crate) fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(FILE);
        let read = match std::fs::read(&path) {
            // The broker reports a directory that cannot be used.
            Err(error) if error.kind() == ErrorKind::NotFound || !path.exists() => return Ok(None),
            read => read.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        read.map(Some).with_context(|| format!("cannot read {}", path.display()))
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let mut file = File::create(directory.join(FILE))?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        Ok(File::open(directory)?.sync_all()?)
    }

    /// Rewinds the connectors' slots, begins a new history and removes the mark. It can be repeated after a crash.
    pub(super) async fn resume(
        self,
        broker: &RunningBroker,
        directory: &Path,
        connectors: &[OwnConnector],
    ) -> Result<()> {
        let unclaimed = self.slots.iter().find(|copy| connectors.iter().all(|(_, config)| config.slot != copy.slot));
        if let Some(SlotCopy { slot, .. }) = unclaimed {
            bail!(
                "the backup was taken with a connector on slot {slot}, and none is configured; resume with `pillion run` \
                 and the original settings. If that connector is no longer needed, remove its entry from {}",
                directory.join(FILE).display()
            );
        }
        for (name, config) in connectors {
            match rewind_slot(config, &self.slots).await.with_context(|| format!("cannot resume connector {name}"))? {
                Rewind::Complete => tracing::info!(connector = name, "the connector continues from the backup"),
                Rewind::Gap(gap) if config.adopt_slot || !uses_slot(config) => {
                    tracing::warn!(connector = name, "{gap}")
                }
                Rewind::Gap(gap) => bail!("cannot resume connector {name} without --adopt-slot: {gap}"),
            }
        }
        Note::with_new_history(self.slots).save(&source(broker)).await?;
        std::fs::remove_file(directory.join(FILE))?;
        File::open(directory)?.sync_all()?;
        tracing::info!(
            history = self.history,
            backup = self.number,
            "resumed after the restore; remove --resume-after-restore"
        );
        Ok(())
    }
}
