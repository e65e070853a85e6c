//! How a running connector is doing, for a status page, metrics and the demo.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;
use tokio::sync::watch;

use crate::postgres::Lsn;
use crate::progress::headers::ProgressHeaders;
use crate::progress::{Progress, Reached};

pub(crate) mod contexts;
pub(crate) mod destinations;
mod flow;
mod gap;
pub(crate) mod ignored_messages;
mod lineage;
mod measurement;
mod schedule;
mod stream;
mod table_restore;
mod tables;
pub(crate) mod untraced;
pub(crate) mod unused_partitions;

pub use flow::{Flow, Obstacle};
pub(crate) use lineage::Lineage;
pub(crate) use schedule::Peer;
pub use schedule::{RecurringStatus, ScheduleStatus};
pub(crate) use stream::{Acknowledged, PAUSE_TIMEOUT, PauseRequest, SlotSession};
pub(crate) use table_restore::PublishedRow;
pub use table_restore::RestoreSource;
pub(crate) use tables::TableCounters;
pub use tables::{StaleState, Staleness, TableOperation, TableSnapshot, TableSnapshotState, TableStatus};

/// What the connector is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum State {
    /// Not running yet.
    #[default]
    Starting,
    /// Connecting to Postgres, or waiting to try again.
    WaitingForPostgres,
    /// Another connector has the slot, or another member leads the replica set; this one takes over when it goes.
    Standby,
    /// Holding the slot, connecting to the broker or waiting to try again.
    WaitingForBroker,
    /// Publishing what is committed.
    Streaming,
    /// Ended, paused after a failure ([`Status::pause`]), or suspended ([`Status::suspend`]).
    Stopped,
}

/// One look at a connector. Numbers count from the start of the process.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// What it is doing.
    pub state: State,
    /// The last position confirmed to the slot; zero before the first.
    pub confirmed_lsn: Lsn,
    /// The server's position when it was last asked.
    pub server_lsn: Lsn,
    /// Bytes of log between the two; 0 before the first confirmation. `None` while the server is not being measured.
    pub lag_bytes: Option<u64>,
    /// Bytes of log that the server keeps for the slot, as of a few seconds ago. `None` while the server is not being measured.
    pub retained_bytes: Option<u64>,
    /// Rows published: committed, where delivery is exactly once. Rows repeated after a restart count again.
    /// Dead letters and skipped rows do not count.
    pub rows_published: u64,
    /// Postgres transactions that held them.
    pub transactions: u64,
    /// Commits to the broker: each holds one transaction or more.
    pub commits: u64,
    /// When the last published transaction was committed, in milliseconds since the Unix epoch; 0 before the first.
    pub last_commit_time_ms: i64,
    /// The commit time of the oldest unpublished transaction, in milliseconds since the Unix epoch; 0 when there is none.
    /// For changes that PostgreSQL has not sent yet, it is the time at which the server was first seen to have them.
    pub pending_commit_time_ms: i64,
    /// The id of the last row published, as text.
    pub last_event_id: Option<Bytes>,
    /// Poison rows left out because of `on.error=skip`.
    pub rows_skipped: u64,
    /// Poison rows sent to the dead-letter topic.
    pub dead_letters: u64,
    /// Sessions with Postgres so far.
    pub sessions: u64,
    /// Why it last had to wait or stop; cleared when it streams again.
    pub last_error: Option<String>,
    /// When that was, in milliseconds since the Unix epoch; 0 before the first time, and never cleared.
    pub last_error_time_ms: i64,
}

impl Snapshot {
    /// The rows that the connector has moved past, whether or not it could publish them.
    pub fn rows_passed(&self) -> u64 {
        self.rows_published + self.dead_letters + self.rows_skipped
    }

    /// How far behind publishing is at `now_ms` (milliseconds since the Unix epoch), in milliseconds: the time since
    /// [`pending_commit_time_ms`](Self::pending_commit_time_ms); 0 when there is none.
    ///
    /// A change that is known to wait keeps ageing during an outage. That none waits is known only while the server is
    /// being measured, so the result is otherwise `None`.
    pub fn lag_ms(&self, now_ms: i64) -> Option<i64> {
        match self.pending_commit_time_ms {
            0 => self.lag_bytes.map(|_| 0),
            commit_time_ms => Some((now_ms - commit_time_ms).max(0)),
        }
    }
}

