//! A running broker's ledger of losses. It can be read while a member has no open logs.

use std::path::PathBuf;

use super::BrokerObserver;
use crate::storage::losses::{self, Loss, LossKind, Subject};

/// The losses that nobody has dismissed, regardless of ACLs; none once the broker has stopped. If the data directory
/// cannot be listed, that is returned as a loss. Blocks.
#[must_use]
pub fn list(observer: &BrokerObserver) -> Vec<Loss> {
    let Some(disk) = observer.disk.upgrade() else { return Vec::new() };
    losses::read_on(&*disk, &observer.root).unwrap_or_else(|error| {
        let detail = format!("The losses in {} cannot be listed: {error}.", observer.root.display());
        vec![Loss { id: "unknown".to_owned(), kind: LossKind::Discarded, topic: None, group: None, time_ms: 0, detail }]
    })
}

/// Records that a group has found its unread records of a topic deleted, unless that is listed already. Blocks.
///
/// # Errors
/// The data directory cannot be written.
pub fn record_expired(observer: &BrokerObserver, topic: &str, group: &str) -> std::io::Result<()> {
    let (kind, topic, group) = (LossKind::Expired, Some(topic.to_owned()), Some(group.to_owned()));
    let is_listed = list(observer).iter().any(|it| it.kind == kind && it.topic == topic && it.group == group);
    let (Some(disk), false) = (observer.disk.upgrade(), is_listed) else { return Ok(()) };
    losses::record(
        &*disk,
        &observer.root,
        Subject { kind, topic, group },
        "Records were deleted before their delivery.",
    )
}

/// The absolute path of the data directory; `None` once the broker has stopped.
#[must_use]
pub fn directory(observer: &BrokerObserver) -> Option<PathBuf> {
    observer.disk.upgrade().and_then(|_| std::path::absolute(&observer.root).ok())
}
