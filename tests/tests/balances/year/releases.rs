//! The services' releases, which add, rename and remove event types in any order. Each accident strikes during one.
//!
//! These events have keys of their own, because a rollback holds those up. They count as timers, whose order this module checks.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use pillion_test_kit::wait_for;

use super::{Year, command};
use crate::databases::until_some;
use crate::history::History;
use crate::workload::KEYS;

/// An event's amount is its type's number times this, plus its own number.
const TYPE_FACTOR: i64 = 1_000_000;
/// The type that [`remove_handler`] uses. Bit `n` of a set of types stands for the type `n`.
const REMOVED: u32 = 31;
const GENERATIONS: u32 = 15;

/// The type that the senders use at a step, and the types of the two workers.
fn release(step: u32) -> (u32, [u32; 2]) {
    let generation = step / 5 % GENERATIONS;
    let (added, renamed) = (2 * generation + 1, 2 * generation + 2);
    let old = 1 << (added - 1) | 1 << REMOVED;
    let (new, newest) = (old | 1 << added, 1 << added | 1 << renamed | 1 << REMOVED);
    [
        // The sender goes first, and then old and new workers overlap.
        (added, [old, new]),
        // The workers are rolled back, and deployed again.
        (added, [old, old]),
        (added, [new, new]),
        // The sender renames the type. The workers follow, and drop their oldest handler.
        (renamed, [new, newest]),
        (renamed, [newest, newest]),
    ][step as usize % 5]
}

/// Deploys both services' next release, and sends its events before and after the workers change.
pub(super) async fn deploy_next(year: &mut Year) -> Result<()> {
    let (sent_type, workers) = release(year.release);
    year.release += 1;
    for index in 0..2 {
        send(year, 1 - index, sent_type).await?;
        year.services[index].deploy(workers, &mut year.random).await?;
        send(year, 1 - index, sent_type).await?;
        if workers.iter().all(|types| types & 1 << sent_type == 0) {
            // The running workers handle this type, but it must wait for the events of the missing handler.
            send(year, 1 - index, sent_type - 1).await?;
        }
        // The topics' retention is much shorter than some accidents, and would delete the events that are set aside.
        let is_caught_up =
            format!("name = 'Type{sent_type}' AND requested_at IS NOT NULL AND catching_up_since IS NULL");
        until_some(&year.services[index].database, &format!("received_events_types WHERE {is_caught_up}")).await?;
    }
    Ok(())
}

/// Starts the workers of the first service's current release again.
pub(super) async fn deploy_current(year: &mut Year) -> Result<()> {
    let (_, workers) = release(year.release.saturating_sub(1));
    year.services[0].deploy(workers, &mut year.random).await
}

/// Deploys workers for every type, so that all events must take effect.
pub(super) async fn deploy_all_handlers(year: &mut Year) -> Result<()> {
    for service in &mut year.services {
        service.deploy([u32::MAX; 2], &mut year.random).await?;
    }
    Ok(())
}

/// A handler is removed while its type is still sent. The type is ignored, and the team then wants its events after all.
pub(super) async fn remove_handler(year: &mut Year) -> Result<()> {
    let (name, (_, workers)) = (year.services[0].name, release(year.release.saturating_sub(1)));
    let count =
        |column: &str, count: u32| format!("received_events_types WHERE name = 'Type{REMOVED}' AND {column} = {count}");
    until_some(&year.services[0].database, &count("(requested_at IS NOT NULL)::int", 1)).await?;
    year.services[0].deploy(workers.map(|types| types & !(1 << REMOVED)), &mut year.random).await?;
    send(year, 1, REMOVED).await?;
    year.until_caught_up().await?;
    let waiting = format!("(SELECT FROM received_events WHERE type = 'Type{REMOVED}' HAVING count(*) = {KEYS}) e");
    until_some(&year.services[0].database, &waiting).await?;

    // The command refuses for a few seconds after the last request.
    let ignore = command(&year.folder, &format!("subscription ignore {name} --type Type{REMOVED}"));
    wait_for("the type to be ignored", || async { Ok(ignore.succeed().await.ok()) }).await?;
    send(year, 1, REMOVED).await?;
    until_some(&year.services[0].database, &count("skipped", 2 * KEYS)).await?;

    year.services[0].deploy(workers, &mut year.random).await?;
    until_some(&year.services[0].database, &count("is_given_up::int", 0)).await?;
    command(&year.folder, &format!("subscription redeliver {name} --ignored --yes")).succeed().await.map(drop)
}

/// Sends an event of one type to each key.
async fn send(year: &mut Year, sender: usize, event_type: u32) -> Result<()> {
    year.release_events += 1;
    let amount = i64::from(event_type) * TYPE_FACTOR + year.release_events;
    let statement = format!(
        "WITH events AS (INSERT INTO sent (id, key, amount, due)
            SELECT gen_random_uuid(), 'release-' || n, {amount}, now() FROM generate_series(0, {KEYS} - 1) n RETURNING *)
         INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
         SELECT id, 'account', key, 'Type{event_type}', to_jsonb(amount) FROM events"
    );
    year.services[sender].execute(&statement).await
}

/// Fails unless the events of each key took effect in order. Only those of the type that was given up may come late.
pub(super) fn check_order(history: &History) -> Result<()> {
    let mut latest = BTreeMap::new();
    for effect in history.effects.iter().filter(|effect| effect.amount >= TYPE_FACTOR) {
        let (was_given_up, number) = (effect.amount / TYPE_FACTOR == i64::from(REMOVED), effect.amount % TYPE_FACTOR);
        let earlier = latest.insert((&effect.key, was_given_up), number);
        ensure!(earlier < Some(number), "{effect:?} took effect after the number {earlier:?}");
    }
    ensure!(!latest.is_empty(), "no event of a new type took effect");
    Ok(())
}