/// A failure that a connector with `on.failure=pause` has not recovered from yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    /// The error of the latest attempt.
    pub reason: String,
    /// The time of the first failure, in milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// The number of attempts that have failed since then, including the first.
    pub attempts: u64,
}

/// A handle to a connector's status: cheap to clone, read from anywhere.
#[derive(Debug, Clone, Default)]
pub struct Status {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    confirmed_lsn: AtomicU64,
    server_lsn: AtomicU64,
    retained_bytes: AtomicU64,
    /// The time of the last reading of the slot, unless a later one has failed.
    slot_read_at: Mutex<Option<Instant>>,
    rows_published: AtomicU64,
    transactions: AtomicU64,
    commits: AtomicU64,
    last_commit_time_ms: AtomicI64,
    pending_commit_time_ms: AtomicI64,
    last_event_id: Mutex<Option<Bytes>>,
    rows_skipped: AtomicU64,
    dead_letters: AtomicU64,
    sessions: AtomicU64,
    last_error_time_ms: AtomicI64,
    unexpanded_payloads: AtomicU64,
    ignored_messages: Mutex<ignored_messages::IgnoredMessages>,
    unreadable_contexts: Mutex<contexts::UnreadableContexts>,
    untraced_events: Mutex<untraced::UntracedEvents>,
    unused_partitions: Mutex<Vec<unused_partitions::UnusedPartitions>>,
    destinations: Mutex<destinations::Destinations>,
    failures: AtomicU64,
    condition: Mutex<(State, Option<String>)>,
    pause: Mutex<Option<Pause>>,
    is_slot_lost: AtomicBool,
    prune_error: Mutex<Option<String>>,
    pruned_until: Mutex<Option<std::time::SystemTime>>,
    progress: ProgressHeaders,
    table_restore: table_restore::TableRestore,
    lineage: lineage::SharedLineage,
    source: flow::SourcePosition,
    suspended_since_ms: watch::Sender<Option<i64>>,
    tables: tables::Tables,
    schedule: schedule::Schedule,
    stream: stream::StreamHandle,
    start_stage: Mutex<StartStage>,
}

/// How far the start has got that `adopt.slot` and `accept.timeline` were given for, as of the last session's end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum StartStage {
    /// The stream may still contradict the stored progress.
    #[default]
    Unverified,
    Verified,
    /// There is progress from which a start needs neither setting.
    Committed,
}

impl Status {
    /// The status now.
    pub fn snapshot(&self) -> Snapshot {
        let shared = &*self.shared;
        let confirmed_lsn = Lsn::new(shared.confirmed_lsn.load(Ordering::Relaxed));
        let server_lsn = Lsn::new(shared.server_lsn.load(Ordering::Relaxed));
        let (mut state, mut last_error) = shared.condition.lock().clone();
        if let Some(pause) = self.pause() {
            // A retry passes through the other states before it fails again.
            (state, last_error) = (State::Stopped, last_error.or(Some(pause.reason)));
        }
        let lag_bytes = if confirmed_lsn == Lsn::ZERO { 0 } else { server_lsn.bytes_since(confirmed_lsn) };
        let pending_commit_time_ms = match shared.pending_commit_time_ms.load(Ordering::Relaxed) {
            0 if state != State::Standby => shared.source.lagging_since_ms().unwrap_or(0),
            received => received,
        };
        let reading_age = shared.slot_read_at.lock().map(|time| time.elapsed());
        let is_measured = measurement::is_current(state, reading_age);
        Snapshot {
            state,
            confirmed_lsn,
            server_lsn,
            lag_bytes: is_measured.then_some(lag_bytes),
            retained_bytes: is_measured.then(|| shared.retained_bytes.load(Ordering::Relaxed)),
            rows_published: shared.rows_published.load(Ordering::Relaxed),
            transactions: shared.transactions.load(Ordering::Relaxed),
            commits: shared.commits.load(Ordering::Relaxed),
            last_commit_time_ms: shared.last_commit_time_ms.load(Ordering::Relaxed),
            pending_commit_time_ms,
            last_event_id: shared.last_event_id.lock().clone(),
            rows_skipped: shared.rows_skipped.load(Ordering::Relaxed),
            dead_letters: shared.dead_letters.load(Ordering::Relaxed),
            sessions: shared.sessions.load(Ordering::Relaxed),
            last_error,
            last_error_time_ms: shared.last_error_time_ms.load(Ordering::Relaxed),
        }
    }

