//! The state and counters of a running subscription.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::deletions::Deletions;
use super::event_types::EventTypes;
use super::queue::Queue;
use super::type_backlogs::TypeBacklog;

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
    /// The table has reached `max.pending` or `max.table.bytes`, so the backlog stays in the topics.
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
    /// The last count of each type's events. It is valid only together with `queue`, and older if the table is large.
    pub type_backlogs: Arc<[TypeBacklog]>,
    /// The time at which the longest waiting event was last seen to change.
    pub advanced_at: Option<Instant>,
    /// Whether events have arrived faster than the workers took them during the last minutes.
    pub is_backlog_growing: bool,
    /// The offsets that wait in its topics, once they have been measured.
    pub lag: Option<u64>,
    /// Whether a broker in this process reports `lag`.
    pub is_lag_reported: bool,
    /// The time since which offsets have waited while it could not deliver.
    pub lagging_since: Option<Instant>,
    /// The time at which the delivery or a catch-up last waited for room in the table.
    pub full_at: Option<Instant>,
}

impl SubscriptionSnapshot {
    /// The part of the backlog that is only in the topics: the lag, and the events that a catch-up has yet to deliver.
    pub fn backlog_in_topics(&self) -> Option<u64> {
        let catching_up = self.types.all.iter().filter(|event_type| event_type.is_catching_up);
        Some(self.lag? + catching_up.map(|event_type| event_type.set_aside).sum::<u64>())
    }

    /// The age of the oldest unhandled event. For one that is still in its topic, it counts from the end of the delivery.
    pub fn oldest_unhandled(&self) -> Option<Duration> {
        let in_table = self.queue.as_ref().and_then(|queue| queue.oldest.as_ref());
        let in_table = in_table.map(|event| Duration::from_millis(event.sent_age_ms));
        in_table.max(self.lagging_since.map(|time| time.elapsed()))
    }

    /// As [`oldest_unhandled`](Self::oldest_unhandled), but it counts from the end of any delay that a handler has asked for.
    pub fn oldest_due(&self) -> Option<Duration> {
        let in_table = self.queue.as_ref().and_then(Queue::longest_waiting);
        in_table.map(|event| event.since_delay(event.sent_age_ms)).max(self.lagging_since.map(|time| time.elapsed()))
    }

    pub(super) fn set_lag(&mut self, lag: u64) {
        let is_reading = matches!(
            self.state,
            SubscriptionState::Delivering
                | SubscriptionState::Degraded
                | SubscriptionState::Full
                | SubscriptionState::Standby
        );
        self.lag = Some(lag);
        self.lagging_since = (lag > 0 && !is_reading).then(|| self.lagging_since.unwrap_or_else(Instant::now));
    }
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

    /// Lets a broker in this process report the number of offsets that wait in its topics.
    pub fn set_lag(&self, lag: u64) {
        self.update(|status| {
            status.is_lag_reported = true;
            status.set_lag(lag);
        });
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut SubscriptionSnapshot) -> T) -> T {
        change(&mut self.snapshot.lock())
    }

    /// Returns the previous error.
    pub(super) fn set(&self, state: SubscriptionState, error: Option<String>) -> Option<String> {
        let mut status = self.snapshot.lock();
        status.state = state;
        if state == SubscriptionState::Delivering {
            status.lagging_since = None;
        }
        std::mem::replace(&mut status.error, error)
    }
}
