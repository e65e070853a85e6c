//! Checks the server every few seconds on the control connection, while a stream is open.
//!
//! When the server has vanished, is shutting down or has been replaced, the slot is no longer ours, or the publication stops
//! covering the outbox, the watchdog closes the stream. It does so itself, because the connector may be waiting for the broker, and a
//! server does not finish its shutdown while a walsender's client has neither confirmed everything nor left.
//!
//! It also reads the server's position for the lag, warns about the WAL that the slot holds back, and runs the session's
//! catalog queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use pillion_trace_context::causes;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::row_watch::RowWatch;
use super::table_watch::TableWatch;
use super::visibility::Visibility;
use crate::catalog::{Candidate, Catalog, Lookup, Membership, RelationQuery, Selection, Tracker};
use crate::handle::Connector;
use crate::postgres::quoting::literal;
use crate::postgres::walsender::StreamControl;
use crate::postgres::{Control, ControlError, Lsn};
use crate::preflight::{self, CheckFailure};
use crate::progress::anchor::Sample;
use crate::source::ReplicationError;
use crate::source::stored::count_updates;
use crate::source::switch::{SWITCHED, SwitchWatch};
use crate::status::{Flow, Obstacle};

const INTERVAL: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a check in progress when the session closes.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
/// Advancing a slot reads the WAL up to the new position.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Log held back for the slot that is worth a warning, in bytes, where the server sets no limit itself; and each time
/// it has doubled again.
const RETAINED_BYTES_WARNING: u64 = 1 << 30;

/// State that outlives a session.
pub(super) struct SourceState {
    pub(super) tracker: Mutex<Tracker>,
    /// With `capture=tables`, this takes the place of `tracker` and keeps `captured` up to date.
    pub(super) tables: Option<Mutex<TableWatch>>,
    pub(super) captured: watch::Receiver<Selection>,
    /// How `synchronous_standby_names` matched the connector at the last check, so that it is logged once.
    pub(super) synchronous: parking_lot::Mutex<Option<preflight::Synchronous>>,
    /// Whether the server's commits wait for a standby.
    pub(super) has_synchronous_standbys: AtomicBool,
    /// The cause of a gap that was found before a session began.
    pub(super) pending_gap: parking_lot::Mutex<Option<&'static str>>,
}

/// The handle of a [`Monitor`]'s task. Dropping it ends the task.
pub(super) struct Watchdog {
    task: AbortOnDropHandle<Monitor>,
    requests: mpsc::Sender<Request>,
    failure: watch::Receiver<Option<String>>,
    shared: Arc<SourceState>,
    server_lsn: Arc<AtomicU64>,
}

/// A request that fails ends the session, and gets no response.
enum Request {
    Check(oneshot::Sender<()>),
    Classify(Candidate, oneshot::Sender<Membership>),
    LookUp(RelationQuery, oneshot::Sender<Lookup>),
    MessagePublisher(oneshot::Sender<Option<String>>),
    Visibility(u32, oneshot::Sender<Visibility>),
}

impl Watchdog {
    pub(super) fn start(monitor: Monitor) -> Watchdog {
        let (requests, received) = mpsc::channel(1);
        let (fail, failure) = watch::channel(None);
        let (shared, server_lsn) = (Arc::clone(&monitor.shared), Arc::clone(&monitor.server_lsn));
        let task = AbortOnDropHandle::new(tokio::spawn(monitor.run(received, fail)));
        Watchdog { task, requests, failure, shared, server_lsn }
    }

    /// Why the watchdog has ended the session, if it has.
    pub(super) fn failure(&self) -> Option<ReplicationError> {
        self.failure.borrow().clone().map(|reason| ReplicationError::Lost(reason.into()))
    }

    /// Completes when the watchdog has ended the session.
    pub(super) async fn failed(&mut self) -> ReplicationError {
        let _ = self.failure.wait_for(Option::is_some).await;
        self.failure()
            .unwrap_or_else(|| ReplicationError::Lost("the task that monitors the slot ended unexpectedly".into()))
    }

    /// Checks the server now.
    pub(super) async fn check(&mut self) -> Result<(), ReplicationError> {
        self.request(Request::Check).await
    }

    pub(super) async fn classify(&mut self, candidate: Candidate) -> Result<Membership, ReplicationError> {
        if self.shared.tracker.lock().await.knows(&candidate) {
            return Ok(Membership::Outbox);
        }
        self.request(|response| Request::Classify(candidate, response)).await
    }

    pub(super) async fn look_up(&mut self, relation: RelationQuery) -> Result<Lookup, ReplicationError> {
        self.request(|response| Request::LookUp(relation, response)).await
    }

