//! A Kafka cluster through our own client: topics made when missing, records sent in transactions with the progress
//! they amount to (exactly once), or idempotently (at least once).

pub mod authorship;
mod commit_limit;
pub(crate) mod creation;
mod epoch;
mod errors;
pub mod inspection;
mod lagging_groups;
mod last_commit;
mod partition_counts;
pub(crate) mod predecessor;
pub(crate) mod progress_topic;
mod recreated;
pub(crate) mod republished;
mod topic_room;
pub(crate) mod topic_rules;
mod topics;
mod transactional;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use pillion_client::{
    Client, ClientConfig, ClientError, DeliveryHandle, Header, Producer, ProducerConfig, ProducerRecord,
    TransactionOutcome, TransactionalConfig,
};

use super::{Asked, Cluster, Delivered, PublishError, Publisher};
use crate::config::{ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::progress::mark::letter_position;
use crate::progress::{Progress, SourceName};
use crate::router::OutboxEvent;
use crate::status::Status;
use commit_limit::CommitLimit;
use errors::{of_admin, of_client, of_produce, of_transaction};
use last_commit::{LastCommit, PendingCommit};
use partition_counts::PartitionCounts;
use progress_topic::Stored;
use topics::Topics;
use transactional::Transactions;

#[cfg(test)]
mod tests;

/// The cluster a configuration names.
pub(crate) struct KafkaCluster {
    connector: Connector,
    /// Of all its publishers.
    partition_counts: Arc<Mutex<PartitionCounts>>,
    /// Whether a command publishes events again. It has no transactional id, which would fence the connector.
    is_republishing: bool,
    commit_limit: Arc<Mutex<CommitLimit>>,
    last_commit: LastCommit,
    /// The partition that has rejected the last publisher's epoch.
    rejecting_partition: Mutex<Option<(String, i32)>>,
}

/// A client with its producer.
pub(crate) struct KafkaPublisher {
    client: Client,
    topics: Topics,
    producer: KafkaProducer,
    status: Status,
    dead_letter_topic: String,
    /// The connector on whose behalf it publishes copies, if it does.
    republished_by: Option<String>,
}

enum KafkaProducer {
    Idempotent(Producer),
    Transactional(Box<Transactions>),
}

/// One record's delivery.
pub(crate) struct KafkaAcknowledgement(DeliveryHandle);

/// What becomes of a commit.
pub(crate) enum KafkaOutcome {
    /// Each record's acknowledgement says it all.
    Acknowledged,
    /// The transaction's.
    Transaction(TransactionOutcome, PendingCommit),
}

impl KafkaCluster {
    /// For a command, or for reading. Its publishers report to no running connector.
    pub(crate) fn new(config: &ConnectorConfig) -> KafkaCluster {
        Self::of(&Connector::new(config.clone()))
    }

    /// For publishing events again, at least once, in the partitions that the connector uses.
    pub(crate) fn for_republishing(config: &ConnectorConfig) -> KafkaCluster {
        KafkaCluster { is_republishing: true, ..Self::new(config) }
    }

    /// For publishing as this connector.
    pub(crate) fn of(connector: &Connector) -> KafkaCluster {
        let commit_limit = Arc::new(Mutex::new(CommitLimit::new(connector.kafka.transaction_timeout)));
        KafkaCluster {
            connector: connector.clone(),
            partition_counts: Arc::default(),
            is_republishing: false,
            commit_limit,
            last_commit: LastCommit::default(),
            rejecting_partition: Mutex::default(),
        }
    }

    /// Connects a client that stops when it finds another cluster at the same address: progress that was read from one
    /// cluster says nothing about the other.
    pub(crate) async fn client(&self) -> Result<Client, ClientError> {
        self.connect_client(|_| ()).await
    }

    /// As [`KafkaCluster::client`], for a command that a person waits for: a refused connection is not retried.
    pub(crate) async fn command_client(&self) -> Result<Client, ClientError> {
        self.connect_client(|config| config.fail_if_unreachable = true).await
    }

    async fn connect_client(&self, adjust: fn(&mut ClientConfig)) -> Result<Client, ClientError> {
        let mut config = ClientConfig {
            connections_max_idle: self.connector.kafka.connections_max_idle,
            max_request_size: self.connector.kafka.max_request_size,
            stop_on_cluster_change: true,
            reads_whole_log: true,
            ..self.client_config()
        };
        adjust(&mut config);
        Client::connect(config).await
    }

    /// Reads the progress that a connector would start from, without fencing it or changing any topic.
    pub(crate) async fn read_progress(
        &self,
        client: &Client,
        source: &SourceName,
    ) -> Result<Option<Progress>, PublishError> {
        Ok(self.read_stored(client, source).await?.map(|stored| stored.progress))
    }

    /// As [`read_progress`](Self::read_progress), with the record's topic and headers.
    pub(crate) async fn read_stored(
        &self,
        client: &Client,
        source: &SourceName,
    ) -> Result<Option<Stored>, PublishError> {
        let topic = self.connector.kafka.progress_topic(source);
        let exists = progress_topic::exists(&client.admin(), &topic).await.map_err(of_admin)?;
        progress_topic::find(client, source, &topic, exists).await
    }

    /// Fences the producer of a replaced database system, and moves its progress to the topic of `source`.
    pub(crate) async fn inherit(
        &self,
        client: &Client,
        former: &SourceName,
        source: &SourceName,
    ) -> Result<(), PublishError> {
        // The new names come first, because the ACLs may not allow them.
        let topic = self.connector.kafka.progress_topic(source);
        progress_topic::ensure(&client.admin(), &topic, &self.connector.topic_creation).await?;
        let producer = epoch::take_id(self, client, source).await?;
        epoch::take_id(self, client, former).await?;
        match self.read_stored(client, former).await? {
            Some(stored) if stored.topic != topic => {
                transactional::move_progress(&producer, &stored, &topic, &source.slot.clone().into()).await
            }
            _ => Ok(()),
        }
    }

    /// The settings of the connector's transactions.
    pub(crate) fn transactional_config(&self, transactional_id: String) -> TransactionalConfig {
        let transaction_timeout = self.connector.kafka.transaction_timeout;
        let defaults = TransactionalConfig::new(transactional_id);
        let max_block = transaction_timeout.min(defaults.max_block).max(MAX_BLOCK_MIN);
        let mut producer = self.producer_config();
        producer.delivery_timeout = producer.delivery_timeout.max(transaction_timeout);
        TransactionalConfig { transaction_timeout, max_block, producer, ..defaults }
    }

    /// How to reach the cluster.
    pub(crate) fn client_config(&self) -> ClientConfig {
        ClientConfig {
            bootstrap_servers: self.connector.bootstrap_servers.clone(),
            client_id: self.connector.client_id.clone(),
            security: self.connector.security.clone(),
            ..ClientConfig::default()
        }
    }

    /// Each publisher has its own producer, because an earlier one's queued records must not follow those that are sent again.
    async fn producer(
        &self,
        client: &Client,
        topics: &Topics,
        source: &SourceName,
    ) -> Result<KafkaProducer, PublishError> {
        if self.is_republishing {
            // Without the right to read the progress, the keys are placed in all partitions.
            if let Ok(Some(stored)) = self.read_stored(client, source).await {
                self.partition_counts.lock().resume(&stored.headers);
            }
            return Ok(KafkaProducer::Idempotent(client.producer(self.producer_config())));
        }
        let producer = match self.connector.delivery {
            Delivery::AtLeastOnce => KafkaProducer::Idempotent(client.producer(self.producer_config())),
            Delivery::ExactlyOnce => {
                KafkaProducer::Transactional(Box::new(Transactions::take_over(self, client, topics, source).await?))
            }
        };
        Box::pin(topics.review_partitions(client)).await?;
        Ok(producer)
    }

    /// Memory for what is in flight, or for one row that is larger than all of that.
    fn producer_config(&self) -> ProducerConfig {
        let buffer_memory = self.connector.record_bytes_max();
        let compression = self.connector.kafka.compression;
        ProducerConfig { buffer_memory, compression, ..ProducerConfig::default() }
    }
}

impl Cluster for KafkaCluster {
    type Publisher = KafkaPublisher;

    async fn connect(&self, source: &SourceName) -> Result<KafkaPublisher, PublishError> {
        // A deleted topic then fails this publisher, and the next one creates it with its settings.
        let client = self.connect_client(|config| config.keeps_topics = true).await.map_err(of_client)?;
        let topics = Topics::new(client.admin(), &self.connector, Arc::clone(&self.partition_counts));
        let producer = match self.producer(&client, &topics, source).await {
            Ok(producer) => producer,
            Err(error) => {
                client.shutdown().await;
                return Err(error);
            }
        };
        let (status, dead_letter_topic) = (self.connector.status.clone(), self.connector.dead_letter_topic.clone());
        let republished_by = self.is_republishing.then(|| source.transactional_id());
        Ok(KafkaPublisher { client, topics, producer, status, dead_letter_topic, republished_by })
    }

    fn note_failure(&self, error: &PublishError) {
        *self.rejecting_partition.lock() = epoch::rejecting_partition(error);
    }

    async fn stored_progress(&self, source: &SourceName) -> Result<Option<Progress>, PublishError> {
        let reading = async {
            let client = self.client().await.map_err(of_client)?;
            let progress = self.read_progress(&client, source).await;
            client.shutdown().await;
            progress
        };
        let progress = tokio::time::timeout(inspection::TIMEOUT, reading).await;
        progress.unwrap_or_else(|elapsed| Err(PublishError::Unavailable(elapsed.into())))
    }
}

impl Publisher for KafkaPublisher {
    type Acknowledgement = KafkaAcknowledgement;
    type Outcome = KafkaOutcome;

    fn progress(&self) -> Option<&Progress> {
        match &self.producer {
            KafkaProducer::Idempotent(_) => None,
            KafkaProducer::Transactional(transactions) => transactions.progress(),
        }
    }

    fn commit_time(&self) -> Option<i64> {
        match &self.producer {
            KafkaProducer::Idempotent(_) => None,
            KafkaProducer::Transactional(transactions) => transactions.commit_time,
        }
    }

    fn set_commit_time(&mut self, micros: Option<i64>) {
        if let KafkaProducer::Transactional(transactions) = &mut self.producer {
            transactions.commit_time = micros;
        }
    }

    fn other_system(&self) -> Option<&str> {
        match &self.producer {
            KafkaProducer::Idempotent(_) => None,
            KafkaProducer::Transactional(transactions) => transactions.other_system.as_deref(),
        }
    }

    fn commit_bytes_max(&mut self) -> Option<usize> {
        match &mut self.producer {
            KafkaProducer::Idempotent(_) => None,
            KafkaProducer::Transactional(transactions) => transactions.commit_bytes_max(),
        }
    }

    fn set_compactable_topics(&mut self, topics: BTreeSet<String>) {
        self.topics.compactable = topics;
    }

    async fn ensure_topic(&mut self, topic: &str) -> Result<(), PublishError> {
        self.topics.ensure_if_room(topic).await
    }

    async fn topic_ids(&mut self, topics: &[Arc<str>]) -> Result<Vec<Option<u128>>, PublishError> {
        self.topics.ids(topics).await
    }

    fn client(&self) -> Option<&Client> {
        Some(&self.client)
    }

    async fn partition_count(&mut self, topic: &str) -> Result<usize, PublishError> {
        self.topics.partitions_of(topic).await
    }

    async fn foreseen_refusal(&mut self, event: &OutboxEvent) -> Option<String> {
        self.topics.refusal(event).await
    }

    async fn send(
        &mut self,
        mut event: OutboxEvent,
        asked: Asked,
    ) -> Result<Option<KafkaAcknowledgement>, PublishError> {
        if let (Some(key), None) = (&event.key, event.partition) {
            event.partition = Some(match self.topics.place(&self.client, &event.topic, key) {
                Some(partition) => partition,
                None => Box::pin(self.topics.count_and_place(&self.client, &event.topic, key)).await?,
            });
        }
        if *event.topic == *self.dead_letter_topic
            && let Some(position) =
                letter_position(|name| event.headers.iter().find(|header| &*header.key == name)?.value.as_deref())
        {
            self.status.progress().letter_sent(position);
        }
        let (bytes, mut record) = (event.size(), record(event));
        record.headers.extend(self.republished_by.as_deref().map(republished::header));
        let handle = match &mut self.producer {
            KafkaProducer::Idempotent(producer) => Some(producer.send(record).await.map_err(of_produce)?),
            KafkaProducer::Transactional(transactions) => transactions.send(record, bytes, asked).await?,
        };
        Ok(handle.map(KafkaAcknowledgement))
    }

    async fn flush(&mut self) -> Result<(), PublishError> {
        match &mut self.producer {
            KafkaProducer::Idempotent(_) => Ok(()),
            KafkaProducer::Transactional(transactions) => transactions.flush().await,
        }
    }

    async fn commit(&mut self, progress: &Progress) -> Result<KafkaOutcome, PublishError> {
        match &mut self.producer {
            KafkaProducer::Idempotent(_) => Ok(KafkaOutcome::Acknowledged),
            KafkaProducer::Transactional(transactions) => {
                let mut headers = self.topics.progress_headers();
                headers.extend(self.status.progress().headers(progress));
                let (outcome, pending) = transactions.commit(progress, headers).await?;
                Ok(KafkaOutcome::Transaction(outcome, pending))
            }
        }
    }

    fn abort(&mut self) {
        if let KafkaProducer::Transactional(transactions) = &mut self.producer {
            transactions.abort();
        }
    }

    async fn close(self) {
        let KafkaPublisher { client, topics, producer, .. } = self;
        drop((producer, topics));
        client.shutdown().await;
    }
}

fn record(mut event: OutboxEvent) -> ProducerRecord {
    let headers = event.take_record_headers().into_iter();
    let headers = headers.map(|header| Header { key: header.key, value: header.value });
    ProducerRecord {
        headers: headers.collect(),
        topic: event.topic,
        partition: event.partition,
        key: event.key,
        value: event.value,
        timestamp_ms: Some(event.timestamp_ms),
    }
}

impl Future for KafkaAcknowledgement {
    type Output = Result<Delivered, PublishError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|result| match result {
            Ok(delivered) => Ok(Delivered { partition: delivered.partition, offset: delivered.offset }),
            Err(error) => Err(of_produce(error)),
        })
    }
}

impl Future for KafkaOutcome {
    type Output = Result<(), PublishError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            KafkaOutcome::Acknowledged => Poll::Ready(Ok(())),
            KafkaOutcome::Transaction(outcome, pending) => Pin::new(outcome).poll(context).map(|result| {
                pending.settle(&result);
                result.map_err(of_transaction)
            }),
        }
    }
}

/// How long a coordinator may be unreachable, at least, before the connector reports it and starts over.
const MAX_BLOCK_MIN: Duration = Duration::from_secs(15);
/// How long a broker may take to make a topic.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);
