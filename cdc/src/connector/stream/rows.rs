//! Messages of the stream, row by row: routed and sent, passed over because they are published already, or poison.

mod unpublishable;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::unpublishable::Remedy;
use super::Via;
use super::reader::Reader;
use super::tables::{Table, TableState, Tables, shared_prefix, unknown_table};
use super::writer::Writer;
use crate::catalog::Membership;
use crate::config::OnError;
use crate::connector::added_tables;
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::row::RowPosition;
use crate::postgres::pgoutput::{Cell, Message, Operation};
use crate::postgres::{ControlError, Lsn};
use crate::publish::Publisher;
use crate::router::{LayoutError, OutboxEvent, PoisonContent, RouteError};
use crate::source::{ReplicationError, ReplicationSession, of_control};
use crate::status::ignored_messages::USUAL_PREFIX;

/// No topic in earnest use takes less.
const SMALL_EVENT_BYTES: usize = 4096;
/// `pillion bench outbox` deletes its rows, so they say nothing about whether the service keeps its own.
const BENCHMARK_TOPIC: &str = "outbox.event.pillion-bench";
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);

/// Decides what becomes of each row. It borrows the parts of a stream, and has no state of its own.
///
/// Invariant: an outbox row that is not published yet is sent, is handled as `on.error` says, or ends the stream.
pub(super) struct RowHandler<'s, 'a, S, P: Publisher> {
    via: &'s Via<'a>,
    tables: &'s mut Tables,
    reader: &'s mut Reader<S>,
    writer: &'s mut Writer<'a, P>,
}

impl<'s, 'a, S: ReplicationSession, P: Publisher> RowHandler<'s, 'a, S, P> {
    pub(super) fn new(
        via: &'s Via<'a>,
        tables: &'s mut Tables,
        reader: &'s mut Reader<S>,
        writer: &'s mut Writer<'a, P>,
    ) -> Self {
        RowHandler { via, tables, reader, writer }
    }

    pub(super) async fn message(&mut self, message: Message) -> Result<(), Ended> {
        match message {
            Message::Begin { commit_lsn, commit_time_micros, transaction_id } => {
                self.writer.begin_transaction(commit_lsn, commit_time_micros);
                self.reader.begin_transaction(commit_lsn, commit_time_micros, transaction_id);
            }
            Message::Commit { commit_lsn, end_lsn, commit_time_micros } => {
                self.reader.end_transaction(commit_lsn, end_lsn)?;
                return self.writer.end_transaction(end_lsn, commit_time_micros).await;
            }
            Message::Relation(relation) => self.tables.describe(self.via.router, relation).map_err(Ended::Fatal)?,
            Message::Type { id, schema, name } => self.tables.describe_type(id, &schema, &name),
            Message::Insert { relation_id, row } => self.insert(relation_id, &row).await?,
            Message::Emitted { transactional, lsn, prefix, content }
                if Some(&*prefix) == self.via.connector.published_message_prefix() =>
            {
                self.emitted(transactional, lsn, &content, None).await?;
            }
            Message::EmittedTooLarge { transactional, lsn, prefix, bytes, beginning }
                if Some(&*prefix) == self.via.connector.published_message_prefix() =>
            {
                self.emitted(transactional, lsn, &beginning, Some(bytes)).await?;
            }
            Message::Emitted { prefix, .. } | Message::EmittedTooLarge { prefix, .. }
                if &*prefix == USUAL_PREFIX && self.via.connector.lacks_message_choice() =>
            {
                if !self.via.connector.status.ignore_message() {
                    return Err(Ended::Fatal(ConnectorError::MessageChoice));
                }
            }
            Message::Other { operation, relation_ids } => {
                for id in relation_ids.iter().filter(|_| operation != Operation::Delete) {
                    Box::pin(self.classify(*id)).await?;
                }
                self.tables.other_operation(operation, &relation_ids).map_err(Ended::Fatal)?;
            }
            Message::Emitted { .. } | Message::EmittedTooLarge { .. } | Message::Origin { .. } => {}
        }
        Ok(())
    }

    /// Finds out whether a table is the outbox's, unless that is known.
    async fn classify(&mut self, relation_id: u32) -> Result<(), Ended> {
        if let Some(candidate) = self.tables.candidate(relation_id, self.reader.transaction_id()) {
            let (config, name) = (self.via.connector, candidate.name.clone());
            let membership = self.reader.classify(candidate).await?;
            if membership == Membership::Outbox {
                from_catalog(self.tables.complete(relation_id, self.reader.transaction_id(), self.via)).await?;
            }
            if self.tables.classify(relation_id, membership, config.schedule.table.as_ref()) {
                let cause = from_catalog(added_tables::cause_of_skipped_rows(config, relation_id, &name)).await?;
                self.tables.set_skipped(relation_id, cause);
            }
        }
        Ok(())
    }

