//! A change becomes records: the event, a tombstone after a delete, and a delete and a create for a new key.

use std::sync::Arc;

use bytes::Bytes;

use super::change::{Change, Image, Rows};
use super::envelope::{CONNECTOR, Row, Slot};
use super::error::{ChangeError, LayoutError};
use super::json;
use super::layout::{Event, Layout, Table};
use super::metadata::Metadata;
use super::notices::NoticeTopic;
use super::options::{CaptureOptions, DeleteHandling};
use super::record_size::RecordSize;
use super::stored::{self, KeyValues, RUN_ID_HEADER};
use super::template::{Subject, Template};
use super::transaction::Transaction;
use super::value::Value;
use crate::postgres::Lsn;
use crate::postgres::pgoutput::{Cell, OldRow};
use crate::router::{Header, OutboxEvent};

/// An estimate of the serialized size of the envelope's variable metadata.
const METADATA_BYTES: usize = 256;

/// A key in a topic whose row no longer exists.
#[derive(Debug)]
pub(crate) struct StaleKey {
    pub(crate) bytes: Bytes,
    pub(crate) values: KeyValues,
    pub(crate) partition: i32,
}

/// Builds the records of one connector.
#[derive(Debug)]
pub(crate) struct Capture {
    options: Arc<CaptureOptions>,
    database: String,
    id_header: Arc<str>,
    /// Debezium's `__debezium.context.*` headers, apart from the run id.
    context_headers: Vec<Header>,
    run_id_header: Option<Arc<str>>,
    run_id: u128,
    /// The server's system id and the slot.
    source: (String, String),
    transactions: Option<NoticeTopic>,
    heartbeats: NoticeTopic,
}

impl Capture {
    /// `run_id` is random, and tells the records of this run from those of another.
    pub(crate) fn new(options: &CaptureOptions, database: &str, run_id: u128) -> Capture {
        let context = [("connectorLogicalName", options.topic_prefix()), ("taskId", "0"), ("connectorName", CONNECTOR)];
        let context = context.into_iter().filter(|_| options.has_extended_headers);
        Capture {
            options: Arc::new(options.clone()),
            database: database.to_owned(),
            id_header: "id".into(),
            context_headers: context
                .map(|(name, value)| header(&format!("__debezium.context.{name}"), value.to_owned().into()))
                .collect(),
            run_id_header: options.has_extended_headers.then(|| RUN_ID_HEADER.into()),
            run_id,
            source: Default::default(),
            transactions: NoticeTopic::transactions(options).expect("the options have no problems"),
            heartbeats: NoticeTopic::heartbeats(options).expect("the options have no problems"),
        }
    }

    /// Marks the records as those of this server and slot.
    pub(crate) fn of_source(self, system_id: &str, slot: &str) -> Capture {
        Capture { source: (system_id.to_owned(), slot.to_owned()), ..self }
    }

