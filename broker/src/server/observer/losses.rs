//! A running broker's ledger of losses. It can be read while a member has no open logs.

use std::path::PathBuf;

use super::BrokerObserver;
use crate::storage::losses::{self, Loss, LossKind, Subject};

impl BrokerObserver {
    /// The losses that nobody has dismissed, regardless of ACLs; none once the broker has stopped. If the data directory
    /// cannot be listed, that is returned as a loss. Blocks.
    #[must_use]
    pub fn losses(&self) -> Vec<Loss> {
        let Some(disk) = self.disk.upgrade() else { return Vec::new() };
        losses::read_on(&*disk, &self.root).unwrap_or_else(|error| {
            let detail = format!("The losses in {} cannot be listed: {error}.", self.root.display());
            vec![Loss {
                id: "unknown".to_owned(),
                kind: LossKind::Discarded,
                topic: None,
                group: None,
                time_ms: 0,
                detail,
            }]
        })
    }

    /// Records that a group has found its unread records of a topic deleted, unless that is listed already. Blocks.
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub fn record_expired(&self, topic: &str, group: &str) -> std::io::Result<()> {
        let (kind, topic, group) = (LossKind::Expired, Some(topic.to_owned()), Some(group.to_owned()));
        let is_listed = self.losses().iter().any(|it| it.kind == kind && it.topic == topic && it.group == group);
        let (Some(disk), false) = (self.disk.upgrade(), is_listed) else { return Ok(()) };
        losses::record(
            &*disk,
            &self.root,
            Subject { kind, topic, group },
            "Records were deleted before their delivery.",
        )
    }

    /// The absolute path of the data directory; `None` once the broker has stopped.
    #[must_use]
    pub fn data_directory(&self) -> Option<PathBuf> {
        self.disk.upgrade().and_then(|_| std::path::absolute(&self.root).ok())
    }
}
