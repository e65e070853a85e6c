//! Names in the data directory: which names a topic may have (Kafka's `Topic.validate`), and the broker's own files.

use thiserror::Error;

/// Characters in a name.
pub(crate) const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The catalogue's directory. It is never `__cluster_metadata-0`, which is Kafka's and has another format.
pub(crate) const CATALOGUE_DIRECTORY: &str = "__pillion_catalogue-0";
/// The file of recovery points.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The file of high watermarks, which only a member of a replica set reads and writes.
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The journal of small appends.
pub(crate) const JOURNAL: &str = "pillion.journal";
/// A replica set member's record of how much of the catalogue is in effect.
pub(crate) const APPLIED_CATALOGUE: &str = "pillion-catalogue-applied";
/// A replica set member's copy of the row, with the set's secret.
pub(crate) const REPLICA_SET: &str = "pillion.replica-set";
/// An empty file in a restored directory whose logs have descending leader epochs, as Kafka may write them.
pub(crate) const KAFKA_EPOCHS: &str = "pillion-kafka-epochs";
/// The longest name that file systems accept.
const FILE_NAME_BYTES_MAX: usize = 255;

/// Names whose folders are the broker's own catalogue, and Kafka's.
pub(crate) const RESERVED: [&str; 2] = ["__pillion_catalogue", "__cluster_metadata"];

/// The coordinators' topics.
pub(crate) const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", SHARE_STATE_TOPIC];

/// The topic of share partitions' state. Earlier releases let users create a topic of this name.
pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// A name no topic may have.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "topic name is not allowed: it must have 1 to 249 characters from a-z, A-Z, 0-9, '.', '_' and '-', and must not be '.', '..' or the name of the metadata topic"
)]
pub(crate) struct InvalidTopicName;

/// Checks a name.
///
/// # Errors
/// [`InvalidTopicName`].
pub(crate) fn check_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let valid =
        (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed) && name != "." && name != "..";
    let valid = valid && !RESERVED.contains(&name);
    if valid { Ok(()) } else { Err(InvalidTopicName) }
}

/// Whether a topic of this name is one of the broker's own.
pub(crate) fn is_internal(name: &str) -> bool {
    INTERNAL.contains(&name)
}

/// Whether a topic of this name would take an internal one's place, or collide with it.
pub(crate) fn is_reserved(name: &str) -> bool {
    is_internal(&name.replace('.', "_"))
}

/// Topic and partition that a folder's name says; nothing for the catalogue and for Kafka's metadata, whose names no
/// topic may have.
pub(crate) fn partition_of(name: &str) -> Option<(&str, i32)> {
    let (topic, index) = name.rsplit_once('-')?;
    let index = index.parse().ok().filter(|index| *index >= 0)?;
    check_topic_name(topic).ok().map(|()| (topic, index))
}

/// `name` and `suffix`, the former cut so that file systems take it: a topic's name alone may have 249 bytes.
pub(crate) fn name_with(name: &str, suffix: &str) -> String {
    format!("{}{suffix}", &name[..name.floor_char_boundary(FILE_NAME_BYTES_MAX - suffix.len())])
}
