//! The records that describe no row: the BEGIN and END of a transaction, and heartbeats.

use std::sync::Arc;

use super::avro::MismatchError;
use super::options::CaptureOptions;
use super::patterns::invalid;
use super::schema::{Field, Kind, Schema};
use super::template::{Part, Subject, Template};
use super::transaction::Transaction;
use super::transforms::{FieldEdits, Plan};
use super::value::Value;
use crate::postgres::Lsn;
use crate::router::{OptionError, OutboxEvent, is_topic_name};

/// A topic whose keys are one string, and whose schemas are fixed. A slot is the index of a field.
#[derive(Debug)]
pub(super) struct NoticeTopic {
    name: Arc<str>,
    key: Template<usize>,
    value: Template<usize>,
}

impl NoticeTopic {
    /// `None` without transaction metadata.
    pub(super) fn transactions(options: &CaptureOptions) -> Result<Option<NoticeTopic>, OptionError> {
        if !options.has_transaction_metadata() {
            return Ok(None);
        }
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
        NoticeTopic::new(options, &options.transaction_plan(), names, "id", fields).map(Some)
    }

    pub(super) fn heartbeats(options: &CaptureOptions) -> Result<NoticeTopic, OptionError> {
        let fields = vec![Field::new("ts_ms", Schema::new(Kind::Int64))];
        NoticeTopic::new(options, &options.heartbeat_plan(), ["ServerNameKey", "Heartbeat"], "serverName", fields)
    }

    fn new(
        options: &CaptureOptions,
        plan: &Plan,
        names: [&str; 2],
        key: &str,
        fields: Vec<Field>,
    ) -> Result<NoticeTopic, OptionError> {
        let topic = &plan.topic;
        let template = |index: usize, side: &str, edits: &FieldEdits, name: Option<String>, fields: Vec<Field>| {
            let name = name.unwrap_or_else(|| format!("io.debezium.connector.common.{}", names[index]));
            let slots = fields.into_iter().enumerate().map(|(at, field)| (field.name, Part::slot(field.schema, at)));
            let part = Part::record(&name, Some(1), None, edits.apply(slots.collect()).ok()?);
            Template::new(&part, options.formats()[index], format!("{topic}-{side}")).ok()
        };
        let key_fields = vec![Field::new(key, Schema::new(Kind::String))];
        let key = template(0, "key", &plan.key, plan.key.schema_name("Key"), key_fields);
        match (key, template(1, "value", &plan.value, None, fields)) {
            (Some(key), Some(value)) if is_topic_name(topic) => {
                Ok(NoticeTopic { key, value, name: topic.as_str().into() })
            }
            _ => {
                let expected = "transforms that give heartbeats and transaction records a valid topic, names and \
                                masks. Exclude this topic with a predicate";
                Err(invalid("transform.chain", topic, expected))
            }
        }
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
        let write = |template: &Template<usize>, fields: Vec<Value<'_>>| {
            let bytes = template.write(128, |index| Ok::<_, MismatchError>(fields[index].clone()));
            Some(bytes.expect("the fields have the types of their schemas"))
        };
        let (key, value) = (write(&self.key, vec![key.into()]), write(&self.value, fields));
        let topic = Arc::clone(&self.name);
        OutboxEvent {
            topic,
            partition: None,
            key,
            value,
            headers: Vec::new(),
            trace: None,
            starts_trace: false,
            timestamp_ms,
        }
    }
}
