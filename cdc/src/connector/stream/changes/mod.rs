//! The messages of a table connector's stream: changes are numbered, and published unless an earlier session has.
//!
//! Every change and every transactional message takes an ordinal, captured or not, and every change moves the progress.
//! So a position means the same whatever the options are, and a transaction can be resumed after they were edited.

mod admission;
mod deletes;
mod emitter;
mod heartbeat;
mod relations;
mod reselect;
mod schemas;
mod topics;
mod vanished;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tokio::time::{Interval, MissedTickBehavior};

use super::reader::Reader;
use super::writer::Writer;
use crate::capture::snapshot::{Cause, Snapshotter};
use crate::capture::{CONTEXT_PREFIX, Transaction};
use crate::config::{Delivery, OnError};
use crate::connector::error::Ended;
use crate::connector::row::ChangeId;
use crate::handle::Connector;
use crate::postgres::pgoutput::{Change, Message, Needed, TableMessage};
use crate::postgres::walsender::OversizedChange;
use crate::postgres::{Lsn, TableName};
use crate::publish::Publisher;
use crate::source::ReplicationSession;
use crate::source::chunks::Snapshots;
use admission::{Admission, table_problem};
use deletes::Deletes;
use emitter::{Emitter, Output};
use heartbeat::Heartbeat;
use relations::{Relations, Resolved};
use topics::Topics;

/// Rows of a chunk after which other tasks get to run, such as the one that reads the next chunk.
const ROWS_PER_YIELD: usize = 512;
/// The most columns of a PostgreSQL table.
const COLUMNS_MAX: usize = 1600;

/// The state of a table connector during one session.
///
/// Invariant: a captured change that is not published yet is sent whole, is handled as `on.error` says, makes its table
/// stale, or ends the stream.
pub(super) struct ChangeHandler<'a> {
    connector: &'a Connector,
    relations: Relations<'a>,
    emitter: Emitter<'a>,
    snapshots: Snapshots,
    topics: Topics<'a>,
    deletes: Deletes<'a>,
    heartbeat: Heartbeat,
    admission: Admission<'a>,
    tick: Interval,
    /// The list of tables reflects every transaction before this one.
    horizon: Option<u32>,
    /// The relation of the last message, if that was a description.
    described: Option<u32>,
    /// The open transaction, unless an earlier session has published all of it.
    transaction: Option<Transaction>,
    /// The end of the previous transaction, or a position between the two.
    previous_commit: Option<Lsn>,
    /// Whether the next change arrives without its values, so that it is not published even if its table is by then.
    is_next_unread: bool,
}

/// A reason to act although no message has arrived.
pub(super) enum Wakeup {
    Snapshots,
    Heartbeat,
    TablesChanged,
    Tick,
}

