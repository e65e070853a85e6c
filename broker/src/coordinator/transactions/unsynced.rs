//! A conditional commit whose markers may not be durable yet.
//!
//! The producer continues as soon as those markers are appended. They are synced with its next conditional commit, or after
//! a delay. Until then, every record of the transactional id names the commit, because a later record replaces the decision.
//!
//! If a marker may be missing, as after a restart, the id adds no partition and writes no other marker before it. A marker of
//! the next epoch would otherwise end the committed records together with the next transaction.

use std::time::Duration;

use super::event::{ProducerIdentity, TopicPartition};
use crate::coordinator::runtime::moment::MonotonicMs;

/// How long markers wait for a commit whose sync they can share.
const SYNC_DELAY: Duration = Duration::from_millis(100);

/// The markers of a committed transaction, as the coordinator's records store them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommitMarkers {
    /// The producer, with the markers' epoch.
    pub(crate) producer: ProducerIdentity,
    pub(crate) partitions: Vec<TopicPartition>,
}

/// A committed transaction, until all its markers are durable.
#[derive(Debug)]
pub(super) struct UnsyncedCommit {
    markers: CommitMarkers,
    /// Whether every marker is known to be in its log.
    is_appended: bool,
    /// The attempt to write the markers whose result is awaited.
    attempt: Option<u64>,
    /// When appended markers are to be synced, or missing ones written.
    due_at: Option<MonotonicMs>,
}

impl UnsyncedCommit {
    /// A commit whose markers `attempt` has just appended.
    pub(super) fn appended(markers: CommitMarkers, attempt: u64, now: MonotonicMs) -> Self {
        Self { markers, is_appended: true, attempt: Some(attempt), due_at: Some(now.after(SYNC_DELAY)) }
    }

    /// A commit that was read from the log.
    pub(super) fn loaded(markers: CommitMarkers) -> Self {
        Self { markers, is_appended: false, attempt: None, due_at: None }
    }

    pub(super) fn markers(&self) -> &CommitMarkers {
        &self.markers
    }

    pub(super) fn is_appended(&self) -> bool {
        self.is_appended
    }

    pub(super) fn awaits(&self, attempt: u64) -> bool {
        self.attempt == Some(attempt)
    }

    pub(super) fn due_at(&self) -> Option<MonotonicMs> {
        self.due_at
    }

    /// Returns the partitions that need a sync, unless one was already requested or markers may be missing.
    pub(super) fn begin_sync(&mut self) -> Option<Vec<TopicPartition>> {
        if !self.is_appended {
            return None;
        }
        self.due_at.take().map(|_| self.markers.partitions.clone())
    }

    pub(super) fn begin_attempt(&mut self, attempt: u64) {
        self.attempt = Some(attempt);
        self.due_at = None;
    }

    /// Records that the markers are durable in all partitions but the `missing` ones.
    pub(super) fn attempt_failed(&mut self, missing: Vec<TopicPartition>, retry_at: MonotonicMs) {
        self.markers.partitions = missing;
        self.is_appended = false;
        self.attempt = None;
        self.due_at = Some(retry_at);
    }
}
