//! ConsumerGroupHeartbeat (key 68), versions 0 to 1.
//!
//! Joins, stays in or leaves a consumer group, and carries assignments both ways (KIP-848).
//!
//! Versions: 1 added regular expression subscriptions and member ids chosen by the client (KIP-1082).

use uuid::Uuid;

use crate::Message;

/// A member's state; optional fields are `None` when unchanged.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 68,
    name = "ConsumerGroupHeartbeat",
    versions = "0-1",
    flexible = "0+",
    response = "ConsumerGroupHeartbeatResponse"
)]
pub struct ConsumerGroupHeartbeatRequest {
    /// The group's id.
    pub group_id: String,
    /// The member's id.
    pub member_id: String,
    /// The member's epoch; 0 joins, -1 leaves, -2 leaves temporarily as a static member.
    pub member_epoch: i32,
    /// A static member's `group.instance.id`.
    #[field(nullable = "0+", default = None)]
    pub instance_id: Option<String>,
    /// The member's rack.
    #[field(nullable = "0+", default = None)]
    pub rack_id: Option<String>,
    /// Milliseconds the member may take to revoke partitions; -1 when unchanged.
    #[field(default = -1)]
    pub rebalance_timeout_ms: i32,
    /// The subscribed topics.
    #[field(nullable = "0+", default = None)]
    pub subscribed_topic_names: Option<Vec<String>>,
    /// The subscribed pattern, in RE2/J syntax; empty removes it.
    #[field(versions = "1+", nullable = "1+", default = None)]
    pub subscribed_topic_regex: Option<String>,
    /// The server-side assignor that the member prefers.
    #[field(nullable = "0+", default = None)]
    pub server_assignor: Option<String>,
    /// The partitions that the member owns.
    #[field(nullable = "0+", default = None)]
    pub topic_partitions: Option<Vec<TopicPartitions>>,
}

/// Some partitions of one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicPartitions {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition indexes.
    pub partitions: Vec<i32>,
}

/// The member's epoch and, when needed, its assignment.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 68, name = "ConsumerGroupHeartbeat", versions = "0-1", flexible = "0+")]
pub struct ConsumerGroupHeartbeatResponse {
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
