//! Keeps conditional commits away from readers that would ignore their conditions: earlier releases, and restores.
//!
//! Such a reader is wrong only if appends were lost. The data directory therefore has a format of its own from a run's first
//! conditional commit until a clean stop. After a crash, backups and the next clean stop wait for the commits' recovery.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::BrokerState;
use crate::config::Durability;
use crate::coordinator::transactions::condition::Recovery;
use crate::storage::data_directory::mark_conditional;

const RECOVERY_POLL: Duration = Duration::from_millis(5);

/// The broker's use of conditional commits.
#[derive(Default)]
pub(super) struct ConditionalCommits {
    /// Whether the directory durably has their format.
    is_enabled: AtomicBool,
    /// Whether the broker is closing its logs. The lock is held while the format is raised.
    is_closed: Mutex<bool>,
    /// Whether the commits of an earlier run may still be unresolved.
    needs_recovery: AtomicBool,
}

impl BrokerState {
    /// A replica set's next leader could not check a condition, and `log.durability=async` has no sync to save.
    pub(crate) fn supports_conditional_commits(&self) -> bool {
        self.partitions.replication.is_none() && self.partitions.durability == Durability::Sync
    }

    /// Whether a conditional commit may be written now.
    pub(crate) fn are_conditional_commits_enabled(&self) -> bool {
        self.conditional_commits.is_enabled.load(Ordering::Acquire)
    }

    /// Raises the directory's format. If that fails, as on a full disk, commits only take longer. Blocks.
    pub(crate) fn enable_conditional_commits(&self) {
        let is_closed = self.conditional_commits.is_closed.lock();
        if *is_closed || self.are_conditional_commits_enabled() {
            return;
        }
        let mark = || mark_conditional(self.partitions.disk(), self.data_directory(), true);
        match self.partitions.journal.as_ref().map_or_else(mark, |journal| journal.exclude(mark)) {
            Ok(()) => self.conditional_commits.is_enabled.store(true, Ordering::Release),
            Err(error) => tracing::debug!(%error, "cannot change the data directory's format for a conditional commit"),
        }
    }

    /// Records whether the last run may have left conditional commits unresolved.
    pub(crate) fn set_needs_commit_recovery(&self, needs_recovery: bool) {
        self.conditional_commits.needs_recovery.store(needs_recovery, Ordering::Release);
    }

    /// Whether a commit that consumers saw before a crash may still lack its marker.
    pub(crate) fn is_recovering_commits(&self) -> bool {
        let needs_recovery = &self.conditional_commits.needs_recovery;
        if needs_recovery.load(Ordering::Acquire) && self.transactions.recovery() == Recovery::Complete {
            needs_recovery.store(false, Ordering::Release);
        }
        needs_recovery.load(Ordering::Acquire)
    }

    /// Waits until the last run's conditional commits are resolved. Returns false if that is blocked, or after `timeout`.
    pub(crate) async fn await_commit_recovery(&self, timeout: Duration) -> bool {
        let needs_recovery = &self.conditional_commits.needs_recovery;
        let deadline = Instant::now() + timeout;
        while needs_recovery.load(Ordering::Acquire) {
            match self.transactions.recovery() {
                Recovery::Complete => needs_recovery.store(false, Ordering::Release),
                Recovery::Running if Instant::now() < deadline => tokio::time::sleep(RECOVERY_POLL).await,
                Recovery::Running | Recovery::Blocked => return false,
            }
        }
        true
    }

    /// Lowers the directory's format again, if that is safe. Call it once the logs are closed. Blocks.
    pub(crate) fn close_conditional_commits(&self) {
        const ADVICE: &str = "Before you use Kafka on the data directory, repair any offline \
                              partition or full disk, then start this release again and stop it";
        *self.conditional_commits.is_closed.lock() = true;
        let topics = self.topics.snapshot().sorted();
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let may_have_lost_appends = partitions.any(|partition| partition.may_have_lost_appends());
        if self.conditional_commits.needs_recovery.load(Ordering::Acquire)
            || self.are_conditional_commits_enabled() && may_have_lost_appends
        {
            tracing::warn!("some transactions may need recovery at the next start. {ADVICE}");
        } else if let Err(error) = mark_conditional(self.partitions.disk(), self.data_directory(), false) {
            tracing::warn!(%error, "cannot restore the data directory's format. {ADVICE}");
        }
    }
}
