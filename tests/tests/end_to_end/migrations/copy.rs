//! A consumer's copy of the tables: the last record of each key, and an SQL sink.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::ClientConfig;
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use serde_json::{Map, Value};

use super::plan::{Format, Plan};
use super::sink::Sink;
use super::tables::PERMANENT;
use crate::consumed::Consumed;

pub(super) const PARTITIONS: i32 = 3;

pub(super) type Row = Map<String, Value>;

/// The last record of a key.
struct Last {
    partition: i32,
    offset: i64,
    key_columns: usize,
    row: Option<Row>,
}

pub(super) struct TableCopy<'a> {
    plan: &'a Plan,
    /// The start of the tables' topics.
    prefix: String,
    consumer: StreamConsumer,
    /// The records by table and key.
    tables: BTreeMap<String, BTreeMap<String, Last>>,
    sinks: BTreeMap<String, Sink>,
    /// The partitions that have not been read to their end yet.
    unread: usize,
}

impl<'a> TableCopy<'a> {
    pub(super) fn new(plan: &'a Plan, broker: &str, prefix: String) -> Result<Self> {
        let consumer = ClientConfig::new()
            .set("bootstrap.servers", broker)
            .set("group.id", "copy")
            .set("isolation.level", "read_committed")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .create()?;
        Ok(Self { plan, prefix, consumer, tables: BTreeMap::new(), sinks: BTreeMap::new(), unread: 0 })
    }

    /// Reads a table's topic from now on, if it exists.
    pub(super) fn follow(&mut self, table: &str) -> Result<()> {
        if self.tables.contains_key(table) {
            return Ok(());
        }
        let topic = format!("{}{table}", self.prefix);
        let fetch = || self.consumer.fetch_metadata(Some(&topic), pillion_test_kit::PATIENCE);
        let partitions = tokio::task::block_in_place(fetch)?.topics()[0].partitions().len();
        if partitions > 0 {
            ensure!(partitions == usize::try_from(PARTITIONS)?, "{topic} has {partitions} partitions");
            let mut assignment = TopicPartitionList::new();
            assignment.add_partition_range(&topic, 0, PARTITIONS - 1);
            assignment.set_all_offsets(Offset::Beginning)?;
            self.consumer.incremental_assign(&assignment)?;
            self.tables.insert(table.to_owned(), BTreeMap::new());
            self.unread += partitions;
        }
        Ok(())
    }

    /// Applies the records that arrive within a second, or until new topics have ended, and returns their number.
    pub(super) async fn read(&mut self) -> Result<usize> {
        let (begun, mut count) = (tokio::time::Instant::now(), 0);
        loop {
            let limit = if self.unread > 0 { pillion_test_kit::PATIENCE } else { Duration::from_secs(1) };
            let received = tokio::time::timeout_at(begun + limit, self.consumer.recv()).await;
            let received = received.map(|message| message.map(|message| Consumed::from(&message)));
            match received {
                // A table had no key at the time. Its row must come again with one.
                Ok(Ok(Consumed { key: None, .. })) => {}
                Ok(Ok(record)) => {
                    let place =
                        || format!("{}, partition {}, offset {}", record.topic, record.partition, record.offset);
                    self.apply(&record).with_context(place)?;
                    count += 1;
                }
                Ok(Err(KafkaError::PartitionEOF(_))) => self.unread = self.unread.saturating_sub(1),
                Ok(Err(error)) => return Err(error.into()),
                Err(_) if self.unread > 0 => bail!("the topics do not end"),
                Err(_) => return Ok(count),
            }
        }
    }

    /// Whether the topic has rows under a key that a migration has replaced. The connector must report them.
    pub(super) fn has_leftovers(&self, table: &str) -> bool {
        self.tables.get(table).is_some_and(|records| records.values().any(|last| self.is_leftover(table, last)))
    }

    fn is_leftover(&self, table: &str, last: &Last) -> bool {
        last.row.is_some()
            && self.plan.schema.key_columns(table) != Some(last.key_columns)
            && self.plan.replaced_keys.contains(&(table, last.key_columns))
    }

    /// Describes each difference from a table's rows. A missing field counts as NULL.
    pub(super) fn differences(&self, table: &str, rows: &[Row]) -> Vec<String> {
        let Some(records) = self.tables.get(table) else {
            return rows.first().map(|_| format!("{table} has no topic")).into_iter().collect();
        };
        let mut missing: BTreeMap<_, _> = rows.iter().map(|row| (row["id"].as_i64(), row)).collect();
        let stored = self.sinks.get(table).map(Sink::rows).unwrap_or_default();
        let lost = rows.iter().filter(|row| !stored.iter().any(|copied| is_equal(copied, row)));
        let mut differences = Vec::from_iter(lost.map(|row| format!("{table}: the sink lacks {row:?}")));
        if stored.len() > rows.len() && !self.has_leftovers(table) {
            differences.push(format!("{table}: the sink has extra rows"));
        }
        for Last { partition, offset, key_columns, row } in
            records.values().filter(|last| !self.is_leftover(table, last))
        {
            let Some(copied) = row else { continue };
            let problem = match missing.remove(&copied.get("id").and_then(Value::as_i64)) {
                // The row's next change would not replace this record.
                _ if self.plan.schema.key_columns(table).is_some_and(|now| now != *key_columns) => {
                    "has an old key".into()
                }
                Some(row) if is_equal(copied, row) => continue,
                Some(row) => format!("differs from {}", Value::from(row.clone())),
                None => "is extra".to_owned(),
            };
            differences.push(format!("{table}: {} at {partition}:{offset} {problem}", Value::from(copied.clone())));
        }
        differences
            .extend(missing.into_values().map(|row| format!("{table}: {} is missing", Value::from(row.clone()))));
        differences
    }

    fn apply(&mut self, record: &Consumed) -> Result<()> {
        let format = self.plan.setup.format;
        let parse = |text: &Option<String>| -> Result<Value> {
            let mut value: Value = serde_json::from_str(text.as_deref().unwrap_or("null"))?;
            Ok(if format == Format::WithSchemas { value["payload"].take() } else { value })
        };
        let mut value = parse(&record.value)?;
        let row = if format == Format::Flattened { value } else { value["after"].take() };
        let row = if let Value::Object(row) = row { Some(row) } else { None };
        let table = &record.topic[self.prefix.len()..];
        let key = parse(&record.key)?;
        let key_columns = key.as_object().context("the key is not an object")?.len();
        if row.is_none() {
            let is_permanent = key["id"].as_i64().is_some_and(|id| PERMANENT.contains(&id));
            ensure!(!is_permanent, "the live row {key} was deleted");
        }
        self.sinks.entry(table.to_owned()).or_default().add(record, serde_json::from_value(key)?, row.clone())?;
        let last = Last { partition: record.partition, offset: record.offset, key_columns, row };
        let records = self.tables.get_mut(table).context("the topic is not followed")?;
        let before = records.insert(record.key.clone().unwrap_or_default(), last);
        ensure!(before.is_none_or(|before| before.partition == record.partition), "the key is in two partitions");
        Ok(())
    }
}

fn is_equal(copied: &Row, row: &Row) -> bool {
    copied.keys().all(|field| row.contains_key(field))
        && row.iter().all(|(column, value)| copied.get(column).unwrap_or(&Value::Null) == value)
}
