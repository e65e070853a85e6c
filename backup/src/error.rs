//! The errors of this crate.

use pillion_broker::backup::{CutError, RestoreError};

/// A failed backup, verification or restore. No message contains a key.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum BackupError {
    #[error("cannot {action} {location}: {reason}")]
    Store { action: &'static str, location: String, reason: String, is_transient: bool },
    #[error("{location} is missing")]
    Missing { location: String },
    #[error("{location} is damaged: {reason}")]
    Damaged { location: String, reason: String },
    #[error("{location} has backup format version {version}, which this release cannot read; use a newer pillion")]
    Version { location: String, version: u32 },
    #[error(
        "cannot back up {log}/{base_offset:020}.log: {reason}; see docs/backups.md#when-a-backup-fails. The newest backup is kept"
    )]
    Segment { log: String, base_offset: i64, reason: std::io::Error },
    #[error(
        "cannot restore {log}: {damage}; find a valid backup with `pillion backup verify --all` and choose it with `pillion restore --backup NUMBER`, or give up a topic's partition with --skip"
    )]
    Log { log: String, damage: Box<BackupError> },
    #[error("{0}")]
    Selection(String),
    #[error(transparent)]
    Cut(#[from] CutError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the process is stopping")]
    Stopping(#[from] tokio::task::JoinError),
}

impl BackupError {
    /// Whether an object at the destination is missing or damaged.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. })
    }
}

pub(crate) type Result<T> = std::result::Result<T, BackupError>;
