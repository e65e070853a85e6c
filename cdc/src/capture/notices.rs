//! The records that describe no row: the BEGIN and END of a transaction, and heartbeats.

use std::sync::Arc;

use super::avro::MismatchError;
use super::options::CaptureOptions;
use super::schema::{Field, Kind, Schema};
use super::template::{Part, Subject, Template};
use super::transaction::Transaction;
use super::value::Value;
use crate::postgres::Lsn;
use crate::router::OutboxEvent;

/// A topic whose keys are one string, and whose schemas are fixed.
#[derive(Debug)]
pub(super) struct NoticeTopic {
    name: Arc<str>,
    key: Template<()>,
    value: Template<()>,
}

impl NoticeTopic {
    pub(super) fn transactions(options: &CaptureOptions) -> NoticeTopic {
        let (text, count) = (Schema::new(Kind::String), Schema::new(Kind::Int64));
        let table = vec![Field::new("data_collection", text.clone()), Field::new("event_count", count.clone())];
        let table = Schema::logical(Kind::Struct(table), "event.collection").optional();
        let fields = vec![
            Field::new("status", text.clone()),
            Field::new("id", text),
            Field::new("event_count", count.clone().optional()),
            Field::new("data_collections", Schema::new(Kind::Array(Box::new(table))).optional()),
            Field::new("ts_ms", count),
        ];
        let names = ["TransactionMetadataKey", "TransactionMetadataValue"];
        NoticeTopic::new(options, options.transaction_topic(), names, "id", fields)
    }

    pub(super) fn heartbeats(options: &CaptureOptions) -> NoticeTopic {
        let fields = vec![Field::new("ts_ms", Schema::new(Kind::Int64))];
        NoticeTopic::new(options, options.heartbeat_topic(), ["ServerNameKey", "Heartbeat"], "serverName", fields)
    }

    fn new(options: &CaptureOptions, topic: String, names: [&str; 2], key: &str, fields: Vec<Field>) -> NoticeTopic {
        let template = |index: usize, side: &str, fields| {
            let name = format!("io.debezium.connector.common.{}", names[index]);
            let part = Part::slot(Schema::logical(Kind::Struct(fields), &name), ());
            Template::new(&part, options.formats()[index], format!("{topic}-{side}")).expect("Avro allows these names")
        };
        let key = template(0, "key", vec![Field::new(key, Schema::new(Kind::String))]);
        NoticeTopic { key, value: template(1, "value", fields), name: topic.into() }
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.key.subject().into_iter().chain(self.value.subject())
    }

    pub(super) fn begin(&self, transaction: &Transaction) -> OutboxEvent {
        self.boundary("BEGIN", transaction, transaction.begin_lsn, [Value::Null, Value::Null])
    }

    pub(super) fn end(&self, transaction: &Transaction, end_lsn: Lsn) -> OutboxEvent {
        let tables = transaction.table_counts.iter();
        let tables = tables.map(|(table, count)| Value::Struct(vec![(&**table).into(), (*count).into()])).collect();
        self.boundary("END", transaction, end_lsn, [transaction.event_count.into(), Value::Array(tables)])
    }

    fn boundary(
        &self,
        status: &str,
        transaction: &Transaction,
        lsn: Lsn,
        [all, tables]: [Value<'_>; 2],
    ) -> OutboxEvent {
        let (id, time_ms) = (transaction.id_at(lsn), transaction.commit_time_ms());
        self.record(&id, vec![status.into(), id.as_str().into(), all, tables, time_ms.into()], time_ms)
    }

    pub(super) fn record(&self, key: &str, fields: Vec<Value<'_>>, timestamp_ms: i64) -> OutboxEvent {
        let write = |template: &Template<()>, fields: Vec<Value<'_>>| {
            let bytes = template.write(128, |()| Ok::<_, MismatchError>(Value::Struct(fields.clone())));
            Some(bytes.expect("the fields have the types of their schemas"))
        };
        let (key, value) = (write(&self.key, vec![key.into()]), write(&self.value, fields));
        let topic = Arc::clone(&self.name);
        OutboxEvent { topic, partition: None, key, value, headers: Vec::new(), trace: None, timestamp_ms }
    }
}
