//! Facts with which a caller checks that a log is still the one that it has read before.
//!
//! Leader epochs are not enough: a broker that is restored from a copy reuses them.

use std::sync::{Arc, Weak};

use uuid::Uuid;

use super::Consumer;
use crate::connection::Connection;

impl Consumer {
    /// Whether a partition has been fetched over a second connection, or under a second topic id. Records that were polled
    /// since then may be of another log.
    #[must_use]
    pub fn has_changed_source(&self) -> bool {
        self.has_changed_source
    }

    /// For each partition, numbers that identify the batch at the offset of its last seek, even if that has a marker or
    /// aborted or unreadable records. `None` until it is fetched, and if compaction has removed any of its records.
    pub fn start_batches(&self) -> impl Iterator<Item = Option<[i64; 3]>> {
        self.assigned.iter().map(|assigned| assigned.start_batch)
    }

    /// Each partition's [`Consumer::position`], in the order of the assignment.
    pub fn next_offsets(&self) -> impl Iterator<Item = Option<i64>> {
        self.assigned.iter().map(super::Assigned::position)
    }
}

/// The topic id and the connection of a fetch.
#[derive(Debug, Clone)]
pub(super) struct Source(Uuid, Weak<Connection>);

impl Source {
    pub(super) fn new(topic_id: Uuid, connection: &Arc<Connection>) -> Self {
        Self(topic_id, Arc::downgrade(connection))
    }
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 && self.1.ptr_eq(&other.1)
    }
}
