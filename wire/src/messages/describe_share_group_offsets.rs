//! DescribeShareGroupOffsets (key 90), versions 0 to 1.
//!
//! Lists the start offsets of a share group's partitions (KIP-932).
//!
//! Versions: 1 added the lag (KIP-1226).

use uuid::Uuid;

use crate::Message;

/// The groups and partitions to describe.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 90,
    name = "DescribeShareGroupOffsets",
    versions = "0-1",
    flexible = "0+",
    response = "DescribeShareGroupOffsetsResponse"
)]
pub struct DescribeShareGroupOffsetsRequest {
    /// One entry per group.
    pub groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
}

/// One group of the request.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsRequestGroup {
    /// The group's id.
    pub group_id: String,
    /// The topics to describe; `None` for all that the group has state for.
    #[field(nullable = "0+")]
    pub topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
}

/// One topic of the request.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsRequestTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partition indexes.
    pub partitions: Vec<i32>,
}

/// The start offsets, by group.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 90, name = "DescribeShareGroupOffsets", versions = "0-1", flexible = "0+")]
pub struct DescribeShareGroupOffsetsResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// One entry per group.
    pub groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
}

/// The result for one group.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponseGroup {
    /// The group's id.
    pub group_id: String,
    /// One entry per topic.
    pub topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
}

/// The result for one topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The topic's id.
    pub topic_id: Uuid,
    /// One entry per partition.
    pub partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
}

/// The result for one partition.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponsePartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The share partition's start offset: every earlier record is finished.
    pub start_offset: i64,
    /// The partition's leader epoch.
    pub leader_epoch: i32,
    /// Records from the start offset on that are not finished; -1 when unknown.
    #[field(versions = "1+", default = -1, ignorable)]
    pub lag: i64,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+", default = None)]
    pub error_message: Option<String>,
}
