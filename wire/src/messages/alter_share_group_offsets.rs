//! AlterShareGroupOffsets (key 91), version 0.
//!
//! Moves the start offsets of an empty share group (KIP-932).

use uuid::Uuid;

use crate::Message;

/// The new start offsets.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 91,
    name = "AlterShareGroupOffsets",
    versions = "0",
    flexible = "0+",
    response = "AlterShareGroupOffsetsResponse"
)]
pub struct AlterShareGroupOffsetsRequest {
    /// The group's id.
    pub group_id: String,
    /// One entry per topic.
    pub topics: Vec<AlterShareGroupOffsetsRequestTopic>,
}

/// One topic of the request.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AlterShareGroupOffsetsRequestTopic {
    /// The topic's name.
    pub topic_name: String,
    /// One entry per partition.
    pub partitions: Vec<AlterShareGroupOffsetsRequestPartition>,
}

/// One partition of the request.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AlterShareGroupOffsetsRequestPartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The share partition's start offset: every earlier record is finished.
    pub start_offset: i64,
}

/// One result per partition.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 91, name = "AlterShareGroupOffsets", versions = "0", flexible = "0+")]
pub struct AlterShareGroupOffsetsResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// One entry per topic.
    pub responses: Vec<AlterShareGroupOffsetsResponseTopic>,
}

/// The result for one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AlterShareGroupOffsetsResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The topic's id.
    pub topic_id: Uuid,
    /// One entry per partition.
    pub partitions: Vec<AlterShareGroupOffsetsResponsePartition>,
}

/// The result for one partition.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AlterShareGroupOffsetsResponsePartition {
    /// The partition's index.
    pub partition_index: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
}
