//! Rows and messages over `max.row.bytes` are poison like any other.

use anyhow::Result;
use pillion_cdc::admin::dead_letter::DeadLetter;
use pillion_test_postgres::Server;
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::recorder::Recorder;
use crate::{Running, config, id, ids, insert, start, until};

/// A connector that has published row 1.
async fn started(server: &Server, options: &[(&str, &str)]) -> Result<(Running, Recorder, Client)> {
    let (mut config, recorder) = (crate::with_messages(config(server)), Recorder::default());
    for (name, value) in [("max.row.bytes", "4096")].iter().chain(options) {
        config.set(name, value)?;
    }
    let (running, client) = (start(config, &recorder), server.connect().await?);
    running.until_streaming().await;
    recorder.until_id(&insert(&client, "outbox", 1).await?).await;
    Ok((running, recorder, client))
}

fn large_row(number: u64) -> String {
    format!(
        "insert into outbox values ('{}', 'order', 'K', 'Created', to_jsonb(repeat('x', 3000000)), 'last')",
        id(number)
    )
}

#[tokio::test]
async fn a_dead_letter_has_all_of_the_row_but_what_had_no_room() -> Result<()> {
    for source in [&[][..], &[("source.mode", "polling"), ("snapshot", "initial")]] {
        let server = Server::start().await?;
        let (running, recorder, client) = started(&server, &[source, &[("on.error", "dead-letter")]].concat()).await?;
        client.batch_execute(&large_row(2)).await?;
        let events = recorder.until_id(&insert(&client, "outbox", 3).await?).await;
        assert_eq!(ids(&recorder), [1, 2, 3].map(id));
        assert_eq!((&*events[1].topic, events[1].key.as_deref()), ("outbox.dead-letter", Some(&b"K"[..])));
        let letter: Value = serde_json::from_slice(events[1].value.as_ref().unwrap())?;
        assert!(letter["reason"].as_str().unwrap().contains("3000002 bytes"), "{letter}");
        assert_eq!((&letter["truncated"], &letter["row"]["tracingspancontext"]), (&json!(["payload"]), &json!("last")));
        until("one dead letter", || running.status.snapshot().dead_letters == 1).await;
        running.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn it_stops_with_the_rows_id_behind_the_rows_before() -> Result<()> {
    let server = Server::start().await?;
    let (running, recorder, mut client) = started(&server, &[]).await?;
    let transaction = client.transaction().await?;
    insert(&transaction, "outbox", 2).await?;
    transaction.batch_execute(&large_row(3)).await?;
    transaction.commit().await?;
    let said = format!("{:#}", anyhow::Error::from(running.task.await?.unwrap_err()));
    assert!(said.contains(&id(3)) && said.contains("max.row.bytes"), "{said}");
    assert_eq!(ids(&recorder), [1, 2].map(id));
    Ok(())
}

#[tokio::test]
async fn rows_and_messages_are_skipped_on_request() -> Result<()> {
    let server = Server::start().await?;
    let (running, recorder, client) = started(&server, &[("on.error", "skip")]).await?;
    client.batch_execute(&large_row(2)).await?;
    client.batch_execute("select pg_logical_emit_message(true, 'outbox', repeat('x', 3000000))").await?;
    let just_fits = json!({"id": id(3), "aggregatetype": "order", "aggregateid": "K", "type": "Created", "payload": 1});
    client.batch_execute(&format!("select pg_logical_emit_message(true, 'outbox', lpad('{just_fits}', 4096))")).await?;
    recorder.until_id(&insert(&client, "outbox", 4).await?).await;
    assert_eq!(ids(&recorder), [1, 3, 4].map(id));
    until("two left out", || running.status.snapshot().rows_skipped == 2).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn what_is_large_and_no_part_of_an_event_stops_nothing() -> Result<()> {
    let server = Server::start().await?;
    let (running, recorder, client) = started(&server, &[]).await?;
    for statement in [
        "select pg_logical_emit_message(true, 'somebody else', repeat('x', 3000000))",
        "select pg_logical_emit_message(false, repeat('x', 100000), '')",
        "alter publication pillion_outbox set (publish = 'insert, update, delete')",
        "alter table outbox replica identity full, add note text",
        "alter table outbox alter note set default repeat('x', 100000)",
        "update outbox set note = default",
        "delete from outbox",
    ] {
        client.batch_execute(statement).await?;
    }
    recorder.until_id(&insert(&client, "outbox", 2).await?).await;
    assert_eq!(ids(&recorder), [1, 2].map(id));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn the_dead_letter_of_a_message_has_its_beginning_and_can_be_mended() -> Result<()> {
    let server = Server::start().await?;
    let (running, recorder, client) = started(&server, &[("on.error", "dead-letter")]).await?;
    client.batch_execute("select pg_logical_emit_message(true, 'outbox', 'known by' || repeat('x', 3000000))").await?;
    let events = recorder.until_id(&insert(&client, "outbox", 2).await?).await;
    let mut letter: DeadLetter = serde_json::from_slice(events[1].value.as_ref().unwrap())?;
    assert!(letter.message.as_ref().unwrap().content.starts_with("known byx") && letter.truncated == ["content"]);
    letter.mend("content", Some("{}"))?;
    assert!(letter.message.unwrap().content == "{}" && letter.truncated.is_empty());
    Ok(running.stop().await?)
}
