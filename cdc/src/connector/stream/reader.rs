//! The source's side of a stream: its events, the position of each row, and what the slot is told.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::catalog::{Candidate, Lookup, Membership, RelationQuery};
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::former_owner::StreamPlace;
use crate::connector::row::RowPosition;
use crate::postgres::Lsn;
use crate::progress::{Divergence, Overlap, Progress};
use crate::source::{ReplicationError, ReplicationEvent, ReplicationSession};

/// The transaction being received.
pub(super) struct OpenTransaction {
    commit_lsn: Lsn,
    commit_time_micros: i64,
    id: u32,
    rows: Arc<AtomicU64>,
}

impl OpenTransaction {
    pub(super) fn id(&self) -> u32 {
        self.id
    }

    pub(super) fn commit_lsn(&self) -> Lsn {
        self.commit_lsn
    }

    pub(super) fn commit_time_micros(&self) -> i64 {
        self.commit_time_micros
    }

    /// The number of its rows so far, which a row's span reads when it ends.
    pub(super) fn rows(&self) -> &Arc<AtomicU64> {
        &self.rows
    }
}

/// A session with the source.
///
/// Invariants: the outbox rows of a transaction are numbered from 1 without a gap. The slot is confirmed only up to a
/// committed position, and not before the rows that the session repeats have matched the stored progress.
pub(super) struct Reader<S> {
    session: S,
    transaction: Option<OpenTransaction>,
    /// The part of the stream that repeats published rows, until it has passed.
    overlap: Option<Overlap>,
    /// Rows up to here were published by another connector, which kept no progress record.
    published_to: Option<StreamPlace>,
    /// The end of the committed progress.
    committed: Lsn,
}

impl<S: ReplicationSession> Reader<S> {
    /// Starts reading after `published`.
    pub(super) fn start(
        mut session: S,
        overlap: Option<Overlap>,
        published: &Progress,
        published_to: Option<StreamPlace>,
    ) -> Self {
        session.resume_at(published);
        let mut reader = Reader { session, transaction: None, overlap, published_to, committed: Lsn::ZERO };
        reader.confirm(published.end_lsn);
        reader
    }

    pub(super) fn is_verified(&self) -> bool {
        self.overlap.is_none()
    }

    pub(super) fn into_session(self) -> S {
        self.session
    }

    pub(super) fn session(&self) -> &S {
        &self.session
    }

    /// The next event. Dropping the future loses none.
    pub(super) fn next(&mut self) -> impl Future<Output = Result<ReplicationEvent, ReplicationError>> + Send {
        self.session.next()
    }

    /// The next event, if it has arrived already.
    pub(super) fn next_now(&mut self) -> Option<Result<ReplicationEvent, ReplicationError>> {
        self.session.next_now()
    }

    pub(super) fn server_lsn(&self) -> Lsn {
        self.session.server_lsn()
    }

    /// The bytes of WAL that the server is known to have left to send.
    pub(super) fn lag_bytes(&self) -> u64 {
        self.session.bytes_behind()
    }

    /// Asks the source whether a relation belongs to the outbox.
    pub(super) async fn classify(&mut self, candidate: Candidate) -> Result<Membership, Ended> {
        self.session.classify(candidate).await.map_err(Ended::Session)
    }

    /// Asks the source whether a relation's changes are captured.
    pub(super) async fn look_up(&mut self, relation: RelationQuery) -> Result<Lookup, Ended> {
        self.session.look_up(relation).await.map_err(Ended::Session)
    }

    /// The slot of another connector that publishes the same emitted messages, if there is one.
    pub(super) async fn other_message_publisher(&mut self) -> Result<Option<String>, Ended> {
        self.session.other_message_publisher().await.map_err(Ended::Session)
    }

    pub(super) fn transaction(&self) -> Option<&OpenTransaction> {
        self.transaction.as_ref()
    }

