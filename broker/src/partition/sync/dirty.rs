//! How many bytes the broker has written and not synced: bounded, for the kernel stops a writer for up to 200 ms
//! when too many pages are dirty.
//!
//! With `log.durability=async`, throughput is limited by the kernel and the disk. `sync_file_range`, direct I/O,
//! zeroing files in advance and other socket buffer sizes do not improve it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

/// Unsynced bytes of all partitions above which producers are slowed, unless `log.max.unsynced.bytes` is set.
const LIMIT_BYTES: u64 = 64 << 20;
/// The last eighth is kept for small requests: a service's one event does not wait for a sync of somebody's import.
const SMALL_REQUEST_BYTES: usize = 4 << 10;
/// After so long a large request counts as a small one: those alone might keep the disk busy for good.
const LARGE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Counts unsynced bytes.
pub(crate) struct DirtyBytes {
    bytes: AtomicU64,
    limit: u64,
    fell: Notify,
}

impl Default for DirtyBytes {
    fn default() -> Self {
        Self::new(LIMIT_BYTES)
    }
}

impl DirtyBytes {
    /// None yet, of `limit` that there may be.
    pub(crate) fn new(limit: u64) -> Self {
        Self { bytes: AtomicU64::new(0), limit, fell: Notify::new() }
    }

    /// Unsynced bytes of one partition at which a sync is queued although nobody waits for it.
    pub(crate) fn partition_limit(&self) -> u64 {
        self.limit / 8
    }

    fn large_limit(&self) -> u64 {
        self.limit / 8 * 7
    }

    /// Adds bytes just written.
    pub(crate) fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes off bytes that were synced or given up.
    pub(crate) fn remove(&self, bytes: u64) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > self.large_limit() {
            self.fell.notify_waiters();
        }
    }

    /// How many there are.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether syncs must be under way now, so that producers need not wait soon.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.bytes() > self.limit / 4 * 3
    }

    /// Whether a request of so many bytes should wait.
    pub(crate) fn is_over(&self, request_bytes: usize) -> bool {
        self.bytes() > if request_bytes <= SMALL_REQUEST_BYTES { self.limit } else { self.large_limit() }
    }

    /// Waits until it need not.
    pub(crate) async fn below_limit(&self, request_bytes: usize) {
        if tokio::time::timeout(LARGE_WAIT_MAX, self.room_for(request_bytes)).await.is_err() {
            self.room_for(0).await;
        }
    }

    async fn room_for(&self, request_bytes: usize) {
        loop {
            let fell = self.fell.notified();
            if !self.is_over(request_bytes) {
                return;
            }
            fell.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_request_is_not_kept_waiting_for_good_below_the_limit() {
        for (mebibytes, goes_on) in [(60, true), (65, false)] {
            let dirty = DirtyBytes::default();
            dirty.add(mebibytes << 20);
            assert_eq!(tokio::time::timeout(10 * LARGE_WAIT_MAX, dirty.below_limit(100_000)).await.is_ok(), goes_on);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn small_requests_go_on_before_large_ones_and_neither_beyond_the_limit() {
        let dirty = DirtyBytes::default();
        dirty.add(65 << 20);
        let (mut small, mut large) = (pin!(dirty.below_limit(1_000)), pin!(dirty.below_limit(100_000)));
        let context = &mut Context::from_waker(Waker::noop());
        assert!(small.as_mut().poll(context).is_pending() && large.as_mut().poll(context).is_pending());
        dirty.remove(5 << 20);
        assert!(small.poll(context).is_ready() && large.as_mut().poll(context).is_pending());
        dirty.remove(5 << 20);
        assert!(large.poll(context).is_ready());
    }
}
