//! The records of `__share_group_state`, in Kafka's formats.
//!
//! ```text
//! key:   type int16 (0 snapshot, 1 update), then group id, topic id and partition
//! value: version int16, then the snapshot or the update; a null value deletes the share partition
//! ```

use bytes::Bytes;
use pillion_wire::codec::{decode_versioned, encode_versioned};
use pillion_wire::records::Record;
use pillion_wire::{DecodeError, EncodeError, Message};
use thiserror::Error;
use uuid::Uuid;

use super::key::ShareKey;
use super::window::{Run, State};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// Both types have the same key, so the type is encoded as its version.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1")]
struct StateKey {
    group_id: String,
    topic_id: Uuid,
    partition: i32,
}

/// Kafka's `ShareSnapshotValue`: the whole state of a share partition.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct Snapshot {
    pub(super) snapshot_epoch: i32,
    /// Kafka fences writers with these two epochs. They are kept as Kafka left them.
    pub(super) state_epoch: i32,
    pub(super) leader_epoch: i32,
    /// -1 until the first fetch.
    pub(super) start_offset: i64,
    #[field(tag = 0, default = -1)]
    pub(super) delivery_complete_count: i32,
    pub(super) create_timestamp: i64,
    pub(super) write_timestamp: i64,
    pub(super) state_batches: Vec<StateBatch>,
    /// Pillion's own tag, which Kafka skips: the broker's leader epoch in which the state last matched the topic's log.
    #[field(tag = 10000, default = -1)]
    pub(super) log_epoch: i32,
}

/// Kafka's `ShareUpdateValue`: changes since the previous record.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct Update {
    pub(super) snapshot_epoch: i32,
    pub(super) leader_epoch: i32,
    /// -1 if it is unchanged.
    pub(super) start_offset: i64,
    #[field(tag = 0, default = -1)]
    pub(super) delivery_complete_count: i32,
    pub(super) state_batches: Vec<StateBatch>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct StateBatch {
    pub(super) first_offset: i64,
    pub(super) last_offset: i64,
    delivery_state: i8,
    delivery_count: i16,
}

impl StateBatch {
    /// The stored form of a run. Acquired offsets are stored as they were before their lock.
    pub(super) fn of(run: &Run) -> Self {
        let (delivery_state, delivery_count) = match run.state {
            State::Available | State::Delayed { .. } => (0, run.count),
            State::Acquired { .. } => (0, run.count - 1),
            State::Accepted => (2, run.count),
            State::Archiving { .. } => (3, run.count),
            State::Archived => (4, run.count),
        };
        Self { first_offset: run.first, last_offset: run.last, delivery_state, delivery_count }
    }

    /// Where batches overlap, the one with the higher precedence applies. (0, 0) is an offset that was never delivered.
    pub(super) fn precedence(&self) -> (i16, i8) {
        (self.delivery_count, self.delivery_state)
    }

    /// The state and the delivery count. The format has no reason for a dead letter, so it is inferred from the count.
    pub(super) fn delivery(&self, delivery_limit: i16) -> (State, i16) {
        let state = match self.delivery_state {
            2 => State::Accepted,
            3 => State::Archiving { is_rejected: self.delivery_count < delivery_limit },
            4 => State::Archived,
            _ => State::Available,
        };
        (state, self.delivery_count)
    }

    fn is_valid(&self) -> bool {
        (0..=self.last_offset).contains(&self.first_offset)
            && self.last_offset < i64::MAX
            && (0..=4).contains(&self.delivery_state)
            && self.delivery_count >= 0
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Snapshot(Snapshot),
    Update(Update),
    Tombstone,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StateRecord {
    pub(super) key: ShareKey,
    pub(super) value: Value,
}

/// A record that cannot be loaded.
#[derive(Debug, Error)]
pub(crate) enum CodecError {
    #[error("the record is malformed, or of an unknown type: {0}")]
    Decode(#[from] DecodeError),
    #[error("the record has an invalid state batch")]
    Batch,
}

impl StateRecord {
    pub(super) fn approximate_bytes(&self) -> usize {
        80 + self.key.group.len() + 20 * self.batches().len()
    }

    /// # Errors
    /// If the group id is too long for its length field.
    pub(crate) fn encode(&self) -> Result<Record, EncodeError> {
        let (kind, value) = match &self.value {
            Value::Snapshot(snapshot) => (SNAPSHOT, Some(encode_versioned(snapshot, 0)?)),
            Value::Update(update) => (UPDATE, Some(encode_versioned(update, 0)?)),
            Value::Tombstone => (SNAPSHOT, None),
        };
        let ShareKey { group, topic_id, partition } = &self.key;
        let key = StateKey { group_id: group.to_string(), topic_id: *topic_id, partition: *partition };
        Ok(Record { key: Some(encode_versioned(&key, kind)?), value, ..Record::default() })
    }

    /// # Errors
    /// [`CodecError`].
    pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, CodecError> {
        let (kind, StateKey { group_id, topic_id, partition }) = decode_versioned(key)?;
        let value = match value {
            None => Value::Tombstone,
            Some(value) if kind == SNAPSHOT => Value::Snapshot(decode_versioned(value)?.1),
            Some(value) => Value::Update(decode_versioned(value)?.1),
        };
        let record = Self { key: ShareKey { group: group_id.into(), topic_id, partition }, value };
        if record.batches().iter().all(StateBatch::is_valid) { Ok(record) } else { Err(CodecError::Batch) }
    }

    fn batches(&self) -> &[StateBatch] {
        match &self.value {
            Value::Snapshot(snapshot) => &snapshot.state_batches,
            Value::Update(update) => &update.state_batches,
            Value::Tombstone => &[],
        }
    }
}
