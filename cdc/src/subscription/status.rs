//! The state and counters of a running subscription.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use super::deletions::Deletions;
use super::event_types::EventTypes;
use super::queue::Queue;

/// The activity of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SubscriptionState {
    /// It has not connected yet.
    #[default]
    Starting,
    /// Another process delivers, or another member leads the replica set.
    Standby,
    /// The database or the cluster is unavailable.
    Waiting,
    /// It delivers records as they arrive.
    Delivering,
    /// The table has `max.pending` events, or too many are set aside, so the backlog stays in the topics.
    Full,
    /// An operator has to act. The subscription is retried meanwhile.
    Paused,
    /// A topic was deleted, and it delivers the others.
    Degraded,
}

impl SubscriptionState {
    /// Every state.
    pub const ALL: [Self; 7] =
        [Self::Starting, Self::Standby, Self::Waiting, Self::Delivering, Self::Full, Self::Paused, Self::Degraded];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        ["starting", "standby", "waiting", "delivering", "full", "paused", "degraded"][self as usize]
    }
}

/// A subscription at one moment. The counters start with the process.
#[derive(Debug, Clone, Default)]
pub struct SubscriptionSnapshot {
    /// Its activity.
    pub state: SubscriptionState,
    /// The reason why it is waiting, paused or degraded.
    pub error: Option<String>,
    /// The events inserted into the table.
    pub delivered: u64,
    /// The records skipped because their events had been delivered.
    pub duplicates: u64,
    /// The sessions that have begun to deliver. Each may first have changed the tables.
    pub sessions: u64,
    /// The named topics that do not exist.
    pub missing_topics: Vec<String>,
    /// The topics whose next records have been deleted.
    pub expired_topics: BTreeSet<String>,
    /// Whether it has read the records that the topics had when its session began.
    pub has_caught_up: bool,
    /// The table a few seconds ago; `None` if it cannot be read, and on a follower.
    pub queue: Option<Queue>,
    /// The event types a few seconds ago. There are none on a follower.
    pub types: Arc<EventTypes>,
    /// The time at which the oldest event was last seen to have left the table.
    pub advanced_at: Option<Instant>,
    /// Whether events have arrived faster than the workers took them during the last minutes.
    pub is_backlog_growing: bool,
    /// The offsets that wait in its topics, if the broker is in this process.
    pub lag: Option<u64>,
}

/// A shared handle to a subscription's status.
#[derive(Debug, Clone, Default)]
pub struct SubscriptionStatus {
    snapshot: Arc<Mutex<SubscriptionSnapshot>>,
    selects_no_topic: Arc<AtomicBool>,
    /// The topics that the broker in this process has deleted.
    pub deletions: Deletions,
}

impl SubscriptionStatus {
    /// The current status.
    pub fn snapshot(&self) -> SubscriptionSnapshot {
        self.snapshot.lock().clone()
    }

    /// The event types a few seconds ago.
    pub fn event_types(&self) -> Arc<EventTypes> {
        Arc::clone(&self.snapshot.lock().types)
    }

    /// Whether its last session found no topic to read.
    pub fn selects_no_topic(&self) -> bool {
        self.selects_no_topic.load(Ordering::Relaxed)
    }

    pub(super) fn set_selects_no_topic(&self, selects_none: bool) {
        self.selects_no_topic.store(selects_none, Ordering::Relaxed);
    }

    /// Marks a subscription that this process does not run for now.
    pub fn stand_by(&self) {
        self.set(SubscriptionState::Standby, None);
        self.update(|status| (status.queue, status.types) = Default::default());
    }

    /// Removes the report of handled undone events, which [`dismiss_handled`](super::dismiss_handled) has ended.
    pub fn clear_handled_undone(&self) {
        self.update(|status| status.queue.iter_mut().for_each(|queue| queue.handled_undone = None));
    }

    /// Sets the number of offsets that wait in its topics.
    pub fn set_lag(&self, lag: u64) {
        self.update(|status| status.lag = Some(lag));
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut SubscriptionSnapshot) -> T) -> T {
        change(&mut self.snapshot.lock())
    }

    /// Returns the previous error.
    pub(super) fn set(&self, state: SubscriptionState, error: Option<String>) -> Option<String> {
        let mut status = self.snapshot.lock();
        status.state = state;
        std::mem::replace(&mut status.error, error)
    }
}
