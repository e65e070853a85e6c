//! The broker's part in backups: a consistent cut of its logs, and a data directory that is built from one.

pub(crate) mod cut;
mod epoch;
mod fencing;
pub(crate) mod restore;

pub use cut::{BackupSource, Cut, CutError, CutLog, CutSegment, PendingCut};
pub use restore::{Restore, RestoreError};

use super::start::RunningBroker;
use crate::config::BrokerConfig;

impl BrokerConfig {
    /// Takes a backup's buffers out of the memory budget, as far as the smallest budget allows. It replaces an earlier reservation.
    pub fn reserve_memory(&mut self, bytes: usize) {
        self.reserved_memory_bytes = bytes as u64;
    }

    /// Turns off retention, compaction and the expiry of offsets, for a restored directory that may lack its settings.
    pub fn delete_nothing(&mut self) {
        self.deletes_nothing = true;
    }

    /// Lets running consumers continue although the restored backup lacks their group or their offsets.
    pub fn follow_restore(&mut self) {
        self.follows_restore = true;
    }
}

impl RunningBroker {
    /// Disconnects a single node's clients before its shutdown, so that a later cut has everything that was acknowledged.
    pub async fn disconnect_clients(&self) {
        self.drain().await;
    }
}
