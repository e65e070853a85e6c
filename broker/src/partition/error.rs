//! Why a batch was not appended, or is not durable.

use std::sync::Arc;

use thiserror::Error;

use crate::storage::log::{LogError, MarkerError, SequenceError};

/// An append that did not happen, or whose durability is unknown.
#[derive(Debug, Clone, Error)]
pub(crate) enum AppendError {
    /// The producer's sequence does not allow it.
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    /// The marker's producer or coordinator was replaced.
    #[error(transparent)]
    Marker(#[from] MarkerError),
    /// The transaction that a batch belongs to ended before the batch came.
    #[error("the batch's transaction has already ended")]
    TransactionEnded,
    /// The disk refused the write.
    #[error("cannot write the batch")]
    Log(#[source] Arc<LogError>),
    /// A sync failed before; what the page cache holds is no evidence of what the disk does.
    #[error("the partition is offline after a failed sync. Check the disk, then restart the broker")]
    Offline,
    /// Neither read nor written, for this reason.
    #[error("the partition is offline: {0}")]
    Unreadable(Arc<str>),
    /// The topic was deleted.
    #[error("the topic was deleted")]
    Deleted,
    /// The disk is nearly full.
    #[error("the disk has too little free space. Free up space, or lower log.min.free.bytes")]
    OutOfSpace,
    /// The memory for idempotent producers is used up by active ones.
    #[error("the broker tracks too many idempotent producers. Reuse producers, or raise memory.budget.bytes")]
    ProducerLimit,
    /// This member of a replica set does not serve as its leader, or no longer does.
    #[error("this broker is not the leader")]
    NotLeader,
    /// Too many responses wait for a follower.
    #[error("too many writes are waiting for an in-sync replica. Check the members with `pillion cluster status`")]
    CommitsBlocked,
}

impl From<LogError> for AppendError {
    fn from(error: LogError) -> Self {
        Self::Log(Arc::new(error))
    }
}
