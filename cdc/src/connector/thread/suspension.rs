//! A pause that an operator requests ([`Status::suspend`](crate::Status::suspend)).
//!
//! Suspending is a clean shutdown and resuming is a start, so the progress record and the slot keep a row from being
//! lost or repeated, as they do across a restart of the process.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio_util::sync::CancellationToken;

use super::pause::{refresh_slot_status, revoke_used_permissions};
use crate::connector::error::ConnectorError;
use crate::handle::Connector;
use crate::schedule;
use crate::status::{StartStage, State};

/// The interval at which a suspended connector updates its lag and WAL metrics.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the connector whenever it is not suspended, until it is cancelled or fails.
pub(super) async fn supervise(connector: Connector, cancelled: CancellationToken) -> Result<(), ConnectorError> {
    // It outlives the connector's attempts, because events become overdue during a pause.
    let scheduler = schedule::run(&connector);
    tokio::select! {
        outcome = Box::pin(run_unless_suspended(connector, cancelled)) => outcome,
        never = scheduler => match never {},
    }
}

async fn run_unless_suspended(mut connector: Connector, cancelled: CancellationToken) -> Result<(), ConnectorError> {
    let status = connector.status.clone();
    loop {
        let stop = cancelled.child_token();
        let mut running = Box::pin(super::run_until_ended(connector.clone(), stop.clone()));
        tokio::select! {
            outcome = &mut running => return outcome,
            () = status.until_suspended(true) => stop.cancel(),
        }
        if let Err(error) = running.await {
            // If the cause persists, it recurs after resuming, and `on.failure` applies then.
            tracing::warn!(reason = causes::text(&error), "the connector did not stop cleanly");
        }
        status.set_resumed();
        status.set_state(State::Stopped);
        tracing::warn!("the connector is paused on request; it publishes nothing until it is resumed");
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            () = status.until_suspended(false) => {}
            never = keep_metrics_current(&connector) => match never {},
        }
        tracing::info!("the connector is resuming on request");
        status.set_state(State::Starting);
        let permissions = (connector.adopt_slot, connector.accept_timeline);
        revoke_used_permissions(&mut connector);
        // Until something is committed, the start that these allowed has left no progress to continue from.
        if status.start_stage() < StartStage::Committed {
            (connector.adopt_slot, connector.accept_timeline) = permissions;
        }
    }
}

async fn keep_metrics_current(connector: &Connector) -> ! {
    loop {
        refresh_slot_status(connector).await;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