    /// The failure that the connector is paused by, from when it occurs until a retry gets past it.
    pub fn pause(&self) -> Option<Pause> {
        self.shared.pause.lock().clone()
    }

    /// The number of fatal errors that `on.failure=pause` has handled, including failed retries.
    pub fn failures(&self) -> u64 {
        self.shared.failures.load(Ordering::Relaxed)
    }

    /// The number of payloads that `table.expand.json.payload` could not expand.
    pub fn unexpanded_payloads(&self) -> u64 {
        self.shared.unexpanded_payloads.load(Ordering::Relaxed)
    }

    /// Asks a connector that was started by [`Connector::run_on_thread`](crate::Connector::run_on_thread) to stop
    /// publishing until [`resume`](Self::resume). It stops as it does at shutdown and releases its slot, so a standby
    /// may take over. Its state is [`State::Stopped`] once it has done so. The request is not stored anywhere.
    pub fn suspend(&self) {
        self.shared.suspended_since_ms.send_modify(|since_ms| *since_ms = since_ms.or(Some(now_ms())));
    }

    /// Lets a suspended connector continue after the last row that it published.
    pub fn resume(&self) {
        self.shared.suspended_since_ms.send_replace(None);
    }

    /// The time of the [`suspend`](Self::suspend) request that is in effect, in milliseconds since the Unix epoch.
    pub fn suspended_since_ms(&self) -> Option<i64> {
        *self.shared.suspended_since_ms.borrow()
    }

    /// Whether the last check of a paused or suspended connector found its slot missing or invalidated.
    pub fn is_slot_lost(&self) -> bool {
        self.shared.is_slot_lost.load(Ordering::Relaxed)
    }

    pub(crate) fn stream(&self) -> &stream::StreamHandle {
        &self.shared.stream
    }

    pub(crate) fn progress(&self) -> &ProgressHeaders {
        &self.shared.progress
    }

    pub(crate) fn lineage(&self) -> &lineage::SharedLineage {
        &self.shared.lineage
    }

    pub(crate) fn table_restore(&self) -> &table_restore::TableRestore {
        &self.shared.table_restore
    }

    /// Notes whether a recovery from this committed progress would find every later event without a person.
    pub(crate) fn update_restore_source(&self, progress: &Progress) {
        if !self.table_restore().is_enabled() {
            return;
        }
        let anchor = self.progress().anchor();
        let lacks_witness =
            anchor.current.witnesses.is_empty() && progress.last_event_id.is_some() && !progress.is_recovering();
        let source = if anchor.has_events_without_rows() || lacks_witness {
            RestoreSource::SlotCopy
        } else if anchor.address.is_empty() {
            RestoreSource::Undecided
        } else {
            RestoreSource::Table
        };
        self.table_restore().set_committed(source);
    }

    pub(crate) fn source(&self) -> &flow::SourcePosition {
        &self.shared.source
    }

    pub(crate) fn start_stage(&self) -> StartStage {
        *self.shared.start_stage.lock()
    }

    pub(crate) fn reach_start_stage(&self, stage: StartStage) {
        let mut reached = self.shared.start_stage.lock();
        *reached = stage.max(*reached);
    }

    pub(crate) fn set_slot_lost(&self, is_lost: bool) {
        self.shared.is_slot_lost.store(is_lost, Ordering::Relaxed);
    }

    /// Waits until a suspension is in effect, or until none is.
    pub(crate) async fn until_suspended(&self, is_suspended: bool) {
        let mut changes = self.shared.suspended_since_ms.subscribe();
        // `self` keeps the sender alive, so the wait cannot fail.
        let _ = changes.wait_for(|since_ms| since_ms.is_some() == is_suspended).await;
    }

