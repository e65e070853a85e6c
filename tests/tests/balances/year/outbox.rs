//! The events that concern the outbox table itself.

use std::time::Instant;

use anyhow::{Result, ensure};
use pillion_test_kit::PATIENCE;
use uuid::Uuid;

use super::{Year, command};
use crate::databases::{count, until_none};
use crate::workload::pause;

const CONSTRAINTS: &str = "pg_constraint WHERE conrelid = 'outbox'::regclass AND starts_with(conname, 'pillion: ')";
const TOO_LARGE: &str = "to_jsonb(repeat('1', 1100000))";

/// The outbox refuses a deposit that is too large. One that evades the constraint holds up its key's next deposit until it
/// is corrected.
pub(super) async fn send_too_large(year: &mut Year) -> Result<()> {
    let (service, id) = (&year.services[0], Uuid::new_v4());
    let deposit = format!(
        "INSERT INTO accounts VALUES ('{id}', 1); INSERT INTO sent (id, key, amount) VALUES ('{id}', '{id}', 1);
        INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ('{id}', 'account', '{id}', 'Deposit', {TOO_LARGE});
        SELECT deposit('{id}', 2)"
    );
    let refusal = service.execute(&deposit).await.err().map(|error| format!("{error:#}"));
    ensure!(refusal.as_ref().is_some_and(|it| it.contains("max.event.bytes")), "the outbox responds with {refusal:?}");

    service
        .execute(r#"ALTER TABLE outbox DROP CONSTRAINT "pillion: an event has up to 1047552 bytes (max.event.bytes)""#)
        .await?;
    service.execute(&deposit).await?;
    year.pillion.line_with(&format!("outbox give-up {id}")).await?;
    year.services[0].execute(&format!("UPDATE outbox SET payload = '1' WHERE id = '{id}'")).await?;
    until_horizon_passes(year).await
}

/// With dead letters, a deposit is too large. It is corrected in the table, and replayed after a migration, once pruning has
/// passed it.
pub(super) async fn replay_late(year: &mut Year) -> Result<()> {
    year.pillion.terminate().await?;
    year.pillion.restart_with(&["--set=on.error=dead-letter"])?;
    until_none(&year.services[0].database, CONSTRAINTS).await?;
    // A replayed event follows the later ones, so it has a key of its own.
    let id = Uuid::new_v4();
    let deposit = format!(
        "INSERT INTO accounts VALUES ('{id}', 1); INSERT INTO sent (id, key, amount) VALUES ('{id}', '{id}', 1);
        INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
        VALUES ('{id}', 'account', '{id}', 'Deposit', {TOO_LARGE})"
    );
    year.services[0].execute(&deposit).await?;
    let later: Uuid =
        year.services[0].database.connect().await?.query_one("SELECT deposit('later', 1)", &[]).await?.get(0);
    migrate(year).await?;
    let deadline = Instant::now() + 4 * PATIENCE;
    while count(&year.services[0].database, &format!("outbox WHERE id = '{later}'")).await? > 0 {
        ensure!(Instant::now() < deadline, "pruning does not pass the dead letter");
        year.until_caught_up().await?;
        pause(3000).await;
    }
    let service = &year.services[0];
    service
        .execute(&format!("UPDATE outbox SET payload = '1' WHERE id = '{id}'; DELETE FROM released WHERE id = '{id}'"))
        .await?;
    let replayed =
        command(&year.folder, "dead-letter replay --all").args(["--connector", service.name]).succeed().await?;
    ensure!(replayed.starts_with("replaced"), "{replayed}");
    year.until_caught_up().await?;
    year.pillion.terminate().await?;
    year.pillion.restart()?;
    until_horizon_passes(year).await
}

/// Adds a required column, fills it in the existing rows, and widens another.
pub(super) async fn migrate(year: &mut Year) -> Result<()> {
    let column = format!("added_{}", Uuid::new_v4().simple());
    let migration = format!(
        "ALTER TABLE outbox ADD {column} int, ALTER type TYPE text; UPDATE outbox SET {column} = 1;
        ALTER TABLE outbox ALTER {column} SET DEFAULT 2, ALTER {column} SET NOT NULL"
    );
    year.services[0].execute(&migration).await?;
    until_horizon_passes(year).await
}

/// A recovery cannot tell a row that was updated after the stored horizon from a backdated one, and reports it.
async fn until_horizon_passes(year: &mut Year) -> Result<()> {
    let query = "SELECT system_identifier, txid_current() FROM pg_control_system()";
    let row = year.services[0].database.connect().await?.query_one(query, &[]).await?;
    let topic = format!("__pillion-progress-{}-pillion_{}", row.get::<_, i64>(0), year.services[0].name);
    let consume = year.client(&format!("consume {topic} --read-committed --exit-at-end -o -10 -f %h"));
    let deadline = Instant::now() + PATIENCE;
    loop {
        pause(2000).await;
        year.until_caught_up().await?;
        // Another header is binary.
        let output = consume.command()?.output().await?;
        let headers = String::from_utf8_lossy(&output.stdout);
        let text = headers.rsplit("anchor=").next().unwrap_or_default();
        let anchor = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>().next().transpose()?;
        if anchor.and_then(|it| it["current"]["horizon"]["xid"].as_i64()) > Some(row.get(1)) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the horizon does not advance: {text}");
    }
}
