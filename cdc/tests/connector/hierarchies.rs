//! Which rows belong to the outbox: renamed tables, partitions, inheritance children and patterns.

use anyhow::Result;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_test_postgres::Server;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{COLUMNS, config, halt, id, ids, init, insert, publish_up_to, start};

fn with_tables(server: &Server, list: &str) -> Result<ConnectorConfig> {
    let mut config = config(server);
    config.set("table.include.list", list)?;
    Ok(config)
}

#[tokio::test]
async fn a_moved_table_keeps_its_backlog_and_auto_init_does_not_replace_it() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    init(&config(&server)).await?;
    insert(&client, "outbox", 1).await?;
    client.batch_execute("create schema messaging; alter table outbox set schema messaging").await?;
    insert(&client, "messaging.outbox", 2).await?;
    let said = halt(config(&server), &recorder).await?;
    assert!(said.contains("renamed or moved"), "{said}");
    let running = start(with_tables(&server, "messaging.outbox")?, &recorder);
    recorder.until_id(&id(2)).await;
    client.batch_execute("alter table messaging.outbox rename to events").await?;
    insert(&client, "messaging.events", 3).await?;
    recorder.until_id(&id(3)).await;
    assert_eq!(ids(&recorder), [1, 2, 3].map(id));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn partitions_under_their_own_names_are_published_and_a_dropped_one_is_not_skipped() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    let partitions =
        ["0", "1", "2"].map(|key| format!("create table outbox_{key} partition of outbox for values in ('{key}');"));
    let tables = format!("create table outbox ({COLUMNS}) partition by list (aggregateid); {}", partitions.concat());
    client.batch_execute(&format!("{tables} create publication pillion_outbox for all tables")).await?;
    init(&config(&server)).await?;
    for number in [7, 8, 9] {
        insert(&client, "outbox", number).await?;
    }
    client.batch_execute("alter table outbox detach partition outbox_1; drop table outbox_2").await?;
    let said = halt(config(&server), &recorder).await?;
    assert!(said.contains("outbox_2") && said.contains("table.include.list"), "{said}");
    publish_up_to(with_tables(&server, r"public\.(OUTBOX|outbox_2)")?, &recorder, 9).await?;
    assert_eq!(ids(&recorder), [7, 8, 9].map(id));
    Ok(())
}

#[tokio::test]
async fn a_detached_partition_that_has_partitions_keeps_its_backlog() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    let tables = format!(
        "create table outbox ({COLUMNS}) partition by list (aggregateid);
        create table outbox_1 partition of outbox for values in ('1') partition by list (type);
        create table outbox_1_all partition of outbox_1 default; create table outbox_rest partition of outbox default"
    );
    client.batch_execute(&format!("{tables}; create publication pillion_outbox for all tables")).await?;
    init(&config(&server)).await?;
    insert(&client, "outbox", 1).await?;
    insert(&client, "outbox", 2).await?;
    client.batch_execute("alter table outbox detach partition outbox_1").await?;
    publish_up_to(config(&server), &recorder, 2).await?;
    assert_eq!(ids(&recorder), [1, 2].map(id));
    Ok(())
}

#[tokio::test]
async fn inheritance_children_are_published_and_those_that_the_wal_lacks_stop_the_connector() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    client.batch_execute(&format!("create table outbox ({COLUMNS}); create table week1 () inherits (outbox)")).await?;
    init(&config(&server)).await?;
    insert(&client, "week1", 1).await?;
    publish_up_to(config(&server), &recorder, 1).await?;
    client
        .batch_execute("create table week2 () inherits (outbox); create unlogged table fast () inherits (outbox)")
        .await?;
    insert(&client, "week2", 2).await?;
    let said = halt(config(&server), &recorder).await?;
    for expected in ["public.week2 is not in publication", "SET LOGGED"] {
        assert!(said.contains(expected), "{said}");
        assert_says(&config(&server), Check::Tables, Verdict::Failed, expected).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_exact_name_matches_one_table_and_a_pattern_creates_none() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    let said = halt(with_tables(&server, r"public\.outbox")?, &recorder).await?;
    assert!(said.contains("does not exist"), "{said}");
    let tables = format!(r#"create table outbox ({COLUMNS}); create table "Outbox" ({COLUMNS})"#);
    client.batch_execute(&format!(r#"{tables}; alter publication pillion_outbox add table outbox, "Outbox""#)).await?;
    insert(&client, r#""Outbox""#, 1).await?;
    insert(&client, "outbox", 2).await?;
    publish_up_to(config(&server), &recorder, 2).await?;
    assert_eq!(ids(&recorder), [id(2)]);
    assert_eq!(client.query("select from pg_tables where tablename ilike '%outbox'", &[]).await?.len(), 2);
    Ok(())
}

#[tokio::test]
async fn rows_of_a_table_that_may_have_been_the_outbox_are_not_skipped() -> Result<()> {
    for ending in ["drop table retired", "select"] {
        let (server, recorder) = (Server::start().await?, Recorder::default());
        let client = server.connect().await?;
        let table = format!("create table outbox ({COLUMNS})");
        client.batch_execute(&format!("{table}; create publication pillion_outbox for all tables")).await?;
        init(&config(&server)).await?;
        client.batch_execute("alter table outbox rename to retired").await?;
        insert(&client, "retired", 1).await?;
        client.batch_execute(&format!("{ending}; {table}")).await?;
        insert(&client, "outbox", 2).await?;
        let said = halt(config(&server), &recorder).await?;
        assert!(said.contains("public.retired") && said.contains("table.include.list"), "{said}");
        publish_up_to(with_tables(&server, r"public\.(outbox|retired)")?, &recorder, 2).await?;
        assert_eq!(ids(&recorder), [1, 2].map(id));
    }
    Ok(())
}

#[tokio::test]
async fn a_child_moved_to_another_parent_is_not_skipped_and_another_tables_own_child_is() -> Result<()> {
    for (child, archive) in [("week1", "history"), ("outbox_1", "archive.outbox")] {
        let (server, recorder) = (Server::start().await?, Recorder::default());
        let client = server.connect().await?;
        let tables =
            ["outbox", "billing", "billing_1", archive].map(|name| format!("create table {name} ({COLUMNS});"));
        let shared = "create publication pillion_outbox for all tables";
        let child_table = format!("create table {child} () inherits (outbox)");
        client.batch_execute(&format!("create schema archive; {} {child_table}; {shared}", tables.concat())).await?;
        init(&config(&server)).await?;
        client.batch_execute("alter table billing_1 inherit billing").await?;
        for (table, number) in [("billing_1", 9), (child, 1), ("outbox", 2)] {
            insert(&client, table, number).await?;
        }
        client.batch_execute(&format!("alter table {child} no inherit outbox, inherit {archive}")).await?;
        let said = halt(config(&server), &recorder).await?;
        assert!(said.contains(&format!("table public.{child} ")), "{said}");
        publish_up_to(with_tables(&server, &format!(r"public\.(outbox|{child})"))?, &recorder, 2).await?;
        assert_eq!(ids(&recorder), [1, 2].map(id));
    }
    Ok(())
}
