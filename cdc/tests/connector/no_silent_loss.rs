//! Where positions mislead: every committed row is published, or the connector halts and says why.

use std::process::Command;

use anyhow::{Result, ensure};
use pillion_cdc::admin::dead_letter;
use pillion_cdc::admin::dead_letter::{DeadLetter, WriteBackError};
use pillion_cdc::setup::Setup;
use pillion_cdc::{ConnectorConfig, ConnectorError, Delivery, OnError, SourceMode};
use pillion_test_postgres::Server;

use crate::recorder::Recorder;
use crate::{config, halt, id, ids, insert, publish_up_to, start, until, with_messages};

/// A server with table, publication and slot.
async fn prepared() -> Result<Server> {
    let server = Server::start().await?;
    let config = config(&server);
    crate::set_up(&config, &Setup::default()).await?;
    Ok(server)
}

#[tokio::test]
async fn a_former_owners_position_counts_in_the_order_of_commits() -> Result<()> {
    let server = prepared().await?;
    let (early, late, other) = (server.connect().await?, server.connect().await?, server.connect().await?);
    // Written 4, 2, 1, 3; committed 1, 2, 3, 4. The former owner got as far as 2.
    late.batch_execute("begin").await?;
    early.batch_execute("begin").await?;
    for (client, number) in [(&late, 4), (&early, 2), (&other, 1), (&early, 3)] {
        insert(client, "outbox", number).await?;
    }
    early.batch_execute("commit").await?;
    late.batch_execute("commit").await?;
    let of_row = "select lsn::text from pg_logical_slot_peek_binary_changes('pillion', null, null,
        'proto_version', '1', 'publication_names', 'pillion_outbox') where position($1::bytea in data) > 0";
    let position: String = other.query_one(of_row, &[&id(2).as_bytes()]).await?.try_get(0)?;
    let recorder = Recorder::default();
    publish_up_to(ConnectorConfig { slot_start_lsn: Some(position.parse()?), ..config(&server) }, &recorder, 4).await?;
    assert_eq!(ids(&recorder), [3, 4].map(id));

    // The slot is past that row now.
    insert(&other, "outbox", 5).await?;
    publish_up_to(
        ConnectorConfig { slot_start_lsn: Some(position.parse()?), ..config(&server) },
        &Recorder::default(),
        5,
    )
    .await
}

#[tokio::test]
async fn rows_of_a_restored_or_promoted_copy_whose_log_has_overtaken_the_progress_are_not_passed_over() -> Result<()> {
    let fill = |bytes: u32| format!("select pg_logical_emit_message(true, 'other', repeat('x', {bytes}))");
    for is_promoted in [false, true] {
        let mut server = prepared().await?;
        insert(&server.connect().await?, "outbox", 1).await?;
        server.stop().await?;
        let (data, copy) = (server.data(), server.data().with_extension("copy"));
        ensure!(Command::new("cp").arg("-a").args([&data, &copy]).status()?.success(), "cannot copy");
        server.restart().await?;
        let (client, recorder) = (server.connect().await?, Recorder::default());
        client.batch_execute(&fill(500_000)).await?;
        insert(&client, "outbox", 2).await?;
        publish_up_to(config(&server), &recorder, 2).await?;

        server.stop().await?;
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(&copy, &data)?;
        if is_promoted {
            std::fs::write(data.join("standby.signal"), "")?;
        }
        server.restart().await?;
        let client = server.connect().await?;
        client.batch_execute("select pg_promote() where pg_is_in_recovery()").await?;
        insert(&client, "outbox", 3).await?;
        client.batch_execute(&fill(3_000_000)).await?;
        insert(&client, "outbox", 4).await?;
        let said = halt(config(&server), &recorder).await?;
        assert!(said.contains("--accept-timeline"), "{said}");
        publish_up_to(ConnectorConfig { accept_timeline: true, ..config(&server) }, &recorder, 4).await?;
        // Only a new timeline says where the histories part.
        let expected: &[u64] = if is_promoted { &[1, 2, 3, 4] } else { &[1, 2, 1, 3, 4] };
        assert_eq!(ids(&recorder), expected.iter().copied().map(id).collect::<Vec<_>>());
    }
    Ok(())
}

#[tokio::test]
async fn a_message_outside_of_transactions_takes_no_rows_place() -> Result<()> {
    let server = prepared().await?;
    let client = server.connect().await?;
    client.batch_execute("begin").await?;
    insert(&client, "outbox", 1).await?;
    insert(&client, "outbox", 2).await?;
    client.batch_execute("select pg_logical_emit_message(false, 'outbox', '{}'); commit").await?;
    let recorder = Recorder::default();
    publish_up_to(ConnectorConfig { on_error: OnError::Skip, ..with_messages(config(&server)) }, &recorder, 2).await?;
    assert_eq!(ids(&recorder), [1, 2].map(id));
    Ok(())
}

