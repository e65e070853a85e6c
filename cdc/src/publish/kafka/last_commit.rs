//! The last committed progress record, kept in memory so that a deleted progress topic can get it back.
//!
//! Invariant: it is returned only if no later commit can have succeeded, because the records of that commit would then
//! be published twice.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use pillion_client::{Header, TransactionError};

/// The record's value and headers.
type Record = (Bytes, Arc<[Header]>);

/// Clones share it, so that it outlives a publisher.
#[derive(Clone, Default)]
pub(super) struct LastCommit(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    topic: String,
    record: Option<Record>,
    /// The number of later commits whose outcome is not known.
    pending: usize,
}

/// A commit whose outcome is awaited. Outcomes are settled in order.
pub(crate) struct PendingCommit {
    last: LastCommit,
    record: Record,
}

impl LastCommit {
    /// Starts over from the record that a new publisher has read.
    pub(super) fn reset(&self, topic: &str, record: Option<Record>) {
        *self.0.lock() = State { topic: topic.to_owned(), record, pending: 0 };
    }

    pub(super) fn begin(&self, record: Record) -> PendingCommit {
        self.0.lock().pending += 1;
        PendingCommit { last: self.clone(), record }
    }

    /// The record that is certainly the last one committed to `topic`.
    pub(super) fn certain(&self, topic: &str) -> Option<Record> {
        let state = self.0.lock();
        state.record.clone().filter(|_| state.topic == topic && state.pending == 0)
    }
}

impl PendingCommit {
    pub(super) fn settle(&self, outcome: &Result<(), TransactionError>) {
        let mut state = self.last.0.lock();
        match outcome {
            Ok(()) => (state.record, state.pending) = (Some(self.record.clone()), state.pending.saturating_sub(1)),
            // The transactions that were begun after it are aborted with it.
            Err(TransactionError::Aborted { .. }) => state.pending = 0,
            Err(_) => state.record = None,
        }
    }
}
