//! Deletes closed dead letters once they are as old as the outbox's retention, so that their payloads expire like any other.
//!
//! Pruning counts a connector's letters to rule out that one was lost while it was open. So each deleted letter first gets
//! a receipt in the state topic, which has its position and nothing of its event.
//!
//! Kafka deletes only the start of a partition, so an open letter keeps those after it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use pillion_client::{AclOperation, Client, ConsumedRecord, Offset, ProducerConfig, ProducerRecord};
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::{
    Letter, LetterError, LetterState, READ_BYTES, access, has_letters, position_of, scan, scan_with_states, slot_of,
    state_topic,
};
use crate::config::ConnectorConfig;
use crate::progress::mark::LetterPosition;

/// The start of a receipt's key. Any other key of the state topic is a letter's id.
const KEY_PREFIX: &str = "deleted ";
const VERSION: u32 = 1;
/// The most letters that one call deletes.
const LETTERS_MAX: usize = 10_000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Connectors share a topic, and a count must not overlap a deletion.
pub(super) static TURN: Mutex<()> = Mutex::const_new(());

#[derive(Serialize, Deserialize)]
struct Receipt {
    version: u32,
    source: String,
    position: LetterPosition,
    partition: i32,
    offset: i64,
}

/// Deletes the closed letters that are older than `retention`, other than those of the connectors with `kept_slots`.
pub(in crate::admin) async fn erase_closed(
    client: &Client,
    config: &ConnectorConfig,
    retention: Duration,
    kept_slots: &[&str],
) -> Result<(), LetterError> {
    let (topic, _turn) = (&config.dead_letter_topic, TURN.lock().await);
    if !has_letters(client, config).await? {
        return Ok(());
    }
    let expiry_ms = now_ms().saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
    let (mut receipts, mut blocked) = (Vec::new(), BTreeSet::new());
    let collect = |record: &ConsumedRecord, state: Option<LetterState>| {
        let is_due = state.is_some_and(|state| state != LetterState::Open) && record.timestamp_ms < expiry_ms;
        let source = Letter(record).source().filter(|source| !kept_slots.contains(&slot_of(source)));
        match source.zip(position_of(record)) {
            Some((source, position))
                if is_due && !blocked.contains(&record.partition) && receipts.len() < LETTERS_MAX =>
            {
                let (partition, offset) = (record.partition, record.offset);
                receipts.push(Receipt { version: VERSION, source: source.to_owned(), position, partition, offset });
            }
            _ => drop(blocked.insert(record.partition)),
        }
    };
    scan_with_states((client, client), topic, READ_BYTES, collect).await?;
    if receipts.is_empty() {
        return Ok(());
    }
    if access::permits(client, topic, &[AclOperation::Delete]).await? == Some(false) {
        return Err(LetterError::Forbidden(format!("the user needs Delete on {topic}")));
    }

    let (producer, mut deliveries) = (client.producer(ProducerConfig::default()), Vec::new());
    for receipt in &receipts {
        deliveries.push(producer.send(receipt.record(topic)).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    let starts = BTreeMap::from_iter(receipts.iter().map(|receipt| (receipt.partition, receipt.offset + 1)));
    for deleted in client.admin().delete_records(topic, starts.into_iter().collect(), TIMEOUT).await? {
        deleted.result?;
    }
    tracing::info!(topic, letters = receipts.len(), "deleted closed dead letters");
    Ok(())
}

/// Counts the deleted letters that the connector named `source` wrote for the rows at `positions`.
pub(super) async fn count_erased(
    client: &Client,
    topic: &str,
    source: &str,
    positions: &RangeInclusive<LetterPosition>,
) -> Result<u64, LetterError> {
    let starts = client.admin().list_offsets(topic, Offset::Earliest).await?;
    if access::check_states(client, topic, &[AclOperation::Read]).await.is_err() {
        return Ok(0);
    }
    let (mut count, mut counted) = (0, BTreeMap::new());
    let add = |record: &ConsumedRecord| {
        let is_receipt = record.key.as_deref().is_some_and(|key| key.starts_with(KEY_PREFIX.as_bytes()));
        let receipt = record
            .value
            .as_deref()
            .filter(|_| is_receipt)
            .and_then(|value| serde_json::from_slice::<Receipt>(value).ok());
        if let Some(Receipt { partition, offset, .. }) = receipt.filter(|it| it.version == VERSION && it.source == source && positions.contains(&it.position))
            && starts.iter().any(|start| start.partition == partition && start.offset > Some(offset))
            // An interrupted deletion writes its receipts again.
            && counted.get(&partition).is_none_or(|last| offset > *last)
        {
            counted.insert(partition, offset);
            count += 1;
        }
        Ok(())
    };
    scan(client, &state_topic(topic), READ_BYTES, add).await?;
    Ok(count)
}

impl Receipt {
    fn record(&self, topic: &str) -> ProducerRecord {
        let Self { source, position: (lsn, ordinal), partition, offset, .. } = self;
        ProducerRecord {
            topic: state_topic(topic).into(),
            partition: Some(0),
            key: Some(format!("{KEY_PREFIX}{source} {lsn} {ordinal} {partition} {offset}").into()),
            value: Some(serde_json::json!(self).to_string().into()),
            headers: Vec::new(),
            timestamp_ms: None,
        }
    }
}
