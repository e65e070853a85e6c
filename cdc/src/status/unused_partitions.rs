//! The topics whose added partitions the connector does not use, so that no key moves.

use std::sync::Arc;

use super::Status;

const TOPICS_MAX: usize = 20;

/// A topic that has more partitions than its keys are placed in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnusedPartitions {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The number of partitions that get keyed records.
    pub used: usize,
    /// The number of partitions that it has.
    pub total: usize,
    /// The reason why `topic.key.partitions=current` has not taken effect, if that is set.
    pub obstacle: Option<String>,
}

impl Status {
    /// Records a topic, and logs it if it is new.
    pub(crate) fn add_unused_partitions(&self, unused: UnusedPartitions) {
        let mut topics = self.shared.unused_partitions.lock();
        if topics.len() < TOPICS_MAX && topics.iter().all(|known| known.topic != unused.topic) {
            let UnusedPartitions { topic, used, total, obstacle } = &unused;
            tracing::warn!(%topic, obstacle, "only {used} of the topic's {total} partitions are used, so that no key moves");
            topics.push(unused);
        }
    }

    pub(crate) fn clear_unused_partitions(&self) {
        self.shared.unused_partitions.lock().clear();
    }

    /// Some of the topics with unused partitions.
    pub fn unused_partitions(&self) -> Vec<UnusedPartitions> {
        self.shared.unused_partitions.lock().clone()
    }
}