    /// The Avro schemas of transaction metadata and heartbeats, as far as these are enabled.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        let heartbeats = self.options.heartbeat_interval.map(|_| &self.heartbeats);
        self.transactions.iter().chain(heartbeats).flat_map(NoticeTopic::subjects)
    }

    /// Prepares the records of one description of a table.
    pub(crate) fn layout(&self, table: &Table<'_>) -> Result<Layout, LayoutError> {
        let mut layout = Layout::new(&self.options, &self.database, table)?;
        layout.run_id =
            stored::run_id((&self.source.0, &self.source.1), (&self.database, table.name), self.run_id).into();
        Ok(layout)
    }

    /// The layout that replaces `layout` if the change has a null in a column that became `NOT NULL` after it.
    pub(crate) fn relaxed(&self, layout: &Layout, change: &Change<'_>) -> Option<Layout> {
        layout.null_columns(change.rows).next()?;
        let (mut details, nulls): (_, Vec<&str>) = (layout.details.clone(), layout.null_columns(change.rows).collect());
        details.columns.iter_mut().for_each(|column| column.is_nullable |= nulls.contains(&column.name.as_str()));
        self.layout(&Table { name: &layout.name, relation: &layout.relation, details: &details }).ok()
    }

    /// Appends the records of a change to `out`; after an error, none. The caller then counts it in the transaction.
    pub(crate) fn records(
        &self,
        layout: &Layout,
        change: &Change<'_>,
        transaction: &Transaction,
        now_micros: i64,
        out: &mut Vec<OutboxEvent>,
    ) -> Result<(), ChangeError> {
        let start = out.len();
        let outcome = layout.events(change.rows).zip(1..).try_for_each(|(event, order)| {
            check_rows(layout, change.rows)?;
            EventWriter { capture: self, layout, change, transaction, now_micros, event, order, stale: None }
                .write(start, out)
        });
        outcome.inspect_err(|_| out.truncate(start))
    }

    /// Appends the records that delete a key whose row no longer exists. `place` is a change at their position.
    pub(crate) fn delete(
        &self,
        layout: &Layout,
        key: &StaleKey,
        (place, transaction): (&Change<'_>, &Transaction),
        now_micros: i64,
        out: &mut Vec<OutboxEvent>,
    ) -> Result<(), ChangeError> {
        let old = OldRow { is_key_only: true, cells: vec![Cell::Null; layout.columns.len()] };
        let change = &Change { rows: Rows::Delete(&old), ..*place };
        layout.events(change.rows).try_for_each(|event| {
            EventWriter { capture: self, layout, change, transaction, now_micros, event, order: 1, stale: Some(key) }
                .write(out.len(), out)
        })
    }

    /// The BEGIN record, which precedes the transaction's first event; `None` without transaction metadata.
    pub(crate) fn begin(&self, transaction: &Transaction) -> Option<OutboxEvent> {
        let headers = vec![transaction.id_header(&self.id_header, 0, 0)];
        Some(OutboxEvent { headers, ..self.transactions.as_ref()?.begin(transaction) })
    }

    /// The END record; `None` without transaction metadata or without events.
    pub(crate) fn end(&self, transaction: &Transaction, end_lsn: Lsn, ordinal: u64) -> Option<OutboxEvent> {
        let end = self.transactions.as_ref().filter(|_| !transaction.is_empty())?.end(transaction, end_lsn);
        Some(OutboxEvent { headers: vec![transaction.id_header(&self.id_header, ordinal, 0)], ..end })
    }

    /// A heartbeat record. It requires `heartbeat.interval.ms`.
    pub(crate) fn heartbeat(&self, now_micros: i64) -> OutboxEvent {
        let now_ms = now_micros.div_euclid(1000);
        let record = self.heartbeats.record(self.options.topic_prefix(), vec![now_ms.into()], now_ms);
        OutboxEvent { partition: Some(0), ..record }
    }
}

/// Refuses rows that do not fit the layout, and changes whose earlier key is not known.
fn check_rows(layout: &Layout, rows: Rows<'_>) -> Result<(), ChangeError> {
    let expected = layout.columns.len();
    if let Some(image) = rows.images().into_iter().flatten().find(|image| image.cells.len() != expected) {
        return Err(ChangeError::ColumnCount { expected, found: image.cells.len() });
    }
    if let Some(column) = layout.missing_key.as_ref().filter(|_| !matches!(rows, Rows::Truncate { .. })) {
        return Err(ChangeError::UnknownKey(column.clone()));
    }
    let has_old_key = matches!(rows, Rows::Update { .. } | Rows::Delete(_));
    match layout.key.iter().find(|index| has_old_key && !layout.relation.key_flags[**index]) {
        Some(index) => Err(ChangeError::KeyNotInIdentity(layout.columns[*index].name.clone())),
        None => Ok(()),
    }
}

/// Serializes the key of a row.
pub(super) fn write_key(layout: &Layout, template: &Template<usize>, row: Image<'_>) -> Result<Bytes, ChangeError> {
    let text_bytes = layout.key.iter().map(|index| row.size(*index)).sum();
    let size = RecordSize::new(&layout.options, layout.options.formats()[0], text_bytes);
    template.write(text_bytes, |index| match row.cell(index) {
        // A placeholder would merge the records of different rows.
        Cell::Unchanged => Err(ChangeError::MissingValue(layout.columns[index].name.clone())),
        cell => size.value(&layout.columns[index], cell, false),
    })
}

