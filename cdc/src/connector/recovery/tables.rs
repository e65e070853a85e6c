//! Recovers a table connector: it gets a slot, and runs until it has recorded that its tables need resynchronizing.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::error::{RecoveryError, Result};
use super::slot::{self, Cause, NewSlot};
use super::{Attempt, Doubt, Plan, probe};
use crate::connector::{run, start};
use crate::postgres::server;
use crate::preflight::captured;
use crate::publish::predecessor;
use crate::source::replication::{PostgresSource, slot_position};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// `None` if there is no gap.
pub(super) async fn cause(
    attempt @ Attempt { connector, control, cluster, client }: &Attempt<'_>,
) -> Result<Option<Cause>> {
    let mut server = server::connect(control.url(), &connector.slot).await?.0;
    server.slot = slot_position(control, connector).await?;
    let name = attempt.name(&server.system_id);
    let stored = cluster.read_stored(client, &name).await?;
    start::same_capture(connector, stored.as_ref().map(|it| &it.progress)).map_err(RecoveryError::refused)?;
    let former = predecessor::find(client, connector, &name).await?;
    server.flush_lsn = server.flush_lsn.max(control.server_lsn().await?);
    match former {
        Some(was) if stored.is_none() => Ok(Some(Cause::Replaced { was, is: server.system_id })),
        _ => Cause::of(attempt, &server, stored.as_ref(), has_slot(attempt).await?, &[]).await,
    }
}

pub(super) async fn plan(attempt: &Attempt<'_>) -> Result<Option<Plan>> {
    let cause = cause(attempt).await?;
    let doubts = if matches!(cause, Some(Cause::Replaced { .. })) { vec![Doubt::ReplacedTables] } else { Vec::new() };
    let risk = "the changes in the gap are lost. A resynchronization publishes the current rows, and deletes the others from the topics. If the status reports a table as stale instead, run `pillion cdc resync`";
    Ok(cause.map(|it| Plan {
        cause: it.to_string(),
        missing_rows: 0,
        undone_events: 0,
        doubts,
        risks: vec![risk.to_owned()],
    }))
}

pub(super) async fn recover(
    attempt @ Attempt { connector, control, cluster, client }: &Attempt<'_>,
) -> Result<Option<Plan>> {
    let Some(plan) = plan(attempt).await? else { return Ok(None) };
    if !has_slot(attempt).await? || probe::decoding_error(attempt).await?.is_some() {
        let mut new = NewSlot::create(attempt).await?;
        slot::remove(attempt).await?;
        new.keep(attempt).await?;
    }
    let name = attempt.name(&server::connect(control.url(), &connector.slot).await?.0.system_id);
    let before = cluster.read_stored(client, &name).await?.map(|it| it.progress.end_lsn);
    let mut connector = (*connector).clone();
    (connector.adopt_slot, connector.accept_timeline) = (true, true);
    let done = CancellationToken::new();
    let running = async {
        let outcome = run::run(connector.clone(), PostgresSource::new(&connector), cluster, done.clone()).await;
        outcome.map_err(|error| RecoveryError::Publishing(Box::new(error)))
    };
    let recorded = async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(progress) = cluster.read_stored(client, &name).await?.map(|it| it.progress) else { continue };
            if Some(progress.end_lsn) != before && progress.table_state().is_some_and(|state| !state.is_empty()) {
                done.cancel();
                return Ok(());
            }
        }
    };
    let outcome = tokio::time::timeout(START_TIMEOUT, async { tokio::try_join!(running, recorded) }).await;
    outcome
        .map_err(|_| RecoveryError::Interrupted("the connector did not start; run `pillion doctor`".to_owned()))??;
    Ok(Some(plan))
}

async fn has_slot(Attempt { connector, control, .. }: &Attempt<'_>) -> Result<bool> {
    match captured::slot(control.client(), &connector.slot).await? {
        Some((failure, _)) if !failure.is_lost_slot() => Err(RecoveryError::refused(failure)),
        failure => Ok(failure.is_none()),
    }
}
