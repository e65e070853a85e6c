//! The cluster's side of a stream: records are sent, committed in units, and settled in order.
//!
//! ```text
//!   publish ─▶ unit ─▶ commit ─▶ in flight ─▶ settle ─▶ committed progress
//! ```
//!
//! With exactly-once delivery, a row needs no acknowledgement of its own, because the transaction's outcome covers it.
//! The last record of each group is watched only to learn when the group's memory is free.
//! Rows are sent one at a time only to find a record that the cluster has refused.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use pillion_trace_context::causes;
use tokio::time::Instant;

use super::Via;
use super::in_flight::{Committing, InFlight, InFlightRow, Settled};
use super::liveness::Liveness;
use super::reader::OpenTransaction;
use super::sent::Sending;
use super::unit::Unit;
use crate::config::{Delivery, OnError};
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::refusals::{Refusal, Refusals};
use crate::connector::relay::{Relay, RelaySpan};
use crate::connector::row::{ChangeId, RowPosition};
use crate::connector::waiting::Waiting;
use crate::memory::Loan;
use crate::postgres::Lsn;
use crate::postgres::pgoutput::Cell;
use crate::progress::{Progress, Reached};
use crate::publish::{Asked, PublishError, Publisher};
use crate::router::OutboxEvent;

/// Topics remembered as existing; beyond it they are asked for again.
const KNOWN_TOPICS_MAX: usize = 10_000;

/// A publisher, and everything that was handed to it during one session.
///
/// Invariants: the unit's progress covers a row only once it was sent or skipped. [`committed`](Self::committed) moves
/// only when a commit has succeeded and every row before it is settled (invariant 7, see [`InFlight`]).
pub(super) struct Writer<'a, P: Publisher> {
    via: Via<'a>,
    publisher: &'a mut P,
    liveness: Liveness<'a>,
    known_topics: BTreeSet<Arc<str>>,
    unit: Unit,
    in_flight: InFlight<P::Acknowledgement, P::Outcome>,
    /// The bytes of the latest records, which no entry of `in_flight` counts yet.
    uncounted_bytes: usize,
    /// Counts what is sent, if metrics are exported.
    sending: Option<Sending>,
    refusals: &'a mut Refusals,
    committed: Progress,
    /// The table change that the unit's progress ends at, until a commit has written its id there.
    last_change: Option<ChangeId>,
    /// The position of a change or chunk that is partly sent, and that the unit's progress does not cover yet.
    open_change: Option<(Lsn, u64)>,
    /// The commit LSN and commit time of the latest transaction.
    transaction: Option<(Lsn, i64)>,
    /// The commit time of the row that the unit's progress ends at.
    commit_time_micros: Option<i64>,
}

impl<'a, P: Publisher> Writer<'a, P> {
    pub(super) fn new(
        via: Via<'a>,
        publisher: &'a mut P,
        broker: &'a mut Waiting,
        refusals: &'a mut Refusals,
        published: Progress,
    ) -> Self {
        let config = via.connector;
        let mut unit = Unit::new(published.clone(), config.commit_interval, config.kafka.transaction_timeout);
        unit.set_limit(publisher.commit_bytes_max());
        refusals.begin_session();
        Writer {
            via,
            transaction: None,
            commit_time_micros: publisher.commit_time().filter(|_| published.commit_lsn > Lsn::ZERO),
            publisher,
            liveness: Liveness::new(broker),
            known_topics: BTreeSet::new(),
            unit,
            in_flight: InFlight::new(config.bytes_in_flight_max),
            uncounted_bytes: 0,
            sending: Sending::new(config),
            refusals,
            committed: published,
            last_change: None,
            open_change: None,
        }
    }

    /// The progress of everything that was sent, committed or not.
    pub(super) fn sent(&self) -> &Progress {
        self.unit.progress()
    }

    /// The progress of everything that is published.
    pub(super) fn committed(&self) -> &Progress {
        &self.committed
    }

    pub(super) fn relay(&self) -> &Relay {
        self.via.relay
    }

