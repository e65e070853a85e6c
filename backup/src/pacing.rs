//! Decides when a backup leaves half of the disk's time to producers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The facts that decide whether writes are paced. Clones share them, so a change applies to a running backup.
#[derive(Debug, Clone, Default)]
pub struct Pacing(Arc<Facts>);

#[derive(Debug, Default)]
struct Facts {
    shares_disk: AtomicBool,
    is_stopping: AtomicBool,
}

impl Pacing {
    /// Records whether the destination is on the data's disk. Until then, nothing is paced.
    pub fn set_shares_disk(&self, shares_disk: bool) {
        self.0.shares_disk.store(shares_disk, Ordering::Relaxed);
    }

    /// Ends pacing at shutdown: the last backup has a deadline, and waits for a running one.
    pub fn stop(&self) {
        self.0.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Whether a pause follows the next write. A cut holds back retention, so only a preview is paced.
    pub(crate) fn applies(&self, is_preview: bool) -> bool {
        is_preview && self.0.shares_disk.load(Ordering::Relaxed) && !self.0.is_stopping.load(Ordering::Relaxed)
    }
}
