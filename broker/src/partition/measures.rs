//! What is counted of a partition, and what a look at its topic adds up.

use std::sync::atomic::Ordering;

use pillion_trace_context::clock::now_ms;

use super::{Partition, State};
use crate::metrics::TopicSnapshot;
use crate::storage::log::ReadFrom;

impl Partition {
    /// So many bytes of it are on their way to someone who fetches.
    pub(crate) fn fetched(&self, bytes: usize) {
        self.fetched_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.shared.metrics.fetched_bytes.add(bytes as u64);
    }

    /// The lag of a consumer that has committed `offset`: 0 if only transaction markers and aborted records follow, and
    /// otherwise the offsets up to the high watermark or, in the committed view, up to the last record. Offsets before
    /// the log's start do not count.
    pub(crate) fn lag(&self, offset: i64) -> u64 {
        let state = self.state.lock();
        let offsets =
            self.measured_end(&state).saturating_sub(offset.max(state.log.log_start_offset())).max(0).unsigned_abs();
        if state.log.has_records_from(offset) { offsets } else { 0 }
    }

    /// The offsets from which a `read_committed` consumer would receive a record. It may block.
    pub(crate) fn consumable(&self) -> std::ops::Range<i64> {
        let offsets = self.offsets();
        if self.has_view()
            && let Ok(end) = self.visible_end(ReadFrom::Disk)
        {
            return offsets.log_start_offset..end;
        }
        // A consumer that waits for an open transaction may rest on the previous transaction's marker.
        let stable = offsets.last_stable_offset - i64::from(offsets.last_stable_offset < offsets.high_watermark);
        offsets.log_start_offset..stable.min(self.state.lock().records_end())
    }

    pub(crate) fn note_start_fetched(&self) {
        self.start_fetched_ms.store(now_ms().cast_unsigned(), Ordering::Relaxed);
    }

    /// The milliseconds since a consumer last fetched the first record.
    pub(crate) fn since_start_fetched_ms(&self) -> u64 {
        now_ms().cast_unsigned().saturating_sub(self.start_fetched_ms.load(Ordering::Relaxed))
    }

    /// The last offset of the oldest open transaction, if it keeps other producers' records from a consumer at `position`.
    pub(crate) fn blocking_transaction(&self, position: i64) -> Option<i64> {
        let log = &self.state.lock().log;
        let open = log.producers().open_transactions().next()?;
        let last_offset = log.producers().last_offset_of(open.producer_id)?;
        (position <= open.first_offset && log.has_records_from(last_offset + 1)).then_some(last_offset)
    }

    /// The producer id of the oldest open transaction.
    pub(crate) fn oldest_open_producer(&self) -> Option<i64> {
        self.state.lock().log.producers().open_transactions().next().map(|open| open.producer_id)
    }

    /// Adds its numbers to its topic's.
    pub(crate) fn add_to(&self, topic: &mut TopicSnapshot) {
        topic.fetched_bytes += self.fetched_bytes.load(Ordering::Relaxed);
        let state = self.state.lock();
        topic.offline_partitions += usize::from(state.closed.is_some());
        topic.log_bytes += state.log.size();
        topic.log_start_offsets += state.log.log_start_offset();
        topic.high_watermarks += self.measured_end(&state);
        topic.appended_records += state.appended_records;
        topic.appended_bytes += state.appended_bytes;
    }

    /// The high watermark, without the hidden batches that end a log with the committed view. Reads no file.
    fn measured_end(&self, state: &State) -> i64 {
        if self.internal || !state.log.config().has_committed_view {
            return state.high_watermark.offset;
        }
        state.high_watermark.offset.min(state.records_end()).max(state.log.log_start_offset())
    }
}
