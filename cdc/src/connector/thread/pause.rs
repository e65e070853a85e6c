//! `on.failure=pause`: a failed connector is reported and started again, with backoff.
//!
//! ```text
//!   attempt ── fails ──▶ paused ── 1 s, 2 s, … 30 s ──▶ attempt ── gets past the failure ──▶ resumed
//!                          ▲                               │
//!                          └─────────── fails ─────────────┘
//! ```
//!
//! The connector counts as paused during the retries too, so its metrics and readiness do not flap.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::backoff::Backoff;
use crate::config::SourceMode;
use crate::connector::error::ConnectorError;
use crate::handle::Connector;
use crate::postgres::{Control, ControlError, Lsn};
use crate::preflight::slot_state;
use crate::status::{StartStage, State};

const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(30);
/// The shortest time for which a retry must run to count as a recovery, unless its position shows one.
const STABLE_MIN: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const SLOT_QUERY_TIMEOUT: Duration = Duration::from_secs(20);

/// A failure that the connector has not got past yet.
struct Failure {
    reason: String,
    /// The commit LSN of the row that caused it, if a row did.
    position: Option<Lsn>,
    backoff: Backoff,
    /// The time for which the latest retry has been streaming or on standby.
    running_for: Duration,
    /// The time for which a retry must run to count as a recovery.
    stable_after: Duration,
}

/// Runs the connector until it is cancelled, however often it fails. A failure that coincides with the shutdown is
/// retried by the next start, so it does not affect the exit code either.
pub(super) async fn supervise(mut connector: Connector, cancelled: CancellationToken) {
    let mut failure = None;
    loop {
        let outcome = tokio::select! {
            outcome = super::attempt(connector.clone(), &cancelled) => outcome,
            never = watch_for_recovery(&connector, &mut failure) => match never {},
        };
        let Err(error) = outcome else { return };
        if cancelled.is_cancelled() {
            tracing::warn!(reason = causes::text(&error), "the connector failed while it was stopping");
            return;
        }
        let mut current = Failure::report(failure.take(), &error);
        connector.status.set_paused(&current.reason);
        let delay = current.backoff.next_delay(DELAY_MIN, DELAY_MAX);
        let waiting = async { tokio::join!(sleep(delay), refresh_slot_status(&connector)) };
        if cancelled.run_until_cancelled(waiting).await.is_none() {
            return;
        }
        revoke_used_permissions(&mut connector);
        failure = Some(current);
    }
}

impl Failure {
    /// Logs `error` unless it repeats a recently logged one.
    fn report(previous: Option<Failure>, error: &ConnectorError) -> Failure {
        let reason = causes::text(error);
        // A failure that persists takes about as long to recur as it did the last time.
        let stable_after = previous.as_ref().map_or(STABLE_MIN, |previous| STABLE_MIN.max(previous.running_for * 2));
        let mut backoff = previous.map(|previous| previous.backoff).unwrap_or_default();
        if backoff.should_log(&reason) {
            tracing::error!(reason, "the connector has failed and will be retried (on.failure=pause)");
        } else {
            tracing::debug!(reason, "the connector has failed again");
        }
        let position = match error {
            ConnectorError::Row { position, .. } | ConnectorError::Broker { position: Some(position), .. } => {
                Some(position.commit_lsn)
            }
            _ => None,
        };
        Failure { reason, position, backoff, running_for: Duration::ZERO, stable_after }
    }

    fn is_resolved(&self, state: State, confirmed: Lsn, mode: SourceMode) -> bool {
        let is_stable = self.running_for >= self.stable_after;
        match (state, self.position) {
            // A polled row may have been deleted, and then no position passes it until the next row is written.
            (State::Streaming, Some(row)) => confirmed > row || (mode == SourceMode::Polling && is_stable),
            (State::Streaming | State::Standby, _) => is_stable,
            _ => false,
        }
    }
}

/// Ends the pause once the running attempt has got past `failure`.
async fn watch_for_recovery(connector: &Connector, failure: &mut Option<Failure>) -> ! {
    let status = &connector.status;
    while let Some(current) = failure {
        sleep(CHECK_INTERVAL).await;
        let state = status.attempt_state();
        match state {
            State::Streaming | State::Standby => current.running_for += CHECK_INTERVAL,
            State::Stopped => {}
            _ => current.running_for = Duration::ZERO,
        }
        if current.is_resolved(state, status.snapshot().confirmed_lsn, connector.source_options.mode) {
            tracing::info!("the connector has resumed");
            status.set_resumed();
            *failure = None;
        }
    }
    std::future::pending().await
}

/// Keeps the lag and WAL metrics current: a paused connector's slot retains more and more WAL.
pub(super) async fn refresh_slot_status(connector: &Connector) {
    if connector.source_options.mode == SourceMode::Polling {
        return;
    }
    let query = async {
        let control = Control::connect(&connector.postgres).await?;
        Ok::<_, ControlError>((control.server_lsn().await?, slot_state(&control, &connector.slot).await?))
    };
    let Ok(Ok((server, slot))) = timeout(SLOT_QUERY_TIMEOUT, query).await else {
        connector.status.forget_slot_reading();
        return;
    };
    connector.status.set_slot_lost(slot.as_ref().is_none_or(|slot| slot.wal_status.as_deref() == Some("lost")));
    let Some(slot) = slot else {
        connector.status.forget_slot_reading();
        return;
    };
    connector.status.set_confirmed(slot.confirmed_flush);
    connector.status.set_server_lsn(server);
    connector.status.source().receive(slot.confirmed_flush);
    connector.status.source().sample(server);
    connector.status.set_retained(slot.restart.map_or(0, |restart| server.bytes_since(restart)));
}

/// A retry is not a new start. The operator allowed these for the situation at the start, and applying them to a later
/// one would skip rows silently.
pub(super) fn revoke_used_permissions(connector: &mut Connector) {
    let seen = connector.status.snapshot();
    connector.adopt_slot &= seen.sessions == 0;
    connector.accept_timeline &= connector.status.start_stage() == StartStage::Unverified;
    // Once the slot has existed, a new one would hide the rows that were lost with it.
    if seen.sessions > 0 || seen.confirmed_lsn > Lsn::ZERO {
        connector.auto_init = false;
    }
    // Until the progress record names a row, only this setting identifies the rows that were published before.
    if seen.rows_passed() > 0 {
        connector.slot_start_lsn = None;
    }
}
