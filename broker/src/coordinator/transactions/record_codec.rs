//! The bytes of `__transaction_state`: Kafka's own, so that Kafka's tools read ours and we read Kafka's.
//!
//! Written: value version 1, as Kafka does from transaction.version 1 on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::codec::{decode_versioned, encode_versioned};
use pillion_wire::messages::transaction_records::{PartitionsSchema, StoredBatch, StoredCondition, StoredMarkers};
use pillion_wire::messages::{TransactionLogKey, TransactionLogValue};
use pillion_wire::records::Record;
use pillion_wire::{DecodeError, EncodeError};
use thiserror::Error;

use super::condition::{BatchPosition, Condition};
use super::event::{ProducerIdentity, TopicPartition};
use super::state::TransactionState;
use super::unsynced::CommitMarkers;

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;
/// What stands for none in ids, epochs and times.
pub(super) const NONE: i8 = -1;

/// How a transactional id stands, as it is written down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionValue {
    /// The producer's id.
    pub(crate) producer_id: i64,
    /// The id before it, when it was replaced because its epochs were used up; −1 for none.
    pub(crate) previous_producer_id: i64,
    /// The id that replaces it when the transaction has ended; −1 for none.
    pub(crate) next_producer_id: i64,
    /// The producer's epoch; −1 for a producer that never had one.
    pub(crate) epoch: i16,
    /// Milliseconds after which an open transaction is aborted.
    pub(crate) timeout_ms: i32,
    /// The state.
    pub(crate) state: TransactionState,
    /// The partitions of the transaction.
    pub(crate) partitions: Vec<TopicPartition>,
    /// When the transaction began, milliseconds since the Unix epoch; −1 for none.
    pub(crate) started_ms: i64,
    /// When the state last changed, milliseconds since the Unix epoch.
    pub(crate) updated_ms: i64,
    /// Version of transactions the client speaks.
    pub(crate) version: i16,
    /// The condition of a `PrepareCommit`, if it has one.
    pub(crate) condition: Option<Condition>,
    /// The markers of an earlier commit, if they may not be durable.
    pub(crate) unsynced: Option<CommitMarkers>,
}

/// A record: a transactional id, and how it stands; no value forgets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionRecord {
    /// The transactional id.
    pub(crate) transactional_id: Arc<str>,
    /// How it stands.
    pub(crate) value: Option<TransactionValue>,
}

/// Why a record is not understood.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum CodecError {
    /// Its bytes do not follow the format.
    #[error("the record is malformed: {0}")]
    Decode(#[from] DecodeError),
    /// Its key is of another kind.
    #[error("unknown record type {0}")]
    Kind(i16),
    /// Its state has no name.
    #[error("unknown transaction state {0}")]
    State(i8),
}

impl TransactionRecord {
    /// About how many bytes it takes in the log.
    pub(super) fn approximate_bytes(&self) -> usize {
        const FIELDS: usize = 128;
        let Some(value) = &self.value else { return FIELDS + self.transactional_id.len() };
        let partitions = value.partitions.iter().chain(value.unsynced.iter().flat_map(|markers| &markers.partitions));
        let condition = value.condition.as_ref().map_or(0, Condition::memory_bytes);
        FIELDS + condition + self.transactional_id.len() + partitions.map(|(topic, _)| topic.len() + 8).sum::<usize>()
    }
}

/// The bytes of a record.
///
/// # Errors
/// When a text is longer than the format's length fields can say.
pub(crate) fn encode(record: &TransactionRecord) -> Result<Record, EncodeError> {
    let key = TransactionLogKey { transactional_id: record.transactional_id.to_string() };
    let key = encode_versioned(&key, KEY_VERSION)?;
    let value = record.value.as_ref().map(|value| encode_versioned(&to_wire(value), VALUE_VERSION)).transpose()?;
    Ok(Record { key: Some(key), value, ..Record::default() })
}

