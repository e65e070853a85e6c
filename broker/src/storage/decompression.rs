//! The memory that decompression and compaction may use, over all partitions.
//!
//! A quarter of the pool belongs to the cleaner's key map and read buffer. The rest is reserved batch by batch, in the
//! order of arrival. Only the cleaner waits while it holds a reservation, and it goes first, so waits cannot deadlock.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use thiserror::Error;

use crate::config::{BrokerConfig, MemoryBudget, MemoryPool};

/// The longest wait for memory.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The decompression pool of the memory budget. The default has no limit.
#[derive(Debug, Clone, Default)]
pub(crate) struct DecompressionPool {
    limited: Option<Arc<Limited>>,
}

#[derive(Debug)]
struct Limited {
    bytes: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    reserved: usize,
    waiting: VecDeque<u64>,
    next_ticket: u64,
    warned_at: Option<Instant>,
}

/// Other batches held the pool until the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "timed out waiting for decompression memory that other batches are using. Retry, or raise {}",
    MemoryBudget::KEY
)]
pub(crate) struct Busy;

/// Bytes of the pool, which return to it when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    pool: Option<Arc<Limited>>,
    bytes: usize,
}

impl DecompressionPool {
    /// The pool's share of the configured memory budget.
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self::of(config.memory_budget().pool(MemoryPool::Decompression))
    }

    /// A pool of `bytes`; `None` for no limit.
    pub(crate) fn of(bytes: Option<usize>) -> Self {
        let limited = |bytes| Arc::new(Limited { bytes, state: Mutex::default(), changed: Condvar::new() });
        Self { limited: bytes.map(limited) }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.limited.is_some()
    }

    /// The sum of all reservations at most, and so the largest one.
    pub(crate) fn capacity(&self) -> usize {
        self.limited.as_ref().map_or(usize::MAX, |pool| pool.bytes / 4 * 3)
    }

    /// The share of the cleaner's key map.
    pub(crate) fn key_map_bytes(&self) -> usize {
        self.limited.as_ref().map_or(usize::MAX, |pool| pool.bytes / 5)
    }

    /// The share of the cleaner's read buffer, of which two exist during a read.
    pub(crate) fn read_buffer_bytes(&self) -> usize {
        self.limited.as_ref().map_or(usize::MAX, |pool| pool.bytes / 40)
    }

    /// Reserves `bytes`, or the whole capacity if that is less. Blocks.
    ///
    /// # Errors
    /// [`Busy`] once `deadline` has passed, even if memory is free by then.
    pub(crate) fn reserve(&self, bytes: usize, deadline: Instant) -> Result<Reservation, Busy> {
        self.wait_for(bytes, deadline, VecDeque::push_back)
    }

    /// As [`DecompressionPool::reserve`], for at most [`WAIT_MAX`].
    pub(crate) fn reserve_in_turn(&self, bytes: usize) -> Result<Reservation, Busy> {
        self.reserve(bytes, Instant::now() + WAIT_MAX)
    }

    /// As [`DecompressionPool::reserve`] for the cleaner: ahead of all others, for at most [`WAIT_MAX`].
    pub(crate) fn reserve_first(&self, bytes: usize) -> Result<Reservation, Busy> {
        self.wait_for(bytes, Instant::now() + WAIT_MAX, VecDeque::push_front)
    }

    fn wait_for(
        &self,
        bytes: usize,
        deadline: Instant,
        join: fn(&mut VecDeque<u64>, u64),
    ) -> Result<Reservation, Busy> {
        let Some(pool) = self.limited.as_ref().filter(|_| bytes > 0) else { return Ok(Reservation::default()) };
        let bytes = bytes.min(self.capacity());
        let mut state = pool.state.lock();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        join(&mut state.waiting, ticket);
        let mut is_in_time = Instant::now() < deadline;
        while is_in_time && (state.waiting.front() != Some(&ticket) || bytes > self.capacity() - state.reserved) {
            is_in_time = !pool.changed.wait_until(&mut state, deadline).timed_out();
        }
        state.waiting.retain(|waiting| *waiting != ticket);
        pool.changed.notify_all();
        if !is_in_time {
            return Err(Busy);
        }
        state.reserved += bytes;
        Ok(Reservation { pool: Some(Arc::clone(pool)), bytes })
    }

    /// Whether a refusal should be logged now; true at most once in ten seconds.
    pub(crate) fn should_warn(&self) -> bool {
        let Some(pool) = &self.limited else { return false };
        let mut state = pool.state.lock();
        let is_due = state.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            state.warned_at = Some(Instant::now());
        }
        is_due
    }
}

impl Reservation {
    /// The same bytes, which hold the reservation until their last clone is dropped.
    pub(crate) fn attach(self, bytes: Bytes) -> Bytes {
        struct Charged {
            bytes: Bytes,
            _reservation: Reservation,
        }
        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        if self.pool.is_none() { bytes } else { Bytes::from_owner(Charged { bytes, _reservation: self }) }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.state.lock().reserved -= self.bytes;
            pool.changed.notify_all();
        }
    }
}
