//! Setting up that was broken off at any statement: the next start goes on by itself, and takes no used slot for a new one.

use anyhow::Result;
use pillion_cdc::setup;
use pillion_test_postgres::Server;

use crate::recorder::Recorder;
use crate::{config, id, ids, insert, start};

#[tokio::test]
async fn a_server_killed_behind_any_statement_of_the_setup_leaves_what_a_connector_can_begin_with() -> Result<()> {
    let mut server = Server::start().await?;
    let statements = crate::printed_statements(&config(&server), &setup::Setup::default())?;
    for done in 0..=statements.len() {
        let client = server.connect().await?;
        for statement in &statements[..done] {
            client.batch_execute(statement).await?;
        }
        // With the slot there, this row is the connector's.
        let is_whole = done == statements.len();
        if is_whole {
            insert(&client, "outbox", 1).await?;
        }
        server.kill()?;
        server.restart().await?;

        let recorder = Recorder::default();
        let running = start(config(&server), &recorder);
        running.until_streaming().await;
        let client = server.connect().await?;
        insert(&client, "outbox", 2).await?;
        recorder.until_id(&id(2)).await;
        let expected = if is_whole { vec![id(1), id(2)] } else { vec![id(2)] };
        assert_eq!(ids(&recorder), expected, "behind statement {done}");
        running.stop().await?;
        undo(&client).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_statements_of_the_slot_make_none_in_two_sessions_or_with_somebody_elses_between() -> Result<()> {
    // From PostgreSQL 17 the first statement creates the slot.
    let server = Server::start_version(15, &[]).await?;
    let statements = crate::printed_statements(&config(&server), &setup::Setup::default())?;
    let (first, second) = (server.connect().await?, server.connect().await?);
    let (begin, make) = (&statements[statements.len() - 2], &statements[statements.len() - 1]);
    for statement in &statements[..statements.len() - 1] {
        first.batch_execute(statement).await?;
    }
    let error = second.batch_execute(make).await.unwrap_err();
    assert!(format!("{error:?}").contains("Run both again"), "{error:?}");
    // The other one's note is the newer: what the first one would make began elsewhere.
    insert(&second, "outbox", 1).await?;
    second.batch_execute(begin).await?;
    let error = first.batch_execute(make).await.unwrap_err();
    assert!(format!("{error:?}").contains("Run both again"), "{error:?}");
    second.batch_execute(make).await?;
    let slots = "select string_agg(slot_name, ' ') from pg_replication_slots";
    assert_eq!(first.query_one(slots, &[]).await?.get::<_, String>(0), "pillion", "nothing else is left");
    Ok(())
}

/// Once the server has noticed that nobody streams any more.
async fn undo(client: &tokio_postgres::Client) -> Result<()> {
    let drop_slot = "select pg_drop_replication_slot(slot_name) from pg_replication_slots where not active";
    while client.execute(drop_slot, &[]).await? == 0 {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    client.batch_execute("drop publication pillion_outbox; drop table outbox").await?;
    Ok(())
}
