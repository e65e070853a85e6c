//! A broker, and a `read_committed` consumer of the tables' topics.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Running};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::Value;

use super::TABLES;
use super::history::{Row, key, row};

const PARTITIONS: usize = 3;
const TOPIC_PREFIX: &str = "pillion.public.";

#[derive(Debug, Clone)]
pub(super) struct Record {
    /// The header `id`: the commit's WAL position, the change's ordinal and the record's number.
    pub(super) id: (u64, u64, u64),
    /// It is empty for a truncation.
    pub(super) key: String,
    /// `None` is a tombstone.
    pub(super) event: Option<Event>,
}

#[derive(Debug, Clone)]
pub(super) struct Event {
    pub(super) operation: char,
    /// The values of `after`, except for the unavailable ones.
    pub(super) row: Row,
    /// The fields of `after`, including the null ones.
    pub(super) columns: Vec<String>,
    pub(super) unavailable: Vec<String>,
}

pub(super) struct Topics {
    /// Each table's records by partition.
    pub(super) records: HashMap<&'static str, [Vec<Record>; PARTITIONS]>,
    ids: HashSet<(u64, u64, u64)>,
    consumer: StreamConsumer,
    broker: Running,
}

impl Topics {
    pub(super) async fn start() -> Result<Topics> {
        let broker = Pillion::server("broker --set=log.durability=async").start().await?;
        let topics = TABLES.map(|table| format!("{TOPIC_PREFIX}{table}"));
        broker.cli(&format!("topic create -p {PARTITIONS}")).args(&topics).succeed().await?;
        let consumer: StreamConsumer = ClientConfig::new()
            .set("bootstrap.servers", broker.first_line())
            .set("group.id", "tables")
            .set("enable.auto.commit", "false")
            .set("isolation.level", "read_committed")
            .set("fetch.wait.max.ms", "100")
            .create()?;
        let mut assignment = TopicPartitionList::new();
        for topic in &topics {
            assignment.add_partition_range(topic, 0, PARTITIONS as i32 - 1);
        }
        assignment.set_all_offsets(Offset::Offset(0))?;
        consumer.assign(&assignment)?;
        let records = TABLES.map(|table| (table, Default::default())).into();
        Ok(Topics { records, ids: HashSet::new(), consumer, broker })
    }

    pub(super) fn bootstrap(&self) -> &str {
        self.broker.first_line()
    }

    /// Reads until no record has arrived for a moment, and returns whether there were any. A repeated id is an error.
    pub(super) async fn poll(&mut self) -> Result<bool> {
        let count = self.ids.len();
        while let Ok(message) = tokio::time::timeout(Duration::from_millis(300), self.consumer.recv()).await {
            let message = message?;
            let table = &message.topic()[TOPIC_PREFIX.len()..];
            let record = record(table, &message)?;
            ensure!(self.ids.insert(record.id), "an id repeats in {table}: {record:?}");
            self.records.get_mut(table).context("a table")?[usize::try_from(message.partition())?].push(record);
        }
        Ok(self.ids.len() > count)
    }

    /// The numbers of events by operation.
    pub(super) fn summary(&self) -> String {
        let events = || self.records.values().flatten().flatten().filter_map(|record| record.event.as_ref());
        let count =
            |operation| format!("{} {operation}", events().filter(|event| event.operation == operation).count());
        ['r', 'c', 'u', 'd', 't'].map(count).join(", ")
    }
}

fn record(table: &str, message: &BorrowedMessage<'_>) -> Result<Record> {
    let header = |name: &str| str::from_utf8(message.headers()?.iter().find(|header| header.key == name)?.value?).ok();
    let id = header("id").and_then(parse_id).with_context(|| format!("a record has the id {:?}", header("id")))?;
    let key = message.key().map(serde_json::from_slice).transpose()?.map(|found| key(table, &row(&found)));
    let unavailable: Vec<String> = serde_json::from_str(header("pillion.unavailable").unwrap_or("[]"))?;
    let event = message.payload().map(serde_json::from_slice::<Value>).transpose()?.map(|value| {
        let mut row = row(&value["after"]);
        row.retain(|column, _| !unavailable.contains(column));
        let columns = value["after"].as_object().into_iter().flat_map(|after| after.keys().cloned()).collect();
        Event {
            operation: value["op"].as_str().and_then(|op| op.chars().next()).unwrap_or('?'),
            row,
            columns,
            unavailable,
        }
    });
    Ok(Record { id, key: key.unwrap_or_default(), event })
}

fn parse_id(text: &str) -> Option<(u64, u64, u64)> {
    let [high, low, ordinal, number] = text.split(['/', ':']).collect::<Vec<_>>()[..] else { return None };
    let position = u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?;
    Some((position, ordinal.parse().ok()?, number.parse().ok()?))
}
