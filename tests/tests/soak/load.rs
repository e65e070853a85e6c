//! Clients that ask for more than fits. The broker may refuse any of their requests, and must survive all of them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use pillion_client::{
    Client, CommittedOffset, Compression, ConfigChange, ConfigOperation, ConfigResource, ConsumerConfig, GroupMetadata,
    NewTopic, ProducerConfig, ProducerRecord, TransactionalConfig,
};
use pillion_tests::http;
use pillion_tests::waiting::{PATIENCE, wait_for};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rdkafka::ClientConfig;
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord};

use crate::{connect, topic};

pub(crate) const BULK: &str = "bulk";
pub(crate) const BULK_RETENTION_MS: &str = "1500";
/// Topics for batches that are far larger inside than outside.
const COMPRESSED: [&str; 3] = ["compressed.plain", "compressed.compacted", "compressed.recoded"];
/// The topic of share groups that come and go.
const JOBS: &str = "jobs";
/// How long one request of the load may be retried before the next is sent.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn topics() -> Vec<NewTopic> {
    vec![
        topic(BULK, 6, &[("retention.ms", BULK_RETENTION_MS)]),
        topic(JOBS, 40, &[]),
        topic(COMPRESSED[0], 1, &[("retention.ms", "20000")]),
        topic(COMPRESSED[1], 2, &[("cleanup.policy", "compact"), ("segment.ms", "1000")]),
        topic(COMPRESSED[2], 1, &[("compression.type", "zstd"), ("retention.ms", "20000")]),
    ]
}

pub(crate) async fn set_retention(client: &Client, topic: &str, milliseconds: &str) -> Result<()> {
    let operation = ConfigOperation::Set(milliseconds.to_owned());
    let changes = vec![ConfigChange { name: "retention.ms".to_owned(), operation }];
    Ok(client.admin().alter_configs_incremental(ConfigResource::Topic(topic.to_owned()), changes).await?)
}

/// Deletes all topics and groups, which must work however many the broker has accepted.
pub(crate) async fn delete_everything(address: &str) -> Result<()> {
    let client = connect(address).await?;
    let admin = client.admin();
    // The groups of the killed consumers are empty once their sessions have expired.
    wait_for("all groups to be deleted", || async {
        let groups: Vec<String> = admin.list_groups().await?.into_iter().map(|group| group.group_id).collect();
        for some in groups.chunks(500) {
            admin.delete_groups(some.to_vec()).await?;
        }
        Ok(groups.is_empty().then_some(()))
    })
    .await?;
    let topics = admin.list_topics().await?.into_iter().filter(|topic| !topic.is_internal);
    for outcome in admin.delete_topics(topics.map(|topic| topic.name).collect(), PATIENCE).await? {
        outcome.result?;
    }
    Ok(())
}

/// One round's clients.
pub(crate) struct Load {
    address: String,
    console: String,
    seed: u64,
    round: u64,
    /// Accepted and refused requests of each kind.
    counts: Mutex<BTreeMap<&'static str, [u64; 2]>>,
}

impl Load {
    pub(crate) fn new(address: &str, console: &str, seed: u64, round: u64) -> Load {
        Load { address: address.to_owned(), console: console.to_owned(), seed, round, counts: Mutex::default() }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self) -> Result<()> {
        let random = |stream: u64| StdRng::seed_from_u64(self.seed ^ stream);
        tokio::try_join!(
            self.large_records(random(1)),
            self.large_records(random(2)),
            self.compressed_records(random(3)),
            self.topics(random(4)),
            self.groups(random(5)),
            self.share_groups(),
            self.transactions(),
            self.consumer(),
            self.console(random(6)),
        )?;
        Ok(())
    }

    async fn attempt<T, E>(&self, kind: &'static str, request: impl Future<Output = Result<T, E>>) {
        let is_accepted = matches!(tokio::time::timeout(ATTEMPT_TIMEOUT, request).await, Ok(Ok(_)));
        self.counts.lock().unwrap().entry(kind).or_default()[usize::from(!is_accepted)] += 1;
        // A request that fails at once must not starve the other clients of this task.
        tokio::task::yield_now().await;
    }

    /// librdkafka, which sends a record of any size if it is allowed to.
    fn unlimited_producer(&self, codec: &str) -> Result<FutureProducer> {
        Ok(ClientConfig::new()
            .set("bootstrap.servers", &self.address)
            .set("message.max.bytes", "200000000")
            .set("message.timeout.ms", ATTEMPT_TIMEOUT.as_millis().to_string())
            .set("compression.type", codec)
            .create()?)
    }

