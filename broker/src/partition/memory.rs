//! The memory that logs use as they grow, over all partitions: producer state, segments and buffered index entries.
//!
//! Nothing is counted without a memory budget.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use lru::LruCache;
use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::BatchHeader;

use super::{AppendError, Partition, State};
use crate::config::{BrokerConfig, MemoryBudget, MemoryPool};
use crate::storage::log::LogUsage;

/// The cost of one producer in one partition, with its share of the hash table.
const PRODUCER_BYTES: usize = 192;
/// A producer may be evicted after this time without a write. Clients stop retrying a batch by then: the Java client
/// after two minutes and librdkafka after five, by default.
const PRODUCER_IDLE_MS: i64 = 5 * 60 * 1000;
/// Bytes of the topics pool per segment, per open file, and per buffered index entry that the logs may have.
const POOL_BYTES_PER_SEGMENT: usize = 2048;
const POOL_BYTES_PER_OPEN_FILE: usize = 4096;
const POOL_BYTES_PER_INDEX_ENTRY: usize = 256;
/// Index entries that a log may always buffer.
const INDEX_ENTRIES_MIN: usize = 8;
/// Unsynced files above which a log waits for a sync before it rolls another small segment.
const UNSYNCED_FILES_MAX: usize = 64;
const REFUSALS_MAX: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");
const WARNING_INTERVAL_MS: i64 = 60_000;

/// Topic, partition, producer id and producer epoch.
type ProducerKey = (Arc<str>, i32, i64, i16);

/// The logs' usage and its limits.
#[derive(Default)]
pub(crate) struct LogMemory {
    limits: Option<LogUsage>,
    /// The size that a segment reaches before it is rolled while there are too many.
    deferred_roll_bytes: u64,
    producers: AtomicUsize,
    segments: AtomicUsize,
    index_entries: AtomicUsize,
    /// The first refused sequence number of producers that a partition does not know yet. An unknown producer may begin
    /// anywhere, so its next batch in flight would otherwise overtake the refused one.
    refusals: Mutex<Option<LruCache<ProducerKey, i32>>>,
    producers_warned_ms: AtomicI64,
    segments_warned_ms: AtomicI64,
}

impl LogMemory {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let budget = config.memory_budget();
        let pools = budget.pool(MemoryPool::Producers).zip(budget.pool(MemoryPool::Topics));
        let limits = pools.map(|(producers, topics)| LogUsage {
            producers: producers / PRODUCER_BYTES,
            segments: topics / POOL_BYTES_PER_SEGMENT,
            index_entries: topics / POOL_BYTES_PER_INDEX_ENTRY,
        });
        Self { limits, deferred_roll_bytes: config.topic_defaults().volume.segment_bytes(), ..Self::default() }
    }

    /// The most files to keep open. Each one pins kernel memory that counts towards the cgroup's limit.
    pub(crate) fn open_files_max(config: &BrokerConfig) -> usize {
        config.memory_budget().pool(MemoryPool::Topics).map_or(usize::MAX, |pool| pool / POOL_BYTES_PER_OPEN_FILE)
    }

    /// Whether idle producers should be evicted, which starts before new ones have to be refused.
    pub(crate) fn wants_eviction(&self) -> bool {
        self.limits.is_some_and(|limits| self.producers.load(Ordering::Relaxed) >= limits.producers / 4 * 3)
    }

    pub(super) fn has_too_many_producers(&self) -> bool {
        self.limits.is_some_and(|limits| self.producers.load(Ordering::Relaxed) >= limits.producers)
    }

    fn has_too_many_index_entries(&self) -> bool {
        self.limits.is_some_and(|limits| self.index_entries.load(Ordering::Relaxed) > limits.index_entries)
    }

    /// Updates the totals with a partition's current usage.
    pub(super) fn recharge(&self, state: &mut State) {
        if self.limits.is_none() {
            return;
        }
        let is_deleted = matches!(state.closed, Some(AppendError::Deleted));
        let now = if is_deleted { LogUsage::default() } else { state.log.usage() };
        let before = std::mem::replace(&mut state.charged, now);
        for (total, before, now) in [
            (&self.producers, before.producers, now.producers),
            (&self.segments, before.segments, now.segments),
            (&self.index_entries, before.index_entries, now.index_entries),
        ] {
            if now != before {
                total.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
            }
        }
    }

    /// Forgets the idle producers in a follower's copy of old batches, which may name far more than its leader ever had
    /// at once. It has to trust the records' timestamps, so it does nothing to a follower that keeps up.
    pub(super) fn bound_copied_producers(&self, state: &mut State, now_ms: i64) {
        self.recharge(state);
        if self.limits.is_some_and(|limits| self.producers.load(Ordering::Relaxed) >= 2 * limits.producers) {
            state.log.producers_mut().expire(now_ms, PRODUCER_IDLE_MS);
            self.recharge(state);
        }
    }

    /// Applies the limits on segments and index entries to the log's next append.
    pub(super) fn prepare_append(&self, state: &mut State) {
        let Some(limits) = self.limits else { return };
        if self.has_too_many_index_entries() && state.log.usage().index_entries >= INDEX_ENTRIES_MIN {
            // The entries stay buffered if this fails, and the next append tries again.
            let _ = state.log.flush_indexes();
        }
        let has_too_many = self.segments.load(Ordering::Relaxed) >= limits.segments;
        let is_deferred = has_too_many || state.log.unsynced_files() > UNSYNCED_FILES_MAX;
        state.log.defer_rolls_below(if is_deferred { self.deferred_roll_bytes } else { 0 });
        if has_too_many && is_due(&self.segments_warned_ms) {
            tracing::warn!(
                limit = limits.segments,
                segment_bytes = self.deferred_roll_bytes,
                "too many segments, so small segments are no longer rolled. Raise segment.bytes or segment.ms, or raise {}",
                MemoryBudget::KEY
            );
        }
    }
}