    /// Whether the broker has acknowledged anything.
    pub(super) fn has_delivered(&self) -> bool {
        self.liveness.has_acknowledged()
    }

    /// Whether `max.bytes.in.flight` allows another row.
    pub(super) fn has_room(&self) -> bool {
        self.in_flight.has_room()
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(super) fn has_uncommitted(&self) -> bool {
        !self.unit.is_empty()
    }

    /// The time at which to commit if no event arrives first.
    pub(super) fn commit_at(&self) -> Option<Instant> {
        self.unit.ready_at(self.in_flight.commits())
    }

    /// Whether a commit is needed although more events are waiting.
    pub(super) fn is_commit_due(&self, now: Instant) -> bool {
        self.unit.is_due(now, self.in_flight.commits())
    }

    /// Whether the position of an idle stream should be committed.
    pub(super) fn is_idle_commit_due(&self, now: Instant) -> bool {
        self.unit.is_idle_due(now)
    }

    /// Commits are larger while the source has a backlog.
    pub(super) fn set_lagging(&mut self, is_lagging: bool) {
        self.unit.set_behind(is_lagging);
    }

    /// Sets [`Progress::snapshot`] for the commits from here on.
    pub(super) fn set_snapshot(&mut self, snapshot: Option<String>) {
        self.unit.set_snapshot(snapshot);
    }

    /// Makes sure that the progress is committed, even if the source is idle.
    pub(super) fn require_commit(&mut self) {
        self.unit.add_bytes(0);
    }

    /// Called periodically. Logs a warning if the broker has stopped acknowledging.
    pub(super) fn check_liveness(&mut self) {
        self.liveness.check(!self.in_flight.is_empty());
    }

    pub(super) fn begin_transaction(&mut self, commit_lsn: Lsn, commit_time_micros: i64) {
        self.transaction = Some((commit_lsn, commit_time_micros));
        self.unit.begin_transaction();
    }

    /// Ends a Postgres transaction, and commits if that is due.
    pub(super) async fn end_transaction(&mut self, end_lsn: Lsn, commit_time_micros: i64) -> Result<(), Ended> {
        self.unit.end_transaction(end_lsn, commit_time_micros);
        let is_due = self.via.connector.delivery == Delivery::AtLeastOnce || self.is_commit_due(Instant::now());
        if is_due { self.commit().await } else { Ok(()) }
    }

    /// Takes the server's position, and commits it if the stream is idle and that is due.
    pub(super) async fn keep_alive(&mut self, wal_end: Lsn, is_urgent: bool) -> Result<(), Ended> {
        self.unit.keep_alive(wal_end, is_urgent);
        if self.unit.is_idle() && !self.has_in_flight() {
            self.via.connector.status.stream().set_idle(wal_end);
        }
        let at_least_once = self.via.connector.delivery == Delivery::AtLeastOnce;
        let is_due = self.unit.is_idle_due(Instant::now()) || (at_least_once && self.unit.is_idle());
        if is_due { self.commit().await } else { Ok(()) }
    }

    /// The broker's refusal of this row in an earlier session, if there was one.
    pub(super) fn refusal(&self, position: &RowPosition) -> Option<&Refusal> {
        self.refusals.of(position)
    }

    /// Finds an earlier refusal by the row's id, if rows are read from a table: each session numbers those again.
    pub(super) fn renumber_refusal(&mut self, position: &RowPosition) {
        if self.unit.progress().is_read_from_table() {
            self.refusals.renumber(position);
        }
    }

    /// Whether this session has found or created the topic.
    pub(super) fn knows_topic(&self, topic: &str) -> bool {
        self.known_topics.contains(topic)
    }

    /// The reason for which the topic of `event` cannot be created, or its settings would refuse the event.
    pub(super) async fn foreseen_refusal(
        &mut self,
        event: &OutboxEvent,
        position: &RowPosition,
        commit_time_micros: i64,
    ) -> Result<Option<Box<dyn Error + Send + Sync>>, Ended> {
        self.via.connector.status.received(commit_time_micros.div_euclid(1000));
        match self.ensure_topic(&event.topic).await {
            Err(PublishError::RecordRefused(cause)) => return Ok(Some(cause)),
            ensured => ensured.map_err(|error| not_sent(position.clone(), error))?,
        }
        if !super::rows::may_be_refused(event) {
            return Ok(None);
        }
        Ok(self.liveness.warn_if_slow(self.publisher.foreseen_refusal(event)).await.map(Into::into))
    }

    /// Sends the record of a row, and commits if its transaction has to be split here.
    pub(super) async fn publish(
        &mut self,
        mut event: OutboxEvent,
        position: RowPosition,
        commit_time_micros: i64,
        transaction: Option<&OpenTransaction>,
    ) -> Result<(), Ended> {
        let position = RowPosition { id: position.id.or_else(|| event.id().cloned()), ..position };
        self.via.connector.status.received(commit_time_micros.div_euclid(1000));
        if let Err(error) = self.ensure_topic(&event.topic).await {
            return Err(not_sent(position, error));
        }
        if self.via.router.has_unexpanded_payload(&event) {
            self.count_unexpanded(&position);
        }
        let relay = self.via.relay;
        let span = transaction.and_then(|open| relay.start(&mut event, &position, commit_time_micros, open.rows()));
        let (row, bytes) = ((position.commit_lsn, position.ordinal), event.size());
        self.send(event, &position, span).await?;
        self.note_commit_time(&position);
        self.unit.add_row(row, position.id, bytes);
        if self.unit.should_split(row.1, self.in_flight.commits()) {
            self.commit().await?;
        }
        Ok(())
    }

    /// Sends one of the records of a table's change or of a snapshot's chunk. Nothing may be committed until
    /// [`end_change`](Self::end_change). `transaction` is given for a record that may get a span.
    pub(super) async fn send_part(
        &mut self,
        mut event: OutboxEvent,
        position: &RowPosition,
        transaction: Option<&OpenTransaction>,
    ) -> Result<(), Ended> {
        self.open_change = Some((position.commit_lsn, position.ordinal));
        self.ensure_topic(&event.topic).await.map_err(|error| not_sent(position.clone(), error))?;
        let span = transaction.and_then(|open| {
            self.via.connector.status.received(open.commit_time_micros().div_euclid(1000));
            self.via.relay.start_change(&mut event, position, open.commit_time_micros(), open.rows())
        });
        self.unit.add_bytes(event.size());
        self.send(event, position, span).await
    }

    /// Moves the progress past a change or message, whose records have all been sent if it has any. Commits if its
    /// transaction has to be split here.
    pub(super) async fn end_change(&mut self, position: &RowPosition, id: Option<ChangeId>) -> Result<(), Ended> {
        self.note_commit_time(position);
        self.unit.advance((position.commit_lsn, position.ordinal), None);
        (self.last_change, self.open_change) = (id, None);
        if self.unit.should_split(position.ordinal, self.in_flight.commits()) {
            self.commit().await?;
        }
        Ok(())
    }

    /// Sends a record that stands for no row, such as a heartbeat. The progress does not move.
    pub(super) async fn send_metadata(&mut self, event: OutboxEvent) -> Result<(), Ended> {
        let position = RowPosition { table: Arc::clone(&event.topic), commit_lsn: Lsn::ZERO, ordinal: 0, id: None };
        self.ensure_topic(&event.topic).await.map_err(not_committed)?;
        self.unit.add_bytes(event.size());
        self.send(event, &position, None).await
    }

    /// Whether a commit would split a change or chunk.
    pub(super) fn is_mid_change(&self) -> bool {
        self.open_change.is_some()
    }

    /// Sets the state of the tables' snapshots, and makes sure that it is committed.
    pub(super) fn set_table_state(&mut self, state: &str) {
        if self.unit.progress().table_state() != Some(state) {
            self.unit.set_table_state(state);
        }
    }

    /// The position of a row in the snapshot chunk at `chunk`, by which an earlier refusal of it is found.
    pub(super) fn snapshot_row(&mut self, chunk: &RowPosition, row: &[Cell]) -> RowPosition {
        self.refusals.snapshot_row(chunk, row)
    }

    /// The number of partitions of a topic, which is created if it is missing.
    pub(super) async fn partition_count(&mut self, topic: &Arc<str>) -> Result<usize, Ended> {
        self.ensure_topic(topic).await.map_err(not_committed)?;
        self.liveness.warn_if_slow(self.publisher.partition_count(topic)).await.map_err(not_committed)
    }

    /// See [`Publisher::set_compactable_topics`].
    pub(super) fn set_compactable_topics(&mut self, topics: BTreeSet<String>) {
        self.publisher.set_compactable_topics(topics);
    }

    /// The cluster's client, if the publisher has one.
    pub(super) fn client(&self) -> Option<pillion_client::Client> {
        self.publisher.client().cloned()
    }

    /// The current id of each topic, which changes when the topic is recreated. Missing topics are created.
    pub(super) async fn topic_ids(&mut self, topics: &[Arc<str>]) -> Result<Vec<Option<u128>>, Ended> {
        self.liveness.warn_if_slow(self.publisher.topic_ids(topics)).await.map_err(not_committed)
    }

    /// Whether a topic, which is created if it is missing, is known to refuse records without a key.
    pub(super) async fn requires_keys(&mut self, topic: &Arc<str>) -> Result<bool, Ended> {
        self.ensure_topic(topic).await.map_err(not_committed)?;
        let (topic, headers) = (Arc::clone(topic), Vec::new());
        let probe = OutboxEvent {
            topic,
            partition: None,
            key: None,
            value: None,
            headers,
            trace: None,
            starts_trace: false,
            timestamp_ms: 0,
        };
        Ok(self.liveness.warn_if_slow(self.publisher.foreseen_refusal(&probe)).await.is_some())
    }

    /// Hands a record to the publisher, and queues its acknowledgement if it gets one.
    async fn send(&mut self, event: OutboxEvent, position: &RowPosition, span: Option<RelaySpan>) -> Result<(), Ended> {
        let span_bytes = span.as_ref().map_or(0, |_| RelaySpan::BYTES);
        let bytes = std::mem::take(&mut self.uncounted_bytes) + event.size() + span_bytes;
        let counted = self.sending.as_mut().and_then(|sending| sending.row(&event.topic));
        let asked = match (self.refusals.is_searching(position), span.is_some()) {
            (true, _) => Asked::Alone,
            (false, true) => Asked::Fate,
            (false, false) => Asked::Nothing,
        };
        let ends_group = asked == Asked::Nothing
            && self.via.connector.delivery == Delivery::ExactlyOnce
            && bytes >= self.in_flight.group_bytes();
        let asked = if ends_group { Asked::Fate } else { asked };
        // Pinned here, or it would be copied, record and all, by each future that holds it.
        let sent = self.liveness.warn_if_slow(std::pin::pin!(self.publisher.send(event, asked))).await;
        match sent {
            Ok(None) => {
                self.uncounted_bytes = bytes;
                Ok(())
            }
            Ok(Some(acknowledgement)) if ends_group => {
                self.in_flight.push_group(acknowledgement, bytes);
                Ok(())
            }
            Ok(Some(acknowledgement)) => {
                // As a slice the id would keep all that was read with it in memory, uncounted.
                let id = position.id.as_deref().map(Bytes::copy_from_slice);
                let position = RowPosition { id, ..position.clone() };
                self.in_flight.push_row(InFlightRow { acknowledgement, bytes, position, span, sent: counted });
                Ok(())
            }
            Err(error) => {
                if let Some(span) = span {
                    span.failed(&error);
                }
                if let Some(counted) = counted {
                    counted.told(Err(&error));
                }
                Err(not_sent(position.clone(), error))
            }
        }
    }

    /// Counts a change or a snapshot's row whose records were sent.
    pub(super) fn count_row(&mut self) {
        self.unit.count_row();
    }

    /// Logs and counts a change or a snapshot's row that is not published (`on.error=skip`).
    pub(super) fn skip_part(&mut self, position: &RowPosition, reason: &(dyn Error + Send + Sync)) {
        log_skipped(position, reason);
        self.open_change = Some((position.commit_lsn, position.ordinal));
        self.unit.count_skipped();
        self.unit.count_row();
        self.unit.add_bytes(0);
    }

    /// Counts the next record that is published as a dead letter.
    pub(super) fn count_dead_letter(&mut self) {
        self.unit.count_dead_letter();
    }

    /// Moves the progress past a row without publishing it (`on.error=skip`).
    pub(super) fn skip(&mut self, position: RowPosition, reason: &(dyn Error + Send + Sync)) {
        log_skipped(&position, reason);
        self.unit.count_skipped();
        self.note_commit_time(&position);
        self.unit.add_row((position.commit_lsn, position.ordinal), position.id, 0);
    }

    /// Returns the loan once the records so far are acknowledged. They are sent now, because the next row may wait for it.
    pub(super) async fn keep_until_acknowledged(&mut self, loan: Loan) -> Result<(), Ended> {
        self.in_flight.push_loan(loan);
        self.flush().await
    }

    /// Makes the publisher send the records that it has gathered.
    pub(super) async fn flush(&mut self) -> Result<(), Ended> {
        self.liveness.warn_if_slow(self.publisher.flush()).await.map_err(Ended::Publisher)
    }

    /// Commits everything sent so far. The outcome comes from [`next_settled`](Self::next_settled).
    pub(super) async fn commit(&mut self) -> Result<(), Ended> {
        if let Some(change) = self.last_change.take() {
            let Progress { commit_lsn, ordinal, .. } = *self.unit.progress();
            self.unit.advance((commit_lsn, ordinal), Some(change.to_bytes()));
        }
        let reached = self.unit.take(Instant::now());
        let sent = self.sending.as_mut().and_then(Sending::take);
        self.publisher.set_commit_time(self.commit_time_micros);
        let outcome = self.liveness.warn_if_slow(self.publisher.commit(&reached.progress)).await;
        self.in_flight.push_commit(outcome.map_err(not_committed)?, Committing { reached, sent });
        self.unit.set_limit(self.publisher.commit_bytes_max());
        Ok(())
    }

    /// Gives up everything that was sent since the last commit.
    pub(super) fn abort(&mut self) {
        self.in_flight.forget_uncommitted();
        self.publisher.abort();
    }

    /// Waits for the outcome of the oldest row or commit in flight. Dropping the future loses none.
    pub(super) fn next_settled(&mut self) -> impl Future<Output = Settled> {
        self.in_flight.next()
    }

    /// Applies an outcome. For a successful commit, returns what it has published.
    pub(super) fn settle(&mut self, settled: Settled) -> Result<Option<Reached>, Ended> {
        match settled {
            Settled::Freed { is_acknowledged } => {
                if is_acknowledged {
                    self.liveness.acknowledged();
                }
                Ok(None)
            }
            Settled::Commit(committing, Ok(())) => {
                self.liveness.acknowledged();
                let Committing { reached, sent } = *committing;
                if let Some(sent) = sent {
                    sent.told(Ok(()));
                }
                self.committed = reached.progress.clone();
                self.unit.set_limit(self.publisher.commit_bytes_max());
                self.refusals.forget_published(&self.committed);
                Ok(Some(reached))
            }
            Settled::Commit(committing, Err(error)) => {
                if let Some(sent) = committing.sent {
                    sent.told(Err(&error));
                }
                self.in_flight.clear();
                Err(not_committed(error))
            }
            Settled::Row { span, sent, result: Ok(delivered), .. } => {
                self.liveness.acknowledged();
                if let Some(span) = span {
                    span.delivered(&delivered);
                }
                if let Some(sent) = sent {
                    sent.told(Ok(()));
                }
                Ok(None)
            }
            Settled::Row { position, span, sent, result: Err(error) } => {
                if let Some(span) = span {
                    span.failed(&error);
                }
                if let Some(sent) = sent {
                    sent.told(Err(&error));
                }
                self.not_delivered(position, error).map(|()| None)
            }
        }
    }

    /// The row among those in flight that the broker refuses permanently, if that is why the others failed.
    pub(super) async fn find_refused(&mut self) -> Option<(RowPosition, PublishError)> {
        if !self.in_flight.is_empty() {
            // What is only gathered yet has no fate. It gets one by this, or is dropped by what fails.
            let _ = self.publisher.flush().await;
        }
        while !self.in_flight.is_empty() {
            match self.in_flight.next().await {
                Settled::Row { position, result: Err(error @ PublishError::RecordRefused(_)), .. } => {
                    self.in_flight.clear();
                    return Some((position, error));
                }
                Settled::Row { .. } | Settled::Commit(..) | Settled::Freed { .. } => {}
            }
        }
        None
    }

    /// An unknown one of the uncommitted rows was refused: the next session sends each of them by itself.
    pub(super) fn search_refused(&mut self) {
        let Progress { commit_lsn, ordinal, .. } = *self.unit.progress();
        self.refusals.search(self.open_change.unwrap_or((commit_lsn, ordinal)));
    }

    /// Called when the progress moves to `row`. A message that is not transactional has no commit time.
    fn note_commit_time(&mut self, row: &RowPosition) {
        self.commit_time_micros = self.transaction.filter(|(lsn, _)| *lsn == row.commit_lsn).map(|(_, time)| time);
    }

    /// What follows from a record that was sent and not stored.
    fn not_delivered(&mut self, position: RowPosition, error: PublishError) -> Result<(), Ended> {
        let connector = self.via.connector;
        match error {
            // What was sent after it is not undone, and need not be.
            PublishError::RecordRefused(reason)
                if connector.delivery == Delivery::AtLeastOnce && connector.on_error == OnError::Skip =>
            {
                log_skipped(&position, &*reason);
                connector.status.add_skipped();
                Ok(())
            }
            // What was sent after it may be acknowledged, and must not let a position pass this row.
            PublishError::Refused(_) => {
                self.in_flight.clear();
                Err(not_sent(position, error))
            }
            _ => Err(not_sent(position, error)),
        }
    }

    /// Logs the first payload that could not be expanded, and then at each doubling of their number.
    fn count_unexpanded(&self, position: &RowPosition) {
        let status = &self.via.connector.status;
        status.add_unexpanded_payload();
        let count = status.unexpanded_payloads();
        if count.is_power_of_two() {
            tracing::warn!(row = %position, count, "table.expand.json.payload cannot infer a schema for the payload; it is published as a JSON string");
        }
    }

    async fn ensure_topic(&mut self, topic: &Arc<str>) -> Result<(), PublishError> {
        if self.known_topics.contains(&**topic) {
            return Ok(());
        }
        self.liveness.warn_if_slow(self.publisher.ensure_topic(topic)).await?;
        if self.known_topics.len() >= KNOWN_TOPICS_MAX {
            self.known_topics.clear();
        }
        self.known_topics.insert(Arc::clone(topic));
        Ok(())
    }
}

/// How a stream ends after the record of a row has failed.
pub(super) fn not_sent(position: RowPosition, error: PublishError) -> Ended {
    match error {
        // A record that stands for no row cannot be skipped or replaced.
        PublishError::RecordRefused(_) if position.ordinal == 0 => {
            Ended::Fatal(ConnectorError::Broker { position: None, reason: error })
        }
        PublishError::RecordRefused(_) => Ended::Refused(position, error),
        PublishError::Refused(_) => {
            Ended::Fatal(ConnectorError::Broker { position: (position.ordinal > 0).then_some(position), reason: error })
        }
        PublishError::Unavailable(_) | PublishError::TransactionRefused(_) => Ended::Publisher(error),
    }
}

/// How a stream ends after a commit has failed.
fn not_committed(error: PublishError) -> Ended {
    match error {
        PublishError::Refused(_) => Ended::Fatal(ConnectorError::Broker { position: None, reason: error }),
        error => Ended::Publisher(error),
    }
}

fn log_skipped(position: &RowPosition, reason: &(dyn Error + Send + Sync)) {
    tracing::warn!(row = %position, reason = causes::text(reason), "row skipped (on.error=skip, or a resynchronization)");
}
