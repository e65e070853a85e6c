//! The memory limit of stored ACLs and quotas, and the errors of changing them.

use pillion_wire::ErrorCode;
use thiserror::Error;

use crate::accounting::{Account, Charge};
use crate::config::MemoryBudget;
use crate::metadata::catalogue::CatalogueError;

/// This much is accepted even if the account is full, so that a client that fills it with groups can still be restricted.
/// It is not charged, so that it cannot lock out existing groups in turn.
const GUARANTEED_BYTES: usize = 768 << 10;
/// The limit without a memory budget.
const BYTES_MAX: usize = 64 << 20;
/// The percentage of the account that may be in use after a change, as for a new group.
const GROWTH_PERCENT: usize = 80;

/// ACLs or quotas that could not be changed.
#[derive(Debug, Error)]
pub(crate) enum ChangeError {
    #[error("there is no room for more {0}, which share their memory with groups and transactional ids. Delete unused ones, or raise {key}", key = MemoryBudget::KEY)]
    Full(&'static str),
    #[error("too many ACLs match several of the filters. Send the filters in separate requests")]
    OverlappingFilters,
    #[error("cannot write the catalogue")]
    Catalogue(#[from] CatalogueError),
}

impl From<&ChangeError> for ErrorCode {
    fn from(error: &ChangeError) -> Self {
        match error {
            ChangeError::Full(_) => Self::PolicyViolation,
            ChangeError::OverlappingFilters => Self::InvalidRequest,
            ChangeError::Catalogue(error) if error.is_not_leader() => Self::NotController,
            ChangeError::Catalogue(_) => Self::KafkaStorageError,
        }
    }
}

/// The memory of one kind of record.
#[derive(Debug)]
pub(super) struct StoredBytes {
    /// The plural for messages.
    kind: &'static str,
    account: Account,
    charge: Charge,
    bytes: usize,
}

impl StoredBytes {
    pub(super) fn new(kind: &'static str, account: Account) -> Self {
        Self { kind, charge: account.charge(0), account, bytes: 0 }
    }

    /// Checks that `growth` more bytes fit. Zero bytes always do.
    pub(super) fn check_growth(&self, growth: usize) -> Result<(), ChangeError> {
        let total = self.bytes + growth;
        let fits = total <= GUARANTEED_BYTES || (total <= BYTES_MAX && self.account.has_room(growth, GROWTH_PERCENT));
        if fits || growth == 0 { Ok(()) } else { Err(ChangeError::Full(self.kind)) }
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.charge.set(bytes.saturating_sub(GUARANTEED_BYTES));
    }
}
