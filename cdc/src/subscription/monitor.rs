//! Puts readings of the table into the status. A reading takes longer the more events wait, so they are spaced by their
//! duration, which bounds their share of the database's time.

use std::time::Duration;

use tokio::time::Instant;

use super::database::Database;
use super::error::Result;
use super::filling::Filling;
use super::queue::Queue;
use super::status::{SubscriptionSnapshot, SubscriptionStatus};
use super::trend::{Sample, Trend};
use super::type_backlogs::TypeBacklog;
use super::undone_events;

const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Counting the types reads every row, so it may be put off for longer.
const TYPES_PAUSE_MAX: Duration = Duration::from_secs(300);
/// A smaller table is read in every round.
const LARGE_TABLE_EVENTS: u64 = 10_000;
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);
/// A table that is refilled as workers take events counts as full for this time after the delivery has waited.
const FULL_TIME: Duration = Duration::from_secs(5);
const FAILING_EVENTS_MAX: u32 = 20;

pub(super) struct Monitor {
    trend: Trend,
    latest: Reading,
    next_reading: Instant,
    next_type_count: Instant,
    next_warning: Instant,
}

/// The facts of a reading on which the maintenance depends.
#[derive(Clone, Copy, Default)]
pub(super) struct Reading {
    /// Whether the table has no events, and no undone ones are listed.
    pub(super) is_empty: bool,
    /// Whether an event is failing, or has waited for a minute.
    pub(super) is_stuck: bool,
}

impl Monitor {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            trend: Trend::default(),
            latest: Reading::default(),
            next_reading: now,
            next_type_count: now,
            next_warning: now,
        }
    }

    /// Reads the table if that is due, and returns the latest reading.
    pub(super) async fn update(&mut self, database: &Database<'_>, status: &SubscriptionStatus) -> Result<Reading> {
        let started = Instant::now();
        if started < self.next_reading {
            return Ok(self.latest);
        }
        let mut queue = Queue::read(database, FAILING_EVENTS_MAX).await?;
        let is_full = status.update(|it| it.full_at.is_some_and(|time| time.elapsed() < FULL_TIME));
        if is_full {
            queue.filling = Filling::read(database, queue.pending).await?;
        }
        let has_undone = queue.held.is_some() || queue.handled_undone.is_some();
        if has_undone {
            undone_events::forget_repeated(database).await?;
        }
        if queue.pending + queue.discarded > LARGE_TABLE_EVENTS {
            self.next_reading = started + PAUSE_MAX.min(started.elapsed() * PAUSE_FACTOR);
        }

        self.count_types(database, status, queue.pending).await;

        let is_stuck = queue.failing > 0 || queue.oldest.as_ref().is_some_and(|event| event.age_ms > 60_000);
        if is_full && is_stuck && started >= self.next_warning {
            let (pending, cause) = (queue.pending, queue.blocker());
            tracing::warn!(pending, cause, "the table is full, so delivery waits for the handlers");
            self.next_warning = started + REMINDER_INTERVAL;
        }
        self.latest = Reading { is_empty: queue.pending == 0 && !has_undone, is_stuck };
        status.update(|status| self.store(status, queue, is_full));
        Ok(self.latest)
    }

    /// Only the metrics need these counts, so a failure removes them and stops nothing else.
    async fn count_types(&mut self, database: &Database<'_>, status: &SubscriptionStatus, pending: u64) {
        let started = Instant::now();
        if pending > LARGE_TABLE_EVENTS && started < self.next_type_count {
            return;
        }
        let backlogs = TypeBacklog::read(database, pending).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the waiting events cannot be counted by type");
            Vec::new()
        });
        self.next_type_count = Instant::now() + TYPES_PAUSE_MAX.min(started.elapsed() * PAUSE_FACTOR);
        status.update(|status| status.type_backlogs = backlogs.into());
    }

    /// Puts a new reading into the status, with the progress that it shows.
    fn store(&mut self, status: &mut SubscriptionSnapshot, queue: Queue, is_full: bool) {
        let time = std::time::Instant::now();
        let first = |queue: &Queue| queue.longest_waiting().map(|event| event.seq);
        if status.queue.as_ref().is_some_and(|earlier| earlier.pending > 0 && first(earlier) != first(&queue)) {
            status.advanced_at = Some(time);
        }
        let age_ms = queue.longest_waiting().map_or(0, |event| event.waiting_time().as_millis() as u64);
        status.is_backlog_growing =
            self.trend.update(Sample { time, pending: queue.pending, lag: status.lag, age_ms }, is_full);
        status.queue = Some(queue);
    }
}