    /// Reports the first skipped row of an outbox that the settings lack, and the first after each dismissal.
    fn report_if_skipped(&mut self, relation_id: u32) {
        // An earlier session has reported a transaction that the slot repeats.
        let (is_repeated, progress) = (self.is_repeated(), self.via.connector.status.progress());
        if let Some(skipped) = self.tables.skipped(relation_id).filter(|_| !is_repeated)
            && (!std::mem::replace(&mut skipped.is_reported, true) || progress.gap().is_none())
        {
            progress.added_table_had_rows(skipped.cause.clone());
        }
    }

    async fn insert(&mut self, relation_id: u32, row: &[Cell]) -> Result<(), Ended> {
        let (name, layout, padded, membership) = loop {
            match self.tables.get(relation_id).map_err(Ended::Fatal)?.cloned() {
                None => {
                    self.report_if_skipped(relation_id);
                    return Ok(());
                }
                Some(Table { name, layout, padded, state: TableState::Classified(membership) }) => {
                    break (name, layout, padded, membership);
                }
                Some(_) => Box::pin(self.classify(relation_id)).await?,
            }
        };
        // An earlier session decided about this transaction, with more evidence.
        if membership == Membership::Unknown && self.is_repeated() {
            return Ok(());
        }
        let (position, commit_time_micros) = self.reader.next_row(name)?;
        let (layout, unfit) = match (layout, padded) {
            (Ok(layout), _) => (layout, None),
            (Err(error), Some(padded)) => (Arc::clone(&padded), Some((error, padded.pad(row)))),
            (Err(error), None) => return self.unfit_row(&position, &error),
        };
        let row = unfit.as_ref().map_or(row, |(_, padded)| padded);
        if self.is_published(&position, || layout.id_of(row))? {
            return Ok(());
        }
        // The id as Postgres prints it, by which the row is known again; the header may have it in another form.
        let position = RowPosition { id: layout.id_of(row), ..position };
        self.writer.renumber_refusal(&position);
        let poison = PoisonContent::Row { layout: &layout, row };
        if let Some(refusal) = self.writer.refusal(&position).cloned() {
            return self.poison(position, refusal.reason.into(), poison, Remedy::Update(relation_id)).await;
        }
        if let Some((error, _)) = &unfit {
            return self.poison(position, LayoutError::clone(error).into(), poison, Remedy::None).await;
        }
        if membership == Membership::Unknown {
            return self.row_of_unknown_table(position, poison).await;
        }
        let time_ms = commit_time_micros.div_euclid(1000);
        let mut context_error = None;
        let report = |error| context_error = Some(error);
        let routed = self.via.router.route_reporting(&layout, row, time_ms, report);
        self.note_context(routed.as_ref().ok(), context_error, &position, time_ms);
        if routed.as_ref().is_ok_and(|event| *event.topic != *BENCHMARK_TOPIC)
            && !self.writer.sent().is_read_from_table()
            && let Some(id) = &position.id
        {
            let status = &self.via.connector.status;
            status.table_restore().add_row(&position.table, id, self.reader.transaction_id());
            status.progress().row_sent(&position.table, id, self.reader.transaction_id(), time_ms);
        }
        match routed {
            Ok(event) if may_be_refused(&event) || !self.writer.knows_topic(&event.topic) => {
                Box::pin(self.publish_if_taken(
                    event,
                    position,
                    commit_time_micros,
                    poison,
                    Remedy::Update(relation_id),
                ))
                .await
            }
            Ok(event) => self.writer.publish(event, position, commit_time_micros, self.reader.transaction()).await,
            Err(error) => self.poison(position, error.into(), poison, Remedy::Update(relation_id)).await,
        }
    }

    /// Records in the status whether an event's trace context was present, missing or unreadable.
    fn note_context(
        &self,
        event: Option<&OutboxEvent>,
        error: Option<impl Display>,
        position: &RowPosition,
        time_ms: i64,
    ) {
        let status = &self.via.connector.status;
        // An event that leaves its trace on purpose does not show whether the service passes its context on.
        if let Some(event) = event.filter(|event| *event.topic != *BENCHMARK_TOPIC && !event.starts_trace) {
            status.note_trace_context(event.trace.is_some() || error.is_some(), time_ms);
        }
        if let Some(error) = error {
            status.add_unreadable_context(position, error);
        }
    }