    pub(super) fn captured_tables(&self) -> watch::Receiver<Selection> {
        self.shared.captured.clone()
    }

    /// `None` while the tables are being checked.
    pub(super) fn catalog_horizon(&self) -> Option<u32> {
        self.shared.tables.as_ref()?.try_lock().ok()?.horizon()
    }

    /// The slot of the connector that holds the lock for emitted messages.
    pub(super) async fn message_publisher(&mut self) -> Result<Option<String>, ReplicationError> {
        self.request(Request::MessagePublisher).await
    }

    pub(super) fn has_synchronous_standbys(&self) -> bool {
        self.shared.has_synchronous_standbys.load(Ordering::Relaxed)
    }

    /// The commits that are visible now. The session waits for `transaction_id`.
    pub(super) async fn visibility(&mut self, transaction_id: u32) -> Result<Visibility, ReplicationError> {
        self.request(|response| Request::Visibility(transaction_id, response)).await
    }

    async fn request<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T, ReplicationError> {
        let (respond, response) = oneshot::channel();
        let _ = self.requests.send(request(respond)).await;
        match response.await {
            Ok(response) => Ok(response),
            Err(_) => Err(self.failed().await),
        }
    }

    /// The server's position as of the last check.
    pub(super) fn server_lsn(&self) -> Lsn {
        Lsn::new(self.server_lsn.load(Ordering::Relaxed))
    }

    /// Ends the task. Returns the monitor unless it is waiting for the server.
    pub(super) async fn stop(self) -> Option<Monitor> {
        drop(self.requests);
        timeout(STOP_TIMEOUT, self.task).await.ok()?.ok()
    }
}

/// The checks of one session.
pub(super) struct Monitor {
    control: Control,
    connector: Arc<Connector>,
    shared: Arc<SourceState>,
    stream: StreamControl,
    walsender_pid: i32,
    server_lsn: Arc<AtomicU64>,
    warning: RetentionWarning,
    rows: RowWatch,
    switch: SwitchWatch,
    /// Whether the session's latest question since the last check was about a commit that is not visible.
    awaits_standby: bool,
    /// A catalog that was read while nothing was writing. It is current until this transaction id is assigned.
    catalog: Option<(u64, Catalog)>,
    /// The outbox's updates at the previous check. A count from after a sample could include those of later transactions.
    updates: Option<u64>,
}

impl Monitor {
    pub(super) fn new(
        control: Control,
        connector: &Arc<Connector>,
        shared: Arc<SourceState>,
        stream: StreamControl,
        walsender_pid: i32,
    ) -> Monitor {
        let (connector, server_lsn, warning) = (Arc::clone(connector), Arc::default(), RetentionWarning::default());
        // The rows of an earlier session may be missing because a failover has lost them.
        connector.status.table_restore().take_rows();
        Monitor {
            rows: RowWatch::new(&connector),
            switch: SwitchWatch::default(),
            awaits_standby: false,
            control,
            connector,
            shared,
            stream,
            walsender_pid,
            server_lsn,
            warning,
            catalog: None,
            updates: None,
        }
    }

    async fn run(mut self, mut requests: mpsc::Receiver<Request>, fail: watch::Sender<Option<String>>) -> Monitor {
        let mut next_check = Instant::now() + INTERVAL;
        loop {
            let outcome = tokio::select! {
                biased;
                () = tokio::time::sleep_until(next_check) => {
                    let checked = self.check().await;
                    next_check = Instant::now() + INTERVAL;
                    checked
                }
                request = requests.recv() => match request {
                    Some(request) => self.respond(request).await,
                    None => return self,
                },
                () = self.rows.until_due() => {
                    // The next check ends the session if the server does not respond.
                    let _ = timeout(INTERVAL, self.rows.check(&self.control)).await;
                    Ok(())
                }
            };
            if let Err(reason) = outcome {
                fail.send_replace(Some(reason));
                self.stream.disconnect();
                return self;
            }
        }
    }

