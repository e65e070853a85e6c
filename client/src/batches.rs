//! Fetches the committed batches of a topic without decoding them, one response of a bounded size at a time.
//!
//! A [`crate::Consumer`] prefetches, and holds whole records. A caller with little memory uses a [`BatchReader`] and
//! walks each batch with a [`RecordStream`] instead.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use pillion_wire::messages::FetchRequest;
use pillion_wire::messages::fetch::{FetchPartition, FetchTopic};
pub use pillion_wire::records::{
    BatchHeader, Field, FieldChunk, RecordStream, RecordSummary, RecordsError, StreamError, StreamLimits,
};
use pillion_wire::records::{HEADER_BYTES, read_marker};
use pillion_wire::{DecodeError, ErrorCode};

use crate::client::ClientShared;
use crate::connection::{ConnectionError, Pool};
use crate::consumer::IsolationLevel;
use crate::error::ClientError;

/// Fetch versions with transactions and without tagged fields. A truncated response in these can be read up to the cut.
const VERSIONS: (i16, i16) = (4, 11);
/// The most bytes requested for one partition, and for all. A broker exceeds both for the first batch.
pub(crate) const PARTITION_BYTES: i32 = 256 << 10;
const FETCH_BYTES: usize = 4 << 20;
const MAX_WAIT_MS: i32 = 250;
/// Attempts at a fetch that fails with a retriable error.
const ATTEMPTS: u32 = 4;

/// Fetches batches as a `read_committed` consumer sees them.
pub struct BatchReader {
    client: Arc<ClientShared>,
    pool: Pool,
    response_bytes_max: usize,
}

/// The fields of a Fetch request that differ between its users.
#[derive(Clone, Copy)]
pub(crate) struct FetchSettings {
    isolation: IsolationLevel,
    partition_bytes: i32,
    max_wait_ms: i32,
}

impl FetchSettings {
    /// A fetch that does not wait for records.
    pub(crate) fn immediate(isolation: IsolationLevel, partition_bytes: i32) -> Self {
        Self { isolation, partition_bytes, max_wait_ms: 0 }
    }
}

/// One partition's part of a response.
#[derive(Debug)]
pub struct PartitionBatches {
    /// The partition's number.
    pub partition: i32,
    /// Whole batches in order, without control batches and aborted ones. Their checksums are not verified, and the
    /// first may begin before the requested offset.
    pub batches: Vec<Bytes>,
    /// The header of the first batch, if the batch is larger than a response may be. `next_offset` is after it.
    pub oversized: Option<BatchHeader>,
    /// The offset to fetch next. It is the requested one if the response had no room for this partition.
    pub next_offset: i64,
    /// The last stable offset, before which there is more to fetch.
    pub stable_offset: i64,
}

/// A partition as the response encodes it.
struct PartitionData {
    partition: i32,
    code: ErrorCode,
    stable_offset: i64,
    /// The first offset and the producer id of each aborted transaction.
    aborted: Vec<(i64, i64)>,
    records: Bytes,
    is_truncated: bool,
}

impl BatchReader {
    pub(crate) fn new(client: Arc<ClientShared>, response_bytes_max: usize) -> Self {
        let mut connector = client.connector.clone();
        Arc::make_mut(&mut connector.config).max_response_size = Some(response_bytes_max);
        Self { client, pool: Pool::new(connector), response_bytes_max }
    }

    /// Fetches from the first of `positions` (partition and offset), and from the others that have the same leader.
    /// Earlier partitions take precedence when the response is full.
    ///
    /// # Errors
    /// [`ClientError::OffsetOutOfRange`], [`ClientError::UnknownPartition`], [`ClientError::Records`] for a corrupt
    /// header, or the last failure of a few attempts.
    pub async fn fetch(&self, topic: &str, positions: &[(i32, i64)]) -> Result<Vec<PartitionBatches>, ClientError> {
        let isolation = IsolationLevel::ReadCommitted;
        let settings = FetchSettings { isolation, partition_bytes: PARTITION_BYTES, max_wait_ms: MAX_WAIT_MS };
        self.fetch_with(topic, positions, settings).await
    }

