//! The memory of responses that clients have not read, over all connections.
//!
//! A response cannot be refused once it exists, and making other clients wait would let one that does not read stall
//! them all. So beyond the limit, the connections that have made no progress for the longest time are closed. The
//! largest backlog is not counted, so a single response can be larger than the limit.

use std::sync::Weak;

use lru::LruCache;
use parking_lot::Mutex;

use super::ResponseQueue;
use super::session::ConnectionId;
use crate::accounting::WarningRate;
use crate::config::MemoryBudget;

/// The connections with unsent responses.
pub(crate) struct Backlog {
    limit: usize,
    state: Mutex<State>,
    evictions: WarningRate,
}

struct State {
    /// Each connection's queue and bytes, ordered by the time of their last change.
    queues: LruCache<ConnectionId, (Weak<ResponseQueue>, usize)>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn new(limit: usize) -> Self {
        let state = Mutex::new(State { queues: LruCache::unbounded(), bytes: 0 });
        Self { limit, state, evictions: WarningRate::default() }
    }

    /// The bytes of records that one fetch response may copy into memory now. The rest is sent from the log's files.
    pub(crate) fn copy_allowance(&self) -> usize {
        (self.limit / 2).saturating_sub(self.state.lock().bytes) / 4
    }

    /// Records the bytes that a connection's queue holds. The caller holds that queue's lock.
    pub(super) fn set(&self, id: ConnectionId, queue: Weak<ResponseQueue>, bytes: usize) {
        let mut state = self.state.lock();
        let before = if bytes == 0 { state.queues.pop(&id) } else { state.queues.put(id, (queue, bytes)) };
        state.bytes = state.bytes + bytes - before.map_or(0, |(_, bytes)| bytes);
    }

    /// Closes connections until the limit holds. The caller holds no queue's lock.
    pub(super) fn evict(&self) {
        while let Some(queue) = self.next_to_evict() {
            if self.evictions.is_due() {
                tracing::warn!(
                    limit = self.limit,
                    "closing a connection that does not read its responses: unread responses exceed their share of {}",
                    MemoryBudget::KEY
                );
            }
            if let Some(queue) = queue.upgrade() {
                queue.close();
            }
        }
    }

    fn next_to_evict(&self) -> Option<Weak<ResponseQueue>> {
        let mut state = self.state.lock();
        let excess = state.bytes.checked_sub(self.limit)?;
        if state.queues.iter().any(|(_, (_, bytes))| *bytes >= excess) {
            return None;
        }
        let (_, (queue, bytes)) = state.queues.pop_lru()?;
        state.bytes -= bytes;
        Some(queue)
    }
}
