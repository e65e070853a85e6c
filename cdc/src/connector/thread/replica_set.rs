//! A connector in a member of a replica set, which publishes only while that member is the leader.
//!
//! Losing the leadership is a clean shutdown and gaining it is a start, as with a standby on the same slot.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::suspension;
use crate::config::SourceMode;
use crate::connector::error::ConnectorError;
use crate::handle::Connector;
use crate::postgres::{Control, Leadership, Lsn, PostgresUrl};
use crate::preflight::slot_state;
use crate::terms::Terms;

const SLOT_POLL_INTERVAL: Duration = Duration::from_secs(1);
const SLOT_QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// [`Connector::run_while_leader`](crate::Connector::run_while_leader).
pub(in crate::connector) async fn supervise(
    mut connector: Connector,
    replica_set: &str,
    leadership: watch::Receiver<Option<i32>>,
    cancelled: CancellationToken,
) -> Result<(), ConnectorError> {
    let terms = Terms(Some(leadership.clone()));
    loop {
        connector.status.stand_by();
        let epoch = tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            epoch = terms.begun() => epoch,
            never = wait_for_slot(&connector) => match never {},
        };
        tracing::info!(epoch, "this member is the leader, so the connector starts");
        connector.leadership = Some(Leadership::new(replica_set, &connector.slot, epoch));
        connector.status.stream().begin_term(epoch, leadership.clone());
        let stop = cancelled.child_token();
        let mut running = Box::pin(suspension::supervise(connector.clone(), stop.clone()));
        if let Some(outcome) = terms.run_in(epoch, &mut running).await {
            return outcome;
        }
        stop.cancel();
        if let Err(error) = running.await {
            tracing::warn!(reason = causes::text(&error), "the connector did not stop cleanly");
        }
        tracing::info!("this member is no longer the leader, so the connector is on standby");
        // `auto.init` also adds new tables to the publication, which must not depend on which member leads.
        let auto_init = connector.auto_init;
        super::pause::revoke_used_permissions(&mut connector);
        connector.auto_init = auto_init;
    }
}

impl PostgresUrl {
    /// Whether a session can be opened. The caller sets the timeout.
    pub async fn is_reachable(&self) -> bool {
        Control::connect(self).await.is_ok()
    }
}

/// Notes the slot's position once it exists. From then on, a service beside a follower may write events.
async fn wait_for_slot(connector: &Connector) -> ! {
    while connector.source_options.mode != SourceMode::Polling && connector.status.snapshot().confirmed_lsn == Lsn::ZERO
    {
        let query = async { slot_state(&Control::connect(&connector.postgres).await?, &connector.slot).await };
        if let Ok(Ok(Some(slot))) = timeout(SLOT_QUERY_TIMEOUT, query).await {
            connector.status.set_confirmed(slot.confirmed_flush);
        }
        sleep(SLOT_POLL_INTERVAL).await;
    }
    std::future::pending().await
}
