//! The topics to which a connector is known to send, for the console's picture of the flow.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::Status;

const TOPICS_MAX: usize = 256;
const RECALL_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Destinations {
    topics: BTreeSet<String>,
    recalled_at: Option<Instant>,
}

impl Status {
    pub(crate) fn add_destination(&self, topic: &str) {
        let topics = &mut self.shared.destinations.lock().topics;
        if topics.len() < TOPICS_MAX {
            topics.insert(topic.to_owned());
        }
    }

    /// Whether the connector is known to send to a topic. The topic may have been deleted since.
    pub fn sends_to(&self, topic: &str) -> bool {
        self.shared.destinations.lock().topics.contains(topic)
    }

    /// The topics to which the connector is known to send.
    pub fn destinations(&self) -> Vec<String> {
        Vec::from_iter(self.shared.destinations.lock().topics.iter().cloned())
    }

    /// Whether the caller should recall the topics of the connector's earlier runs. It is true once in ten minutes.
    pub fn claim_recall(&self) -> bool {
        let mut destinations = self.shared.destinations.lock();
        let is_due = destinations.recalled_at.is_none_or(|time| time.elapsed() >= RECALL_INTERVAL);
        if is_due {
            destinations.recalled_at = Some(Instant::now());
        }
        is_due
    }
}
