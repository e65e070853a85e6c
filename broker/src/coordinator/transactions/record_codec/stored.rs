//! Kafka's `TransactionLogValue` with two more tagged fields, which Kafka and earlier releases skip (KIP-915).

use pillion_wire::Message;
use pillion_wire::messages::transaction_records::PartitionsSchema;
use uuid::Uuid;

/// [`pillion_wire::messages::TransactionLogValue`] documents Kafka's fields. That type is public, so it cannot gain any.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "1+")]
pub(super) struct StoredValue {
    pub(super) producer_id: i64,
    #[field(versions = "1+", tag = 0, default = -1, ignorable)]
    pub(super) previous_producer_id: i64,
    #[field(versions = "1+", tag = 1, default = -1, ignorable)]
    pub(super) next_producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) transaction_timeout_ms: i32,
    pub(super) transaction_status: i8,
    #[field(nullable = "0+")]
    pub(super) transaction_partitions: Option<Vec<PartitionsSchema>>,
    pub(super) transaction_last_update_timestamp_ms: i64,
    pub(super) transaction_start_timestamp_ms: i64,
    #[field(versions = "1+", tag = 2, ignorable)]
    pub(super) client_transaction_version: i16,
    #[field(versions = "1+", tag = 28780)]
    pub(super) condition: StoredCondition,
    #[field(versions = "1+", tag = 28781)]
    pub(super) unsynced: StoredMarkers,
}

/// The condition of a decision. A record without one has no batches.
#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct StoredCondition {
    pub(super) leader_epoch: i32,
    pub(super) batches: Vec<StoredBatch>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct StoredBatch {
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) last_offset: i64,
}

/// The markers of an unsynced commit. A record without one has no partitions.
#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct StoredMarkers {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) partitions: Vec<PartitionsSchema>,
}
