//! ShareGroupDescribe (key 77), version 1.
//!
//! Describes share groups and their members (KIP-932).

use uuid::Uuid;

use crate::Message;

/// The groups to describe.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 77,
    name = "ShareGroupDescribe",
    versions = "1",
    flexible = "0+",
    response = "ShareGroupDescribeResponse"
)]
pub struct ShareGroupDescribeRequest {
    /// The groups' ids.
    pub group_ids: Vec<String>,
    /// Ask for the operations that the client may perform on each group.
    pub include_authorized_operations: bool,
}

/// The described groups.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 77, name = "ShareGroupDescribe", versions = "1", flexible = "0+")]
pub struct ShareGroupDescribeResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// One entry per group.
    pub groups: Vec<DescribedGroup>,
}

/// One group.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribedGroup {
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// The group's id.
    pub group_id: String,
    /// `Empty`, `Stable` or `Dead`.
    pub group_state: String,
    /// Grows with each change of members, subscriptions or topics.
    pub group_epoch: i32,
    /// The group epoch for which the assignment was computed.
    pub assignment_epoch: i32,
    /// The assignor in use.
    pub assignor_name: String,
    /// The members.
    pub members: Vec<Member>,
    /// Bit set of permitted group operations; `i32::MIN` when not asked for.
    #[field(default = i32::MIN)]
    pub authorized_operations: i32,
}

/// One member of a group.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct Member {
    /// The member's id.
    pub member_id: String,
    /// The member's rack.
    #[field(nullable = "0+", default = None)]
    pub rack_id: Option<String>,
    /// The member's epoch.
    pub member_epoch: i32,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// The subscribed topics.
    pub subscribed_topic_names: Vec<String>,
    /// The member's current assignment.
    pub assignment: Assignment,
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
    /// The topic's name.
    pub topic_name: String,
    /// The partition indexes.
    pub partitions: Vec<i32>,
}
