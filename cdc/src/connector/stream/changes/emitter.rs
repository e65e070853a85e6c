//! Turns a change or a snapshot's row into records and sends them, or handles it as `on.error` says.
//!
//! Invariant: all records of a change are built and checked before the first of them is sent.

use std::error::Error;

use pillion_trace_context::causes;

use super::deletes::Created;
use super::now_micros;
use super::relations::Target;
use super::reselect::{Reselected, Reselector};
use super::schemas::Schemas;
use crate::capture::{
    Capture, Change, ChangeError, Layout, Rows, StaleKey, Table, Transaction, TruncatedTopic, default_key, describe,
};
use crate::catalog::CapturedTable;
use crate::config::{ConnectorConfig, OnError};
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::row::RowPosition;
use crate::connector::stream::reader::OpenTransaction;
use crate::connector::stream::rows::may_be_refused;
use crate::connector::stream::writer::Writer;
use crate::handle::Connector;
use crate::postgres::pgoutput::{self, Cell};
use crate::postgres::{Lsn, PostgresUrl};
use crate::progress::SourceName;
use crate::publish::Publisher;
use crate::router::OutboxEvent;
use crate::status::{TableCounters, TableOperation};

/// The cause for which a change has no records.
type Reason = Box<dyn Error + Send + Sync>;

/// The writer, and the place in the stream at which records are sent.
pub(super) struct Output<'o, 'w, P: Publisher> {
    pub(super) writer: &'o mut Writer<'w, P>,
    pub(super) transaction: &'o mut Transaction,
    /// The same transaction as the reader has it; `None` for a snapshot's rows, which it did not write.
    pub(super) open: Option<&'o OpenTransaction>,
    pub(super) position: RowPosition,
    /// The position of the change itself in the WAL.
    pub(super) lsn: Lsn,
}

impl<P: Publisher> Output<'_, '_, P> {
    fn change<'r>(&self, rows: Rows<'r>) -> Change<'r> {
        Change { rows, lsn: self.lsn, ordinal: self.position.ordinal, number: 0 }
    }
}

/// Builds and sends the records of one session.
pub(super) struct Emitter<'a> {
    config: &'a ConnectorConfig,
    capture: Capture,
    schemas: Schemas<'a>,
    reselector: Reselector<'a>,
    /// The records of the current change.
    records: Vec<OutboxEvent>,
    /// While a sweep runs, the keys that were created in its topic.
    pub(super) created: Option<Created>,
    has_skipped: bool,
    lacks_values: bool,
}

