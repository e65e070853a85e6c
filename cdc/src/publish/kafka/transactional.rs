//! Exactly once: every commit is a Kafka transaction that holds the records and the progress record.
//!
//! Invariant: whoever takes over has first fenced the producer before it, so that the progress it then reads is final.
//!
//! Records are gathered before they are sent, so that a few rows leave in one request with their progress record. A single
//! pillion broker commits such a request with one sync. Other commits take three: records, decision and markers.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use pillion_client::{
    Client, DeliveryHandle, Header, ProduceError, ProducerRecord, TopicListing, Transaction, TransactionOutcome,
    TransactionalProducer, Watch,
};
use pillion_trace_context::causes;

use super::KafkaCluster;
use super::commit_limit::{CommitLimit, CommitTimer};
use super::epoch::take_id;
use super::errors::{of_produce, of_transaction};
use super::last_commit::{LastCommit, PendingCommit};
use super::partition_counts::PartitionCounts;
use super::progress_topic::{self, Stored};
use super::topics::Topics;
use crate::memory;
use crate::progress::headers::ProgressHeaders;
use crate::progress::{self, Progress, SourceName, delta};
use crate::publish::{Asked, PublishError};

/// The most records that are gathered before they are handed over, so that the cluster has work while the next are read.
const GATHERED_MAX: usize = 512;
/// The header of a progress record that has its last row's commit time, in decimal.
const COMMIT_TIME_HEADER: &str = "commit-time";

/// A producer of transactions, and the one being filled.
pub(super) struct Transactions {
    client: Client,
    producer: TransactionalProducer,
    timer: CommitTimer,
    limit: Arc<Mutex<CommitLimit>>,
    last_commit: LastCommit,
    open: Option<Transaction>,
    /// Records of it, not handed to the producer yet: many at a time cost less.
    gathered: Vec<(ProducerRecord, Option<Watch>)>,
    gathered_bytes: usize,
    topic: Arc<str>,
    key: Bytes,
    /// Its commit may be in flight. If that fails, the later ones fail too, and this producer is dropped.
    base: Option<delta::Base>,
    progress: Option<Progress>,
    /// [`Publisher::other_system`](crate::publish::Publisher::other_system).
    pub(super) other_system: Option<String>,
    /// [`Publisher::commit_time`](crate::publish::Publisher::commit_time).
    pub(super) commit_time: Option<i64>,
}

impl Transactions {
    /// Fences whoever had the source before, then reads how far it got.
    ///
    /// # Errors
    /// [`PublishError`].
    pub(super) async fn take_over(
        cluster: &KafkaCluster,
        client: &Client,
        topics: &Topics,
        source: &SourceName,
    ) -> Result<Transactions, PublishError> {
        let producer = take_id(cluster, client, source).await?;
        let topic = cluster.connector.kafka.progress_topic(source);
        topics.ensure_progress(&topic).await?;
        let key = Bytes::copy_from_slice(source.slot.as_bytes());
        let mut stored = progress_topic::find(client, source, &topic, true).await?;
        if let Some((value, committed)) = cluster.last_commit.certain(&topic).filter(|_| stored.is_none())
            && topics.has_survivor(&topic).await?
        {
            let mut headers = with_commit_time(topics.progress_headers(), commit_time_of(&committed));
            // The values in memory may already describe rows of the commit that has failed.
            headers.extend(committed.iter().filter(|header| ProgressHeaders::owns(header)).cloned());
            let record = progress_record(topic.as_str().into(), &key, value, headers);
            commit_alone(&producer, vec![record]).await?;
            tracing::warn!(topic, "the progress record was deleted; restored it from memory");
            stored = progress_topic::find(client, source, &topic, true).await?;
        }
        if let Some(stored) = stored.as_ref().filter(|stored| stored.topic != topic) {
            move_progress(&producer, stored, &topic, &key).await?;
        }
        let (progress, headers) = stored.map(|stored| (stored.progress, stored.headers)).unzip();
        let commit_time = headers.as_deref().and_then(commit_time_of);
        let headers = headers.unwrap_or_default();
        cluster.last_commit.reset(&topic, progress.as_ref().map(|it| (progress::encode(it), headers[..].into())));
        topics.resume(&headers);
        cluster.connector.status.progress().resume(&headers);
        let other_system = if progress.is_none() {
            Box::pin(super::predecessor::find(client, &cluster.connector, source)).await?
        } else {
            None
        };
        Ok(Transactions {
            client: client.clone(),
            timer: CommitTimer::new(producer.completed_transactions(), client.throttle_time()),
            limit: Arc::clone(&cluster.commit_limit),
            last_commit: cluster.last_commit.clone(),
            producer,
            open: None,
            gathered: Vec::new(),
            gathered_bytes: 0,
            topic: topic.into(),
            key,
            base: None,
            progress,
            other_system,
            commit_time,
        })
    }