/// What a key and a value say.
///
/// # Errors
/// [`CodecError`].
pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<TransactionRecord, CodecError> {
    if let Some(kind) = key.first_chunk().map(|bytes| i16::from_be_bytes(*bytes))
        && kind != KEY_VERSION
    {
        return Err(CodecError::Kind(kind));
    }
    let (_, key) = decode_versioned::<TransactionLogKey>(key)?;
    let value = value.map(|value| from_wire(decode_versioned::<TransactionLogValue>(value)?.1)).transpose()?;
    Ok(TransactionRecord { transactional_id: key.transactional_id.into(), value })
}

fn to_wire(value: &TransactionValue) -> TransactionLogValue {
    let partitions = by_topic(&value.partitions);
    TransactionLogValue {
        producer_id: value.producer_id,
        previous_producer_id: value.previous_producer_id,
        next_producer_id: value.next_producer_id,
        producer_epoch: value.epoch,
        next_producer_epoch: NONE.into(),
        transaction_timeout_ms: value.timeout_ms,
        transaction_status: value.state.number(),
        // Kafka leaves it out for an id that has begun nothing.
        transaction_partitions: (value.state != TransactionState::Empty).then_some(partitions),
        transaction_last_update_timestamp_ms: value.updated_ms,
        transaction_start_timestamp_ms: value.started_ms,
        client_transaction_version: value.version,
        condition: value.condition.as_ref().map(condition_to_wire).unwrap_or_default(),
        unsynced: value.unsynced.as_ref().map(markers_to_wire).unwrap_or_default(),
    }
}

fn from_wire(value: TransactionLogValue) -> Result<TransactionValue, CodecError> {
    let number = value.transaction_status;
    Ok(TransactionValue {
        producer_id: value.producer_id,
        previous_producer_id: value.previous_producer_id,
        next_producer_id: value.next_producer_id,
        epoch: value.producer_epoch,
        timeout_ms: value.transaction_timeout_ms,
        state: TransactionState::of_number(number).ok_or(CodecError::State(number))?,
        partitions: flatten(value.transaction_partitions.unwrap_or_default()),
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        version: value.client_transaction_version,
        condition: condition_from_wire(value.condition),
        unsynced: markers_from_wire(value.unsynced),
    })
}

fn by_topic(partitions: &[TopicPartition]) -> Vec<PartitionsSchema> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    topics
        .into_iter()
        .map(|(topic, partition_ids)| PartitionsSchema { topic: topic.to_owned(), partition_ids })
        .collect()
}

fn flatten(topics: Vec<PartitionsSchema>) -> Vec<TopicPartition> {
    let partitions = topics.into_iter().flat_map(|PartitionsSchema { topic, partition_ids }| {
        let topic: Arc<str> = topic.into();
        partition_ids.into_iter().map(move |partition| (Arc::clone(&topic), partition))
    });
    partitions.collect()
}

fn condition_to_wire(condition: &Condition) -> StoredCondition {
    let store = |&BatchPosition { topic_id, partition, last_offset }| StoredBatch { topic_id, partition, last_offset };
    StoredCondition { leader_epoch: condition.leader_epoch, batches: condition.batches.iter().map(store).collect() }
}

fn condition_from_wire(stored: StoredCondition) -> Option<Condition> {
    if stored.batches.is_empty() {
        return None;
    }
    let load = |StoredBatch { topic_id, partition, last_offset }| BatchPosition { topic_id, partition, last_offset };
    Some(Condition { leader_epoch: stored.leader_epoch, batches: stored.batches.into_iter().map(load).collect() })
}

fn markers_to_wire(markers: &CommitMarkers) -> StoredMarkers {
    let CommitMarkers { producer, partitions } = markers;
    StoredMarkers { producer_id: producer.id, producer_epoch: producer.epoch, partitions: by_topic(partitions) }
}

fn markers_from_wire(stored: StoredMarkers) -> Option<CommitMarkers> {
    if stored.partitions.is_empty() {
        return None;
    }
    let producer = ProducerIdentity { id: stored.producer_id, epoch: stored.producer_epoch };
    Some(CommitMarkers { producer, partitions: flatten(stored.partitions) })
}
