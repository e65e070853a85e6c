//! The leader's fetch service: it admits followers, runs their sessions, and reports their progress.

mod batches;
mod session;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pillion_wire::Records;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{Connection, FrameReader, FrameWriter};
use super::messages::{self, BULK_BYTES, CATALOGUE, LOGS_MAX, Measurement, REQUEST_BYTES_MAX, Update};
use super::{PeerError, PeerId};
use crate::accounting::WarningRate;
use crate::membership::{Follower, FollowerProgress, NodeId};
use crate::partition::{AppendError, LeaderPhase, LogKey, ReplicaLog, ReplicationHub};
use crate::state::BrokerState;
use crate::storage::log::LogError;
use batches::BatchBuffer;
use session::{Session, Step};

/// The offsets that a follower must have acknowledged in every log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// The log start, so that deleted records do not return if it leads. It cannot be reached while one of the leader's
    /// logs is offline.
    LogStarts,
    /// Also the high watermark and the epoch's first offset, to join the in-sync set.
    HighWatermarks,
    /// The end of each log that is online, to open the gate or to hand over.
    LogEnds,
}

/// The fetch service of one term.
pub(crate) struct Leader {
    broker: Arc<BrokerState>,
    hub: Arc<ReplicationHub>,
    epoch: i32,
    session_timeout: Duration,
    followers: Mutex<HashMap<NodeId, Slot>>,
    is_row_settled: AtomicBool,
    /// The catalogue's end, once a gated leader knows that it is committed.
    catalogue_committed: AtomicI64,
    changed: Notify,
    stopping: CancellationToken,
    /// Sessions and reads from the disk.
    tasks: TaskTracker,
    warnings: WarningRate,
}

struct Slot {
    follower: Follower,
    session: Option<Arc<Session>>,
    /// The start of its lag while it has no session. The next session inherits it.
    lagging_since: Instant,
}

impl Slot {
    fn disconnect(&mut self) {
        if let Some(session) = self.session.take() {
            session.stop.cancel();
            self.lagging_since = session.lagging_since().unwrap_or_else(Instant::now);
        }
    }
}