    pub(crate) async fn fetch_with(
        &self,
        topic: &str,
        positions: &[(i32, i64)],
        settings: FetchSettings,
    ) -> Result<Vec<PartitionBatches>, ClientError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let fetched = self.fetch_once(topic, positions, settings).await;
            let is_retriable = match &fetched {
                Err(ClientError::Broker { code, .. }) => code.is_retriable(),
                Err(ClientError::Connection(error)) => error.is_retriable(),
                _ => false,
            };
            if !is_retriable || attempts == ATTEMPTS {
                return fetched;
            }
            self.client.metadata.request();
            tokio::time::sleep(self.client.connector.backoff.jittered(attempts)).await;
        }
    }

    async fn fetch_once(
        &self,
        topic: &str,
        positions: &[(i32, i64)],
        settings: FetchSettings,
    ) -> Result<Vec<PartitionBatches>, ClientError> {
        let Some(&(first, _)) = positions.first() else { return Ok(Vec::new()) };
        let timeout = self.client.config.request_timeout;
        let count = self.client.metadata.topic(topic, false, timeout).await?.partitions.len();
        if !usize::try_from(first).is_ok_and(|first| first < count) {
            return Err(ClientError::UnknownPartition { topic: topic.to_owned(), partition: first });
        }
        let cluster = self.client.metadata.cluster();
        let leader_of = |partition| cluster.leader(topic, partition).map(|(leader, _)| leader);
        let leader = leader_of(first);
        let broker = leader.and_then(|leader| cluster.brokers.get(&leader));
        let connection = self.pool.connection(broker.ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))?).await?;
        let version = connection.version_from::<FetchRequest>(VERSIONS.0, VERSIONS.1)?;
        let of_leader = positions.iter().filter(|(partition, _)| leader_of(*partition) == leader);
        let request = self.request(topic, of_leader, settings);
        let response = connection.exchange_later(&request, version, timeout).await;
        let mut frame = response.unwrap_or(Err(ConnectionError::NotAnswered { what: "Fetch" }))?;
        let malformed = |source| ClientError::from(ConnectionError::Decode { what: "Fetch", source });
        let (throttle_time_ms, code, count) = read_head(&mut frame, version).ok_or(malformed(DecodeError::TooLarge))?;
        self.client.connector.throttling.apply(&connection, "Fetch", throttle_time_ms);
        if !code.is_ok() {
            return Err(refused(code));
        }
        let mut fetched: Vec<PartitionBatches> = Vec::new();
        let mut is_first = true;
        for data in (0..count).map_while(|_| read_partition(&mut frame, version)).take(positions.len()) {
            let Some(&(partition, offset)) = positions.iter().find(|(wanted, _)| *wanted == data.partition) else {
                continue;
            };
            let topic = topic.to_owned();
            match data.code {
                ErrorCode::None => {}
                ErrorCode::OffsetOutOfRange => return Err(ClientError::OffsetOutOfRange { topic, partition, offset }),
                code => return Err(refused(code)),
            }
            let had_all_room = is_first;
            is_first &= data.records.is_empty();
            let corrupt = |source| ClientError::Records { topic, partition, offset, source: Arc::new(source) };
            fetched.push(split(data, offset, had_all_room).map_err(corrupt)?);
        }
        if fetched.is_empty() && count > 0 {
            return Err(malformed(DecodeError::TooLarge));
        }
        Ok(fetched)
    }

    fn request<'p>(
        &self,
        topic: &str,
        positions: impl Iterator<Item = &'p (i32, i64)>,
        settings: FetchSettings,
    ) -> FetchRequest {
        let partitions = positions.map(|&(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            current_leader_epoch: -1,
            partition_max_bytes: settings.partition_bytes,
            ..FetchPartition::default()
        });
        let (topic, partitions) = (topic.to_owned(), partitions.collect());
        FetchRequest {
            max_wait_ms: settings.max_wait_ms,
            min_bytes: 1,
            // The rest is left for the partitions' own fields.
            max_bytes: (self.response_bytes_max / 4 * 3).min(FETCH_BYTES) as i32,
            isolation_level: settings.isolation.code(),
            session_epoch: -1,
            topics: vec![FetchTopic { topic, topic_id: uuid::Uuid::nil(), partitions }],
            ..FetchRequest::default()
        }
    }
}

