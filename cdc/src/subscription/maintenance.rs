//! Measures the queue and the event types, records deferred failures and deletes expired ids. It has its own connection,
//! so it seldom delays a delivery, and it keeps running while the subscription is paused.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::event_types::EventTypes;
use super::handlers::Rollbacks;
use super::queue::Queue;
use super::status::SubscriptionState::{Degraded, Delivering, Full, Paused};
use super::status::{SubscriptionSnapshot, SubscriptionStatus};
use super::trend::{Sample, Trend};
use super::{schema, staging, undone_events};
use crate::postgres::quoting::literal;

const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Commands take a subscription for stopped if it has not written `seen_at` for a minute.
const IDLE_INTERVAL_MAX: Duration = Duration::from_secs(20);
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);
/// The time after an interruption in which a rebuilt topic appears and its oldest events arrive.
const SETTLING_TIME: Duration = Duration::from_secs(30);
const FAILING_EVENTS_MAX: u32 = 20;
const PRUNED_ROWS_MAX: u64 = 5000;

pub(super) async fn run(config: &SubscriptionConfig, status: &SubscriptionStatus) -> ! {
    loop {
        let Err(error) = maintain(config, status).await;
        // The session reports the same causes.
        tracing::debug!(%error, "the subscription's tables cannot be maintained");
        status.update(|status| status.queue = None);
        sleep(INTERVAL).await;
    }
}

async fn maintain(config: &SubscriptionConfig, status: &SubscriptionStatus) -> Result<!> {
    let database = Database::open(config).await?;
    let [mut next_warning, mut active, mut interrupted] = [Instant::now(); 3];
    let activity = || status.update(|status| (status.state, status.delivered, status.sessions));
    let mut rollbacks = Rollbacks::default();
    let [fail, failures] = ["_fail", "_failures"].map(|suffix| database.name(suffix));
    let record_failures = format!("SELECT count({fail}(seq, error)) FROM {failures}");
    let mut was_idle = false;
    let mut trend = Trend::default();
    loop {
        let before = activity();
        let started = Instant::now();
        database.require_writable().await?;
        // No handler can have failed while the table was empty.
        if !was_idle {
            database.value::<u64>(&record_failures).await?;
            rollbacks.record(&database).await?;
        }
        update_types(&database, status).await?;
        let queue = Queue::read(&database, FAILING_EVENTS_MAX).await?;
        let has_undone = queue.held.is_some() || queue.handled_undone.is_some();
        if has_undone {
            undone_events::forget_repeated(&database).await?;
        }
        // A large table is read less often.
        let next = started + (started.elapsed() * 50).clamp(INTERVAL, INTERVAL_MAX);
        let is_stuck = queue.failing > 0 || queue.oldest.as_ref().is_some_and(|event| event.age_ms > 60_000);
        if queue.pending >= config.pending_max && is_stuck && started >= next_warning {
            let (pending, cause) = (queue.pending, queue.blocker());
            tracing::warn!(pending, cause, "the table has reached max.pending, so delivery waits for the handlers");
            next_warning = started + REMINDER_INTERVAL;
        }
        let is_empty = queue.pending == 0 && !has_undone;
        let (state, error) = status.update(|status| {
            store_queue(status, queue, &mut trend, config.pending_max);
            (status.state, status.error.clone().filter(|_| status.state == Paused))
        });
        if matches!(state, Paused | Delivering | Degraded | Full) {
            record_liveness(&database, error.as_deref()).await?;
        }
        // An id is still needed if its event may be in a backlog, or in a topic that has yet to be rebuilt.
        let is_delivering = state == Delivering || state == Full && !is_stuck;
        let is_current = status.update(|it| it.has_caught_up && it.error.is_none()) && config.senders.are_publishing();
        if !is_delivering || !is_current {
            interrupted = Instant::now();
        } else if interrupted.elapsed() >= SETTLING_TIME.min(config.history_retention() / 10) {
            prune(&database, next).await?;
        }
        // Only a delivery or a change of the types fills an empty table. A round that has used up its time may have left expired ids.
        let mut may_rest = is_empty && state == Delivering && Instant::now() < next;
        tokio::time::sleep_until(next).await;
        while may_rest && activity() == before && started.elapsed() < IDLE_INTERVAL_MAX.min(active.elapsed() / 4) {
            sleep(INTERVAL).await;
            may_rest = status.event_types().all.is_empty() || !update_types(&database, status).await?;
        }
        was_idle = may_rest && activity() == before;
        if !was_idle {
            active = Instant::now();
        }
    }
}

/// Puts the event types into the status, and returns whether the number of events that are set aside has changed.
async fn update_types(database: &Database<'_>, status: &SubscriptionStatus) -> Result<bool> {
    let types = Arc::new(EventTypes::maintain(database).await?);
    let set_aside = |types: &EventTypes| types.all.iter().map(|event_type| event_type.set_aside).sum::<u64>();
    let earlier = status.update(|status| std::mem::replace(&mut status.types, Arc::clone(&types)));
    Ok(set_aside(&earlier) != set_aside(&types))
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

/// Puts a new reading into the status, with the progress that it shows.
fn store_queue(status: &mut SubscriptionSnapshot, queue: Queue, trend: &mut Trend, pending_max: u64) {
    let time = std::time::Instant::now();
    let oldest = |queue: &Queue| queue.oldest.as_ref().map(|event| event.seq);
    if status.queue.as_ref().and_then(oldest).is_some_and(|seq| Some(seq) != oldest(&queue)) {
        status.advanced_at = Some(time);
    }
    let age_ms = queue.oldest.as_ref().map_or(0, |event| event.age_ms);
    // A table that is refilled as workers take events stays a little below its limit.
    let is_full = queue.pending >= pending_max - pending_max / 20;
    status.is_backlog_growing = trend.update(Sample { time, pending: queue.pending, lag: status.lag, age_ms }, is_full);
    status.queue = Some(queue);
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
    let tables = std::iter::once(("_checkpoints", history)).chain(ids.map(|retention| ("_ids", retention)));
    let mut statements = Vec::from_iter(tables.map(|(suffix, retention)| {
        let table = database.name(suffix);
        let expired = expired(&table, retention);
        format!("WITH pruned AS (DELETE FROM {table} {expired} RETURNING 1) SELECT count(*) FROM pruned")
    }));
    let forget = staging::forget_skipped(database, &expired(&database.name("_skipped"), history));
    statements.push(format!("SELECT {}; {forget}", schema::lock(&database.config.table)));
    for statement in &statements {
        while database.value::<u64>(statement).await? == PRUNED_ROWS_MAX && Instant::now() < deadline {}
    }
    Ok(())
}
