//! `on.gap=recover`: streams, and recovers whenever a gap stops that.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{RecoveryError, recover};
use crate::backoff::Backoff;
use crate::connector::error::ConnectorError;
use crate::connector::start::choices;
use crate::handle::Connector;
use crate::preflight::CheckFailure;
use crate::progress::Choices;
use crate::publish::Cluster;
use crate::source::ReplicationError;
use crate::source::snapshot::SnapshotSource;
use crate::status::State;

const DELAY_MIN: Duration = Duration::from_millis(200);
const DELAY_MAX: Duration = Duration::from_secs(10);

pub(in crate::connector) async fn run(
    mut connector: Connector,
    cluster: &impl Cluster,
    cancelled: CancellationToken,
) -> Result<(), ConnectorError> {
    let (status, mut backoff, mut had_no_gap) = (connector.status.clone(), Backoff::default(), false);
    // A recovery needs to know whether the service deletes its rows, with or without backups.
    status.table_restore().enable();
    // A flag that was left in the settings must not skip rows that can be recovered, so it only overrides a refusal.
    let (mut flags, first_stage) = (choices(&connector), status.start_stage());
    (connector.adopt_slot, connector.accept_timeline) = (false, false);
    loop {
        // A takeover must not create the slot or the publication that it expects to find.
        connector.recovery.defers_adoption = flags.adopt_slot && status.start_stage() == first_stage;
        let streaming =
            crate::connector::run::run(connector.clone(), SnapshotSource::new(&connector), cluster, cancelled.clone());
        let Err(mut error) = streaming.await else { return Ok(()) };
        (connector.adopt_slot, connector.accept_timeline, connector.recovery.defers_adoption) = (false, false, false);
        connector.auto_init &= status.snapshot().sessions == 0;
        let mut is_resolved = false;
        if is_gap(&error) {
            status.set_state(State::WaitingForPostgres);
            status.set_error("it is recovering from the outbox table");
            let Some(outcome) = cancelled.run_until_cancelled(recover(&connector, &[])).await else { return Ok(()) };
            match outcome {
                Ok(Some(_)) => (is_resolved, had_no_gap, backoff) = (true, false, Backoff::default()),
                // Another process may have been quicker.
                Ok(None) => (is_resolved, had_no_gap) = (!had_no_gap, true),
                Err(RecoveryError::Interrupted(reason)) => {
                    if backoff.should_log(&reason) {
                        tracing::warn!(reason, "the recovery will be started again");
                    }
                    status.set_error(&reason);
                    is_resolved = true;
                }
                Err(RecoveryError::Publishing(cause)) => error = *cause,
                // A slot that is taken over has no progress to recover from, and its own error names the fix.
                Err(_) if connector.slot_start_lsn.is_some() && matches!(error, ConnectorError::Postgres(_)) => {}
                Err(refusal) => error = ConnectorError::other(refusal),
            }
        }
        if is_resolved {
            cancelled.run_until_cancelled(tokio::time::sleep(backoff.next_delay(DELAY_MIN, DELAY_MAX))).await;
        } else if flags != Choices::default() && status.start_stage() == first_stage {
            Choices { adopt_slot: connector.adopt_slot, accept_timeline: connector.accept_timeline } =
                std::mem::take(&mut flags);
        } else {
            status.set_error(&pillion_trace_context::causes::text(&error));
            status.set_state(State::Stopped);
            return Err(error);
        }
    }
}

fn is_gap(error: &ConnectorError) -> bool {
    match error {
        ConnectorError::Checks(failures) => failures.iter().all(CheckFailure::is_lost_slot),
        ConnectorError::Postgres(cause) => matches!(cause.downcast_ref(), Some(ReplicationError::Unreadable(_))),
        error => matches!(error, ConnectorError::Start(_)),
    }
}