    /// The id of the open transaction, or 0 outside of one.
    pub(super) fn transaction_id(&self) -> u32 {
        self.transaction.as_ref().map_or(0, |transaction| transaction.id)
    }

    pub(super) fn begin_transaction(&mut self, commit_lsn: Lsn, commit_time_micros: i64, id: u32) {
        if let Some(overlap) = &mut self.overlap {
            overlap.begin(commit_lsn, commit_time_micros);
        }
        self.transaction = Some(OpenTransaction { commit_lsn, commit_time_micros, id, rows: Arc::default() });
    }

    pub(super) fn end_transaction(&mut self, commit_lsn: Lsn, end_lsn: Lsn) -> Result<(), Ended> {
        self.transaction = None;
        if let Some(overlap) = &mut self.overlap {
            overlap.committed(commit_lsn);
        }
        self.passed(end_lsn)
    }

    /// The server has sent everything that was committed before `wal_end`, except the rest of an open transaction.
    pub(super) fn keep_alive(&mut self, wal_end: Lsn) -> Result<(), Ended> {
        if self.transaction.is_none() { self.passed(wal_end) } else { Ok(()) }
    }

    /// The position of the next row of the open transaction, and the transaction's commit time.
    pub(super) fn next_row(&mut self, table: Arc<str>) -> Result<(RowPosition, i64), Ended> {
        let Some(transaction) = &self.transaction else {
            let error = ConnectorError::Protocol("a row outside of a transaction".to_owned());
            return Err(Ended::Fatal(error));
        };
        let ordinal = transaction.rows.fetch_add(1, Ordering::Relaxed) + 1;
        let position = RowPosition { table, commit_lsn: transaction.commit_lsn, ordinal, id: None };
        Ok((position, transaction.commit_time_micros))
    }

    /// The ordinal of the open transaction's latest row.
    pub(super) fn last_ordinal(&self) -> u64 {
        self.transaction.as_ref().map_or(0, |transaction| transaction.rows.load(Ordering::Relaxed))
    }

    /// Whether a transaction is published to its end, by `sent` or by the slot's former owner.
    pub(super) fn is_transaction_published(&self, commit_lsn: Lsn, sent: &Progress) -> bool {
        sent.covers(commit_lsn, u64::MAX) || self.published_to.is_some_and(|last| commit_lsn < last.commit_lsn)
    }

    /// Whether the latest row is covered by `sent`, or was published by the slot's former owner.
    ///
    /// # Errors
    /// The row contradicts the stored progress.
    pub(super) fn is_published(
        &mut self,
        position: &RowPosition,
        sent: &Progress,
        id: impl FnOnce() -> Option<Bytes>,
    ) -> Result<bool, Ended> {
        let RowPosition { commit_lsn, ordinal, .. } = *position;
        if let Some(overlap) = &mut self.overlap {
            overlap.row((commit_lsn, ordinal), id).map_err(diverged)?;
            self.passed(commit_lsn)?;
        }
        let is_before = |last| StreamPlace { commit_lsn, row_lsn: self.session.row_lsn() } <= last;
        Ok(sent.covers(commit_lsn, ordinal) || self.published_to.is_some_and(is_before))
    }

    /// Everything before `committed` is published. The slot is told now, or when the overlap has passed.
    pub(super) fn confirm(&mut self, committed: Lsn) {
        self.committed = committed;
        if self.overlap.is_none() {
            self.session.confirm(committed);
        }
    }

    /// Everything that was committed before `position` has been received.
    fn passed(&mut self, position: Lsn) -> Result<(), Ended> {
        if let Some(overlap) = &self.overlap
            && overlap.is_over_at(position).map_err(diverged)?
        {
            self.overlap = None;
            self.session.confirm(self.committed);
        }
        Ok(())
    }
}

fn diverged(divergence: Divergence) -> Ended {
    Ended::Fatal(ConnectorError::OtherHistory(divergence))
}