#[tokio::test]
async fn a_slot_that_goes_under_a_running_connector_is_not_made_again() -> Result<()> {
    let mut server = Server::start().await?;
    let running =
        start(ConnectorConfig { delivery: Delivery::AtLeastOnce, ..config(&server) }, &Recorder::idempotent());
    running.until_streaming().await;
    server.stop().await?;
    std::fs::remove_dir_all(server.data().join("pg_replslot/pillion"))?;
    server.restart().await?;
    until("a halt", || running.task.is_finished()).await;
    let error = running.task.await?.unwrap_err();
    assert!(matches!(error, ConnectorError::Checks(_)), "{error}");
    Ok(())
}

#[tokio::test]
async fn polling_without_progress_asks_what_the_rows_that_are_there_count_as() -> Result<()> {
    let server = prepared().await?;
    insert(&server.connect().await?, "outbox", 1).await?;
    let mut config = config(&server);
    config.source_options.mode = SourceMode::Polling;
    let said = halt(config, &Recorder::default()).await?;
    assert!(said.contains("snapshot=initial") && said.contains("--adopt-slot"), "{said}");
    Ok(())
}

#[tokio::test]
async fn a_dead_letter_goes_back_only_to_where_it_came_from() -> Result<()> {
    let (own, other) = (prepared().await?, prepared().await?);
    let client = own.connect().await?;
    let poison = "insert into outbox (id, aggregatetype, aggregateid, type) values (gen_random_uuid(), repeat('x', 255), '1', 'Made')";
    client.batch_execute(poison).await?;
    insert(&client, "outbox", 1).await?;
    let recorder = Recorder::default();
    publish_up_to(ConnectorConfig { on_error: OnError::DeadLetter, ..config(&own) }, &recorder, 1).await?;
    let letter = DeadLetter::read(recorder.events()[0].value.as_deref().unwrap())?;
    let error = dead_letter::write_back(&config(&other), &letter).await.unwrap_err();
    assert!(matches!(error, WriteBackError::ForeignSource { .. }), "{error}");
    assert!(dead_letter::write_back(&config(&own), &letter).await?);
    Ok(())
}

#[tokio::test]
async fn a_slot_that_was_set_back_is_no_other_history_whatever_the_ids_type_or_the_tables_are() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client
        .batch_execute("create table second (id bytea, aggregatetype text, aggregateid text, type text, payload jsonb)")
        .await?;
    let both = || -> Result<_> {
        Ok(ConnectorConfig { tables: vec!["outbox".parse()?, "second".parse()?], ..config(&server) })
    };
    crate::set_up(&both()?, &Setup::default()).await?;
    client
        .batch_execute(
            "select pg_copy_logical_replication_slot('pillion', name) from unnest('{same, fewer}'::name[]) name",
        )
        .await?;
    insert(&client, "second", 1).await?;
    let first = Recorder::default();
    let running = start(both()?, &first);
    until("the row", || first.events().len() == 1).await;
    running.stop().await?;
    insert(&client, "outbox", 2).await?;
    for (slot, config) in [("same", both()?), ("fewer", config(&server))] {
        let recorder = Recorder::that_has(first.progress());
        publish_up_to(ConnectorConfig { slot: slot.to_owned(), ..config }, &recorder, 2).await?;
        assert_eq!(ids(&recorder), [id(2)], "{slot}");
    }
    Ok(())
}

#[tokio::test]
async fn a_start_position_beyond_the_end_of_the_wal_is_refused() -> Result<()> {
    let server = prepared().await?;
    let config = ConnectorConfig { slot_start_lsn: Some("FF/0".parse()?), ..config(&server) };
    let said = halt(config, &Recorder::default()).await?;
    assert!(said.contains("slot.start.lsn") && said.contains("WAL ends at"), "{said}");
    Ok(())
}

#[tokio::test]
async fn a_second_connector_of_a_database_does_not_publish_an_emitted_message_again() -> Result<()> {
    let server = prepared().await?;
    let (first, second) = (Recorder::default(), Recorder::default());
    let owner = start(with_messages(config(&server)), &first);
    owner.until_streaming().await;
    let mut other = ConnectorConfig { slot: "other".to_owned(), ..with_messages(config(&server)) };
    let running = start(other.clone(), &second);
    running.until_streaming().await;
    let client = server.connect().await?;
    let content = format!(r#"{{"id":"{}","aggregatetype":"order","aggregateid":"1","payload":"x"}}"#, id(1));
    client.batch_execute(&format!("select pg_logical_emit_message(true, 'outbox', '{content}')")).await?;
    let said = running.halted().await?;
    assert!(said.contains("slot pillion") && said.contains("message.prefix=none"), "{said}");
    insert(&client, "outbox", 2).await?;
    other.set("message.prefix", "none")?;
    publish_up_to(other, &second, 2).await?;
    first.until_id(&id(2)).await;
    assert_eq!((ids(&first), ids(&second)), (vec![id(1), id(2)], vec![id(2)]));
    Ok(owner.stop().await?)
}
