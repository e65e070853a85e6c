//! The state and counters of a running subscription.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::backlog::backlog_in_topics;
use super::deletions::Deletions;
use super::event_types::EventTypes;
use super::queue::Queue;
use super::type_backlogs::TypeBacklog;
use super::workers::Workers;

/// The delay of a reading of the table from which its last figures count as stale.
const STALE_TIME: Duration = Duration::from_secs(10);

/// The activity of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SubscriptionState {
    /// It has not connected yet.
    #[default]
    Starting,
    /// Another process delivers, another member leads the replica set, or this process holds it back.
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
    /// The reason why it is on standby. It is valid only in that state.
    pub standby_reason: &'static str,
    /// The events inserted into the table.
    pub delivered: u64,
    /// The records skipped because their events had been delivered.
    pub duplicates: u64,
    /// The sessions that have begun to deliver. Each may first have changed the tables.
    pub sessions: u64,
    /// The redeliveries that this process has made.
    pub redeliveries: u64,
    /// The named topics that do not exist.
    pub missing_topics: Vec<String>,
    /// The topics whose next records have been deleted.
    pub expired_topics: BTreeSet<String>,
    /// The topics that had deleted events which were set aside for a new handler, until that loss is recorded.
    pub missed_topics: BTreeSet<String>,
    /// Whether it has read the records that the topics had when its session began.
    pub has_caught_up: bool,
    /// The table a few seconds ago; `None` if it cannot be read, and on a follower.
    pub queue: Option<Queue>,
    /// The time at which the table is to be read again.
    pub reading_due_at: Option<Instant>,
    /// The event types a few seconds ago. They are current only together with `queue`.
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
    /// The part of the backlog that is only in the topics; `None` while nothing measures it.
    pub fn backlog_in_topics(&self) -> Option<u64> {
        let lag = self.lag.filter(|_| self.is_lag_reported || self.is_in_session())?;
        Some(backlog_in_topics(lag, &self.types))
    }

    /// The state of the workers; `None` if the table cannot be read.
    pub fn workers(&self) -> Option<Workers> {
        self.queue.as_ref().map(|_| self.types.workers)
    }

    /// The time for which a reading of the table has been overdue, if that makes the figures of `queue` stale.
    pub fn stale_for(&self, now: Instant) -> Option<Duration> {
        let overdue = now.checked_duration_since(self.reading_due_at?)?;
        (self.queue.is_some() && overdue >= STALE_TIME).then_some(overdue)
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
        let is_reading = self.is_in_session() || self.state == SubscriptionState::Standby;
        self.lag = Some(lag);
        self.lagging_since = (lag > 0 && !is_reading).then(|| self.lagging_since.unwrap_or_else(Instant::now));
    }

    pub(super) fn is_in_session(&self) -> bool {
        matches!(self.state, SubscriptionState::Delivering | SubscriptionState::Degraded | SubscriptionState::Full)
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

    /// Removes a topic from [`SubscriptionSnapshot::missed_topics`].
    pub fn loss_recorded(&self, topic: &str) {
        self.snapshot.lock().missed_topics.remove(topic);
    }

    /// Whether its last session found no topic to read.
    pub fn selects_no_topic(&self) -> bool {
        self.selects_no_topic.load(Ordering::Relaxed)
    }

    pub(super) fn set_selects_no_topic(&self, selects_none: bool) {
        self.selects_no_topic.store(selects_none, Ordering::Relaxed);
    }

    /// Marks a subscription that this process does not run for now. `reason` is a sentence for an operator.
    pub fn stand_by(&self, reason: &'static str) {
        self.update(|status| {
            (status.state, status.standby_reason, status.error) = (SubscriptionState::Standby, reason, None);
            (status.queue, status.types, status.lag) = Default::default();
        });
    }

    /// Marks a subscription that this process does not run until its database is available.
    pub fn wait_for_database(&self, error: String) {
        self.set(SubscriptionState::Waiting, Some(error));
    }

    /// Has an empty table read again soon, because this process has redelivered an event.
    pub fn note_redelivery(&self) {
        self.update(|status| status.redeliveries += 1);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_stale_once_their_reading_is_overdue() {
        let due_at = Instant::now();
        let snapshot =
            SubscriptionSnapshot { queue: Some(Queue::default()), reading_due_at: Some(due_at), ..Default::default() };
        assert_eq!(snapshot.stale_for(due_at + STALE_TIME / 2), None);
        assert_eq!(snapshot.stale_for(due_at + STALE_TIME), Some(STALE_TIME));
    }

    #[test]
    fn a_lag_that_nothing_measures_any_more_is_omitted() {
        let in_topics = |state, is_lag_reported| {
            SubscriptionSnapshot { state, is_lag_reported, lag: Some(7), ..Default::default() }.backlog_in_topics()
        };
        assert_eq!(in_topics(SubscriptionState::Full, false), Some(7));
        assert_eq!(in_topics(SubscriptionState::Waiting, true), Some(7));
        assert_eq!(in_topics(SubscriptionState::Waiting, false), None);
    }
}
