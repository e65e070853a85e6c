//! Reads a topic's committed records up to the end that it had at one moment.

use std::ops::Range;
use std::time::Duration;

use pillion_client::{
    AdminError, Assignment, Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, ConsumerLimits, ErrorCode,
    IsolationLevel, Offset,
};
use thiserror::Error;
use tokio::time::Instant;

const POLL: Duration = Duration::from_millis(100);
/// The time without progress after which reading stops.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The offsets of each of a topic's partitions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Extent(pub(crate) Vec<(i32, Range<i64>)>);

#[derive(Debug, Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("an open transaction hides the end of topic {0}")]
    OpenTransaction(String),
    #[error("topic {0} returned no records for {seconds} s", seconds = STALL_TIMEOUT.as_secs())]
    Stalled(String),
}

impl ReadError {
    pub(crate) fn is_forbidden(&self) -> bool {
        let code = match self {
            ReadError::Client(error) => error.error_code(),
            ReadError::Admin(error) => error.error_code(),
            ReadError::OpenTransaction(_) | ReadError::Stalled(_) => None,
        };
        code == Some(ErrorCode::TopicAuthorizationFailed)
    }
}

pub(crate) fn is_unknown(error: &AdminError) -> bool {
    error.error_code() == Some(ErrorCode::UnknownTopicOrPartition)
}

impl Extent {
    /// It ends at the high watermark, not the last stable offset: a committed record may follow an open transaction.
    pub(crate) async fn of(client: &Client, topic: &str) -> Result<Extent, AdminError> {
        let admin = client.admin();
        admin.describe_topics(&[topic.to_owned()]).await?;
        let ends = admin.list_offsets(topic, Offset::Latest).await?;
        let starts = admin.list_offsets(topic, Offset::Earliest).await?;
        let ranges = starts
            .iter()
            .zip(&ends)
            .map(|(start, end)| (start.partition, start.offset.unwrap_or(0)..end.offset.unwrap_or(0)));
        Ok(Extent(ranges.collect()))
    }

    pub(crate) fn offsets(&self) -> u64 {
        self.0.iter().map(|(_, range)| (range.end - range.start).max(0).unsigned_abs()).sum()
    }

    /// The partitions from whose start records were removed.
    pub(crate) fn truncated(&self) -> impl Iterator<Item = i32> {
        self.0.iter().filter(|(_, range)| range.start > 0).map(|(partition, _)| *partition)
    }
}

/// Reads one partition after another, so that it buffers one fetch.
pub(crate) struct TopicReader<'a> {
    client: &'a Client,
    topic: &'a str,
    /// In reverse order.
    left: Extent,
    /// Assigned to the last partition of `left`.
    consumer: Option<Consumer>,
    is_overtaken: bool,
    memory_bytes: Option<usize>,
}

impl<'a> TopicReader<'a> {
    pub(crate) fn new(client: &'a Client, topic: &'a str, extent: &Extent) -> TopicReader<'a> {
        let left = Extent(extent.0.iter().rev().cloned().collect());
        TopicReader { client, topic, left, consumer: None, is_overtaken: false, memory_bytes: None }
    }

    /// Fetches little at a time, and fails at a record or a decoder that needs more than `memory_bytes`.
    pub(crate) fn within(self, memory_bytes: usize) -> TopicReader<'a> {
        TopicReader { memory_bytes: Some(memory_bytes), ..self }
    }

    pub(crate) fn offsets_left(&self) -> u64 {
        self.left.offsets()
    }

    /// Whether retention has removed records before they were read.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.is_overtaken
    }

    /// The next records of one partition, possibly none; `None` at the end. After
    /// [`ReadError::OpenTransaction`], it continues with the next partition.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<ConsumedRecord>>, ReadError> {
        while self.left.0.pop_if(|(_, range)| range.is_empty()).is_some() {
            self.consumer = None;
        }
        let Some((partition, range)) = self.left.0.last_mut() else { return Ok(None) };
        let (topic, partition, deadline) = (self.topic, *partition, Instant::now() + STALL_TIMEOUT);
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            None => {
                let mut config = ConsumerConfig {
                    isolation_level: IsolationLevel::ReadCommitted,
                    fetch_max_wait: POLL,
                    ..ConsumerConfig::default()
                };
                let mut limits = ConsumerLimits::default();
                if let Some(bytes) = self.memory_bytes {
                    (config.fetch_max_bytes, limits.poll_bytes) = (128 << 10, 256 << 10);
                    (limits.field_bytes, limits.decoder_bytes, limits.headers) = (bytes, 2 * bytes, Some(2048));
                }
                let mut consumer = self.client.consumer(config);
                consumer.set_limits(limits);
                consumer
                    .assign(vec![Assignment { topic: topic.to_owned(), partition, start: Offset::At(range.start) }])
                    .await?;
                self.consumer.insert(consumer)
            }
        };
        while Instant::now() < deadline {
            let mut records = match consumer.poll(POLL).await {
                Err(ClientError::OffsetOutOfRange { .. }) => {
                    self.is_overtaken = true;
                    consumer.seek(topic, partition, Offset::Earliest)?;
                    continue;
                }
                polled => polled?,
            };
            if let Some(position) = consumer.position(topic, partition).filter(|position| *position > range.start) {
                records.retain(|record| range.contains(&record.offset));
                range.start = position;
                return Ok(Some(records));
            }
        }
        let stable = self.client.admin().list_stable_offsets(topic).await?;
        if !stable.iter().any(|listed| listed.partition == partition && listed.offset <= Some(range.start)) {
            return Err(ReadError::Stalled(topic.to_owned()));
        }
        range.start = range.end;
        Err(ReadError::OpenTransaction(topic.to_owned()))
    }
}
