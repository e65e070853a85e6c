//! ShareFetch (key 78), versions 1 to 2.
//!
//! Acquires records for a share group member, and optionally acknowledges earlier ones (KIP-932).
//!
//! Versions: 2 added the acquire mode (KIP-1206) and lock renewal (KIP-1222).

use uuid::Uuid;

use crate::{Message, Records};

/// Changes to the share session, acknowledgements and fetch limits.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 78, name = "ShareFetch", versions = "1-2", flexible = "0+", response = "ShareFetchResponse")]
pub struct ShareFetchRequest {
    /// The group's id.
    #[field(nullable = "0+", default = None)]
    pub group_id: Option<String>,
    /// The member's id.
    #[field(nullable = "0+")]
    pub member_id: Option<String>,
    /// 0 opens the share session, -1 closes it; otherwise it counts the session's requests.
    pub share_session_epoch: i32,
    /// Milliseconds to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// Bytes to accumulate before responding.
    pub min_bytes: i32,
    /// Bytes of records at most; the first batch is returned even when larger.
    #[field(default = i32::MAX)]
    pub max_bytes: i32,
    /// Records to acquire at most; acquire mode 0 rounds up to a batch boundary.
    pub max_records: i32,
    /// The preferred number of records in each acquired range.
    pub batch_size: i32,
    /// 0 acquires whole batches, 1 keeps strictly to `max_records`.
    #[field(versions = "2+", ignorable)]
    pub share_acquire_mode: i8,
    /// Whether any acknowledgement renews a lock.
    #[field(versions = "2+")]
    pub is_renew_ack: bool,
    /// One entry per topic.
    pub topics: Vec<FetchTopic>,
    /// The partitions to remove from the share session.
    pub forgotten_topics_data: Vec<ForgottenTopic>,
}

/// One topic to fetch or acknowledge.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct FetchTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// One entry per partition.
    pub partitions: Vec<FetchPartition>,
}

/// One partition to fetch or acknowledge.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct FetchPartition {
    /// The partition's index.
    pub partition_index: i32,
    /// Acknowledged offset ranges, in ascending order.
    pub acknowledgement_batches: Vec<AcknowledgementBatch>,
}

/// Acknowledgements for a range of offsets.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AcknowledgementBatch {
    /// The first offset of the range.
    pub first_offset: i64,
    /// The last offset of the range, inclusive.
    pub last_offset: i64,
    /// One type for the whole range, or one per offset: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    pub acknowledge_types: Vec<i8>,
}

/// One topic's partitions to remove from the session.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct ForgottenTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition indexes.
    pub partitions: Vec<i32>,
}

/// The acquired records and the acknowledgement results.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 78, name = "ShareFetch", versions = "1-2", flexible = "0+")]
pub struct ShareFetchResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
    /// Milliseconds for which acquired records stay locked.
    pub acquisition_lock_timeout_ms: i32,
    /// One entry per topic.
    pub responses: Vec<ShareFetchableTopicResponse>,
    /// The addresses of the leaders named by `current_leader`.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The result for one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct ShareFetchableTopicResponse {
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
    /// Kafka error code of the acknowledgements; 0 means none.
    pub acknowledge_error_code: i16,
    /// A description of the acknowledgement error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub acknowledge_error_message: Option<String>,
    /// The partition's leader, when the request went to another broker.
    pub current_leader: LeaderIdAndEpoch,
    /// Whole batches, which may include records outside `acquired_records`. Never null.
    pub records: Records,
    /// The offset ranges that the member now holds locks on.
    pub acquired_records: Vec<AcquiredRecords>,
}

/// A partition's leader and its epoch.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct LeaderIdAndEpoch {
    /// The leader's broker id; -1 when unknown.
    pub leader_id: i32,
    /// The partition's leader epoch.
    pub leader_epoch: i32,
}

/// A range of acquired offsets.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AcquiredRecords {
    /// The first offset of the range.
    pub first_offset: i64,
    /// The last offset of the range, inclusive.
    pub last_offset: i64,
    /// How many times the records have been delivered, including this time.
    pub delivery_count: i16,
}

/// A broker's address.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct NodeEndpoint {
    /// The broker's id.
    pub node_id: i32,
    /// The broker's host name or address.
    pub host: String,
    /// The broker's port.
    pub port: i32,
    /// The broker's rack, if it has one.
    #[field(nullable = "0+", default = None)]
    pub rack: Option<String>,
}