    pub(super) fn progress(&self) -> Option<&Progress> {
        self.progress.as_ref()
    }

    /// Updates the limit with the commits that have completed, and returns it.
    pub(super) fn commit_bytes_max(&mut self) -> Option<usize> {
        let (now, mut limit) = (Instant::now(), self.limit.lock());
        if let Some(sample) = self.timer.sample(self.producer.completed_transactions(), self.client.throttle_time()) {
            let before = limit.bytes(now);
            limit.committed(sample, now);
            match (before, limit.bytes(now)) {
                (None, Some(bytes)) => {
                    tracing::info!(bytes, "the cluster is slow or throttled; limiting the size of commits")
                }
                (Some(_), None) => {
                    tracing::info!("the cluster is fast again; the size of commits is no longer limited")
                }
                _ => {}
            }
        }
        limit.bytes(now)
    }

    /// Queues a record that counts as `bytes` towards the commit's size.
    pub(super) async fn send(
        &mut self,
        record: ProducerRecord,
        bytes: usize,
        asked: Asked,
    ) -> Result<Option<DeliveryHandle>, PublishError> {
        self.timer.add(bytes);
        let (watch, acknowledgement) = match asked {
            Asked::Nothing => (None, None),
            Asked::Fate => {
                let (watch, acknowledgement) = self.open().await?.watch(record.topic.clone());
                (Some(watch), Some(acknowledgement))
            }
            Asked::Alone => {
                self.flush().await?;
                return Ok(Some(self.open().await?.send(record).await.map_err(of_produce)?));
            }
        };
        self.gathered_bytes += record.value.as_ref().map_or(0, Bytes::len);
        self.gathered.push((record, watch));
        if self.gathered.len() >= GATHERED_MAX || self.gathered_bytes >= memory::buffer_bytes() {
            self.flush().await?;
        }
        Ok(acknowledgement)
    }

    /// Hands what is gathered to the producer, which sends it as soon as it may.
    ///
    /// # Errors
    /// [`PublishError`]; never one record's, for which it was is not known.
    pub(super) async fn flush(&mut self) -> Result<(), PublishError> {
        if self.gathered.is_empty() {
            return Ok(());
        }
        let records = self.take_gathered();
        self.open().await?.send_all(records).await.map_err(of_gathered)
    }

    fn take_gathered(&mut self) -> Vec<(ProducerRecord, Option<Watch>)> {
        let next = Vec::with_capacity(self.gathered.len());
        self.gathered_bytes = 0;
        std::mem::replace(&mut self.gathered, next)
    }

    pub(super) async fn commit(
        &mut self,
        progress: &Progress,
        headers: Vec<Header>,
    ) -> Result<(TransactionOutcome, PendingCommit), PublishError> {
        let (value, headers) = (progress::encode(progress), with_commit_time(headers, self.commit_time));
        let (key, stored, base) = match self.base.take().and_then(|mut base| Some((base.delta(progress)?, base))) {
            Some((stored, base)) => ([&self.key, delta::KEY_SUFFIX].concat().into(), stored, Some(base)),
            None => (self.key.clone(), value.clone(), delta::Base::of(progress)),
        };
        let record = (value, headers[..].into());
        self.gathered.push((progress_record(self.topic.clone(), &key, stored, headers), None));
        let records = self.take_gathered();
        self.open().await?.send_last(records).await.map_err(of_gathered)?;
        self.base = base;
        self.commit_bytes_max();
        self.timer.commit(Instant::now());
        match self.open.take() {
            Some(transaction) => Ok((transaction.commit(), self.last_commit.begin(record))),
            None => unreachable!("it was opened above"),
        }
    }

    pub(super) fn abort(&mut self) {
        self.timer.abort(Instant::now());
        self.base = None;
        self.gathered.clear();
        self.gathered_bytes = 0;
        if let Some(transaction) = self.open.take() {
            // Readers pass over it, and the next transaction waits for its end.
            drop(transaction.abort());
        }
    }