    pub(crate) fn add_unexpanded_payload(&self) {
        self.shared.unexpanded_payloads.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_paused(&self, reason: &str) {
        self.shared.failures.fetch_add(1, Ordering::Relaxed);
        let mut pause = self.shared.pause.lock();
        let (since_ms, attempts) = pause.as_ref().map_or((now_ms(), 0), |pause| (pause.since_ms, pause.attempts));
        *pause = Some(Pause { reason: reason.to_owned(), since_ms, attempts: attempts + 1 });
    }

    pub(crate) fn set_resumed(&self) {
        *self.shared.pause.lock() = None;
    }

    /// Marks the connector of a replica set's follower. Lag and failures are the leader's to report.
    pub(crate) fn stand_by(&self) {
        *self.shared.condition.lock() = (State::Standby, None);
        self.shared.server_lsn.store(0, Ordering::Relaxed);
        self.set_resumed();
        self.set_slot_lost(false);
        self.lineage().set(Lineage::Unchecked);
        self.set_pending(0);
        self.source().clear();
        self.forget_slot_reading();
        self.set_schedule(Vec::new());
        self.set_caught_up(false);
    }

    /// The state of the current attempt, which [`snapshot`](Self::snapshot) hides while the connector is paused.
    pub(crate) fn attempt_state(&self) -> State {
        self.shared.condition.lock().0
    }

    pub(crate) fn set_state(&self, state: State) {
        let mut condition = self.shared.condition.lock();
        condition.0 = state;
        if state == State::Streaming {
            condition.1 = None;
        } else {
            self.set_caught_up(false);
        }
    }

    pub(crate) fn set_error(&self, reason: &str) {
        self.shared.last_error_time_ms.store(now_ms(), Ordering::Relaxed);
        self.shared.condition.lock().1 = Some(reason.to_owned());
    }

    pub(crate) fn set_confirmed(&self, lsn: Lsn) {
        self.shared.confirmed_lsn.fetch_max(lsn.as_u64(), Ordering::Relaxed);
    }

    pub(crate) fn set_server_lsn(&self, lsn: Lsn) {
        self.shared.server_lsn.fetch_max(lsn.as_u64(), Ordering::Relaxed);
    }

    /// A row of a transaction committed then was received.
    pub(crate) fn received(&self, commit_time_ms: i64) {
        let pending = &self.shared.pending_commit_time_ms;
        if pending.load(Ordering::Relaxed) == 0 {
            pending.store(commit_time_ms, Ordering::Relaxed);
        }
    }

    /// What is pending now begins at or after this time; 0 when nothing is.
    pub(crate) fn set_pending(&self, commit_time_ms: i64) {
        self.shared.pending_commit_time_ms.store(commit_time_ms, Ordering::Relaxed);
    }

    pub(crate) fn set_retained(&self, bytes: u64) {
        self.shared.retained_bytes.store(bytes, Ordering::Relaxed);
        *self.shared.slot_read_at.lock() = Some(Instant::now());
    }

    pub(crate) fn forget_slot_reading(&self) {
        *self.shared.slot_read_at.lock() = None;
    }

    pub(crate) fn add_session(&self) {
        self.shared.sessions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn committed(&self, reached: &Reached) {
        let shared = &*self.shared;
        self.update_restore_source(&reached.progress);
        shared.dead_letters.fetch_add(reached.dead_letters, Ordering::Relaxed);
        shared.rows_skipped.fetch_add(reached.skipped, Ordering::Relaxed);
        shared.commits.fetch_add(1, Ordering::Relaxed);
        let published = reached.rows.saturating_sub(reached.dead_letters + reached.skipped);
        shared.rows_published.fetch_add(published, Ordering::Relaxed);
        shared.transactions.fetch_add(reached.transactions, Ordering::Relaxed);
        if reached.rows > 0 {
            let last_commit_time_ms = reached.commit_time_micros.div_euclid(1000);
            shared.last_commit_time_ms.store(last_commit_time_ms, Ordering::Relaxed);
            shared.last_event_id.lock().clone_from(&reached.progress.last_event_id);
        }
    }

    pub(crate) fn add_skipped(&self) {
        self.shared.rows_skipped.fetch_add(1, Ordering::Relaxed);
    }

    /// The reason why the last attempt to apply `outbox.retention.ms` failed.
    pub fn prune_error(&self) -> Option<String> {
        self.shared.prune_error.lock().clone()
    }

    /// An outbox table whose rows were published without a key, because it lacks the default key column.
    pub fn keyless_table(&self) -> Option<String> {
        self.progress().keyless_table()
    }

    /// The time up to which this process has pruned the rows whose retention had ended; `None` before it has pruned any.
    pub(crate) fn pruned_until(&self) -> Option<std::time::SystemTime> {
        *self.shared.pruned_until.lock()
    }

    pub(crate) fn set_pruned_until(&self, time: std::time::SystemTime) {
        *self.shared.pruned_until.lock() = Some(time);
    }

    /// Sets the result of [`prune_error`].
    pub fn set_prune_error(&self, error: Option<String>) {
        *self.shared.prune_error.lock() = error;
    }

    /// Forgets the pause of a connector that has ended, before it is started again with the same status.
    pub fn clear_pause(&self) {
        self.set_resumed();
    }
}