    /// Handles a row whose table may have been the outbox.
    async fn row_of_unknown_table(&mut self, position: RowPosition, content: PoisonContent<'_>) -> Result<(), Ended> {
        let reason = unknown_table(&position.table);
        // Without its id, the error does not advise an update of the row.
        let waits = matches!(self.via.connector.on_error, OnError::Wait | OnError::Stop);
        let position = RowPosition { id: position.id.filter(|_| !waits), ..position };
        self.poison(position, reason.into(), content, Remedy::Settings).await
    }

    /// A row of a table that does not fit the options.
    fn unfit_row(&mut self, position: &RowPosition, error: &LayoutError) -> Result<(), Ended> {
        // Its id cannot be read; its position has to do.
        if self.is_published(position, || None)? { Ok(()) } else { Err(Ended::Fatal(error.clone().into())) }
    }

    /// `cut_from` is the size of a message of which `content` is only the beginning.
    async fn emitted(
        &mut self,
        transactional: bool,
        lsn: Lsn,
        content: &Bytes,
        cut_from: Option<usize>,
    ) -> Result<(), Ended> {
        let table: Arc<str> = "pg_logical_emit_message".into();
        let poison =
            if cut_from.is_some() { PoisonContent::MessageCut(content) } else { PoisonContent::Message(content) };
        if !transactional {
            // It would be published although the transaction around it may never commit.
            // Its position is its record's end, where a commit record may start: it takes the byte before.
            let commit_lsn = Lsn::new(lsn.as_u64().saturating_sub(1));
            let position = RowPosition { table, commit_lsn, ordinal: 1, id: None };
            if self.is_published(&position, || None)? {
                return Ok(());
            }
            return self.poison(position, RouteError::NotTransactional.into(), poison, Remedy::None).await;
        }
        let (position, commit_time_micros) = self.reader.next_row(table)?;
        if self.is_published(&position, || None)? {
            return Ok(());
        }
        self.via.connector.status.progress().message_received();
        self.via.connector.status.table_restore().request_check();
        if let Some(slot) = self.reader.other_message_publisher().await? {
            return Err(Ended::Fatal(shared_prefix(&self.via.connector.message_prefix, &slot)));
        }
        if let Some(refusal) = self.writer.refusal(&position).cloned() {
            return self.poison(position, refusal.reason.into(), poison, Remedy::None).await;
        }
        if let Some(bytes) = cut_from {
            return self.poison(position, RouteError::TooLarge { bytes }.into(), poison, Remedy::None).await;
        }
        let time_ms = commit_time_micros.div_euclid(1000);
        let mut context_error = None;
        let report = |error| context_error = Some(error);
        let routed = self.via.router.route_emitted_reporting(content, time_ms, report);
        self.note_context(routed.as_ref().ok(), context_error, &position, time_ms);
        match routed {
            Ok(event) if may_be_refused(&event) || !self.writer.knows_topic(&event.topic) => {
                Box::pin(self.publish_if_taken(event, position, commit_time_micros, poison, Remedy::None)).await
            }
            Ok(event) => self.writer.publish(event, position, commit_time_micros, self.reader.transaction()).await,
            Err(error) => self.poison(position, error.into(), poison, Remedy::None).await,
        }
    }

    fn is_published(&mut self, position: &RowPosition, id: impl FnOnce() -> Option<Bytes>) -> Result<bool, Ended> {
        self.reader.is_published(position, self.writer.sent(), id)
    }

    /// Whether an earlier session has published the open transaction.
    fn is_repeated(&self) -> bool {
        self.reader.transaction().is_some_and(|transaction| transaction.commit_lsn() < self.writer.sent().end_lsn)
    }

    /// A record that the broker refuses spoils its transaction, and holds up the rows behind it for two sessions.
    async fn publish_if_taken(
        &mut self,
        event: OutboxEvent,
        position: RowPosition,
        commit_time_micros: i64,
        content: PoisonContent<'_>,
        remedy: Remedy,
    ) -> Result<(), Ended> {
        match self.writer.foreseen_refusal(&event, &position, commit_time_micros).await? {
            Some(reason) => self.poison(position, reason, content, remedy).await,
            None => self.writer.publish(event, position, commit_time_micros, self.reader.transaction()).await,
        }
    }
}

/// Whether its topic's settings are worth a look before it is sent.
pub(in crate::connector) fn may_be_refused(event: &OutboxEvent) -> bool {
    event.key.is_none() || event.size() > SMALL_EVENT_BYTES
}

/// Runs a query of the catalogs, whose failure ends the session.
async fn from_catalog<T>(query: impl Future<Output = Result<T, ControlError>>) -> Result<T, Ended> {
    let outcome = tokio::time::timeout(CATALOG_TIMEOUT, Box::pin(query)).await;
    outcome
        .map_err(|late| ReplicationError::Lost(late.into()))
        .and_then(|it| it.map_err(of_control))
        .map_err(Ended::Session)
}