    async fn open(&mut self) -> Result<&mut Transaction, PublishError> {
        if self.open.is_none() {
            self.open = Some(self.producer.begin().await.map_err(of_transaction)?);
            self.timer.begin(Instant::now());
        }
        match &mut self.open {
            Some(transaction) => Ok(transaction),
            None => unreachable!("it was begun above"),
        }
    }
}

/// Every failure ends with the producer being dropped, whichever call reported it. The next producer learns from it.
impl Drop for Transactions {
    fn drop(&mut self) {
        self.commit_bytes_max();
        let now = Instant::now();
        let Some((bytes, age)) = self.timer.unfinished(now) else { return };
        let was_throttled = !self.client.throttle_time().is_zero();
        let mut limit = self.limit.lock();
        if limit.failed(bytes, age, was_throttled, now) {
            let cause = if was_throttled { "throttles this client" } else { "is slow or unreachable" };
            tracing::warn!(
                bytes,
                limit = limit.bytes(now),
                "a commit did not complete within transaction.timeout.ms because the cluster {cause}; retrying with \
                 smaller commits. Raise transaction.timeout.ms if this repeats"
            );
        }
    }
}

/// The error for records that were queued together, which does not identify the record at fault.
fn of_gathered(error: ProduceError) -> PublishError {
    match of_produce(error) {
        PublishError::RecordRefused(reason) => PublishError::TransactionRefused(reason),
        error => error,
    }
}

fn with_commit_time(mut headers: Vec<Header>, micros: Option<i64>) -> Vec<Header> {
    headers.extend(micros.map(|time| Header { key: COMMIT_TIME_HEADER.into(), value: Some(time.to_string().into()) }));
    headers
}

impl Stored {
    /// The commit time of the last published row.
    pub(crate) fn commit_time_ms(&self) -> Option<i64> {
        commit_time_of(&self.headers).map(|micros| micros / 1000)
    }

    /// Those of `topics` to which the connector has published records with keys.
    pub(crate) fn own_topics(&self, mut topics: Vec<TopicListing>) -> Vec<TopicListing> {
        let mut counts = PartitionCounts::default();
        counts.resume(&self.headers);
        topics.retain(|topic| {
            self.topics().any(|own| own == topic.name) || counts.count(&topic.name, topic.topic_id.as_u128()).is_some()
        });
        topics
    }

    /// The first of the topics to which the connector has published records with keys.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.headers.iter().filter_map(|header| header.key.strip_prefix(super::partition_counts::HEADER_PREFIX))
    }
}

fn commit_time_of(headers: &[Header]) -> Option<i64> {
    let header = headers.iter().find(|header| &*header.key == COMMIT_TIME_HEADER)?;
    str::from_utf8(header.value.as_deref()?).ok()?.parse().ok()
}

fn progress_record(topic: Arc<str>, key: &Bytes, value: Bytes, headers: Vec<Header>) -> ProducerRecord {
    ProducerRecord {
        topic,
        partition: Some(0),
        key: Some(key.clone()),
        value: Some(value),
        headers,
        timestamp_ms: None,
    }
}

/// Writes `records` in a transaction of their own.
async fn commit_alone(producer: &TransactionalProducer, records: Vec<ProducerRecord>) -> Result<(), PublishError> {
    let transaction = producer.begin().await.map_err(of_transaction)?;
    transaction.send_all(records.into_iter().map(|record| (record, None)).collect()).await.map_err(of_produce)?;
    transaction.commit().await.map_err(of_transaction)
}

/// Copies the progress to `topic` and marks the old topic as stale, in one transaction.
pub(super) async fn move_progress(
    producer: &TransactionalProducer,
    stored: &Stored,
    topic: &str,
    key: &Bytes,
) -> Result<(), PublishError> {
    let from = stored.topic.as_str();
    let records = vec![
        progress_record(topic.into(), key, progress::encode(&stored.progress), stored.headers.clone()),
        progress_record(from.into(), key, Progress::moved_to(topic), Vec::new()),
    ];
    match commit_alone(producer, records).await {
        Ok(()) => {
            tracing::info!(
                from,
                to = topic,
                "progress.topic.prefix or the database system has changed; moved the progress to the new topic"
            );
            Ok(())
        }
        Err(error @ PublishError::Unavailable(_)) => Err(error),
        Err(error) => Err(PublishError::Refused(
            format!(
                "the progress cannot be moved from topic {from} to {topic} ({}). Allow WRITE on both topics for one \
                 start, or restore the previous progress.topic.prefix",
                causes::text(&error)
            )
            .into(),
        )),
    }
}
