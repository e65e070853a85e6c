//! Finds the deleted topics whose events were all delivered, which need no operator.
//!
//! Kafka's protocol cannot report where a deleted topic ended, so only a broker in the same process can supply that.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use super::store::Positions;

type Lookup = Arc<dyn Fn(Uuid) -> Option<Vec<i64>> + Send + Sync>;

/// A shared handle to the broker's knowledge of deleted topics.
#[derive(Clone, Default)]
pub struct Deletions(Arc<Mutex<Option<Lookup>>>);

impl Deletions {
    /// Sets the function that returns the offset after each partition's last record, for the id of a deleted topic.
    pub fn set_lookup(&self, lookup: impl Fn(Uuid) -> Option<Vec<i64>> + Send + Sync + 'static) {
        *self.0.lock() = Some(Arc::new(lookup));
    }

    /// The deleted topics in which every position had reached the end. A new topic may have taken the name.
    pub(super) fn fully_delivered(&self, positions: &Positions) -> Vec<String> {
        let Some(lookup) = self.0.lock().clone() else { return Vec::new() };
        let mut topics = Vec::new();
        for first in positions.values().filter(|position| position.partition == 0) {
            let Some(ends) = first.topic_id.parse().ok().and_then(&*lookup) else { continue };
            let is_delivered = |(partition, end)| match positions.get(&(first.topic.clone(), partition)) {
                Some(position) => !position.diverged && position.next_offset >= end,
                None => end == 0,
            };
            if (0..).zip(ends).all(is_delivered) {
                topics.push(first.topic.clone());
            }
        }
        topics
    }
}

impl fmt::Debug for Deletions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Deletions")
    }
}

#[cfg(test)]
mod tests {
    use super::super::position::{Log, Position};
    use super::*;

    #[test]
    fn a_deleted_topic_is_finished_only_if_every_partition_was_read_to_its_end() {
        let log = Log {
            topic: "t".into(),
            partition: 0,
            topic_id: Uuid::max(),
            leader_epoch: 0,
            start_epoch: 0,
            start: 0,
            end: 9,
        };
        let positions = Positions::from([(("t".to_owned(), 0), Position::at(&log, 5))]);
        for (ends, expected) in [(None, 0), (Some(vec![5, 0]), 1), (Some(vec![6]), 0), (Some(vec![5, 1]), 0)] {
            let deletions = Deletions::default();
            deletions.set_lookup(move |_| ends.clone());
            assert_eq!(deletions.fully_delivered(&positions).len(), expected);
        }
    }
}
