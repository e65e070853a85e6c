//! The state of a connector's scheduled events.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Lineage, Shared, State, Status};
use crate::postgres::{Lsn, TableName};

/// The age from which a table's numbers are stale. They are confirmed every second.
const STALE_TIME: Duration = Duration::from_secs(10);

/// A table of scheduled events. While it cannot be read, the numbers are the last known ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleStatus {
    /// `schedule.table`.
    pub table: TableName,
    /// The number of events that this process has moved into the outbox.
    pub released: u64,
    /// The number of events that have not failed, due or not. From 1,000, it is PostgreSQL's estimate.
    pub waiting: u64,
    /// The number of events that the outbox has rejected, counted up to 10,000.
    pub failed: u64,
    /// The id and the error of the first five of them.
    pub failures: Vec<(String, String)>,
    /// The time since the oldest waiting event became due; zero if none is due.
    pub overdue: Duration,
    /// The reason why nothing is being released, with its fix.
    pub error: Option<String>,
    /// Another connector whose earlier events are being published first.
    pub awaited_connector: Option<String>,
    /// The time at which a running connector last confirmed the numbers.
    pub counted_at: Option<Instant>,
}

impl ScheduleStatus {
    /// Whether a running connector has confirmed the numbers recently.
    pub fn is_current(&self) -> bool {
        self.counted_at.is_some_and(|time| time.elapsed() < STALE_TIME)
    }

    /// Whether the error only says that the connector was not publishing. It lingers briefly after a start.
    pub fn awaits_connector(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.starts_with(CONNECTOR_STATE))
    }

    pub(crate) fn new(table: TableName) -> ScheduleStatus {
        let (released, waiting, failed, failures, overdue, error, awaited_connector) = Default::default();
        ScheduleStatus {
            table,
            released,
            waiting,
            failed,
            failures,
            overdue,
            error,
            awaited_connector,
            counted_at: None,
        }
    }

    /// Adds another table's events to this one's.
    pub(crate) fn plus(mut self, other: ScheduleStatus) -> ScheduleStatus {
        self.waiting += other.waiting;
        self.failed += other.failed;
        self.failures.extend(other.failures);
        self.counted_at = self.counted_at.min(other.counted_at);
        ScheduleStatus { overdue: self.overdue.max(other.overdue), error: self.error.or(other.error), ..self }
    }
}

/// A recurring event. While the connector is not publishing, the values are the last known ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecurringStatus {
    /// The name of its section.
    pub name: String,
    /// The event's type.
    pub event_type: String,
    /// The cron expression.
    pub cron: String,
    /// The name of its time zone.
    pub time_zone: String,
    /// The time of the first run that has not been sent, in milliseconds since 1970. `None` until it has been read.
    pub next_run_ms: Option<i64>,
    /// The reason why its runs cannot be sent.
    pub error: Option<String>,
    /// The explanation and the fix, if the last run is later than PostgreSQL's clock.
    pub clock_warning: Option<String>,
}

/// The start of each reason that is only the connector's state.
const CONNECTOR_STATE: &str = "the connector ";

#[derive(Debug, Default)]
pub(super) struct Schedule {
    latest: Mutex<Vec<ScheduleStatus>>,
    recurring: Mutex<Vec<RecurringStatus>>,
    released: AtomicU64,
    baseline: AtomicU64,
    /// Whether the current session has published the changes that were waiting for it.
    is_caught_up: AtomicBool,
    /// The process's other outbox connectors. They refer to each other, so the references are weak.
    peers: Mutex<Vec<(String, Weak<Shared>)>>,
}

/// Another connector of the process that has not caught up.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) name: String,
    pub(crate) rows_passed: u64,
}

impl Status {
    pub(crate) fn set_schedule(&self, latest: Vec<ScheduleStatus>) {
        *self.shared.schedule.latest.lock() = latest;
    }

    pub(crate) fn set_recurring(&self, latest: Vec<RecurringStatus>) {
        *self.shared.schedule.recurring.lock() = latest;
    }

    pub(crate) fn set_caught_up(&self, is_caught_up: bool) {
        self.shared.schedule.is_caught_up.store(is_caught_up, Ordering::Release);
    }

    /// A standby is omitted, because another process publishes its events.
    pub(crate) fn peers_catching_up(&self) -> Vec<Peer> {
        let catching_up = |(name, shared): &(String, Weak<Shared>)| {
            let other = Status { shared: shared.upgrade()? };
            let is_caught_up = other.shared.schedule.is_caught_up.load(Ordering::Acquire);
            let is_elsewhere = other.lineage().get() == Lineage::CheckedElsewhere;
            let counters = [&other.shared.rows_published, &other.shared.dead_letters, &other.shared.rows_skipped];
            let rows_passed = counters.into_iter().map(|counter| counter.load(Ordering::Relaxed)).sum();
            (!is_caught_up && !is_elsewhere).then(|| Peer { name: name.clone(), rows_passed })
        };
        self.shared.schedule.peers.lock().iter().filter_map(catching_up).collect()
    }

    pub(crate) fn add_released(&self, events: u64) {
        self.shared.schedule.released.fetch_add(events, Ordering::Relaxed);
    }

    /// Sets the position that must be confirmed before new rows are sure to be published. Until a poller has stored
    /// where it starts, it may count the rows in the outbox as published.
    pub(crate) fn set_baseline(&self, position: Lsn) {
        self.shared.schedule.baseline.store(position.as_u64(), Ordering::Release);
    }

    /// The reason why a row that is written now might not be published.
    pub(crate) fn not_publishing(&self) -> Option<&'static str> {
        let now = self.snapshot();
        let has_baseline = now.confirmed_lsn.as_u64() >= self.shared.schedule.baseline.load(Ordering::Acquire);
        match now.state {
            State::Streaming if has_baseline => None,
            State::Streaming | State::Starting => Some("the connector is starting"),
            State::WaitingForPostgres => Some("the connector is waiting for PostgreSQL"),
            State::WaitingForBroker => Some("the connector is waiting for the broker"),
            State::Standby => Some("the connector is on standby"),
            State::Stopped => Some("the connector has failed or is paused"),
        }
    }

    /// The connector's scheduled events, as of about a second ago. `None` without `schedule.table`, and on a replica set's
    /// follower.
    pub fn schedule_status(&self) -> Option<ScheduleStatus> {
        let total = self.schedule_tables().into_iter().reduce(ScheduleStatus::plus)?;
        Some(ScheduleStatus { released: self.shared.schedule.released.load(Ordering::Relaxed), ..total })
    }

    /// The tables that [`schedule_status`] adds up, starting with `schedule.table`.
    pub fn schedule_tables(&self) -> Vec<ScheduleStatus> {
        self.shared.schedule.latest.lock().clone()
    }

    /// The connector's recurring events, in the order of their names.
    pub fn recurring_events(&self) -> Vec<RecurringStatus> {
        self.shared.schedule.recurring.lock().clone()
    }

    /// Makes the timers of the connector with `status` wait while the connector `name` catches up.
    pub fn await_connector(&self, name: &str, other: &Status) {
        self.shared.schedule.peers.lock().push((name.to_owned(), Arc::downgrade(&other.shared)));
    }
}
