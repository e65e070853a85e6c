//! Measures the queue and the event types, tidies the queue and deletes expired ids. It has its own connection,
//! so it seldom delays a delivery, and it keeps running while the subscription is paused, unless the tables belong to another deployment.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::event_types::{EventTypes, WATCHED_TYPES_MAX};
use super::monitor::{Monitor, Reading};
use super::origin::WritePermission;
use super::staging;
use super::status::SubscriptionState::{Degraded, Delivering, Full, Paused};
use super::status::SubscriptionStatus;
use crate::postgres::quoting::literal;

const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(20);
/// Commands take a subscription for stopped if it has not written `seen_at` for a minute.
const IDLE_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// The time after an interruption in which a rebuilt topic appears and its oldest events arrive.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(30);
const PRUNED_ROWS_MAX: u64 = 5000;

pub(super) async fn run(config: &SubscriptionConfig, status: &SubscriptionStatus, permission: &WritePermission) -> ! {
    let mut permission = permission.subscribe();
    loop {
        drop(permission.wait_for(|is_granted| *is_granted == Some(true)).await);
        tokio::select! {
            biased;
            _ = permission.wait_for(|is_granted| *is_granted == Some(false)) => {}
            // The session reports the same causes.
            Err(error) = maintain(config, status) => tracing::debug!(%error, "the subscription's tables cannot be maintained"),
        }
        status.update(|status| status.queue = None);
        sleep(INTERVAL).await;
    }
}

async fn maintain(config: &SubscriptionConfig, status: &SubscriptionStatus) -> Result<!> {
    let database = Database::open(config).await?;
    let [mut active, mut interrupted] = [Instant::now(); 2];
    let activity = || status.update(|status| (status.state, status.delivered, status.sessions, status.redeliveries));
    let tidy = database.sql("SELECT to_json({table_tidy}())");
    let mut was_idle = false;
    let mut monitor = Monitor::new();
    loop {
        let before = activity();
        let started = Instant::now();
        database.require_writable().await?;
        // An empty table needs no upkeep.
        let is_tidy = was_idle || !database.value::<bool>(&tidy).await?;
        update_types(&database, status).await?;
        let upkeep_time = started.elapsed();
        let Reading { is_empty, is_stuck } = monitor.update(&database, status).await?;
        // Deleted rows that an old snapshot keeps make a round slower, and so less frequent.
        let next = if is_tidy { started + (upkeep_time * 50).clamp(INTERVAL, INTERVAL_MAX) } else { started };
        expect_reading(status, next);
        let (state, error) = status.update(|it| (it.state, it.error.clone().filter(|_| it.state == Paused)));
        if matches!(state, Paused | Delivering | Degraded | Full) {
            record_liveness(&database, error.as_deref()).await?;
        }
        // An id is still needed if its event may be in a backlog, or in a topic that has yet to be rebuilt.
        let is_delivering = state == Delivering || state == Full && !is_stuck;
        let is_current = status.update(|it| it.has_caught_up && it.error.is_none()) && config.senders.are_publishing();
        if !is_delivering || !is_current {
            interrupted = Instant::now();
        } else if is_tidy && interrupted.elapsed() >= SETTLING_TIME.min(config.history_retention() / 10) {
            prune(&database, next).await?;
        }
        // Only a delivery or a catch-up fills an empty table. A round that has used up its time may have left expired ids.
        let mut may_rest =
            is_empty && !status.event_types().is_catching_up() && state == Delivering && Instant::now() < next;
        tokio::time::sleep_until(next).await;
        while may_rest && activity() == before && started.elapsed() < IDLE_INTERVAL_MAX.min(active.elapsed() / 4) {
            expect_reading(status, Instant::now() + INTERVAL);
            sleep(INTERVAL).await;
            may_rest = status.event_types().all.is_empty() || !update_types(&database, status).await?;
        }
        was_idle = may_rest && activity() == before;
        if !was_idle {
            active = Instant::now();
        }
    }
}

/// Lets the status notice a database that has stopped responding, long before the statement times out.
fn expect_reading(status: &SubscriptionStatus, due_at: Instant) {
    status.update(|status| status.reading_due_at = Some(due_at.max(Instant::now()).into_std()));
}

/// Puts the event types into the status, and returns whether one is catching up.
async fn update_types(database: &Database<'_>, status: &SubscriptionStatus) -> Result<bool> {
    let types = Arc::new(EventTypes::read(database, WATCHED_TYPES_MAX).await?);
    let is_catching_up = types.is_catching_up();
    status.update(|status| status.types = types);
    Ok(is_catching_up)
}

/// Doctor and `subscription status` read the reason for a pause from the owner's row.
async fn record_liveness(database: &Database<'_>, error: Option<&str>) -> Result<()> {
    let (owner, error) = (database.name("_owner"), error.map_or("NULL".to_owned(), literal));
    let statement = format!(
        "UPDATE {owner} SET error = {error}, seen_at = now()
         WHERE error IS DISTINCT FROM {error} OR seen_at IS NULL OR seen_at < now() - interval '20 seconds'"
    );
    database.value(&statement).await
}

/// Deletes the rows that are older than the retention, until none is left or the deadline has passed.
async fn prune(database: &Database<'_>, deadline: Instant) -> Result<()> {
    let config = database.config;
    let history = config.history_retention();
    let expired = |table: &str, retention: Duration| {
        let seconds = retention.as_secs_f64();
        format!(
            "WHERE ctid = ANY (ARRAY(SELECT ctid FROM {table} WHERE stored_at < now() - make_interval(secs => {seconds})
                ORDER BY stored_at LIMIT {PRUNED_ROWS_MAX} FOR UPDATE SKIP LOCKED))"
        )
    };
    let ids = config.id_retention.and_then(|retention| config.senders.extend(retention));
    let tables = [("_checkpoints", history), ("_history", history)];
    let tables = tables.into_iter().chain(ids.map(|retention| ("_ids", retention)));
    let mut statements = Vec::from_iter(tables.map(|(suffix, retention)| {
        let table = database.name(suffix);
        let expired = expired(&table, retention);
        format!("WITH pruned AS (DELETE FROM {table} {expired} RETURNING 1) SELECT count(*) FROM pruned")
    }));
    let forget = staging::forget_skipped(database, &expired(&database.name("_skipped"), history));
    let unused_types =
        "DELETE FROM {table_types} WHERE requested_at IS NULL AND NOT is_given_up AND skipped = 0 AND name <> ''";
    statements.push(format!("{}; {forget}", database.sql(&format!("SELECT {{lock}}; {unused_types}"))));
    for statement in &statements {
        while database.value::<u64>(statement).await? == PRUNED_ROWS_MAX && Instant::now() < deadline {}
    }
    Ok(())
}
