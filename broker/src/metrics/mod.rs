//! What the broker counts while it serves, and one look at all of it.
//!
//! Everything on a record's way is a relaxed addition to a number of its own, or happens under a lock that is held
//! anyway: nothing is allocated and no lock is taken for counting's sake. Whoever looks (`snapshot`) does the adding up.
//!
//! Invariant: counters only grow while the process runs, whatever becomes of topics.

mod aborted_reads;
mod damage;
mod histogram;
mod snapshot;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use histogram::HistogramSnapshot;
pub use snapshot::{
    ApiSnapshot, AuthenticationSnapshot, BrokerSnapshot, DiskSnapshot, GroupSnapshot, GroupTopicSnapshot,
    NetworkSnapshot, SnapshotLimits, TopicSnapshot,
};

use damage::DamageRegister;
use histogram::Histogram;

/// A number that only grows, alone on its cache lines: workers add to different ones at the same time.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    /// Adds `amount`.
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A topic that this broker has deleted.
#[derive(Debug, Clone)]
pub struct DeletedTopic {
    /// Its id.
    pub id: uuid::Uuid,
    /// Its name.
    pub name: String,
    /// The offset after each partition's last record; `None` if a write was under way, or a partition was offline.
    pub ends: Option<Vec<i64>>,
}

/// All that is counted.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// Request latencies, in the order of the dispatch table.
    pub(crate) requests: Vec<Histogram>,
    pub(crate) aborted_reads: aborted_reads::AbortedReads,
    /// The latest deleted topics, newest first.
    pub(crate) deleted_topics: parking_lot::Mutex<VecDeque<DeletedTopic>>,
    /// Bytes read from connections.
    pub(crate) received_bytes: Counter,
    /// Bytes written to connections, those sent from files among them.
    pub(crate) sent_bytes: Counter,
    /// Connections accepted.
    pub(crate) connections_opened: Counter,
    /// Those of them that have ended.
    pub(crate) connections_closed: Counter,
    /// Connections turned away: there were as many as there may be.
    pub(crate) connections_refused: Counter,
    /// Connections closed because of what they sent.
    pub(crate) protocol_errors: Counter,
    /// Successful logins with SASL or a client certificate, including re-authentications.
    pub(crate) authentications: Counter,
    /// Failed TLS handshakes and SASL exchanges.
    pub(crate) authentication_failures: Counter,
    /// The address of the last client that sent a request without logging in, and the time.
    pub(crate) last_client_without_login: parking_lot::Mutex<Option<(std::net::IpAddr, std::time::Instant)>>,
    /// Records appended to any partition.
    pub(crate) appended_records: Counter,
    /// Bytes of the batches they came in.
    pub(crate) appended_bytes: Counter,
    /// Bytes of batches sent to those who fetch.
    pub(crate) fetched_bytes: Counter,
    /// How long syncs of partitions took.
    pub(crate) syncs: Histogram,
    /// Syncs that failed.
    pub(crate) sync_failures: Counter,
    pub(crate) damage: DamageRegister,
}

impl Metrics {
    /// Metrics with a latency histogram for each of `apis` APIs.
    pub(crate) fn new(apis: usize) -> Self {
        Self { requests: (0..apis).map(|_| Histogram::default()).collect(), ..Self::default() }
    }

    /// A request to the API at `place` of the dispatch table has its answer, so long after it was read.
    pub(crate) fn answered(&self, place: usize, after: Duration) {
        if let Some(latency) = self.requests.get(place) {
            latency.observe(after);
        }
    }
}
