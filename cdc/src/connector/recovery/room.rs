//! Provides the spare replication slot that a recovery needs. All connectors of a server share one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Attempt;
use super::error::{RecoveryError, Result};
use crate::config::ConnectorConfig;
use crate::postgres::Control;
use crate::preflight::slot_state;
use crate::progress::copy_name;

/// After this time, a recovery no longer waits for another, which may be stuck.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
/// The previous recovery's temporary slot outlives its connection by a moment.
const RELEASE_TIME: Duration = Duration::from_millis(500);

/// It has one entry for each configured server.
static TURNS: parking_lot::Mutex<BTreeMap<String, Arc<Mutex<()>>>> = parking_lot::Mutex::new(BTreeMap::new());

/// Waits for this process's other recoveries on the same server. They would take each other's slots, and start again.
pub(super) async fn take_turn(config: &ConnectorConfig) -> Option<OwnedMutexGuard<()>> {
    let server = format!("{}:{}", config.postgres.host(), config.postgres.port());
    let turn = Arc::clone(TURNS.lock().entry(server).or_default());
    tokio::time::timeout(TURN_TIMEOUT, turn.lock_owned()).await.ok()
}

/// Fails unless one slot is free beside the connector's. It first drops the backups' copies that are in the way.
pub(super) async fn require(attempt @ Attempt { connector, control, .. }: &Attempt<'_>) -> Result<()> {
    if has_room(attempt).await? {
        return Ok(());
    }
    tokio::time::sleep(RELEASE_TIME).await;
    for name in expendable_copies(attempt).await? {
        if has_room(attempt).await? {
            break;
        }
        control.slots().await?.drop_slot(&name).await?;
        tracing::info!(copy = name, slot = connector.slot, "dropped a backup's copy to make room for the recovery");
    }
    if has_room(attempt).await? {
        return Ok(());
    }
    let reason = "a recovery needs one free replication slot beside the connector's. Drop an unused slot, or raise max_replication_slots";
    Err(RecoveryError::Interrupted(reason.to_owned()))
}

/// The invalidated copies of all configured connectors come first, and then this connector's valid ones, which the recovery
/// supersedes. Another connector's valid copy is the last resort, and that connector replaces it with an early backup.
async fn expendable_copies(Attempt { connector, control, .. }: &Attempt<'_>) -> Result<Vec<String>> {
    let mut invalidated = Vec::new();
    let mut superseded = Vec::new();
    let mut replaceable = Vec::new();
    for row in control.client().query("select slot_name::text from pg_replication_slots where not active", &[]).await? {
        let name: String = row.try_get(0)?;
        let is_copy_of = |slot: &str| copy_name::parse(slot, &name).is_some();
        let is_own = is_copy_of(&connector.slot);
        if !is_own && !connector.deployment.configured.iter().any(|(slot, _)| is_copy_of(slot)) {
            continue;
        }
        match slot_state(control, &name).await? {
            Some(state) if state.is_lost() => invalidated.push(name),
            Some(state) if is_own && state.database == connector.postgres.database() => superseded.push(name),
            Some(_) if !is_own && is_source_active(control, connector, &name).await? => replaceable.push(name),
            _ => {}
        }
    }
    Ok([invalidated, superseded, replaceable].concat())
}

/// Whether the connector of a copy is streaming, so that it does not need the copy now and can take another.
async fn is_source_active(control: &Control, config: &ConnectorConfig, copy: &str) -> Result<bool> {
    let Some((slot, _)) = config.deployment.configured.iter().find(|(slot, _)| copy_name::parse(slot, copy).is_some())
    else {
        return Ok(false);
    };
    Ok(slot_state(control, slot).await?.is_some_and(|state| state.active_pid.is_some()))
}

async fn has_room(Attempt { connector, control, .. }: &Attempt<'_>) -> Result<bool> {
    let query = "select current_setting('max_replication_slots')::int - count(*) >= 2
        from pg_replication_slots where slot_name <> $1 and plugin is distinct from 'pgrepack'";
    Ok(control.client().query_one(query, &[&connector.slot]).await?.try_get(0)?)
}