impl<'a> ChangeHandler<'a> {
    /// `slot` is the position at which the stream begins.
    pub(super) async fn start<P: Publisher>(
        connector: &'a Connector,
        slot: Lsn,
        reader: &mut Reader<impl ReplicationSession>,
        writer: &mut Writer<'_, P>,
    ) -> Result<ChangeHandler<'a>, Ended> {
        let (url, selection) =
            (reader.session().url().unwrap_or(&connector.postgres).clone(), reader.session().captured_tables());
        let is_first_start =
            connector.delivery == Delivery::ExactlyOnce && writer.sent().table_state().is_none_or(str::is_empty);
        let horizon = reader.session().catalog_horizon();
        let mut emitter = Emitter::start(connector, &url, writer).await?;
        let admission = Admission::start(connector, selection, is_first_start, &mut emitter, writer).await?;
        let state = writer.sent().table_state().filter(|state| !state.is_empty());
        // Debezium has snapshotted the tables. After the other two settings, changes may be missing from the topics.
        let is_taken_over = connector.slot_start_lsn.is_some() && !connector.adopt_slot && !connector.accept_timeline;
        let snapshots = Snapshots::start(connector, &url, writer.client(), state, is_taken_over && state.is_none());
        let may_have_gaps = state.is_some()
            || connector.capture.snapshot.reads_tables()
            || connector.adopt_slot
            || connector.accept_timeline;
        let mut tick = tokio::time::interval(Duration::from_secs(1));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut handler = ChangeHandler {
            connector,
            snapshots: snapshots.map_err(Ended::Session)?,
            relations: Relations::new(connector),
            emitter,
            heartbeat: Heartbeat::start(connector),
            admission,
            topics: Topics::new(connector, writer.client(), may_have_gaps),
            deletes: Deletes::new(connector, &url, writer.client().is_some()),
            tick,
            horizon,
            described: None,
            transaction: None,
            previous_commit: (writer.sent().commit_lsn > Lsn::ZERO).then_some(slot),
            is_next_unread: false,
        };
        handler.check_tables(None, writer).await?;
        horizon.into_iter().for_each(|horizon| handler.snapshots.set_horizon(horizon));
        Ok(handler)
    }

    /// Waits until [`wake`](Self::wake) has something to do. Dropping the future loses nothing.
    pub(super) async fn wakeup(&mut self) -> Wakeup {
        let has_deletes = self.snapshots.snapshotter().due_deletes().next().is_some();
        tokio::select! {
            biased;
            () = self.admission.due() => Wakeup::TablesChanged,
            () = self.heartbeat.due() => Wakeup::Heartbeat,
            () = self.snapshots.step() => Wakeup::Snapshots,
            () = self.deletes.due(has_deletes) => Wakeup::Snapshots,
            _ = self.tick.tick() => Wakeup::Tick,
        }
    }

    /// `horizon` is [`ReplicationSession::catalog_horizon`].
    pub(super) async fn wake<P: Publisher>(
        &mut self,
        wakeup: Wakeup,
        horizon: Option<u32>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        match wakeup {
            Wakeup::Snapshots => {}
            Wakeup::Heartbeat => writer.send_metadata(self.emitter.capture().heartbeat(now_micros())).await?,
            Wakeup::TablesChanged => self.check_tables(None, writer).await?,
            Wakeup::Tick => {
                if let Some(horizon) = horizon.filter(|_| !self.admission.is_outdated()) {
                    self.horizon = Some(horizon);
                    self.snapshots.set_horizon(horizon);
                }
                self.topics.check(&mut self.snapshots, writer).await?;
            }
        }
        if let Err(ended) = self.deletes.advance(&mut self.snapshots, &mut self.emitter, writer).await {
            let (reason, oid) = (table_problem(ended)?, self.deletes.last_table());
            let name = self.snapshots.snapshotter().tables()[&oid].name.clone();
            self.skip((oid, name), &reason, writer).await?;
        }
        self.store_state(writer);
        Ok(())
    }

    /// Handles a message that concerns no table.
    pub(super) async fn message<P: Publisher>(
        &mut self,
        message: Message,
        reader: &mut Reader<impl ReplicationSession>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        match message {
            Message::Begin { commit_lsn, commit_time_micros, transaction_id } => {
                writer.begin_transaction(commit_lsn, commit_time_micros);
                reader.begin_transaction(commit_lsn, commit_time_micros, transaction_id);
                let (begin_lsn, previous) = (reader.session().row_lsn(), self.previous_commit);
                self.transaction = (!reader.is_transaction_published(commit_lsn, writer.sent()))
                    .then(|| Transaction::new(transaction_id, begin_lsn, commit_lsn, commit_time_micros, previous));
            }
            Message::Commit { commit_lsn, end_lsn, commit_time_micros } => {
                let ordinal = reader.last_ordinal() + 1;
                reader.end_transaction(commit_lsn, end_lsn)?;
                self.previous_commit = Some(end_lsn);
                if let Some(end) =
                    self.transaction.take().and_then(|ended| self.emitter.capture().end(&ended, end_lsn, ordinal))
                {
                    writer.send_metadata(end).await?;
                }
                writer.end_transaction(end_lsn, commit_time_micros).await?;
            }
            Message::Type { id, name, .. } => self.connector.capture.name_type(id, name),
            Message::Origin { commit_lsn, name } => {
                if let Some(transaction) = &mut self.transaction {
                    transaction.set_origin(name, commit_lsn);
                }
            }
            Message::Emitted { transactional: true, prefix, content, .. } => {
                Box::pin(self.emitted(&prefix, &content, reader, writer)).await?;
            }
            // Its beginning is no valid context or request, and is reported as such.
            Message::EmittedTooLarge { transactional: true, prefix, beginning, .. } => {
                Box::pin(self.emitted(&prefix, &beginning, reader, writer)).await?;
            }
            Message::Emitted { prefix, .. } if prefix == CONTEXT_PREFIX || Snapshots::is_own_prefix(&prefix) => {
                tracing::warn!(
                    prefix,
                    "a logical message is ignored because it is not transactional; pass true as the first argument of pg_logical_emit_message"
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a table's description or change.
    pub(super) async fn table_message<P: Publisher>(
        &mut self,
        message: TableMessage,
        reader: &mut Reader<impl ReplicationSession>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        match message {
            TableMessage::Relation(described) => {
                self.described = Some(described.relation.id);
                self.relations.describe(described)
            }
            TableMessage::Change { relation_id, change } => self.change(relation_id, change, reader, writer).await,
            TableMessage::Truncate { relation_ids } => {
                for relation_id in relation_ids {
                    Box::pin(self.change(relation_id, Change::Truncate, reader, writer)).await?;
                }
                Ok(())
            }
        }
    }

    /// Decides which parts of a change over `max.row.bytes` are read.
    pub(super) async fn oversized(
        &mut self,
        change: OversizedChange,
        reader: &mut Reader<impl ReplicationSession>,
    ) -> Result<(), Ended> {
        let resolved = match self.transaction {
            Some(_) => self.relations.resolve(change.relation_id, reader).await?,
            None => None,
        };
        self.is_next_unread = !matches!(resolved, Some(Resolved::Captured(_)));
        change.read(match resolved {
            Some(Resolved::Captured(target)) => {
                self.connector.capture.needed(&target.name, &target.details, &target.described.relation.columns)
            }
            _ => vec![Needed::Nothing; COLUMNS_MAX],
        });
        Ok(())
    }

    async fn change<P: Publisher>(
        &mut self,
        relation_id: u32,
        mut change: Change,
        reader: &mut Reader<impl ReplicationSession>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        let (name, is_unread) = (self.relations.name(relation_id)?, std::mem::take(&mut self.is_next_unread));
        // A change that is sent as its table's follows the description of its partition.
        let described = self.described.take().filter(|_| change != Change::Truncate);
        let (lsn, transaction_id) = (reader.session().row_lsn(), reader.transaction_id());
        let id = name.clone().map(|table| ChangeId { command: change.command(), table, lsn });
        let (position, _) = reader.next_row(name.unwrap_or_default())?;
        let is_published = reader.is_published(&position, writer.sent(), || id.as_ref().map(ChangeId::to_bytes))?;
        let is_needed = !is_published || self.connector.capture.has_transaction_metadata();
        // A lookup may change the selection, and the tables have to be checked before their first record.
        while is_needed && self.transaction.is_some() {
            self.relations.resolve(relation_id, reader).await?;
            if !self.admission.is_outdated() {
                break;
            }
            Box::pin(self.check_tables(None, writer)).await?;
        }
        let Some(transaction) = self.transaction.as_mut().filter(|_| is_needed) else { return Ok(()) };
        let resolved = self.relations.resolve(relation_id, reader).await?.filter(|_| !is_unread);
        let mut output = Output { writer, transaction, open: reader.transaction(), position, lsn };
        let mut outcome = Ok(());
        match resolved {
            Some(Resolved::Captured(target)) if is_published => {
                outcome = Box::pin(self.emitter.recount(target, &change, &mut output)).await;
            }
            _ if is_published => {}
            Some(Resolved::Captured(target)) => {
                let (oid, columns) = (target.details.oid, &target.described.relation.columns);
                let partitions = self.emitter.partitions(target, &change, output.writer).await?;
                let is_reflected =
                    self.horizon.is_some_and(|horizon| transaction_id.wrapping_sub(horizon).cast_signed() < 0);
                let is_sent = self.snapshots.update(|snapshotter| {
                    let cause = vanished::find(self.connector, snapshotter, target, described, (is_reflected, &change));
                    cause.into_iter().for_each(|cause| snapshotter.mark_stale(oid, cause));
                    snapshotter.note_truncate(oid, partitions);
                    snapshotter.change(&target.name, oid, columns, transaction_id, &mut change)
                });
                if is_sent {
                    self.topics.open(&target.name, &mut self.snapshots, output.writer).await?;
                    outcome = self.emitter.change(target, (&mut change, partitions), &mut output).await;
                    report_omissions(&mut self.emitter, &mut self.snapshots, oid);
                }
            }
            Some(Resolved::NotCaptured) | None => {
                self.snapshots.update(|snapshotter| snapshotter.not_captured(relation_id))
            }
        }
        let position = output.position;
        if let Err(ended) = outcome {
            let reason = table_problem(ended)?;
            if let Some(table) = self.relations.ignore(relation_id) {
                Box::pin(self.skip(table, &reason, writer)).await?;
            }
        }
        if is_published {
            return Ok(());
        }
        self.store_state(writer);
        writer.end_change(&position, id).await
    }

    async fn emitted<P: Publisher>(
        &mut self,
        prefix: &str,
        content: &[u8],
        reader: &mut Reader<impl ReplicationSession>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        let (position, _) = reader.next_row(Arc::default())?;
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        if prefix == CONTEXT_PREFIX {
            if let Err(error) = transaction.set_context(content) {
                let place = format!("a {CONTEXT_PREFIX} message committed at {}", position.commit_lsn);
                self.connector.status.add_unreadable_context(place, error);
            }
            return Ok(());
        }
        if !Snapshots::is_own_prefix(prefix) || writer.sent().covers(position.commit_lsn, position.ordinal) {
            return Ok(());
        }
        let lsn = reader.session().row_lsn();
        let mut output = Output { writer, transaction, open: None, position: position.clone(), lsn };
        let mut has_chunk =
            self.deletes.watermark(content, &mut self.snapshots, &mut self.emitter, &mut output).await?;
        if let Some(chunk) = self.snapshots.message(prefix, content, lsn) {
            let (target, oid) = (self.relations.snapshotted(&chunk.table), chunk.table.details.oid);
            (output.position.table, output.lsn, has_chunk) = (target.name.to_string().into(), chunk.lsn, true);
            let is_skippable = chunk.is_unasked && self.connector.on_error == OnError::Stop;
            let on_error = if is_skippable { OnError::Skip } else { self.connector.on_error };
            for (index, row) in chunk.rows.into_iter().enumerate() {
                if index == 0 {
                    self.topics.open(&target.name, &mut self.snapshots, output.writer).await?;
                }
                if let Err(ended) = self.emitter.snapshot_row(target, (index, &row), on_error, &mut output).await {
                    self.skip((oid, chunk.table.name.clone()), &table_problem(ended)?, writer).await?;
                    break;
                }
                if (index + 1).is_multiple_of(ROWS_PER_YIELD) {
                    tokio::task::yield_now().await;
                }
            }
            if self.emitter.take_skipped() {
                self.snapshots.update(|snapshotter| snapshotter.row_skipped(oid));
            }
        }
        // Other connectors' messages stay out of the progress, so that a failover may lose them.
        if self.store_state(writer) || has_chunk { writer.end_change(&position, None).await } else { Ok(()) }
    }

    /// Puts the snapshots' state into the progress if it has changed, and returns whether it has.
    fn store_state<P: Publisher>(&mut self, writer: &mut Writer<'_, P>) -> bool {
        self.snapshots.update(Snapshotter::take_state).map(|state| writer.set_table_state(&state)).is_some()
    }

    /// Handles records that do not fit the options or the registry. Their table is left out if it still has that form.
    async fn skip<P: Publisher>(
        &mut self,
        (oid, table): (u32, TableName),
        reason: &str,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        self.check_tables(Some(oid), writer).await?;
        if !self.admission.refused().contains_key(&oid) {
            tracing::warn!(%table, "changes from before the table was altered are ignored: {reason}");
        }
        self.snapshots.update(|snapshotter| snapshotter.not_captured(oid));
        Ok(())
    }

    /// Decides which tables are captured, lists them in the status, and stores their selected columns.
    async fn check_tables<P: Publisher>(
        &mut self,
        suspect: Option<u32>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        self.admission.review(suspect, &mut self.emitter, writer).await?;
        let (tables, status) = (self.admission.tables().borrow().clone(), &self.connector.status);
        self.relations.refresh(&tables, self.admission.refused());
        self.topics.set_tables(&tables, &mut self.snapshots).await?;
        self.snapshots
            .update(|snapshotter| snapshotter.set_selected_columns(self.connector.capture.selected_columns(&tables)));
        status.retain_tables(|name| tables.iter().any(|table| table.name == *name));
        for table in tables.iter() {
            status.table(&table.name, &self.connector.capture.topic(&table.name));
        }
        self.store_state(writer);
        Ok(())
    }
}

fn now_micros() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as i64)
}

/// Tells the snapshots if the latest change of the table `oid` was not published whole.
fn report_omissions(emitter: &mut Emitter<'_>, snapshots: &mut Snapshots, oid: u32) {
    if emitter.take_lacks_values() {
        snapshots.update(|snapshotter| snapshotter.mark_stale(oid, Cause::Gap));
    }
    if emitter.take_skipped() {
        snapshots.update(|snapshotter| snapshotter.row_skipped(oid));
    }
}
