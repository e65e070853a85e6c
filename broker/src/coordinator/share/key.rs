//! The identity of a share partition.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

/// One partition as one share group consumes it. A recreated topic has another id, and so other state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShareKey {
    pub(crate) group: Arc<str>,
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
}

impl ShareKey {
    /// The text whose hash chooses the partition of `__share_group_state`, as in Kafka.
    pub(super) fn placement(&self) -> String {
        format!("{}:{}:{}", self.group, URL_SAFE_NO_PAD.encode(self.topic_id.as_bytes()), self.partition)
    }

    /// The keys of all partitions of a group.
    pub(super) fn of_group(group: &Arc<str>) -> RangeInclusive<Self> {
        let key = |topic_id, partition| Self { group: Arc::clone(group), topic_id, partition };
        key(Uuid::nil(), i32::MIN)..=key(Uuid::max(), i32::MAX)
    }
}
