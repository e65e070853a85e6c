//! The conditions for passing: the effects and the topics match the commits, and only lost commits remain as problems.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use pillion_test_kit::{PATIENCE, http};
use serde_json::Value;

use super::Year;
use super::events::{LOST_KEY, SKIPPED_KEY};
use super::service::Service;
use crate::databases::{count, until_none};
use crate::history::{Event, History};
use crate::workload::pause;

/// Adds each topic's records to its service's. Returns whether retention has emptied a partition of each topic.
pub(super) async fn read_topics(year: &mut Year) -> Result<bool> {
    let consume = year.client("consume --read-committed --exit-at-end").args(["-f", "%p %o %k %s %h\n"]);
    let mut are_emptied = true;
    for service in &mut year.services {
        let mut partitions = BTreeSet::new();
        for line in consume.clone().arg(service.name).succeed().await?.lines() {
            let [partition, offset, key, amount, headers] = Vec::from_iter(line.splitn(5, ' '))[..] else {
                bail!("malformed record: {line}");
            };
            let id = headers.split(',').find_map(|header| header.strip_prefix("id=")).context("a record has no id")?;
            let event = Event { id: id.parse()?, key: key.to_owned(), amount: amount.parse()? };
            let known = service.records.entry((partition.parse()?, offset.parse()?)).or_insert_with(|| event.clone());
            ensure!(*known == event, "{line} has replaced {known:?}");
            partitions.insert(partition.parse::<u32>()?);
        }
        are_emptied &= service.records.keys().any(|(partition, _)| !partitions.contains(partition));
    }
    Ok(are_emptied)
}

/// Stops the senders, checks the effects and the topics, and returns the number of effects.
pub(super) async fn histories(year: &mut Year) -> Result<usize> {
    year.stop_senders().await?;
    let ([one, other], mut effects) = (&year.services, 0);
    for (sender, receiver) in [(one, other), (other, one)] {
        let catching_up = "SELECT FROM received_events_types WHERE catching_up_since IS NOT NULL";
        until_none(&receiver.database, &format!("(SELECT FROM received_events UNION ALL {catching_up}) e")).await?;
        let mut history = History::read(&sender.database, &receiver.database, "released").await?;
        ensure!(history.sent.iter().any(|sent| sent.due.is_some() && !sent.is_cancelled), "no timer was due");
        super::releases::check_order(&history)?;
        history.balances[1].remove(LOST_KEY);
        let records = sender.published()?;
        let places = [("effects", history.effects.clone(), [].as_slice()), ("records", records, &sender.skipped)];
        for (place, events, expected) in places {
            let (skipped, events): (Vec<_>, Vec<_>) = events.into_iter().partition(|event| event.key == SKIPPED_KEY);
            ensure!(
                skipped.iter().map(|event| &event.id).eq(expected),
                "the {place} of undone commits are {skipped:?}"
            );
            let (lost, kept): (Vec<_>, _) = events.into_iter().partition(|event| event.key == LOST_KEY);
            ensure!(lost.iter().map(|event| &event.id).eq(&sender.lost), "the {place} of lost commits are {lost:?}");
            history.effects = kept;
            history.check().with_context(|| format!("the {place} of {}'s events are wrong", sender.name))?;
        }
        effects += history.effects.len();
    }
    Ok(effects)
}

/// Waits until pruning and backups have worked after the last event, and the list has only the lost commits.
pub(super) async fn problems(year: &Year) -> Result<()> {
    // Pillion inspects a database once a minute, and a prune that an event has interrupted may wait as long.
    let deadline = Instant::now() + 3 * PATIENCE;
    super::command(&year.folder, "backup now --data-dir data").succeed().await?;
    for service in &year.services {
        let now: String = service.database.connect().await?.query_one("SELECT now()::text", &[]).await?.get(0);
        let old = format!("outbox WHERE created_at < '{now}'::timestamptz - interval '{} ms'", service.retention_ms);
        while count(&service.database, &old).await? > 0 {
            ensure!(Instant::now() < deadline, "{} is not pruned", service.name);
            pause(2000).await;
        }
    }
    only_lost_commits(year).await
}

/// Waits until the list of problems has exactly the lost commits.
pub(super) async fn only_lost_commits(year: &Year) -> Result<()> {
    let deadline = Instant::now() + 2 * PATIENCE;
    let console = year.pillion.console.address().to_string();
    let losers = Vec::from_iter(year.services.iter().filter(|service| !service.lost.is_empty()));
    loop {
        let overview = http::get(&console, "/api/overview").await?.body;
        let problems = overview["problems"].as_array().context("the overview has no list of problems")?;
        // Added partitions stay unused, unless a restore has removed them again.
        let problems =
            Vec::from_iter(problems.iter().filter(|it| !it["detail"].to_string().contains("12 of the 17 partitions")));
        let are_listed = losers.iter().all(|service| problems.iter().any(|problem| is_loss(problem, service)));
        if are_listed && problems.len() == losers.len() {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the problems are not exactly the lost commits: {}", overview["problems"]);
        pause(2000).await;
    }
}

/// Whether the problem names the service's lost commits that have taken effect, and no other event.
fn is_loss(problem: &Value, service: &Service) -> bool {
    problem["code"] == "undone-events-handled" && named_events(problem) == service.lost.iter().copied().collect()
}

pub(super) fn named_events(problem: &Value) -> BTreeSet<uuid::Uuid> {
    let words = problem["detail"].as_str().unwrap_or_default().split([' ', ',', '(', ')']);
    words.filter_map(|word| uuid::Uuid::try_parse(word).ok()).collect()
}
