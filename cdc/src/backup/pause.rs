//! Finds the position of an at-least-once connector at a backup's cut, because it stores no progress record.

use tokio::sync::oneshot;

use super::{SlotCopy, is_streaming};
use crate::config::Delivery;
use crate::handle::Connector;
use crate::status::{Acknowledged, PAUSE_TIMEOUT, PauseRequest};

/// Keeps a connector paused until it is dropped, for at most 2 s.
#[derive(Debug)]
#[must_use]
pub struct Pause {
    /// Read before the cut, so the backup has everything before it.
    acknowledged: Acknowledged,
    _guard: Option<oneshot::Sender<()>>,
}

/// Waits, for at most 2 s, until an at-least-once connector has paused between two transactions with all its records
/// acknowledged. If it is not streaming or does not pause in time, its last acknowledged position is used.
/// Other connectors are not paused.
pub async fn pause(connector: &Connector) -> Pause {
    if connector.delivery == Delivery::ExactlyOnce {
        return Pause { acknowledged: Acknowledged::default(), _guard: None };
    }
    let stream = connector.status.stream();
    let ((paused, has_paused), (guard, resume)) = (oneshot::channel(), oneshot::channel());
    if is_streaming(connector) {
        let pausing = async move {
            stream.request_pause(PauseRequest { paused, resume }).await;
            has_paused.await
        };
        let _ = tokio::time::timeout(PAUSE_TIMEOUT, pausing).await;
    }
    Pause { acknowledged: stream.acknowledged(), _guard: Some(guard) }
}

impl Pause {
    /// Ends the pause after the cut's instant, and raises `copy` to its position. If the connector has continued
    /// meanwhile, the backup still has everything before that position, and a rewind repeats only the later events.
    pub fn finish(self, copy: &mut SlotCopy) {
        if let Some(position) = self.acknowledged.position(&copy.system_id, copy.timeline) {
            copy.published_lsn = copy.published_lsn.max(position.as_u64());
        }
    }
}
