//! The missing rows as a source for the connector's engine, which routes them and applies `on.error`.
//!
//! They form one transaction just before the new slot's position. Every session numbers them alike, so the engine skips
//! those that it has committed.

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use tokio_util::sync::CancellationToken;

use super::comparison::RowSet;
use super::error::RecoveryError;
use super::outbox::Outbox;
use crate::catalog::{Candidate, Membership};
use crate::postgres::pgoutput::Message;
use crate::postgres::{Lsn, ServerIdentity, SlotPosition};
use crate::progress::Progress;
use crate::progress::anchor::Sample;
use crate::source::{ReplicationError, ReplicationEvent, ReplicationSession, ReplicationSource, Resume};

/// The end of the transaction. It follows [`Progress::recovering`], and still precedes every slot.
const END: Lsn = Lsn::new(2);

pub(super) struct MissingRows<'a> {
    pub(super) outbox: &'a Outbox<'a>,
    pub(super) missing: &'a RowSet,
    pub(super) server: &'a ServerIdentity,
    pub(super) sample: Sample,
    /// Cancelled once every row is committed.
    pub(super) done: &'a CancellationToken,
}

pub(super) struct Session<'a> {
    messages: BoxStream<'a, Result<Message, RecoveryError>>,
    done: &'a CancellationToken,
}

impl<'a> ReplicationSource for MissingRows<'a> {
    type Session = Session<'a>;

    async fn open(&mut self, _resume: Option<&Resume>) -> Result<(ServerIdentity, Session<'a>), ReplicationError> {
        let MissingRows { outbox, missing, server, sample, done } = *self;
        // Without the lock's connection, the engine must not fence anybody.
        outbox.client.batch_execute("SELECT").await.map_err(|error| halted(error.into()))?;
        let (commit_lsn, commit_time_micros) = (Lsn::new(sample.lsn - 1), outbox.now_ms * 1000);
        let mut first = vec![Message::Begin { commit_lsn, commit_time_micros, transaction_id: 0 }];
        first.extend(outbox.tables.iter().map(|table| Message::Relation(table.relation.clone())));
        // The cursor is read only after the fence, which proves that the lock was held until then.
        let rows = stream::once(outbox.candidates()).map_ok(move |candidates| {
            stream::try_unfold((candidates, 0), move |(mut candidates, mut number)| async move {
                while let Some(candidate) = candidates.next().await? {
                    number += 1;
                    if missing.contains(number - 1) {
                        let relation_id = outbox.tables[candidate.table].relation.id;
                        return Ok(Some((Message::Insert { relation_id, row: candidate.cells }, (candidates, number))));
                    }
                }
                Ok::<_, RecoveryError>(None)
            })
        });
        let last = Message::Commit { commit_lsn, end_lsn: END, commit_time_micros };
        let messages =
            stream::iter(first).map(Ok).chain(rows.try_flatten()).chain(stream::iter([Ok(last)])).fuse().boxed();
        let slot = SlotPosition { first_transaction: sample.next_xid.cast_signed(), ..SlotPosition::default() };
        Ok((ServerIdentity { slot, ..server.clone() }, Session { messages, done }))
    }

    async fn until_free(&mut self) {}
}

impl ReplicationSession for Session<'_> {
    fn resume_at(&mut self, _progress: &Progress) {}

    async fn classify(&mut self, _candidate: Candidate) -> Result<Membership, ReplicationError> {
        Ok(Membership::Outbox)
    }

    async fn next(&mut self) -> Result<ReplicationEvent, ReplicationError> {
        let Some(message) = self.messages.next().await else { return std::future::pending().await };
        message.map(ReplicationEvent::Message).map_err(halted)
    }

    fn confirm(&self, lsn: Lsn) {
        if lsn >= END {
            self.done.cancel();
        }
    }

    fn server_lsn(&self) -> Lsn {
        Lsn::ZERO
    }

    fn bytes_behind(&self) -> u64 {
        // A backlog is committed in larger units.
        u64::MAX
    }

    async fn close(self) {}
}

fn halted(error: RecoveryError) -> ReplicationError {
    ReplicationError::Halted(error.to_string())
}
