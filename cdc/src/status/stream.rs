//! The connector's hold on its slot, its acknowledged position, and requests to pause its stream, which backups need.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use super::Status;
use crate::postgres::{Lsn, PostgresUrl, ServerIdentity};
use crate::progress::Progress;

/// The longest wait for a stream to pause, and the longest pause.
pub(crate) const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest replication session. It has ended unless its walsender still holds the slot.
#[derive(Debug, Clone)]
pub(crate) struct SlotSession {
    /// The one host that it reached.
    pub(crate) url: PostgresUrl,
    pub(crate) server: ServerIdentity,
    pub(crate) walsender_pid: i32,
}

/// A request to pause between two transactions.
#[derive(Debug)]
pub(crate) struct PauseRequest {
    /// Signalled once everything that was sent is acknowledged.
    pub(crate) paused: oneshot::Sender<()>,
    /// The requester closes it to end the pause.
    pub(crate) resume: oneshot::Receiver<()>,
}

/// The position before which the broker has acknowledged everything. It outlives its session.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acknowledged {
    system_id: String,
    timeline: u32,
    lsn: Lsn,
    /// In a replica set, the leader epoch of the acknowledgements, and the member's current one.
    term: Option<(i32, watch::Receiver<Option<i32>>)>,
}

impl Acknowledged {
    /// The position, if it is of this server and its term has not ended. A later term's log may lack the records.
    pub(crate) fn position(&self, system_id: &str, timeline: u32) -> Option<Lsn> {
        let is_current = self.term.as_ref().is_none_or(|(epoch, current)| *current.borrow() == Some(*epoch));
        (is_current && self.system_id == system_id && self.timeline == timeline).then_some(self.lsn)
    }
}

#[derive(Debug)]
pub(crate) struct StreamHandle {
    acknowledged: Mutex<Acknowledged>,
    /// The last position at which the stream had nothing to publish. Unlike `acknowledged`, the broker does not know it.
    idle_lsn: AtomicU64,
    session: Mutex<Option<SlotSession>>,
    requests: mpsc::Sender<PauseRequest>,
    received: tokio::sync::Mutex<mpsc::Receiver<PauseRequest>>,
}

impl Default for StreamHandle {
    fn default() -> Self {
        let (requests, received) = mpsc::channel(1);
        StreamHandle {
            acknowledged: Mutex::default(),
            idle_lsn: AtomicU64::new(0),
            session: Mutex::default(),
            requests,
            received: received.into(),
        }
    }
}

impl Status {
    /// The position before which a connector has published every row. It is only for tests' waits, and decides no deletion.
    pub fn published_lsn(&self) -> Lsn {
        let stream = self.stream();
        stream.acknowledged().lsn.max(Lsn::new(stream.idle_lsn.load(Ordering::Acquire)))
    }
}

impl StreamHandle {
    pub(crate) fn set_idle(&self, lsn: Lsn) {
        self.idle_lsn.store(lsn.as_u64(), Ordering::Release);
    }

    pub(crate) fn session(&self) -> Option<SlotSession> {
        self.session.lock().clone()
    }

    pub(crate) fn set_session(&self, session: SlotSession) {
        *self.session.lock() = Some(session);
    }

    pub(crate) fn acknowledged(&self) -> Acknowledged {
        self.acknowledged.lock().clone()
    }

    pub(crate) fn set_acknowledged(&self, progress: &Progress) {
        let mut acknowledged = self.acknowledged.lock();
        acknowledged.system_id.clone_from(&progress.system_id);
        (acknowledged.timeline, acknowledged.lsn) = (progress.timeline, progress.end_lsn);
    }

    /// Forgets the previous term's position. That term's connector must have stopped.
    pub(crate) fn begin_term(&self, epoch: i32, leadership: watch::Receiver<Option<i32>>) {
        *self.acknowledged.lock() = Acknowledged { term: Some((epoch, leadership)), ..Acknowledged::default() };
    }

    pub(crate) async fn request_pause(&self, request: PauseRequest) {
        // `self` keeps the receiver alive.
        let _ = self.requests.send(request).await;
    }

    pub(crate) fn is_pause_requested(&self) -> bool {
        self.requests.capacity() == 0
    }

    /// Dropping the future loses no request.
    pub(crate) async fn next_pause(&self) -> Option<PauseRequest> {
        self.received.lock().await.recv().await
    }
}
