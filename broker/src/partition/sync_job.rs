//! A partition's group commit, run by a sync thread.
//!
//! A failed sync is never retried, because the page cache no longer shows what is on the disk. The partition goes
//! offline and records how far it is durable, and the next start truncates the log there.

use std::sync::Arc;
use std::time::Instant;

use pillion_trace_context::clock::now_ms;

use super::waiters::Ready;
use super::{AppendError, Partition};
use crate::config::Durability;
use crate::partition::sync::SyncJob;

impl SyncJob for Partition {
    fn run(self: Arc<Self>) -> bool {
        let (dirty, end, bytes) = {
            let mut state = self.state.lock();
            (state.log.dirty(), state.log.end(), state.sync.begin_sync())
        };
        let began = Instant::now();
        let synced = dirty.sync(self.shared.disk());
        match &synced {
            Ok(()) => self.shared.metrics.syncs.observe(began.elapsed()),
            Err(_) => self.shared.metrics.sync_failures.add(1),
        }
        let mut state = self.state.lock();
        let mut has_closed_unwritten = false;
        if synced.is_err() {
            state.sync.sync_failed();
        }
        let ready = match synced {
            Ok(()) => {
                state.log.synced(&dirty);
                self.release_journal(&mut state);
                has_closed_unwritten = state.log.has_closed_unwritten();
                state.synced_to(end)
            }
            // Its files may be gone already.
            Err(_) if state.closed.is_some() => Ready::default(),
            Err(error) => {
                tracing::error!(
                    topic = %self.topic, partition = self.index, %error,
                    "a sync failed, so the partition is offline. Check the disk, then restart the broker"
                );
                state.note_sync_failure();
                state.end(AppendError::Offline, &self.shared.dirty)
            }
        };
        let again = state.closed.is_none()
            && match self.shared.durability {
                _ if state.log.awaits_sync() => true,
                Durability::Sync => state.log.end() != end,
                Durability::Async => state.is_sync_due(&self.shared.dirty, now_ms()),
            };
        state.sync.end_sync(again);
        self.defer_sync(&mut state);
        drop(state);
        if has_closed_unwritten {
            self.shared.maintenance.segment_closed();
        }
        self.shared.dirty.remove(bytes);
        ready.run();
        self.shared.bound_deferred_syncs();
        again
    }
}
