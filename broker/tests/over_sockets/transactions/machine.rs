//! A broker on a simulated disk that can lose its power, and requests that write to several partitions.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use pillion_broker::{BrokerSnapshot, Disk, SimulatedDisk, SnapshotLimits, StartError};
use pillion_wire::Records;
use pillion_wire::messages::produce::{PartitionProduceData, TopicProduceData};
use pillion_wire::messages::{ProduceRequest, ProduceResponse};
use pillion_wire::records::{BatchProducer, Compression};

use super::producer::{ID, Identity};
use crate::support::{Client, TestBroker, batch_of, config, record};

pub(crate) const JOURNAL: &str = "/data/pillion.journal";
/// One partition for each coordinator, and a journal that is quick to create and to fill.
const SETTINGS: [(&str, &str); 3] = [
    ("transaction.state.log.num.partitions", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("log.journal.bytes", "16384"),
];

pub(crate) struct Machine {
    pub(crate) disk: SimulatedDisk,
    broker: Option<TestBroker>,
    settings: Vec<(&'static str, &'static str)>,
}

impl Machine {
    /// A running broker on an empty disk.
    pub(crate) fn new(settings: &[(&'static str, &'static str)]) -> Self {
        Self::on(SimulatedDisk::new(), settings)
    }

    /// A running broker on `disk`.
    pub(crate) fn on(disk: SimulatedDisk, settings: &[(&'static str, &'static str)]) -> Self {
        let mut machine = Self { disk, broker: None, settings: [&SETTINGS, settings].concat() };
        machine.start();
        machine
    }

    pub(crate) fn try_start(&mut self) -> Result<Client, StartError> {
        let broker = TestBroker::try_start(Arc::new(self.disk.clone()), config(Path::new("/data"), &self.settings))?;
        Ok(self.broker.insert(broker).client())
    }

    pub(crate) fn start(&mut self) -> Client {
        self.try_start().expect("the broker starts")
    }

    pub(crate) fn client(&self) -> Client {
        self.broker.as_ref().expect("it runs").client()
    }

    pub(crate) fn broker(&self) -> &TestBroker {
        self.broker.as_ref().expect("it runs")
    }

    /// The data directory's format version.
    pub(crate) fn format(&self) -> String {
        let meta = String::from_utf8(self.read("/data/meta.properties").expect("exists")).expect("is text");
        meta.lines().find_map(|line| line.strip_prefix("pillion.format=")).expect("has a format").to_owned()
    }

    pub(crate) fn snapshot(&self) -> BrokerSnapshot {
        let limits = SnapshotLimits { topics: 10, groups: 0 };
        self.broker.as_ref().and_then(|broker| broker.observer().snapshot(limits)).expect("it runs")
    }

    /// Stops the broker as cleanly as the disk allows. None of its threads outlives this.
    pub(crate) fn stop(&mut self) {
        let _ = self.broker.take().map(TestBroker::try_stop);
    }

    /// Makes every disk operation fail from now on.
    pub(crate) fn cut_power(&self) {
        while !self.disk.is_cut() {
            self.disk.cut_power_at(self.disk.operations() + 1);
            let _ = self.disk.sync_directory(Path::new("/"));
        }
    }

    /// Cuts the power. `seed` decides which unsynced writes survive.
    pub(crate) fn crash(&mut self, seed: u64) {
        self.cut_power();
        self.stop();
        self.disk.crash(seed);
    }

    /// Cuts the power, and loses every unsynced write.
    pub(crate) fn lose_unsynced(&mut self) {
        self.crash((0..).find(|seed| loses_everything(*seed)).expect("one in five does"));
    }

    /// A file's content; `None` if it does not exist.
    pub(crate) fn read(&self, path: &str) -> Option<Vec<u8>> {
        self.disk.read_small(Path::new(path), 1 << 20).expect("reads")
    }
}

fn loses_everything(seed: u64) -> bool {
    const BYTES: usize = 1 << 17;
    let (disk, path) = (SimulatedDisk::new(), Path::new("/probe"));
    let file = disk.open(path).expect("opens");
    file.grow(BYTES as u64).and_then(|()| file.sync()).expect("grows");
    file.write_at(0, &mut [IoSlice::new(&vec![1; BYTES])]).expect("writes");
    disk.crash(seed);
    disk.read_small(path, BYTES).expect("reads").is_some_and(|left| !left.contains(&1))
}

/// A batch of one record. Its timestamp is the present, or the next marker would roll the segment.
pub(crate) fn batch_now(value: &str, producer: Option<BatchProducer>) -> Bytes {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("is after 1970").as_millis() as i64;
    batch_of(&[record(value.to_owned(), now_ms)], Compression::None, producer)
}

pub(crate) fn transactional((id, epoch): Identity, base_sequence: i32) -> Option<BatchProducer> {
    Some(BatchProducer { id, epoch, base_sequence, transactional: true })
}

/// One request with a batch for each of these partitions.
pub(crate) fn produce_all<'a>(batches: impl IntoIterator<Item = (&'a str, i32, Bytes)>) -> ProduceRequest {
    let mut topic_data: Vec<TopicProduceData> = Vec::new();
    for (topic, index, batch) in batches {
        if topic_data.last().is_none_or(|last| last.name != topic) {
            topic_data.push(TopicProduceData { name: topic.to_owned(), ..TopicProduceData::default() });
        }
        let data = PartitionProduceData { index, records: Some(Records::Bytes(batch)) };
        topic_data.last_mut().expect("was pushed").partition_data.push(data);
    }
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, transactional_id: Some(ID.to_owned()), commits: false }
}

/// The first error code of a response, or 0.
pub(crate) fn first_error(response: &ProduceResponse) -> i16 {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.map(|partition| partition.error_code).find(|code| *code != 0).unwrap_or(0)
}
