//! ShareAcknowledge (key 79), versions 1 to 2.
//!
//! Acknowledges acquired records without fetching more (KIP-932).
//!
//! Versions: 2 added lock renewal (KIP-1222).

use uuid::Uuid;

pub use super::share_fetch::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint};
use crate::Message;

/// Pillion's session epoch for a request that rejects one record without a session. Apache Kafka refuses it.
pub const OPERATOR_EPOCH: i32 = i32::MIN + 1;

/// The acknowledgements.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 79,
    name = "ShareAcknowledge",
    versions = "1-2",
    flexible = "0+",
    response = "ShareAcknowledgeResponse"
)]
pub struct ShareAcknowledgeRequest {
    /// The group's id.
    #[field(nullable = "0+", default = None)]
    pub group_id: Option<String>,
    /// The member's id.
    #[field(nullable = "0+")]
    pub member_id: Option<String>,
    /// Counts the share session's requests; -1 closes the session.
    pub share_session_epoch: i32,
    /// Whether any acknowledgement renews a lock.
    #[field(versions = "2+")]
    pub is_renew_ack: bool,
    /// One entry per topic.
    pub topics: Vec<AcknowledgeTopic>,
}

/// One topic's acknowledgements.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AcknowledgeTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// One entry per partition.
    pub partitions: Vec<AcknowledgePartition>,
}

/// One partition's acknowledgements.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AcknowledgePartition {
    /// The partition's index.
    pub partition_index: i32,
    /// Acknowledged offset ranges, in ascending order.
    pub acknowledgement_batches: Vec<AcknowledgementBatch>,
}

/// One result per partition.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 79, name = "ShareAcknowledge", versions = "1-2", flexible = "0+")]
pub struct ShareAcknowledgeResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// Milliseconds for which acquired records stay locked.
    #[field(versions = "2+", ignorable)]
    pub acquisition_lock_timeout_ms: i32,
    /// One entry per topic.
    pub responses: Vec<ShareAcknowledgeTopicResponse>,
    /// The addresses of the leaders named by `current_leader`.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The result for one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct ShareAcknowledgeTopicResponse {
    /// The topic's id.
    pub topic_id: Uuid,
    /// One entry per partition.
    pub partitions: Vec<PartitionData>,
}

/// The result for one partition.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct PartitionData {
    /// The partition's index.
    pub partition_index: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// The partition's leader, when the request went to another broker.
    pub current_leader: LeaderIdAndEpoch,
}
