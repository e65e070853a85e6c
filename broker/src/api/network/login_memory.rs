//! The memory of connections that have not authenticated yet. It is separate from that of requests, so that they
//! cannot delay authenticated clients.
//!
//! A connection needs a share only for a TLS handshake or a large SASL message. While others wait for one, a
//! connection that has kept its share for some seconds is closed, so that stalled logins do not block new ones.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until};

/// The time for which a share is safe from those who wait.
const GRACE: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct LoginMemory {
    bytes: usize,
    free: Semaphore,
    waiting: AtomicUsize,
}

/// Memory that is returned when this is dropped.
pub(crate) struct LoginShare<'a> {
    memory: &'a LoginMemory,
    since: Instant,
    _permit: Option<SemaphorePermit<'a>>,
}

/// Counts a connection as waiting until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl LoginMemory {
    pub(super) fn new(bytes: usize) -> Self {
        Self { bytes, free: Semaphore::new(bytes), waiting: AtomicUsize::new(0) }
    }

    /// Waits for a share. One that is larger than the whole is granted alone.
    pub(crate) async fn take(&self, bytes: usize) -> LoginShare<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        // The semaphore is never closed.
        let permit = self.free.acquire_many(bytes.min(self.bytes) as u32).await.ok();
        LoginShare { memory: self, since: Instant::now(), _permit: permit }
    }
}

impl LoginShare<'_> {
    /// Completes when the connection must give way to those who wait.
    pub(crate) async fn revoked(&self) {
        sleep_until(self.since + GRACE).await;
        while self.memory.waiting.load(Ordering::Relaxed) == 0 {
            sleep(CHECK_INTERVAL).await;
        }
    }
}
