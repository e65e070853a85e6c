//! Why a producer's batch, or a coordinator's marker, is not let in.

use thiserror::Error;

/// Why a batch does not continue its producer's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum SequenceError {
    /// A newer producer with the same id has taken over.
    #[error("producer epoch {epoch} is older than the current epoch {current}")]
    StaleEpoch {
        /// The batch's epoch.
        epoch: i16,
        /// The epoch known.
        current: i16,
    },
    /// A batch is missing before this one.
    #[error("out-of-order sequence number {sequence}, expected {expected}")]
    OutOfOrder {
        /// The batch's first sequence number.
        sequence: i32,
        /// The one that would follow.
        expected: i32,
    },
    /// The batch is not transactional, but its producer's transaction is open: nobody could say what it belongs to.
    #[error(
        "the batch is not part of the producer's open transaction, which began at offset {first_offset}. Commit or abort that transaction first"
    )]
    TransactionOpen {
        /// First offset of the open transaction.
        first_offset: i64,
    },
}

/// Why a marker may not be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum MarkerError {
    /// It ends a transaction of a producer that has been replaced.
    #[error("the marker's producer epoch {epoch} is older than the current epoch {current}")]
    StaleEpoch {
        /// The marker's producer epoch.
        epoch: i16,
        /// The epoch known.
        current: i16,
    },
    /// Another transaction coordinator has taken over.
    #[error("the marker's coordinator epoch {coordinator_epoch} is older than the current epoch {current}")]
    CoordinatorFenced {
        /// The marker's coordinator epoch.
        coordinator_epoch: i32,
        /// The epoch known.
        current: i32,
    },
}
