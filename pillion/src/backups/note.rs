//! The backups' entry in the broker's catalogue, which the members of a replica set share.

use anyhow::Result;
use pillion_backup::Ancestor;
use pillion_broker::backup::BackupSource;
use pillion_cdc::backup::SlotCopy;
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};

use super::ownership::Identities;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) history: String,
    /// The number of the last attempt. It is stored before that attempt's manifest.
    pub(super) number: u64,
    /// The destination and the number of the last backup that was stored.
    pub(super) stored: Option<(String, u64)>,
    pub(super) began_ms: i64,
    /// The copies of the backup that was restored. They serve this history until it has its own.
    pub(super) inherited: Vec<SlotCopy>,
    /// The databases of that backup, in the same way.
    #[serde(default)]
    pub(super) inherited_databases: Identities,
    /// `None` if release 0.2.0 began this history.
    pub(super) ancestors: Option<Vec<Ancestor>>,
    /// The destination that has its parent.
    pub(super) restored_from: Option<String>,
}

impl Note {
    pub(super) fn with_new_history(inherited: Vec<SlotCopy>) -> Self {
        Self {
            history: format!("{:08x}", rand::random::<u32>()),
            number: 0,
            stored: None,
            began_ms: now_ms(),
            inherited,
            inherited_databases: Identities::new(),
            ancestors: Some(Vec::new()),
            restored_from: None,
        }
    }

    /// The stored note, or else that of a new history.
    pub(super) async fn load(source: &BackupSource) -> Result<Self> {
        let mut text = source.note();
        if text.is_none() {
            // A member has no catalogue between two terms, so read it again within one.
            let term = source.preview().await?;
            text = source.note();
            term.check()?;
        }
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_else(|| Self::with_new_history(Vec::new())))
    }

    pub(super) async fn save(&self, source: &BackupSource) -> Result<()> {
        Ok(source.set_note(Some(serde_json::to_string(self)?)).await?)
    }
}
