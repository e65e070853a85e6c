//! A partition's part in transactions: batches are let in while their transaction is open, markers end it.
//!
//! Invariant: a batch that opens a transaction here is one of whose transaction the coordinator knows that it has this
//! partition in it, so that a marker will come. If a crash loses that knowledge, the start aborts the transaction.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::{BatchHeader, EndTransactionMarker, control_batch};

use super::appending::Hurry;
use super::waiters::Ready;
use super::{AppendError, Partition, State};
use crate::storage::log::{Appended, ProducerSnapshotEntry};
use crate::storage::losses::{self, Subject};

/// What stood in a partition when its transaction coordinator was asked about a producer: the answer is good as long as
/// no marker has been written since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MarkerGuard(u64);

impl Partition {
    /// Whether the coordinator must be asked before a producer writes here, and the guard to append with then; `None`
    /// while a transaction of that epoch is open.
    pub(crate) fn guard(&self, producer_id: i64, producer_epoch: i16) -> Option<MarkerGuard> {
        let state = self.state.lock();
        let is_open = state.log.producers().has_open_transaction(producer_id, producer_epoch);
        (!is_open).then_some(MarkerGuard(state.markers))
    }

    /// Whether a batch or a marker of this producer is remembered here.
    pub(crate) fn has_producer(&self, producer_id: i64) -> bool {
        self.state.lock().log.producers().contains(producer_id)
    }

    /// The epoch of the transaction that a producer has open here.
    pub(crate) fn open_transaction_epoch(&self, producer_id: i64) -> Option<i16> {
        self.state.lock().log.producers().open_transaction_epoch(producer_id)
    }

    /// The epoch of a producer's last batch or marker, unless the producer is unknown or has expired.
    pub(crate) fn producer_epoch(&self, producer_id: i64) -> Option<i16> {
        self.state.lock().log.producers().epoch_of(producer_id)
    }

    /// Whether a crash has lost the record that was appended at `offset` in `leader_epoch`. Returns `None` if the log
    /// cannot be read.
    ///
    /// Another record may have taken its offset since, but only in a later epoch, because every unclean start begins one.
    /// A record that compaction has removed was not lost. Before the log's start, the result is always false, because
    /// the epochs are deleted with the records: see [`Partition::has_trace_of`].
    pub(crate) fn has_lost(&self, offset: i64, leader_epoch: i32) -> Option<bool> {
        let state = self.readable().ok()?;
        Some(offset >= state.log.next_offset() || state.log.epoch_at(offset) > leader_epoch)
    }

    /// Whether a producer's transactional batch without a marker has left a trace: its offset is still in the log, or its
    /// transaction is open.
    pub(crate) fn has_trace_of(&self, offset: i64, producer_id: i64, producer_epoch: i16) -> bool {
        let log = &self.state.lock().log;
        offset >= log.log_start_offset() || log.producers().has_open_transaction(producer_id, producer_epoch)
    }

    /// Durably reports that this partition may lack a committed transaction's records, which ended at `offset`. Blocks.
    pub(crate) fn report_unverified_commit(&self, transactional_id: &str, offset: i64) -> io::Result<()> {
        let detail = format!(
            "A crash may have lost the records of transaction {transactional_id:?} that ended at offset {offset} of \
             partition {}. The transaction counts as committed, because that offset was deleted before it could be checked.",
            self.index
        );
        let directory = self.state.lock().log.directory().to_owned();
        let root = directory.parent().unwrap_or(&directory);
        losses::record(self.shared.disk(), root, Subject::discarded(Some(&self.topic)), &detail)
    }

