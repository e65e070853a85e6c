//! What can be wrong with the catalogue.

use pillion_wire::records::RecordsError;
use pillion_wire::{DecodeError, EncodeError};
use thiserror::Error;

use crate::storage::log::LogError;

/// A catalogue that cannot be read or written.
#[derive(Debug, Error)]
pub enum CatalogueError {
    /// Its log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Its log holds something that is no batch.
    #[error("the catalogue contains an unreadable batch")]
    Records(#[from] RecordsError),
    /// Changes that were durable stand behind damage, in this file.
    #[error("the catalogue is damaged, and later changes to topics and settings were moved to {}. Restore the data directory from a backup, or move that file away to start without those changes. The directories of unknown topics are then moved aside, not deleted", .0.display())]
    Damaged(std::path::PathBuf),
    /// A record is of a version this program does not know.
    #[error(
        "the catalogue was written by a newer pillion. Start that version, or restore a backup from before the upgrade"
    )]
    Unknown(#[source] DecodeError),
    /// One failure that several topics share.
    #[error(transparent)]
    Shared(std::sync::Arc<CatalogueError>),
    /// A sync failed before; what the page cache holds is no evidence of what the disk does.
    #[error("the catalogue is offline after a failed sync. Check the disk, then restart the broker")]
    Offline,
    /// A record that cannot be written.
    #[error("a catalogue record cannot be encoded")]
    Encode(#[from] EncodeError),
}

/// Why a member of a replica set did not commit a change. It is the source of a [`LogError::Io`].
#[derive(Debug, Error)]
pub(super) enum NotCommitted {
    #[error("this member is not the leader of its replica set. Retry the request")]
    NotLeader,
    #[error("the leader's term ended before the change was committed, and it may still take effect. Retry the request")]
    OutcomeUnknown,
}

impl CatalogueError {
    /// Whether its files hold something else than what was written.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Log(LogError::Io { source, .. }) => source.kind() == std::io::ErrorKind::InvalidData,
            other => matches!(
                other,
                Self::Log(LogError::Damaged { .. } | LogError::Shortened { .. }) | Self::Records(_) | Self::Damaged(_)
            ),
        }
    }

    /// Whether the member does not serve as the leader, or its term ended before the change was committed.
    pub(crate) fn is_not_leader(&self) -> bool {
        match self {
            Self::Shared(error) => error.is_not_leader(),
            Self::Log(LogError::Io { source, .. }) => source.get_ref().is_some_and(|cause| cause.is::<NotCommitted>()),
            _ => false,
        }
    }
}
