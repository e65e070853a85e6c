//! Finds the position of an at-least-once connector at a backup's cut, because it stores no progress record.

use tokio::sync::oneshot;

use super::{SlotCopy, is_streaming};
use crate::config::{ConnectorConfig, Delivery};
use crate::progress::Progress;
use crate::status::{PAUSE_TIMEOUT, PauseRequest};

/// Keeps a connector paused until it is dropped, for at most 2 s.
#[derive(Debug)]
#[must_use]
pub struct Pause(Option<(Progress, oneshot::Sender<()>)>);

/// Waits, for at most 2 s, until an at-least-once connector has paused between two transactions with all its records
/// acknowledged. Other connectors are not paused.
pub async fn pause(config: &ConnectorConfig) -> Pause {
    if config.delivery == Delivery::ExactlyOnce || !is_streaming(config) {
        return Pause(None);
    }
    let ((paused, position), (guard, resume)) = (oneshot::channel(), oneshot::channel());
    let pausing = async {
        config.status.stream().request_pause(PauseRequest { paused, resume }).await;
        Some((position.await.ok()?, guard))
    };
    Pause(tokio::time::timeout(PAUSE_TIMEOUT, pausing).await.ok().flatten())
}

impl Pause {
    /// Ends the pause after the cut's instant, and records its position in `copy`. If the connector has continued
    /// meanwhile, the backup still has everything before that position, and a rewind repeats only the later events.
    pub fn finish(self, copy: &mut SlotCopy) {
        if let Some((progress, _guard)) = self.0
            && (&progress.system_id, progress.timeline) == (&copy.system_id, copy.timeline)
        {
            copy.published_lsn = copy.lsn.max(progress.end_lsn.as_u64());
        }
    }
}
