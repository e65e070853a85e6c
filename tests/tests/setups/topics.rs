//! A broker for one seed, and a `read_committed` consumer of its topics.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::model::{DEAD_LETTERS, Record};

const TOPICS: [&str; 3] = ["outbox.event.order", "outbox.event.invoice", DEAD_LETTERS];
const PARTITIONS: i32 = 2;

pub(crate) struct Topics {
    consumer: StreamConsumer,
    /// The records read so far, each with its partition.
    records: Vec<(i32, Record)>,
    broker: Running,
}

impl Topics {
    pub(crate) async fn start() -> Result<Topics> {
        let broker = Pillion::server("broker --set=log.durability=async").start().await?;
        broker.cli(&format!("topic create -p {PARTITIONS}")).args(TOPICS).succeed().await?;
        let consumer = consumer(broker.first_line(), &TOPICS, false)?;
        Ok(Topics { consumer, records: Vec::new(), broker })
    }

    pub(crate) fn bootstrap(&self) -> &str {
        self.broker.first_line()
    }

    /// Reads until no record has arrived for a moment, and returns all records so far.
    pub(crate) async fn poll(&mut self) -> Result<&[(i32, Record)]> {
        while let Ok(message) = tokio::time::timeout(Duration::from_millis(10), self.consumer.recv()).await {
            self.records.push(record(&message?)?);
        }
        Ok(&self.records)
    }

    /// Reads every partition from its beginning to its last stable offset.
    pub(crate) async fn read_to_end(&self) -> Result<Vec<(i32, Record)>> {
        let mut records = Vec::new();
        // The end-of-partition event does not name its topic, so each topic gets a consumer.
        let consumers = TOPICS.map(|topic| consumer(self.bootstrap(), &[topic], true));
        for consumer in consumers {
            let (consumer, mut ended) = (consumer?, HashSet::new());
            while (0..PARTITIONS).any(|partition| !ended.contains(&partition)) {
                match consumer.recv().await {
                    Err(KafkaError::PartitionEOF(partition)) => drop(ended.insert(partition)),
                    message => records.push(record(&message?)?),
                }
            }
            // Closing a consumer blocks for a tenth of a second.
            tokio::task::spawn_blocking(|| drop(consumer));
        }
        Ok(records)
    }
}

fn consumer(bootstrap: &str, topics: &[&str], reports_end: bool) -> Result<StreamConsumer> {
    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "setups")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", reports_end.to_string())
        .set("isolation.level", "read_committed")
        .set("fetch.wait.max.ms", if reports_end { "10" } else { "100" })
        .create()?;
    let mut assignment = TopicPartitionList::new();
    for topic in topics {
        for partition in 0..PARTITIONS {
            assignment.add_partition_offset(topic, partition, Offset::Offset(0))?;
        }
    }
    consumer.assign(&assignment)?;
    Ok(consumer)
}

fn record(message: &BorrowedMessage<'_>) -> Result<(i32, Record)> {
    let header = |name: &str| {
        let value = message.headers()?.iter().find(|header| header.key == name)?.value?;
        Some(String::from_utf8_lossy(value).into_owned())
    };
    let record = Record {
        topic: message.topic().to_owned(),
        id: header("id").with_context(|| {
            let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
            format!("a record in {} has no id header: {value:.500}", message.topic())
        })?,
        key: message.key().unwrap_or_default().to_vec(),
        value: message.payload().map(<[u8]>::to_vec),
        headers: [header("type"), header("urgent")],
    };
    Ok((message.partition(), record))
}