impl Leader {
    /// The service refuses everyone until [`Leader::set_followers`] is called.
    pub(crate) fn new(
        broker: Arc<BrokerState>,
        hub: Arc<ReplicationHub>,
        epoch: i32,
        session_timeout: Duration,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker,
            hub,
            epoch,
            session_timeout,
            followers: Mutex::default(),
            is_row_settled: AtomicBool::new(false),
            catalogue_committed: AtomicI64::new(0),
            changed: Notify::new(),
            stopping: CancellationToken::new(),
            tasks: TaskTracker::new(),
            warnings: WarningRate::default(),
        })
    }

    /// Sets the members that may fetch. The session of one whose entry has changed or gone ends.
    pub(crate) fn set_followers(&self, followers: &[Follower]) {
        let mut slots = self.followers.lock();
        slots.extract_if(|_, slot| !followers.contains(&slot.follower)).for_each(|(_, mut gone)| gone.disconnect());
        for &follower in followers {
            slots.entry(follower.node_id).or_insert(Slot { follower, session: None, lagging_since: Instant::now() });
        }
    }

    /// Records that the row which names this leader is settled.
    pub(crate) fn row_settled(&self) {
        self.is_row_settled.store(true, Ordering::SeqCst);
        self.commit_catalogue();
    }

    /// Measures the connected followers. To keep this cheap, `is_at_log_end` is false while the leader serves, and
    /// `is_caught_up` is then false for a follower that is not awaited and true for one in `live_in_sync`.
    pub(crate) fn progress(&self, live_in_sync: &BTreeSet<NodeId>) -> Vec<FollowerProgress> {
        let is_serving = self.hub.phase() == LeaderPhase::Serving;
        let sessions: Vec<_> = self.followers.lock().values().filter_map(|slot| slot.session.clone()).collect();
        let measure = |session: Arc<Session>| {
            let (node_id, lagging_since) = (session.node_id(), session.lagging_since());
            let is_nearly_caught_up =
                lagging_since.is_none_or(|since| since > session.began && since.elapsed() <= self.session_timeout / 3);
            // High watermarks can pass a follower that is not awaited at any moment.
            let may_be_caught_up =
                is_nearly_caught_up && session.has_applied_catalogue() && (!is_serving || self.hub.is_awaited(node_id));
            FollowerProgress {
                node_id,
                lag_ms: lagging_since.map_or(0, |since| since.elapsed().as_millis() as u64),
                is_nearly_caught_up,
                is_caught_up: is_serving && live_in_sync.contains(&node_id)
                    || may_be_caught_up && self.has_reached(&session, Goal::HighWatermarks),
                is_at_log_end: !is_serving && lagging_since.is_none() && self.has_reached(&session, Goal::LogEnds),
            }
        };
        sessions.into_iter().map(measure).collect()
    }

    /// The offsets that a connected follower has yet to acknowledge, summed over all logs.
    pub(crate) fn lag_records(&self, node_id: NodeId) -> Option<i64> {
        self.session(node_id).map(|session| session.lag_records())
    }

    fn has_reached(&self, session: &Session, goal: Goal) -> bool {
        self.logs().into_iter().all(|key| {
            let log = match self.log(key).map(|log| log.positions()) {
                None | Some(Err(AppendError::Deleted)) => return true,
                Some(Err(_)) => return goal == Goal::LogEnds,
                Some(Ok(log)) => log,
            };
            let has_start = || key == CATALOGUE || session.acknowledged_start(key) >= log.log_start_offset;
            let committed = if log.latest_epoch == self.epoch { log.high_watermark } else { log.log_end_offset };
            match goal {
                Goal::LogStarts => has_start(),
                Goal::HighWatermarks => has_start() && session.acknowledged(key) >= committed,
                Goal::LogEnds => session.acknowledged(key) >= log.log_end_offset,
            }
        })
    }

    /// Marks a session once the follower has all that this leader had at its beginning. The acknowledgements of the
    /// follower's earlier processes then count for nothing that it lacks, even if its disk has gone back.
    fn verify(&self, session: &Session) {
        let has_first_ends = || session.lagging_since().is_none_or(|since| since > session.began);
        if !session.is_verified()
            && session.has_applied_catalogue()
            && has_first_ends()
            && self.has_reached(session, Goal::LogStarts)
        {
            session.set_verified();
        }
    }

    /// Completes when a follower has connected or disconnected, or has stopped lagging while the leader is gated or
    /// draining. It is cancel safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Ends all sessions, and waits until none uses a log.
    pub(crate) async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Runs a follower's session. `request` is the epoch that it follows.
    pub(super) async fn serve(&self, connection: Connection, id: PeerId, request: &[u8]) -> Result<(), PeerError> {
        let _running = self.tasks.token();
        if request != self.epoch.to_be_bytes() || self.stopping.is_cancelled() {
            return Err(PeerError::NotLeader);
        }
        let session = self.connect(id).ok_or(PeerError::NotLeader)?;
        let Connection { reader, writer } = connection;
        let ended = tokio::select! {
            biased;
            () = session.stop.cancelled() => Ok(()),
            ended = self.receive(reader, &session) => ended,
            ended = self.send(writer, &session) => ended,
        };
        let is_this = |current: &Arc<Session>| Arc::ptr_eq(current, &session);
        let mut slots = self.followers.lock();
        slots.values_mut().filter(|slot| slot.session.as_ref().is_some_and(is_this)).for_each(Slot::disconnect);
        self.changed.notify_one();
        ended
    }

    fn connect(&self, id: PeerId) -> Option<Arc<Session>> {
        let mut slots = self.followers.lock();
        let slot = slots.get_mut(&id.node_id).filter(|slot| slot.follower.directory_id == id.directory_id)?;
        slot.disconnect();
        // The hub records changes from here on, so none falls between this and the scan of the logs.
        let changes = self.hub.connect(id.node_id);
        let ends =
            self.logs().into_iter().filter_map(|key| Some((key, self.log(key)?.positions().ok()?.log_end_offset)));
        let session = Arc::new(Session::new(changes, self.stopping.child_token(), ends, slot.lagging_since));
        slot.session = Some(Arc::clone(&session));
        self.changed.notify_one();
        Some(session)
    }

    async fn receive(&self, mut reader: FrameReader, session: &Session) -> Result<(), PeerError> {
        loop {
            let reports = messages::decode_reports(&reader.read(REQUEST_BYTES_MAX, self.session_timeout).await?)?;
            for &(key, report) in &reports {
                session.report(key, self.log(key).as_deref(), report);
            }
            self.verify(session);
            if self.hub.phase() != LeaderPhase::Serving {
                self.commit_catalogue();
                if !reports.is_empty() && !session.is_lagging() {
                    self.changed.notify_one();
                }
            }
        }
    }

    async fn send(&self, mut writer: FrameWriter, session: &Session) -> Result<(), PeerError> {
        let mut heartbeats = messages::heartbeats(self.session_timeout);
        let (mut batches, mut measurement) = (BatchBuffer::default(), Measurement::default());
        let mut is_heartbeat_due = true;
        loop {
            let updates = self.collect(session, &mut batches, heartbeats.period()).await;
            let is_verified = session.is_verified();
            if std::mem::take(&mut is_heartbeat_due) || is_verified != measurement.is_verified {
                measurement = Measurement { lag_records: session.lag_records(), is_verified };
                messages::write_updates(&mut writer, updates, batches.bytes(), measurement).await?;
                batches.shrink();
            } else if !updates.is_empty() {
                messages::write_updates(&mut writer, updates, batches.bytes(), measurement).await?;
            }
            if batches.clear() >= BULK_BYTES {
                tokio::task::yield_now().await;
            }
            tokio::select! {
                biased;
                _ = heartbeats.tick() => {
                    is_heartbeat_due = true;
                    session.retry_lagging_logs();
                }
                () = session.has_work() => {}
            }
        }
    }

    /// Visits the session's changed logs in turn, until one message is full or `time_max` has passed.
    async fn collect(&self, session: &Session, batches: &mut BatchBuffer, time_max: Duration) -> Vec<(LogKey, Update)> {
        let (mut updates, began) = (Vec::new(), Instant::now());
        session.queue_changed();
        while updates.len() < LOGS_MAX
            && !batches.is_full()
            && began.elapsed() < time_max
            && let Some(key) = session.next_log()
        {
            updates.extend(self.visit(session, key, batches).await.map(|update| (key, update)));
        }
        updates
    }

    async fn visit(&self, session: &Session, key: LogKey, batches: &mut BatchBuffer) -> Option<Update> {
        let log = self.log(key);
        let mut read = None;
        match session.plan(key, log.as_deref())? {
            Step::Send(update) => return Some(update),
            Step::SendOffsets => {}
            Step::Read(start) => match batches.read(log.clone()?, start, &self.tasks).await {
                Ok(found) => read = found.map(|(records, next_offset)| (start.offset..next_offset, records)),
                // The next heartbeat visits the log again.
                Err(LogError::OffsetOutOfRange { .. } | LogError::Deleted) => {}
                // Another member may have the batch intact.
                Err(error) if error.is_damage() && self.broker.metrics.damage.suspect(key, start.offset) => {}
                Err(error) => self.read_failed(key, log.as_deref()?, &error),
            },
        }
        let mut positions = log?.positions().ok()?;
        if key == CATALOGUE {
            positions.high_watermark = positions.high_watermark.max(self.catalogue_committed.load(Ordering::SeqCst));
        }
        let (offsets, records) = read.map_or((None, Records::default()), |(offsets, records)| (Some(offsets), records));
        session.sending(key, offsets, records, positions)
    }

    fn read_failed(&self, key: LogKey, log: &dyn ReplicaLog, error: &LogError) {
        log.read_failed(error);
        if self.warnings.is_due() {
            let (log, error) = (messages::log_name(&self.broker, key), pillion_trace_context::causes::text(error));
            tracing::error!(log, error, "cannot read a log for a follower. Check the disk");
        }
    }

    /// A follower opens a topic only once its creation is committed, and the gate waits for the follower to copy that
    /// topic. So the catalogue is committed first, under the same conditions that open the gate.
    fn commit_catalogue(&self) {
        if self.hub.phase() != LeaderPhase::Gated || !self.is_row_settled.load(Ordering::SeqCst) {
            return;
        }
        let Some(Ok(catalogue)) = self.log(CATALOGUE).map(|log| log.positions()) else { return };
        let end = catalogue.log_end_offset;
        let has_all = |node| self.session(node).is_some_and(|session| session.acknowledged(CATALOGUE) >= end);
        if self.hub.awaited().into_iter().all(has_all) && self.catalogue_committed.swap(end, Ordering::SeqCst) != end {
            self.hub.log_changed(CATALOGUE, true);
        }
    }

    fn session(&self, node_id: NodeId) -> Option<Arc<Session>> {
        self.followers.lock().get(&node_id)?.session.clone()
    }

    /// A log that followers must copy. They may already have deleted a topic that a gated leader still has.
    fn log(&self, (topic_id, partition): LogKey) -> Option<Arc<dyn ReplicaLog>> {
        self.broker.replica_log(topic_id, partition).filter(|_| !self.broker.catalogue.is_deleted_in_tail(topic_id))
    }

    fn logs(&self) -> Vec<LogKey> {
        let topics = self.broker.topics.snapshot();
        let partitions =
            topics.all().flat_map(|topic| topic.partitions.iter().map(|partition| (topic.id, partition.index())));
        [CATALOGUE].into_iter().chain(partitions).collect()
    }
}