    async fn respond(&mut self, request: Request) -> Result<(), String> {
        let client = self.control.client();
        // A response is dropped when the session was cancelled meanwhile.
        match request {
            Request::Check(respond) => self.check().await.map(|()| respond.send(()).unwrap_or(())),
            Request::Classify(candidate, respond) => {
                let (mut tracker, source) = (self.shared.tracker.lock().await, self.connector.source());
                let membership = in_time(tracker.classify(client, &source, &candidate)).await?;
                respond.send(membership).or(Ok(()))
            }
            Request::LookUp(relation, respond) => {
                let lookup = match &self.shared.tables {
                    Some(tables) => {
                        in_time(tables.lock().await.look_up(&self.control, &self.connector, &relation)).await??
                    }
                    None => Lookup::NotCaptured,
                };
                respond.send(lookup).or(Ok(()))
            }
            Request::Visibility(transaction_id, respond) => {
                let visibility = in_time(Visibility::read(client)).await?;
                self.awaits_standby = !visibility.includes(transaction_id);
                respond.send(visibility).or(Ok(()))
            }
            Request::MessagePublisher(respond) => {
                let query = format!(
                    "select s.slot_name::text from pg_locks l join pg_replication_slots s on s.active_pid = l.pid
                    where l.locktype = 'advisory' and l.objsubid = 1 and s.database = current_database()
                      and (l.classid::int8 << 32) | l.objid::int8 = {}",
                    message_lock(&self.connector.message_prefix)
                );
                let read = async { Ok(client.query_opt(&query, &[]).await?.map(|row| row.try_get(0)).transpose()?) };
                respond.send(in_time(read).await?).or(Ok(()))
            }
        }
    }

    /// Returns why the session has to end, if it has to.
    pub(super) async fn check(&mut self) -> Result<(), String> {
        let checking = async {
            if let Ok(problem) = self.find_problem().await {
                return Ok(problem);
            }
            // An administrator may have ended this connection alone: a new one to the same host decides.
            self.control = Control::connect(self.control.url()).await?;
            self.find_problem().await
        };
        in_time(checking).await?.map_or(Ok(()), Err)
    }

    async fn find_problem(&mut self) -> Result<Option<String>, ControlError> {
        let (client, slot, status) = (self.control.client(), &self.connector.slot, &self.connector.status);
        let server_lsn = self.control.server_lsn().await?;
        let state = preflight::slot_state(&self.control, slot).await?;
        let Some(state) = state.filter(|state| state.active_pid == Some(self.walsender_pid)) else {
            return Ok(Some(format!(
                "this session no longer holds slot {slot}, or the address now leads to another server"
            )));
        };
        // This precedes the new sample, so it concerns the WAL up to the previous check.
        let Flow { has_unreceived, has_unpublished, .. } = status.flow();
        let is_drained = !has_unreceived && !has_unpublished;
        if self.switch.check(&self.control, &self.connector.postgres, status, is_drained).await? {
            return Ok(Some(SWITCHED.to_owned()));
        }
        status.lineage().renew();
        let retained_bytes = state.restart.map_or(0, |restart| server_lsn.bytes_since(restart));
        self.server_lsn.store(server_lsn.as_u64(), Ordering::Relaxed);
        status.set_server_lsn(server_lsn);
        status.set_retained(retained_bytes);
        status.source().sample(server_lsn);
        if std::mem::take(&mut self.awaits_standby) {
            status.source().explain(false, Some(Obstacle::SynchronousStandby));
        } else {
            super::stall::explain(&self.control, status, self.walsender_pid).await;
        }
        if let Some(reason) = self.warning.of(retained_bytes, state.safe_wal_bytes) {
            tracing::warn!(slot, retained_bytes, "{reason}");
        }
        self.check_standbys().await?;
        if let Some(tables) = &self.shared.tables {
            return tables.lock().await.check(&self.control, &self.connector).await;
        }
        // A server that refuses this query still streams.
        let sample = super::recovery::sample(&self.control).await;
        let mut tracker = self.shared.tracker.lock().await;
        // Rows that the publication does not cover are missing from the stream without an error. The catalogs are read
        // in several statements, so a failure counts only if it is seen twice.
        let source = self.connector.source();
        let mut failure = None;
        for _ in 0..2 {
            let catalog = match (self.catalog.take(), &sample) {
                (Some((next_xid, catalog)), Ok(sample)) if next_xid == sample.next_xid => catalog,
                _ => tracker.refresh(client, &source.publication).await?,
            };
            failure = preflight::published(&catalog, &source).into_iter().next();
            if failure.is_none() {
                self.rows.update_tables(&self.control, &catalog).await?;
                if let Ok(sample) = sample {
                    super::recovery::check_joined_tables(&self.control, &self.connector, &catalog, sample).await;
                    status.progress().sampled(Sample { updates: self.updates, ..sample });
                    self.updates = count_updates(client, &catalog.tables).await.ok();
                    self.catalog = (sample.oldest_xid == sample.next_xid).then_some((sample.next_xid, catalog));
                }
                break;
            }
        }
        Ok(failure.map(|failure| match failure {
            // The next session may add a recreated table by itself, and otherwise fails with the advice.
            CheckFailure::NoTable { table } | CheckFailure::NotPublished { table, .. } => {
                format!("table {table} has left the publication, so the outbox is checked again")
            }
            failure => failure.to_string(),
        }))
    }