fn header(name: &str, value: Bytes) -> Header {
    Header { key: name.into(), value: Some(value) }
}

/// Writes the records of one event.
struct EventWriter<'a> {
    capture: &'a Capture,
    layout: &'a Layout,
    change: &'a Change<'a>,
    transaction: &'a Transaction,
    now_micros: i64,
    event: Event<'a>,
    /// The event's number within its change, from 1.
    order: i64,
    /// For a delete of a resynchronization, the key that takes the place of the old row.
    stale: Option<&'a StaleKey>,
}

impl<'a> EventWriter<'a> {
    /// The change's records begin at `out[start]`.
    fn write(&self, start: usize, out: &mut Vec<OutboxEvent>) -> Result<(), ChangeError> {
        let (options, templates) = (&self.layout.options, &self.layout.templates);
        let key = templates.key.as_ref().zip(self.row(Row::Latest));
        let key = match self.stale {
            Some(stale) => Some(stale.bytes.clone()),
            None => key.map(|(template, row)| write_key(self.layout, template, row)).transpose()?,
        };
        // A truncate cannot become deletes in a table without a key, so all of its records share the truncate's partition.
        let only_partition = (!self.layout.has_key() && options.snapshot.owes_truncates).then_some(0);
        let mut push = |key, value, partition: Option<i32>| {
            let number = self.change.number.wrapping_add((out.len() - start) as u32);
            out.push(OutboxEvent {
                topic: Arc::clone(self.layout.topic()),
                partition: partition.or(self.stale.map(|stale| stale.partition)).or(only_partition),
                key,
                value,
                headers: self.headers(number)?,
                trace: self.context().and_then(|transaction| transaction.context.trace.clone()),
                starts_trace: false,
                timestamp_ms: self.transaction.commit_time_ms(),
            });
            Ok(())
        };
        if let Rows::Truncate { partitions } = self.change.rows {
            let value = self.value()?;
            return (0..partitions.max(1)).try_for_each(|partition| push(None, Some(value.clone()), Some(partition)));
        }
        match options.flatten.deletes() {
            _ if self.event.after.is_some() => push(key, Some(self.value()?), None),
            Some(DeleteHandling::Drop) => Ok(()),
            Some(DeleteHandling::NullValueWithTombstone) => {
                push(key.clone(), templates.deleted.clone(), None)?;
                if options.has_tombstones { push(key, None, None) } else { Ok(()) }
            }
            Some(DeleteHandling::NullValue | DeleteHandling::Tombstone) => push(key, templates.deleted.clone(), None),
            None | Some(DeleteHandling::RewriteWithTombstone) if options.has_tombstones => {
                push(key.clone(), Some(self.value()?), None)?;
                push(key, None, None)
            }
            _ => push(key, Some(self.value()?), None),
        }
    }

    fn value(&self) -> Result<Bytes, ChangeError> {
        let columns = &self.layout.columns;
        let images = self.event.before.into_iter().chain(self.event.after);
        let sizes =
            images.flat_map(|row| (0..columns.len()).filter(|at| columns[*at].is_read()).map(move |at| row.size(at)));
        let (options, text_bytes) = (&self.layout.options, sizes.sum::<usize>());
        let size = RecordSize::new(options, options.formats()[1], text_bytes);
        self.layout.templates.value.write(METADATA_BYTES + text_bytes, |slot| {
            let presence = |is_present: bool| if is_present { Value::Boolean(true) } else { Value::Null };
            Ok(match slot {
                Slot::Column(_, index) if let Some(value) = self.stale_value(index) => value.clone(),
                Slot::Column(row, index) => match self.row(row) {
                    Some(row) => size.value(&columns[index], row.cell(index), row.is_key_only)?,
                    None => Value::Null,
                },
                Slot::HasRow(row) => presence(self.row(row).is_some()),
                Slot::HasTransaction => presence(self.has_transaction_block()),
                Slot::Metadata(field) => self.metadata(field),
                Slot::Deleted => if self.event.after.is_some() { "false" } else { "true" }.into(),
            })
        })
    }

