//! Kafka's schemas for the records of consumer groups and share groups, with Kafka's field names.
//!
//! Records with the same layout share a struct. A key begins with its record type, and a value with version 0.

use bytes::Bytes;
use pillion_wire::{Codec, DecodeError, EncodeError, Message, Reader, Writer};
use uuid::Uuid;

/// The key of a record about the whole group. The record type stands in the place of the version.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "3-16")]
pub(super) struct GroupKey {
    pub(super) group_id: String,
}

/// The key of a record about one member or one regular expression.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "3-16")]
pub(super) struct EntryKey {
    pub(super) group_id: String,
    pub(super) entry: String,
}

/// ConsumerGroupMetadataValue (epoch and metadata hash), and both TargetAssignmentMetadataValues (epoch and timestamp).
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct EpochValue {
    pub(super) epoch: i32,
    #[field(tag = 0)]
    pub(super) detail: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ShareGroupMetadataValue {
    pub(super) epoch: i32,
    pub(super) metadata_hash: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ConsumerGroupMemberMetadataValue {
    #[field(nullable = "0+")]
    pub(super) instance_id: Option<String>,
    #[field(nullable = "0+")]
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) subscribed_topic_names: Vec<String>,
    #[field(nullable = "0+")]
    pub(super) subscribed_topic_regex: Option<String>,
    pub(super) rebalance_timeout_ms: i32,
    #[field(nullable = "0+")]
    pub(super) server_assignor: Option<String>,
    #[field(tag = 0, default = ClassicTag::Absent)]
    pub(super) classic_member_metadata: ClassicTag,
}

/// A tagged, nullable struct. Kafka takes a missing tag for a classic member without protocols, so the null must be
/// written. Its marker is 0, unlike the -1 of a nullable struct that is not tagged.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ClassicTag {
    Absent,
    Null,
    Present(ClassicMemberMetadata),
}

impl Codec for ClassicTag {
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        writer.put_unsigned_varint(u32::from(matches!(self, Self::Present(_))));
        match self {
            Self::Present(metadata) => metadata.encode(writer, version),
            Self::Absent | Self::Null => Ok(()),
        }
    }

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        match reader.get_unsigned_varint()? {
            0 => Ok(Self::Null),
            _ => ClassicMemberMetadata::decode(reader, version).map(Self::Present),
        }
    }

    fn sample(random: &mut dyn FnMut() -> u64, version: i16) -> Self {
        Self::Present(ClassicMemberMetadata::sample(random, version))
    }
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct ClassicMemberMetadata {
    pub(super) session_timeout_ms: i32,
    pub(super) supported_protocols: Vec<ClassicProtocol>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct ClassicProtocol {
    pub(super) name: String,
    pub(super) metadata: Bytes,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ShareGroupMemberMetadataValue {
    #[field(nullable = "0+")]
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) subscribed_topic_names: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct TargetAssignmentMemberValue {
    pub(super) topic_partitions: Vec<TopicPartitions>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ConsumerGroupCurrentMemberAssignmentValue {
    pub(super) member_epoch: i32,
    pub(super) previous_member_epoch: i32,
    pub(super) state: i8,
    pub(super) assigned_partitions: Vec<TopicPartitions>,
    pub(super) partitions_pending_revocation: Vec<TopicPartitions>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ShareGroupCurrentMemberAssignmentValue {
    pub(super) member_epoch: i32,
    pub(super) previous_member_epoch: i32,
    pub(super) state: i8,
    pub(super) assigned_partitions: Vec<TopicPartitions>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct TopicPartitions {
    pub(super) topic_id: Uuid,
    pub(super) partitions: Vec<i32>,
    /// Only in a consumer group's current assignment.
    #[field(tag = 0, nullable = "0+", default = None)]
    pub(super) assignment_epochs: Option<Vec<i32>>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ShareGroupStatePartitionMetadataValue {
    pub(super) initializing_topics: Vec<TopicPartitionsInfo>,
    pub(super) initialized_topics: Vec<TopicPartitionsInfo>,
    pub(super) deleting_topics: Vec<TopicInfo>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct TopicPartitionsInfo {
    pub(super) topic_id: Uuid,
    pub(super) topic_name: String,
    pub(super) partitions: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub(super) struct TopicInfo {
    pub(super) topic_id: Uuid,
    pub(super) topic_name: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct ConsumerGroupRegularExpressionValue {
    pub(super) topics: Vec<String>,
    /// Kafka's metadata offset. Pillion writes 0, so that Kafka resolves the expression again.
    pub(super) version: i64,
    pub(super) timestamp: i64,
}
