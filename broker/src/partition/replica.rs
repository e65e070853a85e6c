//! A log as one replica of a replica set: what the leader's fetch service and a follower's fetcher need of it.
//!
//! Invariants: on the leader, an offset is committed once the leader and every awaited follower have synced it. A
//! follower's fetch position counts as an acknowledgement only if its leader epochs agree with the leader's. A follower
//! truncates below a high watermark that it has seen only after an unclean election.
//!
//! Each member compacts its own logs, and only the leader moves log starts. A follower whose log ends below the
//! leader's start or cleaned offset could miss tombstones and markers, so it copies that log again.

mod followers;
mod following;
mod hub;
mod leading;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use thiserror::Error;
use uuid::Uuid;

pub(crate) use followers::Followers;
pub(crate) use hub::{FollowerSession, LeaderPhase, ReplicationHub};
pub(super) use leading::{Replica, Rewind};

use super::{AppendError, Completion};
use crate::storage::log::{CopyError, Log, LogError, LogSlice, ReadFrom};

/// A topic id and a partition index. The catalogue has the nil id.
pub(crate) type LogKey = (Uuid, i32);

/// Replaces the data directory's checkpoint files durably.
pub(crate) type WriteCheckpoints<'a> = &'a dyn Fn() -> io::Result<()>;

/// The offsets of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplicaPositions {
    pub(crate) log_start_offset: i64,
    /// Compaction may have removed records below this offset.
    pub(crate) cleaned_offset: i64,
    /// The offset below which records are known to be committed. A gated leader reports the one that it remembers.
    pub(crate) high_watermark: i64,
    pub(crate) log_end_offset: i64,
    /// The epoch of the last batch; −1 if there is none.
    pub(crate) latest_epoch: i32,
}

impl ReplicaPositions {
    pub(crate) fn of(log: &Log, high_watermark: i64) -> Self {
        Self {
            log_start_offset: log.log_start_offset(),
            cleaned_offset: log.cleaned_offset(),
            high_watermark,
            log_end_offset: log.next_offset(),
            latest_epoch: log.latest_epoch(),
        }
    }
}

/// The position in a follower's fetch request. The follower has synced all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) offset: i64,
    pub(crate) last_epoch: i32,
    pub(crate) log_start_offset: i64,
}

/// How a follower's log relates to the leader's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// It is a prefix of the leader's log.
    Matches,
    /// The leader's last epoch up to the follower's ends at this offset (KIP-279). See [`ReplicaLog::truncate`].
    Diverges { epoch: i32, end_offset: i64 },
    /// The leader no longer has all that the follower lacks. See [`ReplicaLog::restart_at`].
    Restart { log_start_offset: i64 },
}

/// Why a follower's log was not changed as asked.
#[derive(Debug, Error)]
pub(crate) enum ReplicaError {
    /// The member must halt, and so keep its records.
    #[error("the leader's log diverges at offset {offset}, below the committed offset {high_watermark}")]
    BelowHighWatermark { offset: i64, high_watermark: i64 },
    /// The leader's bytes are invalid. The batches before them were appended.
    #[error(transparent)]
    Invalid(#[from] CopyError),
    /// The local log failed, or its topic was deleted.
    #[error(transparent)]
    Local(#[from] AppendError),
}

impl From<LogError> for ReplicaError {
    fn from(error: LogError) -> Self {
        Self::Local(error.into())
    }
}

/// A replicated log. The calls that change a follower's log must not overlap.
pub(crate) trait ReplicaLog: Send + Sync {
    /// # Errors
    /// The log is offline, or its topic was deleted.
    fn positions(&self) -> Result<ReplicaPositions, AppendError>;

    /// Leader: checks a follower's position and, if it matches, takes it as an acknowledgement. This may complete waiters
    /// on the calling thread.
    ///
    /// # Errors
    /// As [`ReplicaLog::positions`].
    fn follower_reached(&self, session: &FollowerSession, position: FetchPosition) -> Result<Agreement, AppendError>;

    /// Compares another member's position with this log, as for a follower, but acknowledges nothing. `is_protected` means
    /// that compaction has removed nothing since that member copied its records.
    ///
    /// # Errors
    /// As [`ReplicaLog::positions`].
    fn agreement(&self, position: FetchPosition, is_protected: bool) -> Result<Agreement, AppendError>;

    /// Checks the tail of a log that was just opened, on a member that knows of no epoch after `known_epoch`. Returns false
    /// if the log may lack records that were acknowledged. One with wrong epochs is copied again. Blocks.
    fn check_tail(&self, known_epoch: i32) -> bool;

    /// Follower: copies aside what [`ReplicaLog::truncate`] is about to remove with these arguments. Blocks.
    fn keep_tail(&self, epoch: i32, end_offset: i64, is_unclean: bool);

    /// Leader or donor: the batches from a matching `offset` up to the log end. The first is whole, and the last may be cut at
    /// `bytes_max`. Take the cleaned offset to send with them after this call.
    ///
    /// # Errors
    /// [`LogError::NotCached`] from memory, [`LogError::OffsetOutOfRange`] if the log start has just passed `offset`.
    fn read_for_follower(&self, offset: i64, bytes_max: usize, from: ReadFrom) -> Result<Option<LogSlice>, LogError>;

    /// Leader: records the error of a read. Damage counts as a failed log, so that a member with a better copy takes over.
    fn read_failed(&self, error: &LogError);

    /// Applies a change of the hub's awaited followers or phase: moves the high watermark, or fails all waiters.
    fn refresh(&self);

    /// Follower: verifies and appends the leader's batches unchanged, ignores a cut one at the end, and requests a sync.
    /// Returns the log end offset. Calls within one [`super::SyncGroup`] share a sync. It may wait for the disk where the
    /// leader has compacted.
    ///
    /// # Errors
    /// [`ReplicaError::Invalid`], [`ReplicaError::Local`]. Some batches may have been appended.
    fn append_copies(self: Arc<Self>, batches: &[u8], cleaned_offset: i64) -> Result<i64, ReplicaError>;

    /// Follower: calls `completion` once everything below `offset` is synced locally, possibly before this returns.
    fn when_synced(&self, offset: i64, completion: Completion);

    /// Follower: adopts the high watermark and log start of a response that matched, as far as the log is synced.
    /// Returns true if the checkpoint files must be written, which then moves the log start.
    fn adopt(&self, high_watermark: i64, log_start_offset: i64) -> bool;

    /// Follower: records the offset below which the leader has compacted. The catalogue has no readers, and ignores it.
    fn follow_compaction(&self, _cleaned_offset: i64) {}

    /// Follower: truncates durably as [`Agreement::Diverges`] asks. Blocks.
    ///
    /// # Errors
    /// [`ReplicaError::BelowHighWatermark`] unless `is_unclean`, [`ReplicaError::Local`].
    fn truncate(
        self: Arc<Self>,
        epoch: i32,
        end_offset: i64,
        is_unclean: bool,
        write_checkpoints: WriteCheckpoints<'_>,
    ) -> Result<(), ReplicaError>;

    /// Follower: durably replaces the log by an empty one that starts at `offset`. Blocks.
    ///
    /// # Errors
    /// [`ReplicaError::Local`].
    fn restart_at(self: Arc<Self>, offset: i64, write_checkpoints: WriteCheckpoints<'_>) -> Result<(), ReplicaError>;
}
