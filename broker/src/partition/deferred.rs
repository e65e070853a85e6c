//! The partitions whose sync is put off: with `log.durability=async` nobody waits for one.
//!
//! Each puts off little, but together they could hold all the unsynced bytes a broker may have, and producers would wait
//! for syncs that nobody has queued; each also keeps its file open. Invariant: a partition with unsynced bytes is queued
//! for a sync or listed here, and the list is queued as a whole before either bound is reached.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Partition, PartitionShared, State};

/// Partitions that may have unsynced bytes and no sync queued, each once.
#[derive(Default)]
pub(crate) struct DeferredSyncs(Mutex<Vec<Weak<Partition>>>);

impl Partition {
    /// Lists the partition if it has bytes that no sync is queued for. Once `state` is let go,
    /// [`PartitionShared::bound_deferred_syncs`] must follow.
    pub(super) fn defer_sync(self: &Arc<Self>, state: &mut State) {
        if state.sync.defer() {
            self.shared.deferred.0.lock().push(Arc::downgrade(self));
        }
    }
}

impl PartitionShared {
    /// Queues every sync that was put off, if there are too many unsynced bytes or files. No partition may be held.
    pub(super) fn bound_deferred_syncs(&self) {
        let due = {
            let mut deferred = self.deferred.0.lock();
            if !self.dirty.is_near_limit() && deferred.len() <= self.files.capacity() / 2 {
                return;
            }
            std::mem::take(&mut *deferred)
        };
        for partition in due.iter().filter_map(Weak::upgrade) {
            partition.state.lock().sync.end_deferral();
            partition.sync_soon();
        }
    }
}
