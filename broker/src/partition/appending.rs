//! Appending to a partition: into the log, and on to the sync threads.
//!
//! Invariant: an append is followed by a sync, at once or, where nobody waits for it, with the next one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::MutexGuard;
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::BatchHeader;

use super::waiters::Ready;
use super::{AppendError, Partition, SLOW_FOR, SLOW_WRITE, State};
use crate::config::Durability;
use crate::storage::log::{Appended, Verdict};

/// When an append is to be synced.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Hurry {
    /// Now: somebody waits for it.
    Now,
    /// With the next one that is in a hurry.
    WithNext,
}

impl Partition {
    /// Appends a validated batch. The bytes are in the page cache when this returns; a sync is queued.
    ///
    /// A batch that is there already answers with its first place.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended then.
    pub(crate) fn append(self: &Arc<Self>, batch: &Bytes, header: BatchHeader) -> Result<Appended, AppendError> {
        self.append_if(batch, header, Hurry::Now, |_| Ok(()))
    }

    /// As [`Partition::append`], for a batch nobody waits for: no sync is queued for its sake.
    pub(crate) fn append_unhurried(
        self: &Arc<Self>,
        batch: &Bytes,
        header: BatchHeader,
    ) -> Result<Appended, AppendError> {
        self.append_if(batch, header, Hurry::WithNext, |_| Ok(()))
    }

    /// Queues a sync of what was appended, unless one is queued or nothing was.
    pub(crate) fn sync_soon(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.log.next_offset() > state.high_watermark.offset {
            state.announce(true);
        }
        if state.closed.is_none() && state.log.next_offset() > state.sync.durable().offset && state.sync.claim() {
            drop(state);
            self.request_sync();
        }
    }

    /// As [`Partition::append`], if `is_allowed` lets the batch in once it is known not to be there already.
    pub(super) fn append_if(
        self: &Arc<Self>,
        batch: &Bytes,
        header: BatchHeader,
        hurry: Hurry,
        is_allowed: impl FnOnce(&State) -> Result<(), AppendError>,
    ) -> Result<Appended, AppendError> {
        let is_disk_low = !self.internal && self.shared.space.is_low(self.shared.disk());
        let mut state = self.open_state()?;
        if let Err(error) = self.check_commits() {
            drop(state);
            self.note_refusal(&header);
            return Err(error);
        }
        if let Verdict::Duplicate { base_offset, last_offset } =
            state.log.check_sequence(&header, self.shared.leader_epoch)?
        {
            return Ok(Appended { base_offset, next_offset: last_offset + 1 });
        }
        is_allowed(&state)?;
        self.admit(&state, &header, is_disk_low)?;
        self.note_cut(&mut state);
        self.shared.memory.prepare_append(&mut state);
        let (began, now_ms) = (Instant::now(), now_ms());
        let appended = state.log.append(batch, header, self.shared.leader_epoch, now_ms)?;
        // A slow disk stays slow; a write that was only interrupted is followed by quick ones.
        let slow_until = if began.elapsed() > SLOW_WRITE { self.nanoseconds() + SLOW_FOR.as_nanos() as i64 } else { 0 };
        self.slow_until.store(slow_until, Ordering::Relaxed);
        let records = i64::from(header.record_count);
        state.appended_records += records.unsigned_abs();
        self.shared.metrics.appended_records.add(records.unsigned_abs());
        self.appended(state, batch.len() as u64, records, now_ms, hurry);
        Ok(appended)
    }

    /// Sees to the sync of what was appended, and to those who wait for it.
    pub(super) fn appended(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        size: u64,
        records: i64,
        now_ms: i64,
        hurry: Hurry,
    ) {
        self.room.store(state.log.room(), Ordering::Relaxed);
        state.appended_bytes += size;
        self.shared.metrics.appended_bytes.add(size);
        state.sync.appended(size, records, now_ms);
        self.shared.dirty.add(size);
        self.shared.space.consume(size);
        self.shared.memory.recharge(&mut state);
        state.announce(false);
        let (ready, wants_sync) = match self.shared.durability {
            Durability::Sync => (Ready::default(), matches!(hurry, Hurry::Now)),
            Durability::Async => {
                let end = state.log.end();
                // A roll is synced, as Kafka does, or a start would have to look through all of the segment.
                (state.advance(end), state.is_sync_due(&self.shared.dirty, now_ms) || state.log.awaits_sync())
            }
        };
        let schedule = wants_sync && state.sync.claim();
        self.defer_sync(&mut state);
        let is_listed = state.sync.is_deferred();
        drop(state);
        if schedule {
            self.request_sync();
        }
        if matches!(hurry, Hurry::Now) {
            self.request_copies();
        }
        ready.run();
        if is_listed || self.shared.dirty.is_near_limit() {
            self.shared.bound_deferred_syncs();
        }
    }
}