/// Whether a rate-limited warning may be logged now.
fn is_due(warned_ms: &AtomicI64) -> bool {
    let now = now_ms();
    let is_due = |last: i64| ((now - last).abs() >= WARNING_INTERVAL_MS).then_some(now);
    warned_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, is_due).is_ok()
}

impl Partition {
    /// Refuses a batch that the disk or the producer pool has no room for.
    pub(super) fn admit(&self, state: &State, header: &BatchHeader, is_disk_low: bool) -> Result<(), AppendError> {
        let (memory, disk) = (&self.shared.memory, if is_disk_low { Err(AppendError::OutOfSpace) } else { Ok(()) });
        if self.internal || header.producer_id < 0 || state.log.producers().contains(header.producer_id) {
            return disk;
        }
        if memory.wants_eviction() {
            self.shared.maintenance.resources_low();
        }
        let mut admitted = disk;
        if admitted.is_ok() && memory.has_too_many_producers() {
            if is_due(&memory.producers_warned_ms) {
                tracing::warn!(
                    limit = memory.limits.map(|limits| limits.producers),
                    "too many idempotent producers: new ones are refused until others are idle. Reuse producers, or raise {}",
                    MemoryBudget::KEY
                );
            }
            admitted = Err(AppendError::ProducerLimit);
        }
        let key = (Arc::clone(&self.topic), self.index, header.producer_id, header.producer_epoch);
        let mut refusals = memory.refusals.lock();
        let first = refusals.as_mut().and_then(|refusals| refusals.pop(&key));
        let (sequence, expected) = (header.base_sequence, first.unwrap_or(i32::MAX).min(header.base_sequence));
        if sequence > expected {
            admitted = admitted.and(Err(crate::storage::log::SequenceError::OutOfOrder { sequence, expected }.into()));
        }
        if admitted.is_err() {
            refusals.get_or_insert_with(|| LruCache::new(REFUSALS_MAX)).put(key, expected);
        }
        admitted
    }

    /// Records a refusal that the client retries, so that its later batches cannot overtake this one.
    pub(crate) fn note_refusal(&self, header: &BatchHeader) {
        let state = self.state.lock();
        if header.producer_id < 0 || state.log.producers().contains(header.producer_id) {
            return;
        }
        let key = (Arc::clone(&self.topic), self.index, header.producer_id, header.producer_epoch);
        let mut refusals = self.shared.memory.refusals.lock();
        let refusals = refusals.get_or_insert_with(|| LruCache::new(REFUSALS_MAX));
        let first = refusals.pop(&key).unwrap_or(i32::MAX);
        refusals.put(key, first.min(header.base_sequence));
    }

    /// Forgets idle producers without an open transaction.
    pub(crate) fn evict_idle_producers(&self, now_ms: i64) {
        let mut state = self.state.lock();
        state.log.producers_mut().evict(now_ms.saturating_sub(PRODUCER_IDLE_MS));
        self.shared.memory.recharge(&mut state);
    }

    /// Charges a log that was just opened. Recovery brings back evicted producers and buffers index entries.
    /// `is_synced_later` says that the caller syncs the whole disk before it serves.
    pub(crate) fn fit_to_memory(&self, now_ms: i64, is_synced_later: bool) {
        let (memory, mut state) = (&self.shared.memory, self.state.lock());
        memory.recharge(&mut state);
        // Recovery knows only the records' timestamps, which may be old although their producer is about to retry.
        if memory.has_too_many_producers() {
            state.log.producers_mut().evict(now_ms.saturating_sub(PRODUCER_IDLE_MS));
        }
        state.log.producers_mut().touch_all(now_ms);
        if is_synced_later && memory.has_too_many_index_entries() {
            // The entries stay buffered if this fails.
            let _ = state.log.flush_indexes_unsynced();
        }
        memory.recharge(&mut state);
    }
}
