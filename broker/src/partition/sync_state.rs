//! How much of a partition's log is durable, and who will sync the rest.
//!
//! Invariants: the durable position moves only to an end that a finished sync or journal round has covered, or to the end
//! of a reopened log. At most one sync is queued or running, and whoever claims it must submit it. Each appended byte is
//! returned once for release from the broker's unsynced bytes.

use crate::storage::log::{LogConfig, LogPosition};

/// A partition's sync state. The partition's lock guards it.
pub(super) struct SyncState {
    durable: LogPosition,
    unsynced_bytes: u64,
    unsynced_records: i64,
    /// When the oldest unsynced record was appended, in milliseconds since 1970.
    unsynced_since_ms: i64,
    /// Whether a sync is queued or running, with the sync threads or the journal.
    is_queued: bool,
    /// Whether the partition is among the [`super::DeferredSyncs`].
    is_deferred: bool,
    /// Whether a sync has failed. The next start then needs the journal's entries.
    has_failed: bool,
    /// The journal's generation at the partition's last entry.
    journal_generation: Option<u64>,
    /// The bytes that are durable only in the journal.
    journaled_bytes: u64,
}

impl SyncState {
    /// The state of a log that is durable up to its `end`.
    pub(super) fn new(end: LogPosition) -> Self {
        Self {
            durable: end,
            unsynced_bytes: 0,
            unsynced_records: 0,
            unsynced_since_ms: i64::MAX,
            is_queued: false,
            is_deferred: false,
            has_failed: false,
            journal_generation: None,
            journaled_bytes: 0,
        }
    }

    /// The position that a local sync has confirmed. The high watermark may be ahead of it with `log.durability=async`,
    /// and lag it in a replica set.
    pub(super) fn durable(&self) -> LogPosition {
        self.durable
    }

    /// Records that a sync, a journal round, a recovery or a truncation has left the log durable up to `end`.
    pub(super) fn confirm(&mut self, end: LogPosition) {
        self.durable = end;
    }

    pub(super) fn appended(&mut self, bytes: u64, records: i64, now_ms: i64) {
        self.unsynced_bytes += bytes;
        self.unsynced_records += records;
        self.unsynced_since_ms = self.unsynced_since_ms.min(now_ms);
    }

    pub(super) fn has_unsynced_bytes(&self) -> bool {
        self.unsynced_bytes > 0
    }

    /// Whether the unsynced appends have reached `bytes_max`, `flush.messages` or `flush.ms`.
    pub(super) fn is_due(&self, config: &LogConfig, bytes_max: u64, now_ms: i64) -> bool {
        self.unsynced_bytes >= bytes_max
            || self.unsynced_records >= config.flush_messages
            || now_ms.saturating_sub(self.unsynced_since_ms) >= config.flush_ms
    }

    pub(super) fn is_queued(&self) -> bool {
        self.is_queued
    }

    /// Claims the next sync, which the caller must then submit. Returns false if one is queued already.
    #[must_use]
    pub(super) fn claim(&mut self) -> bool {
        !std::mem::replace(&mut self.is_queued, true)
    }

    /// Begins a sync of everything appended so far, and returns the bytes that it covers.
    pub(super) fn begin_sync(&mut self) -> u64 {
        self.reset_flush_limits();
        self.take_unsynced_bytes()
    }

    /// Ends a sync. With `again`, the caller keeps its claim.
    pub(super) fn end_sync(&mut self, again: bool) {
        self.is_queued = again;
    }

    pub(super) fn sync_failed(&mut self) {
        self.has_failed = true;
    }

    /// Returns the unsynced bytes, and no longer counts them.
    pub(super) fn take_unsynced_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.unsynced_bytes)
    }

    /// Returns true if the caller must list the partition as deferred, because nothing else would sync its bytes.
    #[must_use]
    pub(super) fn defer(&mut self) -> bool {
        let is_new = self.has_unsynced_bytes() && !self.is_queued && !self.is_deferred;
        self.is_deferred |= is_new;
        is_new
    }

    pub(super) fn is_deferred(&self) -> bool {
        self.is_deferred
    }

    pub(super) fn end_deferral(&mut self) {
        self.is_deferred = false;
    }

    pub(super) fn journal_generation(&self) -> Option<u64> {
        self.journal_generation
    }

    pub(super) fn journaled_bytes(&self) -> u64 {
        self.journaled_bytes
    }

    /// Records a journal entry of `length` bytes, and returns the unsynced bytes that it covers.
    pub(super) fn begin_journal_round(&mut self, generation: u64, length: u64) -> u64 {
        self.journal_generation = Some(generation);
        self.journaled_bytes += length;
        let bytes = self.unsynced_bytes.min(length);
        self.unsynced_bytes -= bytes;
        bytes
    }

    /// As [`SyncState::end_sync`], for a round of the journal.
    pub(super) fn end_journal_round(&mut self, again: bool) {
        self.end_sync(again);
        if !again {
            self.reset_flush_limits();
        }
    }

    /// As [`SyncState::claim`], if the journal's checkpoint needs a sync. A failed sync is never retried.
    #[must_use]
    pub(super) fn claim_for_journal(&mut self) -> bool {
        self.journaled_bytes > 0 && !self.has_failed && self.claim()
    }

    /// Records that the journal's entries are no longer needed, and returns whether any were.
    pub(super) fn release_journal(&mut self) -> bool {
        std::mem::take(&mut self.journaled_bytes) > 0
    }

    fn reset_flush_limits(&mut self) {
        (self.unsynced_records, self.unsynced_since_ms) = (0, i64::MAX);
    }
}
