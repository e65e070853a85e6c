//! How many bytes the broker has written and not synced: bounded, for the kernel stops a writer for up to 200 ms
//! when too many pages are dirty.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Unsynced bytes of all partitions above which producers that do not wait for a sync are slowed.
const LIMIT_BYTES: u64 = 64 << 20;
/// The last of them are kept for small requests: a service's one event does not wait for a sync of somebody's import.
const LARGE_LIMIT_BYTES: u64 = 56 << 20;
const SMALL_REQUEST_BYTES: usize = 4 << 10;

/// Counts unsynced bytes.
#[derive(Default)]
pub(crate) struct DirtyBytes {
    bytes: AtomicU64,
    fell: Notify,
}

impl DirtyBytes {
    /// Adds bytes just written.
    pub(crate) fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes off bytes that were synced or given up.
    pub(crate) fn remove(&self, bytes: u64) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > LARGE_LIMIT_BYTES {
            self.fell.notify_waiters();
        }
    }

    /// How many there are.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether syncs must be under way now, so that producers need not wait soon.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.bytes() > LIMIT_BYTES / 4 * 3
    }

    /// Whether a request of so many bytes should wait.
    pub(crate) fn is_over(&self, request_bytes: usize) -> bool {
        self.bytes() > if request_bytes <= SMALL_REQUEST_BYTES { LIMIT_BYTES } else { LARGE_LIMIT_BYTES }
    }

    /// Waits until it need not.
    pub(crate) async fn below_limit(&self, request_bytes: usize) {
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

    #[test]
    fn small_requests_go_on_before_large_ones_and_neither_beyond_the_limit() {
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