    async fn large_records(&self, mut random: StdRng) -> Result<()> {
        let (producer, value) = (self.unlimited_producer("none")?, vec![b'v'; 70_000_000]);
        loop {
            let (kind, size) = match random.random_range(0..40) {
                0 => ("oversized records", random.random_range(2_000_000..value.len())),
                _ => ("large records", random.random_range(50_000..950_000)),
            };
            let record = FutureRecord::<(), _>::to(BULK).partition(random.random_range(0..6)).payload(&value[..size]);
            self.attempt(kind, producer.send(record, ATTEMPT_TIMEOUT)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn compressed_records(&self, mut random: StdRng) -> Result<()> {
        let producers = ["gzip", "snappy", "lz4"].map(|codec| self.unlimited_producer(codec));
        let (producers, value) = (producers.into_iter().collect::<Result<Vec<_>>>()?, vec![b'0'; 70_000_000]);
        loop {
            let sends = producers.iter().map(|producer| {
                let size = *[400_000, 400_000, 5_000_000, 5_000_000, value.len()].choose(&mut random).unwrap();
                let record =
                    FutureRecord::to(COMPRESSED.choose(&mut random).unwrap()).key("key").payload(&value[..size]);
                self.attempt("compressed records", producer.send(record, ATTEMPT_TIMEOUT))
            });
            join_all(sends).await;
        }
    }

    /// Creates topics until they are refused, writes to a few partitions of each, and deletes some.
    async fn topics(&self, mut random: StdRng) -> Result<()> {
        let client = connect(&self.address).await?;
        let admin = client.admin();
        for number in 0..u32::MAX {
            let name = format!("many.{}.{number}", self.round);
            let partitions = *[1, 3, 12, 100, 1000, 10_000].choose(&mut random).unwrap();
            let config = ProducerConfig { compression: Compression::Zstd, ..ProducerConfig::default() };
            let creating = async {
                admin.create_topics(vec![topic(&name, partitions, &[])], PATIENCE).await?.remove(0).result?;
                let producer = client.producer(config);
                for partition in 0..partitions.min(12) {
                    let (topic, value) = (name.as_str().into(), Some("value".into()));
                    let record = ProducerRecord { topic, partition: Some(partition), value, ..Default::default() };
                    drop(producer.send(record).await?);
                }
                anyhow::Ok(producer.flush().await?)
            };
            self.attempt("topics", creating).await;
            if random.random_range(0..4) == 0 {
                let name = format!("many.{}.{}", random.random_range(0..=self.round), random.random_range(0..=number));
                self.attempt("topic deletions", admin.delete_topics(vec![name], PATIENCE)).await;
            }
        }
        Ok(())
    }

    async fn groups(&self, mut random: StdRng) -> Result<()> {
        let client = connect(&self.address).await?;
        // Makes room, so that every round has groups and transactional ids that are accepted and others that are refused.
        let groups = client.admin().list_groups().await.unwrap_or_default().into_iter().map(|group| group.group_id);
        let old = groups.filter(|group| group.starts_with("group.")).step_by(2).collect();
        self.attempt("group deletions", client.admin().delete_groups(old)).await;
        for batch in 0..u32::MAX {
            let commits = (0..50).map(|number| {
                let group = GroupMetadata::outside(format!("group.{}.{batch}.{number}", self.round));
                let metadata = Some("m".repeat(*[0, 100, 4000].choose(&mut random).unwrap()));
                let offset = |partition| {
                    let (topic, metadata) = (BULK.to_owned(), metadata.clone());
                    CommittedOffset { topic, partition, offset: 0, leader_epoch: -1, metadata }
                };
                let (client, offsets) = (&client, (0..6).map(offset).collect());
                async move { self.attempt("groups", client.commit_offsets(&group, offsets)).await }
            });
            join_all(commits).await;
        }
        Ok(())
    }

    /// Starts share groups, each of which leaves the state of all its partitions.
    async fn share_groups(&self) -> Result<()> {
        let client = connect(&self.address).await?;
        for number in 0..u32::MAX {
            let group = format!("group.share.{}.{number}", self.round);
            let working = async {
                let mut worker = client.share_consumer(&group, vec![JOBS.to_owned()], ConsumerConfig::default())?;
                while !worker.is_idle() {
                    worker.poll(Duration::from_millis(20)).await?;
                }
                anyhow::Ok(worker.close().await?)
            };
            self.attempt("share groups", working).await;
        }
        Ok(())
    }

    async fn transactions(&self) -> Result<()> {
        let client = connect(&self.address).await?;
        for number in 0..u32::MAX {
            let id = format!("{}.{number}.{}", self.round, "t".repeat(2000));
            let transacting = async {
                let transaction = client.transactional_producer(TransactionalConfig::new(id)).await?.begin().await?;
                let record = ProducerRecord { topic: BULK.into(), value: Some("value".into()), ..Default::default() };
                transaction.send(record).await?.await?;
                anyhow::Ok(transaction.commit().await?)
            };
            self.attempt("transactional ids", transacting).await;
        }
        Ok(())
    }

    async fn consumer(&self) -> Result<()> {
        let consumer: StreamConsumer = ClientConfig::new()
            .set("bootstrap.servers", &self.address)
            .set("group.id", "readers")
            .set("session.timeout.ms", "6000")
            .set("auto.offset.reset", "earliest")
            .set("max.partition.fetch.bytes", "50000000")
            .create()?;
        consumer.subscribe(&[BULK])?;
        loop {
            self.attempt("fetched records", consumer.recv()).await;
        }
    }

    async fn console(&self, mut random: StdRng) -> Result<()> {
        let views = ["/api/overview", "/api/topics", "/api/groups", "/metrics"].map(str::to_owned).into_iter();
        let searches = COMPRESSED.iter().chain([&BULK]).flat_map(|topic| {
            ["", "&from=earliest&value=absent", "&limit=200&value=v"]
                .map(|query| format!("/api/messages?topic={topic}{query}"))
        });
        let paths: Vec<String> = views.chain(searches).collect();
        loop {
            let requests = paths.sample(&mut random, 6).map(|path| {
                self.attempt("console requests", async move {
                    ensure!(http::request(&self.console, "GET", path, &[], None).await?.status == 200);
                    Ok(())
                })
            });
            join_all(requests).await;
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.counts.lock().unwrap();
        let texts: Vec<String> = counts.iter().map(|(kind, [yes, no])| format!("{kind} {yes}/{}", yes + no)).collect();
        write!(f, "accepted: {}", texts.join(", "))
    }
}
