//! Shows and dismisses the gap that a flag has accepted.

use std::time::Duration;

use super::{State, Status};
use crate::postgres::Control;
use crate::progress::gap::Gap;
use crate::progress::recreated_slot;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The gap that a flag has accepted and nobody has dismissed. A standby leaves it to the working connector.
pub fn accepted_gap(status: &Status) -> Option<Gap> {
    if status.attempt_state() == State::Standby { None } else { status.progress().gap() }
}

/// Dismisses the gap, and returns whether the connector has stored that. It can only do so while it publishes.
pub async fn dismiss_gap(status: &Status, id: &str) -> bool {
    let before = status.snapshot();
    if before.state != State::Streaming {
        return false;
    }
    if status.progress().is_gap_in_database() {
        let Some(session) = status.stream().session() else { return false };
        let removed = async { recreated_slot::store(Control::connect(&session.url).await?.client(), id, None).await };
        return matches!(tokio::time::timeout(COMMIT_TIMEOUT, removed).await, Ok(Ok(())))
            && status.progress().gap_dismissed(id).is_some();
    }
    let Some(gap) = status.progress().gap_dismissed(id) else { return false };
    let committed = async {
        while status.progress().needs_commit() || status.snapshot().commits == before.commits {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    if tokio::time::timeout(COMMIT_TIMEOUT, committed).await.is_err() {
        status.progress().dismissal_failed(gap);
    }
    status.progress().gap().is_none_or(|gap| gap.id != id)
}