    fn stale_value(&self, column: usize) -> Option<&'a Value<'static>> {
        self.stale?.values.iter().find(|(index, _)| *index == column).map(|(_, value)| value)
    }

    fn row(&self, row: Row) -> Option<Image<'a>> {
        match row {
            Row::Before => self.event.before,
            Row::After => self.event.after,
            Row::Latest => self.event.after.or(self.event.before),
        }
    }

    /// The transaction that wrote the change. A snapshot's rows and deletes only borrow the position of their watermark.
    fn context(&self) -> Option<&'a Transaction> {
        (!matches!(self.change.rows, Rows::Read(_)) && self.stale.is_none()).then_some(self.transaction)
    }

    fn has_transaction_block(&self) -> bool {
        self.capture.transactions.is_some() && self.context().is_some()
    }

    /// The value of a field that is not constant.
    fn metadata(&self, field: Metadata) -> Value<'a> {
        let transaction = self.transaction;
        let in_unit = |micros: i64, nanos: i64| Value::Int(micros.saturating_mul(1000).div_euclid(nanos));
        let position = |lsn: Lsn| lsn.as_u64().cast_signed();
        match field {
            Metadata::Operation => self.event.operation.into(),
            Metadata::Now(unit) => in_unit(self.now_micros, unit),
            Metadata::CommitTime(unit) => in_unit(transaction.commit_time_micros, unit),
            Metadata::Snapshot => if self.context().is_some() { "false" } else { "true" }.into(),
            Metadata::Sequence => transaction.sequence(self.change.lsn).into(),
            Metadata::Xid => i64::from(transaction.xid).into(),
            Metadata::Lsn => position(self.change.lsn).into(),
            Metadata::Origin => transaction.origin.as_ref().map(|(name, _)| name.as_str()).into(),
            Metadata::OriginLsn => transaction.origin.as_ref().map(|(_, lsn)| position(*lsn)).into(),
            Metadata::TransactionId if self.has_transaction_block() => transaction.id_at(self.change.lsn).into(),
            Metadata::TotalOrder if self.has_transaction_block() => (transaction.event_count + self.order).into(),
            Metadata::TableOrder if self.has_transaction_block() => {
                (transaction.table_counts.get(&self.layout.collection).unwrap_or(&0) + self.order).into()
            }
            _ => Value::Null,
        }
    }

    /// The transaction's headers come first, so that the last header of any name is the connector's.
    fn headers(&self, number: u32) -> Result<Vec<Header>, ChangeError> {
        let (layout, context) = (self.layout, self.context().map_or(&[][..], |known| &known.context.headers));
        let mut headers = Vec::with_capacity(context.len() + layout.templates.headers.len() + 6);
        headers.extend_from_slice(context);
        headers.push(self.transaction.id_header(&self.capture.id_header, self.change.ordinal, number));
        if let Some(row) = self.event.counterpart {
            let name = if self.event.after.is_some() { "__debezium.oldkey" } else { "__debezium.newkey" };
            headers.push(header(name, write_key(layout, &layout.templates.plain_key, row)?));
        }
        headers.extend_from_slice(&self.capture.context_headers);
        headers
            .extend(self.capture.run_id_header.clone().map(|key| Header { key, value: Some(layout.run_id.clone()) }));
        for (name, field, constant) in &layout.templates.headers {
            let value = match constant.clone().unwrap_or_else(|| self.metadata(*field)) {
                Value::String(text) => Some(text.into_owned().into()),
                Value::Int(number) => Some(number.to_string().into()),
                _ => None,
            };
            headers.push(Header { key: Arc::clone(name), value });
        }
        let mut unavailable = Vec::new();
        for (_, column) in self.event.after.into_iter().flat_map(|after| layout.unavailable(after)) {
            unavailable.push(if unavailable.is_empty() { b'[' } else { b',' });
            let field = layout.options.adjustments()[1].field_name(column);
            json::write_string(&layout.final_name(field), &mut unavailable);
        }
        if !unavailable.is_empty() {
            unavailable.push(b']');
            headers.push(header("pillion.unavailable", unavailable.into()));
        }
        Ok(headers)
    }
}
