//! The connector's hold on its slot, and requests to pause its stream, which backups need.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::postgres::{PostgresUrl, ServerIdentity};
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
    /// Gets the position once everything that was sent is acknowledged.
    pub(crate) paused: oneshot::Sender<Progress>,
    /// The requester closes it to end the pause.
    pub(crate) resume: oneshot::Receiver<()>,
}

#[derive(Debug)]
pub(crate) struct StreamHandle {
    session: Mutex<Option<SlotSession>>,
    requests: mpsc::Sender<PauseRequest>,
    received: tokio::sync::Mutex<mpsc::Receiver<PauseRequest>>,
}

impl Default for StreamHandle {
    fn default() -> Self {
        let (requests, received) = mpsc::channel(1);
        StreamHandle { session: Mutex::default(), requests, received: received.into() }
    }
}

impl StreamHandle {
    pub(crate) fn session(&self) -> Option<SlotSession> {
        self.session.lock().clone()
    }

    pub(crate) fn set_session(&self, session: SlotSession) {
        *self.session.lock() = Some(session);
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