impl<'a> Emitter<'a> {
    /// Registers the schemas of heartbeats and transaction metadata.
    pub(super) async fn start<P: Publisher>(
        connector: &'a Connector,
        url: &PostgresUrl,
        writer: &mut Writer<'_, P>,
    ) -> Result<Emitter<'a>, Ended> {
        let capture = Capture::new(&connector.capture, url.database(), rand::random())
            .of_source(&writer.committed().system_id, &connector.slot);
        let mut schemas = Schemas::new(connector)?;
        schemas.register(capture.subjects().collect(), writer).await?;
        Ok(Emitter {
            config: connector,
            capture,
            schemas,
            reselector: Reselector::new(connector, url),
            records: Vec::new(),
            created: None,
            has_skipped: false,
            lacks_values: false,
        })
    }

    pub(super) fn capture(&self) -> &Capture {
        &self.capture
    }

    /// Whether `on.error` has handled a row since the last call.
    pub(super) fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.has_skipped)
    }

    /// Whether a change's large values could not be read since the last call.
    pub(super) fn take_lacks_values(&mut self) -> bool {
        std::mem::take(&mut self.lacks_values)
    }

    /// The layout of a table as it is now, with its schemas registered.
    pub(super) async fn current_layout<P: Publisher>(
        &mut self,
        table: &CapturedTable,
        writer: &mut Writer<'_, P>,
    ) -> Result<Layout, Ended> {
        let layout =
            self.capture.layout(&Table { name: &table.name, relation: &describe(table), details: &table.details });
        let layout = layout.map_err(|error| Ended::Fatal(ConnectorError::other(error)))?;
        Box::pin(self.schemas.register(layout.subjects().collect(), writer)).await?;
        Ok(layout)
    }

    /// Deletes key `index` of a sweep's batch. Returns false if that is not possible.
    pub(super) async fn stale_key<P: Publisher>(
        &mut self,
        layout: &Layout,
        (index, key): (usize, &StaleKey),
        counters: &TableCounters,
        output: &mut Output<'_, '_, P>,
    ) -> Result<bool, Ended> {
        self.records.clear();
        output.position = output.writer.snapshot_row(&output.position, &[Cell::Text(key.bytes.clone())]);
        // A delete has up to two records.
        let place = Change { number: 2 * index as u32, ..output.change(Rows::Read(&[])) };
        if output.writer.refusal(&output.position).is_some()
            || self.capture.delete(layout, key, (&place, output.transaction), now_micros(), &mut self.records).is_err()
        {
            return Ok(false);
        }
        counters.add(TableOperation::Delete, 1);
        self.send(output).await.map(|()| true)
    }

    /// Publishes a change of a captured table. `partitions` is the result of [`Emitter::partitions`].
    pub(super) async fn change<P: Publisher>(
        &mut self,
        target: &mut Target,
        (change, partitions): (&mut pgoutput::Change, i32),
        output: &mut Output<'_, '_, P>,
    ) -> Result<(), Ended> {
        if partitions == 0 {
            return Ok(());
        }
        let mut layout = self.take_layout(target, output.writer).await?;
        if let Some(wanted) = layout.reselect(&output.change(Rows::of(change, partitions))) {
            let (details, transaction_id) = (&target.details, output.open.map_or(0, OpenTransaction::id));
            let values = Box::pin(self.reselector.read((&details.name, details.oid), &wanted, transaction_id)).await;
            match values.map_err(Ended::Session)? {
                Reselected::Values(values) => {
                    if let Some(row) = change.rows_mut().last() {
                        values.into_iter().for_each(|(index, value)| row[index] = value);
                    }
                }
                // The resynchronization follows at once, and replaces the placeholder.
                Reselected::Altered => self.lacks_values = true,
                // A placeholder would erase the value from the copies until someone grants the privilege.
                Reselected::Denied => {
                    (self.lacks_values, target.layout) = (true, Some(layout));
                    return Ok(());
                }
            }
        }
        let operation = operation(change);
        let change = output.change(Rows::of(change, partitions));
        match self.build(&mut layout, &change, output).await? {
            Some(reason) => Box::pin(self.poison(&layout, &change, reason, self.config.on_error, output)).await?,
            None if layout.publishes(&change) => {
                if let Some(begin) =
                    output.transaction.is_empty().then(|| self.capture.begin(output.transaction)).flatten()
                {
                    Box::pin(output.writer.send_metadata(begin)).await?;
                }
                if let Some(created) = self.created.as_mut().filter(|created| created.topic == *layout.topic()) {
                    // An update of the key ends with the record of the new one.
                    let is_created = operation == TableOperation::Create
                        || (operation == TableOperation::Update && self.records.len() > 1);
                    self.records
                        .last()
                        .and_then(|record| record.key.as_ref())
                        .filter(|_| is_created)
                        .inspect(|key| created.insert(key));
                }
                self.send(output).await?;
                output.transaction.count(&layout, &change);
                target.counters.add(operation, 1);
            }
            None => {}
        }
        target.layout = Some(layout);
        Ok(())
    }

    /// Counts a change that an earlier session has published, so that the rest of its transaction continues the counts.
    pub(super) async fn recount<P: Publisher>(
        &mut self,
        target: &mut Target,
        change: &pgoutput::Change,
        output: &mut Output<'_, '_, P>,
    ) -> Result<(), Ended> {
        if self.partitions(target, change, output.writer).await? == 0 {
            return Ok(());
        }
        let (mut layout, change) = (self.take_layout(target, output.writer).await?, output.change(Rows::of(change, 1)));
        if self.build(&mut layout, &change, output).await?.is_none() {
            output.transaction.count(&layout, &change);
        }
        target.layout = Some(layout);
        Ok(())
    }

    /// Publishes row `index` of a snapshot's chunk.
    pub(super) async fn snapshot_row<P: Publisher>(
        &mut self,
        target: &mut Target,
        (index, row): (usize, &[Cell]),
        on_error: OnError,
        output: &mut Output<'_, '_, P>,
    ) -> Result<(), Ended> {
        let mut layout = self.take_layout(target, output.writer).await?;
        output.position = output.writer.snapshot_row(&output.position, row);
        let change = Change { number: index as u32, ..output.change(Rows::Read(row)) };
        match self.build(&mut layout, &change, output).await? {
            Some(reason) => Box::pin(self.poison(&layout, &change, reason, on_error, output)).await?,
            None => {
                self.send(output).await?;
                target.counters.add(TableOperation::Read, 1);
            }
        }
        target.layout = Some(layout);
        Ok(())
    }

    /// The number of partitions that get the change's records. Only a truncate can have another number than 1. It has no
    /// record if the options skip it, if it empties only one partition of its table, or if a sink could misread the record.
    pub(super) async fn partitions<P: Publisher>(
        &self,
        target: &Target,
        change: &pgoutput::Change,
        writer: &mut Writer<'_, P>,
    ) -> Result<i32, Ended> {
        let options = &self.config.capture;
        if !matches!(change, pgoutput::Change::Truncate) {
            return Ok(1);
        }
        if target.is_partition || !options.publishes_truncates() {
            return Ok(0);
        }

        let topic = options.topic(&target.name).into();
        let columns = Vec::from_iter(target.described.relation.columns.iter().map(|column| column.name.as_str()));
        let has_key = !options.key_columns(&target.name, &columns, default_key(&target.details)).is_empty();
        let partitions = Box::pin(writer.partition_count(&topic)).await?;
        let is_compacted = Box::pin(writer.requires_keys(&topic)).await?;
        let count = options.truncated_partitions(TruncatedTopic { partitions, is_compacted, has_key });
        Ok(i32::try_from(count).unwrap_or(i32::MAX))
    }

    /// Takes the target's layout, which is built if it has none. The caller puts it back unless the session ends.
    async fn take_layout<P: Publisher>(
        &mut self,
        target: &mut Target,
        writer: &mut Writer<'_, P>,
    ) -> Result<Box<Layout>, Ended> {
        if let Some(layout) = target.layout.take() {
            return Ok(layout);
        }
        let layout = self.new_layout(target)?;
        Box::pin(self.schemas.register(layout.subjects().collect(), writer)).await?;
        Ok(layout)
    }

    fn new_layout(&self, target: &Target) -> Result<Box<Layout>, Ended> {
        let table = Table { name: &target.name, relation: &target.described, details: &target.details };
        self.capture.layout(&table).map(Box::new).map_err(|error| Ended::Fatal(ConnectorError::other(error)))
    }

    /// Builds the change's records. Returns a reason if that fails, or if the broker refuses one of them.
    async fn build<P: Publisher>(
        &mut self,
        layout: &mut Box<Layout>,
        change: &Change<'_>,
        output: &mut Output<'_, '_, P>,
    ) -> Result<Option<Reason>, Ended> {
        self.records.clear();
        if let Some(refusal) = output.writer.refusal(&output.position) {
            return Ok(Some(refusal.reason.as_str().into()));
        }
        if let Some(relaxed) = self.capture.relaxed(layout, change).map(Box::new) {
            Box::pin(self.schemas.register(relaxed.subjects().collect(), output.writer)).await?;
            *layout = relaxed;
        }
        if let Err(error) = self.capture.records(layout, change, output.transaction, now_micros(), &mut self.records) {
            // The table's key has changed since, so it is resynchronized. The other tables need not stop for that.
            if matches!(error, ChangeError::UnknownKey(_) | ChangeError::KeyNotInIdentity(_))
                && matches!(self.config.on_error, OnError::Wait | OnError::Stop)
            {
                return Err(Ended::Fatal(ConnectorError::other(error)));
            }
            return Ok(Some(error.into()));
        }
        let commit_time_micros = output.open.map_or(0, OpenTransaction::commit_time_micros);
        for record in &self.records {
            if may_be_refused(record)
                && let Some(reason) =
                    Box::pin(output.writer.foreseen_refusal(record, &output.position, commit_time_micros)).await?
            {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }

    async fn send<P: Publisher>(&mut self, output: &mut Output<'_, '_, P>) -> Result<(), Ended> {
        for record in self.records.drain(..) {
            output.writer.send_part(record, &output.position, output.open).await?;
        }
        output.writer.count_row();
        Ok(())
    }

    async fn poison<P: Publisher>(
        &mut self,
        layout: &Layout,
        change: &Change<'_>,
        reason: Reason,
        on_error: OnError,
        output: &mut Output<'_, '_, P>,
    ) -> Result<(), Ended> {
        let (position, ConnectorConfig { slot, dead_letter_topic: topic, .. }) = (&output.position, self.config);
        self.has_skipped = true;
        let is_final = output.writer.refusal(position).is_some_and(|refusal| refusal.is_final);
        if !on_error.writes_dead_letters() && output.open.is_some() {
            output.writer.relay().reject(output.transaction.trace(), position, None);
        }
        match on_error {
            OnError::Skip => {
                output.writer.skip_part(position, &*reason);
                Ok(())
            }
            OnError::Wait | OnError::DeadLetter if !is_final => {
                let reason = causes::text(&*reason);
                tracing::warn!(row = %position, reason, %topic, "row sent to the dead-letter topic");
                let source = SourceName { system_id: output.writer.committed().system_id.clone(), slot: slot.clone() };
                self.records =
                    vec![layout.dead_letter(topic, &source.transactional_id(), &reason, change, output.transaction)];
                output.writer.count_dead_letter();
                self.send(output).await
            }
            OnError::Wait | OnError::Stop | OnError::DeadLetter => {
                Err(Ended::Fatal(ConnectorError::Row { position: position.clone(), reason }))
            }
        }
    }
}

fn operation(change: &pgoutput::Change) -> TableOperation {
    match change {
        pgoutput::Change::Insert { .. } => TableOperation::Create,
        pgoutput::Change::Update { .. } => TableOperation::Update,
        pgoutput::Change::Delete { .. } => TableOperation::Delete,
        pgoutput::Change::Truncate => TableOperation::Truncate,
    }
}
