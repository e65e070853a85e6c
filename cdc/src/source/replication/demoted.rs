//! The slot that a former primary keeps when it returns as a standby.
//!
//! A failover slot cannot be created on a standby, so one that is not synchronized there is such a leftover.

use std::sync::Arc;
use std::time::Duration;

use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::quoting::literal;
use crate::postgres::{Control, ControlError, PostgresUrl, Target};
use crate::preflight;
use crate::source::{ReplicationError, of_control};
use crate::status::State;

const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(15);

/// Fails if this standby's slot is a leftover. Reading it would let the primary's slot retain WAL without limit.
pub(super) async fn refuse(
    standby: &Control,
    config: &ConnectorConfig,
    was_on_primary: bool,
) -> Result<(), ReplicationError> {
    if matches!(config.postgres.target(), Target::Standby | Target::PreferStandby | Target::ReadOnly) {
        return Ok(());
    }
    let slot = preflight::slot_state(standby, &config.slot).await.map_err(of_control)?;
    if slot.is_some_and(|slot| !slot.is_synced && (slot.is_failover || was_on_primary)) {
        let reason = "the server is now a standby. Point postgres.url at the primary, or add target_session_attrs=prefer-standby to read this standby's slot";
        return Err(ReplicationError::Lost(reason.into()));
    }
    Ok(())
}

/// Drops the leftovers on the URL's other hosts, where they block the synchronization that the next failover needs.
pub(super) async fn drop_stale_slots(connector: Arc<Connector>) {
    let (hosts, mut interval) = (connector.postgres.each_host(), INTERVAL_MIN);
    if hosts.len() == 1 {
        return;
    }
    loop {
        tokio::time::sleep(interval).await;
        interval = INTERVAL_MAX.min(interval + INTERVAL_MIN);
        for host in &hosts {
            if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, drop_stale_slot(&connector, host)).await {
                tracing::debug!(%host, reason = error.safe_message(), "cannot check for a stale slot");
            }
        }
    }
}

/// Drops it only while the connector streams from a later position of the same database system.
async fn drop_stale_slot(connector: &Connector, host: &PostgresUrl) -> Result<(), ControlError> {
    let Some(session) = connector.status.stream().session() else { return Ok(()) };
    let is_own = (session.url.host(), session.url.port()) == (host.host(), host.port());
    if is_own || session.server.timeline == 1 || connector.status.attempt_state() != State::Streaming {
        return Ok(());
    }
    let statement = format!(
        "select pg_drop_replication_slot(slot_name) from pg_replication_slots s
        where pg_is_in_recovery() and slot_name = {} and database = current_database() and not active
          and to_jsonb(s)->>'failover' = 'true' and to_jsonb(s)->>'synced' = 'false' and confirmed_flush_lsn <= '{}'
          and (select system_identifier::text from pg_control_system()) = {}",
        literal(&connector.slot),
        connector.status.snapshot().confirmed_lsn,
        literal(&session.server.system_id)
    );
    let control = Control::connect(&host.clone().in_any_role()).await?;
    if !control.slots().await?.query(&statement).await?.is_empty() {
        tracing::info!(%host, slot = connector.slot, "dropped the stale slot of a former primary");
    }
    Ok(())
}
