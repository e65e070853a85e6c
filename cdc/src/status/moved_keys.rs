//! The topics in which added partitions may have reordered a key's records.

use std::sync::Arc;

use pillion_trace_context::clock::now_ms;

use super::Status;

const TOPICS_MAX: usize = 20;

/// The latest such change of a topic since the process started.
#[derive(Debug, Clone)]
pub struct MovedKeys {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The time at which the keys moved, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The change, and the consumers that it affects.
    pub detail: String,
}

impl Status {
    /// Records and logs a change.
    pub(crate) fn add_moved_keys(&self, topic: &Arc<str>, detail: String) {
        tracing::warn!("a key's new records may overtake its earlier ones: {detail}");
        let mut changes = self.shared.moved_keys.lock();
        changes.retain(|change| change.topic != *topic);
        if changes.len() == TOPICS_MAX {
            changes.remove(0);
        }
        changes.push(MovedKeys { topic: Arc::clone(topic), time_ms: now_ms(), detail });
    }

    /// The connector's latest changes, oldest first.
    pub fn moved_keys(&self) -> Vec<MovedKeys> {
        self.shared.moved_keys.lock().clone()
    }
}