    /// Follows `synchronous_standby_names`.
    async fn check_standbys(&self) -> Result<(), ControlError> {
        let standbys = preflight::standby_names(self.control.client()).await?;
        let synchronous = preflight::Synchronous::of(&standbys, &self.connector.slot);
        // A commit that waits for the connector itself would never become visible.
        let has_standbys = !standbys.is_empty() && synchronous != Some(preflight::Synchronous::Named);
        self.shared.has_synchronous_standbys.store(has_standbys, Ordering::Relaxed);
        self.stream.withhold_flush(synchronous == Some(preflight::Synchronous::Wildcard));
        if std::mem::replace(&mut *self.shared.synchronous.lock(), synchronous) != synchronous
            && let Some(synchronous) = synchronous
        {
            tracing::warn!("{}", synchronous.warning());
        }
        Ok(())
    }

    /// Moves the slot, which the stream has just released, to a position that was committed. After a failure the next
    /// session reads more again, and tries again.
    pub(super) async fn advance_slot(self, lsn: Lsn) {
        let statement = format!(
            "select pg_replication_slot_advance(slot_name, '{lsn}') from pg_replication_slots
            where slot_name = {} and not active and confirmed_flush_lsn < '{lsn}'",
            literal(&self.connector.slot)
        );
        let advanced = timeout(ADVANCE_TIMEOUT, async { self.control.slots().await?.query(&statement).await }).await;
        if let Ok(Err(error)) = advanced {
            tracing::warn!(reason = causes::text(&error), "the replication slot could not be advanced");
        }
    }
}

async fn in_time<T>(query: impl Future<Output = Result<T, ControlError>>) -> Result<T, String> {
    match timeout(ANSWER_TIMEOUT, query).await {
        Ok(outcome) => outcome.map_err(|error| causes::text(&error)),
        Err(_) => Err(format!("the server did not respond within {} s", ANSWER_TIMEOUT.as_secs())),
    }
}

/// When the log held back for a slot is worth a line. Pure.
#[derive(Debug, Default)]
struct RetentionWarning {
    /// What was retained when it was last said.
    said_at: Option<u64>,
}

impl RetentionWarning {
    /// Words for `retained` bytes, when they are due: with a limit once less than a fifth of it is left, otherwise at
    /// [`RETAINED_BYTES_WARNING`], and each time it has doubled. `left` is what may still be written before the server
    /// gives the slot up (`safe_wal_size`); `None` without a limit.
    fn of(&mut self, retained: u64, left: Option<i64>) -> Option<&'static str> {
        let is_large = match left {
            Some(left) => u64::try_from(left).unwrap_or(0) < retained / 4,
            None => retained >= RETAINED_BYTES_WARNING,
        };
        if !is_large {
            self.said_at = None;
            return None;
        }
        if self.said_at.is_some_and(|said_at| retained < said_at.saturating_mul(2)) {
            return None;
        }
        self.said_at = Some(retained);
        Some(match left {
            Some(_) => {
                "the server will soon invalidate the slot (max_slot_wal_keep_size): rows are written faster than they are published, or the broker is unreachable"
            }
            None => {
                "the slot retains a large amount of WAL: rows are written faster than they are published, or the broker is unreachable. max_slot_wal_keep_size limits the disk space, but invalidates the slot when it is exceeded"
            }
        })
    }
}

/// The key, as SQL, of the advisory lock that the one connector holds which publishes a database's messages of `prefix`.
pub(super) fn message_lock(prefix: &str) -> String {
    format!("hashtextextended({}, 0)", literal(&format!("pillion messages {prefix}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retained_log_is_said_at_a_gigabyte_and_each_time_it_has_doubled() {
        let mut warning = RetentionWarning::default();
        assert_eq!(warning.of(RETAINED_BYTES_WARNING - 1, None), None);
        assert!(warning.of(RETAINED_BYTES_WARNING, None).is_some());
        assert_eq!(warning.of(RETAINED_BYTES_WARNING + 1, None), None);
        assert!(warning.of(2 * RETAINED_BYTES_WARNING, None).is_some());
        assert_eq!(warning.of(0, None), None);
        assert!(warning.of(RETAINED_BYTES_WARNING, None).is_some(), "a new story");
    }

    #[test]
    fn with_a_limit_it_is_said_when_a_fifth_of_it_is_left() {
        let mut warning = RetentionWarning::default();
        assert_eq!(warning.of(79, Some(21)), None);
        assert!(warning.of(81, Some(19)).is_some_and(|reason| reason.contains("max_slot_wal_keep_size")));
        assert_eq!(warning.of(90, Some(10)), None, "once");
        let mut late = RetentionWarning::default();
        assert!(late.of(200, Some(-100)).is_some());
    }
}
