//! The console's share of the memory budget, and its division among requests.
//!
//! An eighth of the pool is set aside for connections and the history. A request reserves a fixed part of the rest
//! before it starts, according to its [`Cost`], and sizes its buffers from that reservation. Afterwards the reservation
//! shrinks to the response body, until that is sent. One search and one scrape always fit side by side.
//!
//! Invariant: the reservations together never exceed the pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use pillion_broker::{MemoryBudget, MemoryPool};
use tokio::sync::Notify;

/// The longest wait for other requests to release memory.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Stands for the pool of a process without a budget: no limit that derives from it is ever the lowest.
const UNLIMITED: usize = usize::MAX / 64;
/// The fix that every refusal for lack of memory names.
pub(crate) const FIX: &str = "raise memory.budget.bytes, or the memory limit of a process without a broker";

/// How much memory a kind of request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    /// A connector's state, which may wait for its database for a long time.
    Connector,
    /// One page of a list, or a summary.
    View,
    /// `/metrics`.
    Scrape,
    /// Records, or a response of the cluster that grows with its topics, partitions or groups.
    Search,
}

/// The memory of all requests.
#[derive(Debug)]
pub(crate) struct Memory {
    pool: Option<usize>,
    free: AtomicUsize,
    released: Notify,
}

impl Memory {
    pub(crate) fn new(budget: MemoryBudget) -> Arc<Self> {
        let pool = budget.pool(MemoryPool::Console).map(|pool| pool.min(UNLIMITED));
        Arc::new(Self { pool, free: AtomicUsize::new(for_requests(pool)), released: Notify::new() })
    }

    /// The bytes for the buffers of all connections; `None` without a budget.
    pub(crate) fn connection_bytes(&self) -> Option<usize> {
        self.pool.map(|pool| pool / 12)
    }

    /// The bytes for the group names and lags of the whole history.
    pub(crate) fn history_bytes(&self) -> usize {
        self.pool.unwrap_or(UNLIMITED) / 24
    }

    /// The bytes for stored traces. They are in addition to the pool, because only development commands store any.
    pub(crate) fn trace_bytes(&self) -> usize {
        self.pool.unwrap_or(UNLIMITED) / 2
    }

    /// The size of a request's reservation. A large pool is divided among more requests.
    pub(crate) fn bytes_for(&self, cost: Cost) -> usize {
        let all = for_requests(self.pool);
        match cost {
            Cost::Connector => (all / 32).min(1 << 20),
            Cost::View => (all / 8).min((all / 32).max(4 << 20)),
            Cost::Scrape => (all / 4).min((all / 32).max(8 << 20)),
            Cost::Search => (all / 4 * 3).min((all / 32).max(16 << 20)),
        }
    }

    /// Reserves memory for a request; `None` if other requests do not release enough in time. Waiting requests are not
    /// queued, so that a search which waits does not hold up a scrape which fits.
    pub(crate) async fn reserve(self: &Arc<Self>, cost: Cost) -> Option<Reservation> {
        let bytes = self.bytes_for(cost);
        let taken = async {
            loop {
                let released = self.released.notified();
                if self.free.try_update(Ordering::AcqRel, Ordering::Acquire, |free| free.checked_sub(bytes)).is_ok() {
                    return Reservation(Arc::new(Held { memory: Arc::clone(self), bytes: AtomicUsize::new(bytes) }));
                }
                released.await;
            }
        };
        tokio::time::timeout(WAIT_MAX, taken).await.ok()
    }
}

fn for_requests(pool: Option<usize>) -> usize {
    pool.unwrap_or(UNLIMITED) / 8 * 7
}

/// A request's memory. It is released when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Reservation(Arc<Held>);

impl Reservation {
    /// Memory for a command that runs a request's code without a console.
    pub(crate) fn standalone(bytes: usize) -> Self {
        let memory = Arc::new(Memory { pool: Some(bytes), free: AtomicUsize::new(0), released: Notify::new() });
        Self(Arc::new(Held { memory, bytes: AtomicUsize::new(bytes) }))
    }

    /// Its size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::Acquire)
    }

    /// Runs `work` on a thread that may block. The memory stays reserved even if the request is cancelled meanwhile.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, tokio::task::JoinError> {
        let held = self.clone();
        tokio::task::spawn_blocking(move || {
            let _held = held;
            work()
        })
        .await
    }

    /// Releases all but the size of a response body, and the rest when the returned body is dropped.
    pub(crate) fn into_body(self, body: Bytes) -> Bytes {
        self.0.shrink_to(body.len());
        Bytes::from_owner(ReservedBody { body, _reservation: self })
    }
}

#[derive(Debug)]
struct Held {
    memory: Arc<Memory>,
    bytes: AtomicUsize,
}

impl Held {
    fn shrink_to(&self, bytes: usize) {
        let before = self.bytes.fetch_min(bytes, Ordering::AcqRel);
        self.memory.free.fetch_add(before.saturating_sub(bytes), Ordering::AcqRel);
        self.memory.released.notify_waiters();
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

struct ReservedBody {
    body: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