impl std::fmt::Debug for BatchReader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BatchReader").finish_non_exhaustive()
    }
}

/// Whether a request failed because its response exceeds [`crate::ClientConfig::max_response_size`].
#[must_use]
pub fn is_response_too_large(error: &ClientError) -> bool {
    match error {
        ClientError::Connection(ConnectionError::Decode { source: DecodeError::TooLarge, .. }) => true,
        ClientError::TimedOut { source: Some(source), .. } => is_response_too_large(source),
        _ => false,
    }
}

fn refused(code: ErrorCode) -> ClientError {
    ClientError::Broker { api: "Fetch", code, message: None }
}

/// Reads a response for one topic up to its partitions: the throttle time, the error and the number of partitions.
fn read_head(frame: &mut Bytes, version: i16) -> Option<(i32, ErrorCode, i32)> {
    let _correlation_id = frame.try_get_i32().ok()?;
    let throttle_time_ms = frame.try_get_i32().ok()?;
    let mut code = ErrorCode::None;
    if version >= 7 {
        code = ErrorCode::from_code(frame.try_get_i16().ok()?);
        let _session_id = frame.try_get_i32().ok()?;
    }
    if frame.try_get_i32().ok()? < 1 {
        return Some((throttle_time_ms, code, 0));
    }
    let name_bytes = usize::try_from(frame.try_get_i16().ok()?).ok()?;
    frame.advance(name_bytes.min(frame.len()));
    Some((throttle_time_ms, code, frame.try_get_i32().ok()?))
}

/// Reads the next partition; `None` if the frame was truncated before its records.
fn read_partition(frame: &mut Bytes, version: i16) -> Option<PartitionData> {
    let partition = frame.try_get_i32().ok()?;
    let code = ErrorCode::from_code(frame.try_get_i16().ok()?);
    let _high_watermark = frame.try_get_i64().ok()?;
    let stable_offset = frame.try_get_i64().ok()?;
    if version >= 5 {
        let _log_start_offset = frame.try_get_i64().ok()?;
    }
    let mut aborted = Vec::new();
    for _ in 0..frame.try_get_i32().ok()? {
        let producer_id = frame.try_get_i64().ok()?;
        aborted.push((frame.try_get_i64().ok()?, producer_id));
    }
    if version >= 11 {
        let _preferred_replica = frame.try_get_i32().ok()?;
    }
    let length = usize::try_from(frame.try_get_i32().ok()?).unwrap_or(0);
    let records = frame.split_to(length.min(frame.len()));
    Some(PartitionData { partition, code, stable_offset, aborted, is_truncated: records.len() < length, records })
}

/// Splits a partition's records into the batches that a `read_committed` consumer sees.
fn split(data: PartitionData, offset: i64, had_all_room: bool) -> Result<PartitionBatches, RecordsError> {
    let PartitionData { partition, stable_offset, mut aborted, mut records, is_truncated, .. } = data;
    let mut split =
        PartitionBatches { partition, batches: Vec::new(), oversized: None, next_offset: offset, stable_offset };
    aborted.sort_unstable_by(|one, other| other.cmp(one));
    let mut aborting = HashSet::new();
    let mut may_be_oversized = is_truncated && had_all_room;
    while records.len() >= HEADER_BYTES {
        let header = BatchHeader::parse(&records)?;
        let is_whole = header.size() <= records.len();
        if !is_whole && !may_be_oversized {
            break;
        }
        may_be_oversized = false;
        let batch = records.split_to(header.size().min(records.len()));
        while let Some((_, producer_id)) = aborted.pop_if(|(first_offset, _)| *first_offset <= header.last_offset()) {
            aborting.insert(producer_id);
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
        if header.is_control() {
            if is_aborted && read_marker(&batch)?.is_some_and(|marker| !marker.commit) {
                aborting.remove(&header.producer_id);
            }
        } else if is_whole && !is_aborted {
            split.batches.push(batch);
        } else if !is_aborted {
            split.oversized = Some(header);
        }
        split.next_offset = split.next_offset.max(header.next_offset());
    }
    Ok(split)
}
