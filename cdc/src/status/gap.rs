//! Shows and dismisses the gap that a flag has accepted.

use std::time::Duration;

use super::{State, Status};
use crate::postgres::Control;
use crate::progress::gap::Gap;
use crate::progress::recreated_slot;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Status {
    /// The gap that a flag has accepted and nobody has dismissed. A standby leaves it to the working connector.
    pub fn accepted_gap(&self) -> Option<Gap> {
        if self.attempt_state() == State::Standby { None } else { self.progress().gap() }
    }

    /// Dismisses the gap, and returns whether the connector has stored that. It can only do so while it publishes.
    pub async fn dismiss_gap(&self, id: &str) -> bool {
        let before = self.snapshot();
        if before.state != State::Streaming {
            return false;
        }
        if self.progress().is_gap_in_database() {
            let Some(session) = self.stream().session() else { return false };
            let removed =
                async { recreated_slot::store(Control::connect(&session.url).await?.client(), id, None).await };
            return matches!(tokio::time::timeout(COMMIT_TIMEOUT, removed).await, Ok(Ok(())))
                && self.progress().gap_dismissed(id).is_some();
        }
        let Some(gap) = self.progress().gap_dismissed(id) else { return false };
        let committed = async {
            while self.progress().needs_commit() || self.snapshot().commits == before.commits {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        if tokio::time::timeout(COMMIT_TIMEOUT, committed).await.is_err() {
            self.progress().dismissal_failed(gap);
        }
        self.progress().gap().is_none_or(|gap| gap.id != id)
    }
}
