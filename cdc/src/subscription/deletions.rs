//! Finds the deleted topics whose events were all delivered, which need no operator.
//!
//! Kafka's protocol cannot report where a deleted topic ended, so only a broker in the same process can supply that.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use super::position::Log;
use super::store::Positions;

const KNOWN_MAX: usize = 1_024;

/// A topic that the broker has deleted.
#[derive(Debug, Clone)]
pub struct Deletion {
    /// The topic's id.
    pub id: Uuid,
    /// The topic's name.
    pub name: String,
    /// The offset after each partition's last record, if that is known.
    pub ends: Option<Vec<i64>>,
}

/// A shared handle to the broker's knowledge of deleted topics.
#[derive(Clone, Default)]
pub struct Deletions(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    lookup: Option<Box<dyn Fn() -> Vec<Deletion> + Send>>,
    /// The topics that the subscription has forgotten, and those of their successors that it has found. The newest is first.
    known: Vec<(String, Uuid)>,
}

impl State {
    fn deletions(&self) -> Vec<Deletion> {
        self.lookup.as_ref().map(|lookup| lookup()).unwrap_or_default()
    }

    fn knows(&self, id: Uuid) -> bool {
        self.known.iter().any(|(_, known)| *known == id)
    }

    fn add(&mut self, name: &str, id: Uuid) {
        if !self.knows(id) {
            self.known.truncate(KNOWN_MAX - 1);
            self.known.insert(0, (name.to_owned(), id));
        }
    }
}

impl Deletions {
    /// Sets the function that lists the broker's latest deletions, newest first.
    pub fn set_lookup(&self, lookup: impl Fn() -> Vec<Deletion> + Send + 'static) {
        self.0.lock().lookup = Some(Box::new(lookup));
    }

    /// The forgotten topics that were created and deleted again before the subscription found them. Each is returned once.
    pub fn take_missed(&self) -> Vec<String> {
        let mut state = self.0.lock();
        let mut forgotten = BTreeSet::new();
        let mut missed = Vec::new();
        for Deletion { id, name, ends } in state.deletions().into_iter().rev() {
            if state.knows(id) {
                forgotten.insert(name);
            } else if forgotten.contains(&name) && ends.is_none_or(|ends| ends.iter().any(|end| *end > 0)) {
                state.add(&name, id);
                missed.push(name);
            }
        }
        missed
    }

    /// The deleted topics in which every position had reached the end. A new topic may have taken the name.
    pub(super) fn fully_delivered(&self, positions: &Positions) -> Vec<Deletion> {
        let mut deletions = self.0.lock().deletions();
        deletions.retain(|Deletion { id, name, ends }| {
            let is_delivered = |(partition, end): (i32, &i64)| match positions.get(&(name.clone(), partition)) {
                Some(position) => {
                    position.topic_id == id.to_string() && !position.diverged && position.next_offset >= *end
                }
                None => partition > 0 && *end == 0,
            };
            ends.as_ref().is_some_and(|ends| (0..).zip(ends).all(is_delivered))
        });
        deletions
    }

    /// Notes that the subscription is about to forget these topics, and returns their names.
    pub(super) fn forget(&self, deletions: Vec<Deletion>) -> Vec<String> {
        let mut state = self.0.lock();
        deletions.iter().for_each(|it| state.add(&it.name, it.id));
        deletions.into_iter().map(|it| it.name).collect()
    }

    /// Notes that the subscription has a position in this log, and so will notice its deletion by itself.
    pub(super) fn note_position(&self, log: &Log) {
        let mut state = self.0.lock();
        if state.known.iter().any(|(name, _)| *name == log.topic) {
            state.add(&log.topic, log.topic_id);
        }
    }
}

impl fmt::Debug for Deletions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Deletions")
    }
}

#[cfg(test)]
mod tests {
    use super::super::position::Position;
    use super::*;

    fn log(id: u128) -> Log {
        Log {
            topic: "t".into(),
            partition: 0,
            topic_id: Uuid::from_u128(id),
            leader_epoch: 0,
            start_epoch: 0,
            start: 0,
            end: 9,
        }
    }

    fn deletion(id: u128, ends: Option<Vec<i64>>) -> Deletion {
        Deletion { id: Uuid::from_u128(id), name: "t".into(), ends }
    }

    #[test]
    fn a_deleted_topic_is_finished_only_if_every_partition_was_read_to_its_end() {
        let positions = Positions::from([(("t".to_owned(), 0), Position::at(&log(1), 5))]);
        for (ends, expected) in [(None, 0), (Some(vec![5, 0]), 1), (Some(vec![6]), 0), (Some(vec![5, 1]), 0)] {
            let deletions = Deletions::default();
            deletions.set_lookup(move || vec![deletion(2, Some(vec![0])), deletion(1, ends.clone())]);
            assert_eq!(deletions.fully_delivered(&positions).len(), expected);
        }
    }

    #[test]
    fn a_successor_that_was_deleted_unseen_is_reported_once() {
        let deletions = Deletions::default();
        deletions.set_lookup(|| [4, 3, 2, 1].map(|id| deletion(id, Some(vec![1]))).into());
        assert!(deletions.take_missed().is_empty());
        deletions.forget(vec![deletion(2, None)]);
        deletions.note_position(&log(4));
        assert_eq!(deletions.take_missed(), ["t"]);
        assert!(deletions.take_missed().is_empty());
    }
}
