//! Conditional commits, which take one sync instead of three.
//!
//! When one Produce request holds a whole transaction, the coordinator appends its decision right after the batches, and
//! they share a sync. A crash may keep the decision and lose a batch, so the decision has a condition: it is a commit only
//! if every batch is durable. Nothing else can abort the transaction then, neither a timeout nor another producer. The same
//! code checks the condition after the sync and after a restart.
//!
//! The markers start no sync either, as `unsynced` describes.
//!
//! The decision is stored as Kafka's `PrepareCommit`, with the condition in a tagged field. A reader that ignores the field
//! is right whenever no append was lost, as after a clean stop or in a backup. `state/conditional_commits.rs` keeps
//! earlier releases away from the directory at all other times.

use uuid::Uuid;

/// The most partitions of a conditional commit. The next transaction's records repeat their names.
pub(super) const PARTITIONS_MAX: usize = 128;

/// The batches on which a commit depends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The leader epoch in which they were appended.
    pub(crate) leader_epoch: i32,
    pub(crate) batches: Vec<BatchPosition>,
}

/// The position of one batch. It has the topic's id, because a recreated topic reuses the name and the offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) last_offset: i64,
}

/// The state of one batch, or of all batches of a condition. The greatest value among the batches decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    /// The batch is durable, or its topic or its offset was deleted.
    Durable,
    /// Its partition is offline, so the transaction stays undecided.
    Unknown,
    /// A crash has lost the batch, so the transaction is aborted.
    Lost,
    /// The batch has its marker. The condition has therefore held, whatever has happened to the other partitions since.
    Committed,
}

/// The progress of resolving the conditional commits that a start has found. The greatest value among them decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recovery {
    Complete,
    Running,
    /// A partition is offline, or the disk is full.
    Blocked,
}

impl Condition {
    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.batches[..])
    }
}
