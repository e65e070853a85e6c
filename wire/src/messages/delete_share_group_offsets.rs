//! DeleteShareGroupOffsets (key 92), version 0.
//!
//! Deletes an empty share group's state for whole topics (KIP-932).

use uuid::Uuid;

use crate::Message;

/// The topics whose state to delete.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 92,
    name = "DeleteShareGroupOffsets",
    versions = "0",
    flexible = "0+",
    response = "DeleteShareGroupOffsetsResponse"
)]
pub struct DeleteShareGroupOffsetsRequest {
    /// The group's id.
    pub group_id: String,
    /// One entry per topic.
    pub topics: Vec<DeleteShareGroupOffsetsRequestTopic>,
}

/// One topic of the request.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DeleteShareGroupOffsetsRequestTopic {
    /// The topic's name.
    pub topic_name: String,
}

/// One result per topic.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 92, name = "DeleteShareGroupOffsets", versions = "0", flexible = "0+")]
pub struct DeleteShareGroupOffsetsResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// One entry per topic.
    pub responses: Vec<DeleteShareGroupOffsetsResponseTopic>,
}

/// The result for one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DeleteShareGroupOffsetsResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The topic's id.
    pub topic_id: Uuid,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
}
