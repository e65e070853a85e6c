//! The offset below which a start trusts a log's files.

/// A recovery point on its way to the checkpoint file: first pending, then synced, then checkpointed.
///
/// Invariant: the synced and the checkpointed offset never decrease, and a pending one counts only after a sync has
/// covered the files that were dirty when it was set.
#[derive(Debug, Default)]
pub(super) struct RecoveryPoint {
    pending: Option<i64>,
    synced: i64,
    checkpointed: i64,
    bytes_since: u64,
    pub(super) findings: Findings,
}

/// The signs of damage that recovery has found. A crash can leave the first, but never the second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Findings {
    /// Bytes other than zeroes were removed from the log's end.
    pub(super) was_truncated: bool,
    /// The last batch does not have the log's latest leader epoch.
    pub(super) has_wrong_epoch: bool,
}

impl RecoveryPoint {
    /// The state after recovery, which verified `bytes_since` bytes above `synced`.
    pub(super) fn recovered(synced: i64, checkpointed: i64, bytes_since: u64) -> Self {
        Self { pending: None, synced, checkpointed, bytes_since, findings: Findings::default() }
    }

    /// The offset that holds once the dirty files are synced.
    pub(super) fn pending(&self) -> Option<i64> {
        self.pending
    }

    /// Everything below this offset is on disk with its indexes.
    pub(super) fn synced(&self) -> i64 {
        self.synced
    }

    /// The offset in the checkpoint file, which the next start is given.
    pub(super) fn checkpointed(&self) -> i64 {
        self.checkpointed
    }

    /// The bytes appended since the last [`RecoveryPoint::prepare`].
    pub(super) fn bytes_since(&self) -> u64 {
        self.bytes_since
    }

    pub(super) fn add_bytes(&mut self, bytes: u64) {
        self.bytes_since += bytes;
    }

    /// Records that the indexes and producers are written up to `offset`.
    pub(super) fn prepare(&mut self, offset: i64) {
        (self.pending, self.bytes_since) = (Some(offset), 0);
    }

    /// Records a sync that began when `offset` was pending.
    pub(super) fn confirm(&mut self, offset: i64) {
        self.synced = self.synced.max(offset);
        self.pending = self.pending.filter(|pending| *pending > offset);
    }

    /// Records that the checkpoint file durably holds `offset`.
    pub(super) fn note_checkpoint(&mut self, offset: i64) {
        self.checkpointed = self.checkpointed.max(offset);
    }
}
