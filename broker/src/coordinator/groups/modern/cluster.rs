//! The read-only inputs of a group that come from the rest of the broker: topics and group configs.

use std::sync::Arc;
use std::time::Duration;

use regex_lite::Regex;
use uuid::Uuid;

use super::record::Kind;

/// What an assignment depends on of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicShape {
    pub(crate) id: Uuid,
    pub(crate) partitions: usize,
}

/// The effective timeouts of one group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) session_timeout: Duration,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) assignment_interval: Duration,
}

/// Lookups in memory, without I/O.
pub(crate) trait Cluster: std::fmt::Debug + Send + Sync {
    /// A number that changes whenever a topic is created, changed or deleted.
    fn topics_version(&self) -> u64;

    fn topic(&self, name: &str) -> Option<TopicShape>;

    fn topic_name(&self, id: Uuid) -> Option<Arc<str>>;

    /// The topics in which a group's offsets never expire.
    fn retained_topics(&self, group_id: &str) -> Option<Regex>;

    /// The broker's `defaults`, overridden by the group's configs.
    fn timing(&self, group_id: &str, kind: Kind, defaults: Timing) -> Timing;
}
