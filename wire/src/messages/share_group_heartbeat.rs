//! ShareGroupHeartbeat (key 76), version 1.
//!
//! Joins, stays in or leaves a share group (KIP-932).

use uuid::Uuid;

use crate::Message;

/// A member's state; optional fields are `None` when unchanged.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 76,
    name = "ShareGroupHeartbeat",
    versions = "1",
    flexible = "0+",
    response = "ShareGroupHeartbeatResponse"
)]
pub struct ShareGroupHeartbeatRequest {
    /// The group's id.
    pub group_id: String,
    /// The member's id.
    pub member_id: String,
    /// The member's epoch; 0 joins, -1 leaves.
    pub member_epoch: i32,
    /// The member's rack.
    #[field(nullable = "0+", default = None)]
    pub rack_id: Option<String>,
    /// The subscribed topics.
    #[field(nullable = "0+", default = None)]
    pub subscribed_topic_names: Option<Vec<String>>,
}

/// The member's epoch and, when needed, its assignment.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 76, name = "ShareGroupHeartbeat", versions = "1", flexible = "0+")]
pub struct ShareGroupHeartbeatResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// The member's id.
    #[field(nullable = "0+", default = None)]
    pub member_id: Option<String>,
    /// The member's epoch.
    pub member_epoch: i32,
    /// Milliseconds until the next heartbeat is due.
    pub heartbeat_interval_ms: i32,
    /// The member's whole assignment; `None` when unchanged.
    #[field(nullable = "0+", default = None)]
    pub assignment: Option<Assignment>,
}

/// Assigned partitions, by topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct Assignment {
    /// One entry per topic.
    pub topic_partitions: Vec<TopicPartitions>,
}

/// Some partitions of one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicPartitions {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition indexes.
    pub partitions: Vec<i32>,
}
