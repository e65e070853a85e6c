//! Finds out from a connector's progress topic which topics and records it has written. Its database is not needed.
//!
//! A record does not name its connector. However, it shares a transaction with a progress record, so their batches have
//! the same producer id.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use pillion_client::batches::BatchHeader;
use pillion_client::{Client, ClientError, ConsumedRecord, Header, Offset, TopicListing};

use super::KafkaCluster;
use super::partition_counts::HEADER_PREFIX;
use super::predecessor::{is_other_service, namesakes};
use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::progress::{self, system_id_of};
use crate::status::Status;

/// The offsets at the end of a progress topic that are read. Some of them are markers and aborted records.
const TAIL_OFFSETS: i64 = 16;
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// A response exceeds its usual size only for a single batch, which the consumer has just read too.
const EVENT_BATCH_BYTES_MAX: usize = 128 << 20;

/// The ids among `wanted` with which the connector has published, as far as `client` can read its progress.
pub async fn own_producer_ids(
    client: &Client,
    config: &ConnectorConfig,
    topics: &[TopicListing],
    wanted: &BTreeSet<i64>,
) -> BTreeSet<i64> {
    let mut own = BTreeSet::new();
    for topic in progress_topics(config, topics) {
        let found = &producer_ids(client, topic).await.unwrap_or_default() & wanted;
        if !found.is_empty() && own_headers(client, config, topic).await.is_some() {
            own.extend(found);
        }
    }
    own
}

/// The ids with which the connector has published from servers that have been replaced, and whose progress is retired.
pub(crate) async fn retired_producer_ids(client: &Client, config: &ConnectorConfig) -> BTreeSet<i64> {
    let (topics, mut ids) = (client.admin().list_topics().await.unwrap_or_default(), BTreeSet::new());
    // A retired topic does not say which service it belonged to.
    if !namesakes(client, config).await.is_empty() {
        return ids;
    }
    for topic in progress_topics(config, &topics) {
        if matches!(progress::read(client, topic).await, Ok(None) | Err(progress::ReadingError::Moved { .. })) {
            ids.extend(producer_ids(client, topic).await.unwrap_or_default());
        }
    }
    ids
}

/// Adds the topics in the stored progress to the connector's status.
pub(crate) async fn recall_destinations(connector: &Connector) {
    let Ok(client) = KafkaCluster::new(connector).command_client().await else { return };
    let topics = client.admin().list_topics().await.unwrap_or_default();
    for topic in progress_topics(connector, &topics) {
        let headers = own_headers(&client, connector, topic).await;
        add_destinations(&connector.status, &headers.unwrap_or_default());
    }
    client.shutdown().await;
}

/// Adds the topics whose partition counts a progress record has.
pub(super) fn add_destinations(status: &Status, progress_headers: &[Header]) {
    for topic in progress_headers.iter().filter_map(|header| header.key.strip_prefix(HEADER_PREFIX)) {
        status.add_destination(topic);
    }
}

fn progress_topics<'a>(config: &ConnectorConfig, topics: &'a [TopicListing]) -> Vec<&'a str> {
    topics.iter().map(|topic| topic.name.as_str()).filter(|name| system_id_of(name, &config.slot).is_some()).collect()
}

/// The headers of the last progress record, unless another service with the same slot name wrote it.
async fn own_headers(client: &Client, config: &ConnectorConfig, topic: &str) -> Option<Vec<Header>> {
    let (_, headers) = progress::read(client, topic).await.ok()??;
    (!is_other_service(config, &headers)).then_some(headers)
}

/// The producer ids at both ends of a progress topic. A restart keeps the id, so there is usually only one.
pub(crate) async fn producer_ids(client: &Client, topic: &str) -> Option<BTreeSet<i64>> {
    let admin = client.admin();
    let start = admin.list_offsets(topic, Offset::Earliest).await.ok()?.first()?.offset?;
    let end = admin.list_stable_offsets(topic).await.ok()?.first()?.offset?;
    let reader = client.batch_reader(RESPONSE_BYTES_MAX);
    let mut ids = BTreeSet::new();
    for offset in BTreeSet::from([start, start.max(end.saturating_sub(TAIL_OFFSETS))]) {
        let response = reader.fetch(topic, &[(0, offset)]).await.ok()?;
        let batches = response.iter().flat_map(|partition| &partition.batches);
        ids.extend(batches.filter_map(|batch| BatchHeader::parse(batch).ok()).map(|header| header.producer_id));
    }
    Some(ids)
}

/// The offsets of the batches that one of `producers` has written, among those of `records`, which are of one partition.
pub(crate) async fn offsets_of(
    client: &Client,
    records: &[ConsumedRecord],
    producers: &BTreeSet<i64>,
) -> Result<Vec<RangeInclusive<i64>>, ClientError> {
    let (Some(first), Some(last)) = (records.first(), records.last()) else { return Ok(Vec::new()) };
    let (reader, mut next, mut own) = (client.batch_reader(EVENT_BATCH_BYTES_MAX), first.offset, Vec::new());
    while next <= last.offset {
        let response = reader.fetch(&first.topic, &[(first.partition, next)]).await?;
        let batches = response.iter().flat_map(|partition| &partition.batches);
        let before = next;
        for header in batches.filter_map(|batch| BatchHeader::parse(batch).ok()) {
            let end = header.base_offset + i64::from(header.last_offset_delta);
            own.extend(producers.contains(&header.producer_id).then_some(header.base_offset..=end));
            next = next.max(end + 1);
        }
        if next == before {
            return Err(ClientError::OffsetOutOfRange {
                topic: first.topic.to_string(),
                partition: first.partition,
                offset: next,
            });
        }
    }
    Ok(own)
}
