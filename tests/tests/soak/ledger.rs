//! Records that must survive: written and read back by librdkafka, and compared with what was acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use pillion_client::NewTopic;
use pillion_tests::waiting::PATIENCE;
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

/// Keeps every record.
pub(crate) const EVENTS: &str = "ledger.events";
/// Compacted: keeps the last record of each key.
const STATE: &str = "ledger.state";
pub(crate) const PARTITIONS: i32 = 3;
const KEYS: u64 = 30;

pub(crate) fn topics() -> Vec<NewTopic> {
    let compacted = [("cleanup.policy", "compact"), ("segment.ms", "2000"), ("min.cleanable.dirty.ratio", "0.01")];
    vec![crate::topic(EVENTS, PARTITIONS, &[]), crate::topic(STATE, PARTITIONS, &compacted)]
}

/// Each record's value is a serial number, and its key is that number modulo [`KEYS`].
#[derive(Default)]
pub(crate) struct Ledger(Mutex<Written>);

#[derive(Default)]
struct Written {
    next: u64,
    events: BTreeSet<u64>,
    state: BTreeMap<u64, u64>,
}

impl Ledger {
    /// Writes until it is dropped.
    pub(crate) async fn write(&self, address: &str) -> Result<()> {
        let producer: FutureProducer = ClientConfig::new()
            .set("bootstrap.servers", address)
            .set("enable.idempotence", "true")
            .set("compression.type", "lz4")
            .create()?;
        loop {
            let first = self.0.lock().unwrap().next;
            self.0.lock().unwrap().next += KEYS;
            let records = (first..first + KEYS).flat_map(|number| [(EVENTS, number), (STATE, number)]);
            join_all(records.map(|(topic, number)| self.send(&producer, topic, number))).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn send(&self, producer: &FutureProducer, topic: &str, number: u64) {
        let (key, value) = ((number % KEYS).to_string(), number.to_string());
        if producer.send(FutureRecord::to(topic).key(&key).payload(&value), PATIENCE).await.is_err() {
            return;
        }
        let mut written = self.0.lock().unwrap();
        match topic {
            EVENTS => drop(written.events.insert(number)),
            _ => drop(written.state.insert(number % KEYS, number)),
        }
    }

    /// Checks that every acknowledged event is there once and in its key's order, and that no key has lost its last value.
    pub(crate) async fn verify(&self, address: &str) -> Result<()> {
        let (events, state) = (read(address, EVENTS).await?, read(address, STATE).await?);
        let written = self.0.lock().unwrap();
        let mut last = BTreeMap::new();
        for number in &events {
            let previous = last.insert(number % KEYS, *number);
            ensure!(previous < Some(*number), "event {number} follows {previous:?} of the same key");
        }
        let events: BTreeSet<u64> = events.into_iter().collect();
        let lost: Vec<_> = written.events.difference(&events).take(10).collect();
        ensure!(lost.is_empty(), "acknowledged events are lost: {lost:?}");
        let state: BTreeMap<u64, u64> = state.into_iter().map(|number| (number % KEYS, number)).collect();
        for (key, number) in &written.state {
            ensure!(state.get(key) >= Some(number), "key {key} has {:?} after {number}", state.get(key));
        }
        Ok(())
    }

    /// The acknowledged events.
    pub(crate) fn events(&self) -> BTreeSet<u64> {
        self.0.lock().unwrap().events.clone()
    }

    pub(crate) fn ensure_is_significant(&self) -> Result<()> {
        let count = self.0.lock().unwrap().events.len();
        ensure!(count >= 100, "only {count} events were acknowledged");
        Ok(())
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} events intact", self.0.lock().unwrap().events.len())
    }
}

/// The serial numbers in a topic, each partition's in order.
pub(crate) async fn read(address: &str, topic: &str) -> Result<Vec<u64>> {
    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", address)
        .set("group.id", "ledger")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("check.crcs", "true")
        .create()?;
    let mut assignment = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        assignment.add_partition_offset(topic, partition, Offset::Beginning)?;
    }
    consumer.assign(&assignment)?;
    let (mut numbers, mut ended) = (Vec::new(), BTreeSet::new());
    while ended.len() < PARTITIONS as usize {
        match tokio::time::timeout(PATIENCE, consumer.recv()).await.with_context(|| format!("{topic} is not served"))? {
            Ok(message) => numbers.push(std::str::from_utf8(message.payload().unwrap_or_default())?.parse()?),
            Err(KafkaError::PartitionEOF(partition)) => drop(ended.insert(partition)),
            Err(error) => bail!("reading {topic}: {error}"),
        }
    }
    Ok(numbers)
}
