//! The backups' entry in the broker's catalogue, which the members of a replica set share.

use anyhow::Result;
use pillion_backup::Origin;
use pillion_broker::internal::backup::BackupSource;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) history: String,
    /// The number of the last attempt. It is stored before that attempt's manifest.
    pub(super) number: u64,
    pub(super) origin: Option<Origin>,
}

impl Note {
    pub(super) fn with_new_history(origin: Option<Origin>) -> Self {
        Self { history: format!("{:08x}", rand::random::<u32>()), number: 0, origin }
    }

    pub(super) fn load(source: &BackupSource) -> Option<Self> {
        serde_json::from_str(&source.note()?).ok()
    }

    pub(super) async fn save(&self, source: &BackupSource) -> Result<()> {
        Ok(source.set_note(Some(serde_json::to_string(self)?)).await?)
    }
}