    /// As [`Partition::append`], for a transactional batch. `guard` is from before the coordinator was asked; `None`
    /// where it need not be asked.
    ///
    /// # Errors
    /// [`AppendError::TransactionEnded`] when a marker came in between: ask again.
    pub(crate) fn append_in_transaction(
        self: &Arc<Self>,
        batch: &Bytes,
        header: BatchHeader,
        guard: Option<MarkerGuard>,
    ) -> Result<Appended, AppendError> {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        self.append_if(batch, header, Hurry::Now, move |state: &State| {
            let is_open = state.log.producers().has_open_transaction(id, epoch);
            let is_current = guard == Some(MarkerGuard(state.markers));
            if is_open || is_current { Ok(()) } else { Err(AppendError::TransactionEnded) }
        })
    }

    /// Writes the marker that ends a producer's transaction here; answers the offset behind it. `is_epoch_bumped` says
    /// that its epoch is one above that of the transaction's records. When it is written and cannot be noted in the
    /// transaction index, the partition goes offline: readers would be shown what was aborted.
    ///
    /// # Errors
    /// [`AppendError`]: [`AppendError::Marker`] when the producer or the coordinator was replaced, or the marker is
    /// there.
    pub(crate) fn end_transaction(
        self: &Arc<Self>,
        producer_id: i64,
        producer_epoch: i16,
        marker: EndTransactionMarker,
        is_epoch_bumped: bool,
    ) -> Result<i64, AppendError> {
        self.append_marker(producer_id, producer_epoch, marker, is_epoch_bumped, Hurry::Now)
    }

    /// As [`Partition::end_transaction`], with a choice of when the marker is synced.
    pub(crate) fn append_marker(
        self: &Arc<Self>,
        producer_id: i64,
        producer_epoch: i16,
        marker: EndTransactionMarker,
        is_epoch_bumped: bool,
        hurry: Hurry,
    ) -> Result<i64, AppendError> {
        let now_ms = now_ms();
        let batch = control_batch(producer_id, producer_epoch, now_ms, marker);
        let header = BatchHeader::parse(&batch).map_err(|_| AppendError::Offline)?;
        let mut state = self.open_state()?;
        let producers = state.log.producers();
        producers.check_marker(producer_id, producer_epoch, is_epoch_bumped, marker.coordinator_epoch)?;
        // A marker is never refused. With a full pool it adds no producer that has written nothing here.
        let is_untracked = self.shared.memory.has_too_many_producers() && !producers.contains(producer_id);
        self.note_cut(&mut state);
        self.shared.memory.prepare_append(&mut state);
        let before = state.log.next_offset();
        match state.log.append_marker(&batch, header, &marker, self.shared.leader_epoch, now_ms) {
            Ok(appended) => {
                state.markers += 1;
                if is_untracked {
                    state.log.producers_mut().forget(producer_id);
                }
                self.appended(state, batch.len() as u64, 1, now_ms, hurry);
                Ok(appended.next_offset)
            }
            // A full disk, say: nothing has happened.
            Err(error) if state.log.next_offset() == before => Err(error.into()),
            Err(error) => {
                let ready = state.end(AppendError::Offline, &self.shared.dirty);
                drop(state);
                ready.run();
                Err(error.into())
            }
        }
    }

    /// Shows readers of committed records what the commit markers at these offsets end, without waiting for the markers'
    /// sync. Only for a decision that is durable elsewhere, by which a start would write the markers again.
    ///
    /// Readers are woken after all partitions have changed, so that one fetch returns the whole transaction.
    pub(crate) fn show_committed(markers: &[(Arc<Self>, i64)]) {
        let settle = |(partition, marker_offset): &(Arc<Self>, i64)| {
            let mut state = partition.state.lock();
            let (stable, high_watermark) = (state.last_stable_offset(), state.high_watermark.offset);
            state.log.producers_mut().settle_commit(*marker_offset);
            (state.last_stable_offset() > stable).then(|| state.waiters.up_to(high_watermark))
        };
        let ready: Vec<Ready> = markers.iter().filter_map(settle).collect();
        ready.into_iter().for_each(Ready::run);
    }

    /// The producers remembered here, by id: for administrators.
    pub(crate) fn producers(&self) -> Vec<ProducerSnapshotEntry> {
        self.state.lock().log.producers().snapshot()
    }
}
