//! The stream, snapshots, polling, republish and prune see the same rows and produce the same bytes.

use std::time::Duration;

use anyhow::Result;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::admin::prune::PruneOptions;
use pillion_cdc::admin::{prune, republish};
use pillion_cdc::preflight::Check;
use pillion_cdc::{ConnectorConfig, OnError, SnapshotMode, SourceMode};
use pillion_test_postgres::Server;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{COLUMNS, config, halt, id, ids, init, insert, publish_up_to, start};

fn reading_tables(config: &ConnectorConfig, mode: SourceMode) -> ConnectorConfig {
    let mut config = ConnectorConfig { slot: "reader".to_owned(), ..config.clone() };
    (config.source_options.mode, config.source_options.snapshot) = (mode, SnapshotMode::Initial);
    config
}

#[tokio::test]
async fn filters_domains_generated_columns_and_encodings_give_the_same_records_everywhere() -> Result<()> {
    let server = Server::start_version(18, &[]).await?;
    // A key, and bytes that the encoding cannot convert.
    for (encoding, key, invalid) in
        [("WIN1252", "Müller€", "81"), ("SQL_ASCII", "Müller", "fc"), ("EUC_JP", "日本", "a9a1")]
    {
        let database = encoding.to_lowercase();
        server
            .connect()
            .await?
            .batch_execute(&format!("create database {database} encoding '{encoding}' template template0"))
            .await?;
        let client = server.connect_to(&database).await?;
        client
            .batch_execute(
                "create domain proto as bytea;
                create table outbox (id uuid, aggregatetype text, owner text, type text default 'T', payload proto default 'abc',
                    aggregateid text generated always as (owner) stored, created_at timestamptz default now());
                create publication pillion_outbox for table outbox where (aggregatetype <> 'internal')
                    with (publish = 'insert', publish_generated_columns = stored)",
            )
            .await?;
        let mut config = ConnectorConfig { on_error: OnError::Skip, slot: database.clone(), ..config(&server) };
        config.postgres = format!("postgresql://postgres@127.0.0.1:{}/{database}", server.port()).parse()?;
        init(&config).await?;
        let (valid, invalid) = (format!("'{key}'"), format!(r"convert_from('\x{invalid}', '{encoding}')"));
        for (number, kind, owner) in [(1, "internal", &valid), (2, "order", &invalid), (3, "order", &valid)] {
            let row =
                format!("insert into outbox (id, aggregatetype, owner) values ('{}', '{kind}', {owner})", id(number));
            client.batch_execute(&row).await?;
        }
        let recorders = [(); 3].map(|()| Recorder::default());
        publish_up_to(config.clone(), &recorders[0], 3).await?;
        let snapshot =
            ConnectorConfig { slot: format!("{database}_2"), ..reading_tables(&config, SourceMode::Replication) };
        publish_up_to(snapshot, &recorders[1], 3).await?;
        publish_up_to(reading_tables(&config, SourceMode::Polling), &recorders[2], 3).await?;
        let republished = Recorder::idempotent();
        let idle = ConnectorConfig { slot: "idle".to_owned(), ..config };
        republish::republish_with(&idle, &"2020-01-01T00:00:00Z".parse()?, &republished).await?;
        for (path, recorder) in recorders.iter().chain([&republished]).enumerate() {
            let records: Vec<_> = recorder.events().into_iter().map(|event| (event.key, event.value)).collect();
            assert_eq!(records, [(Some(key.into()), Some("abc".into()))], "{encoding}, path {path}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn prune_keeps_rows_that_a_filter_leaves_out() -> Result<()> {
    let (server, recorder) = (Server::start_version(18, &[]).await?, Recorder::default());
    let client = server.connect().await?;
    let publication =
        "create publication pillion_outbox for table outbox where (aggregateid <> '1') with (publish = 'insert')";
    client.batch_execute(&format!("create table outbox ({COLUMNS}); {publication}")).await?;
    init(&config(&server)).await?;
    insert(&client, "outbox", 1).await?;
    insert(&client, "outbox", 2).await?;
    let running = start(config(&server), &recorder);
    let options =
        PruneOptions { older_than: Duration::ZERO, batch: 100, wait: Duration::from_secs(60), dry_run: false };
    prune::prune(&config(&server), &options).await?;
    assert_eq!(client.query_one("select id::text from outbox", &[]).await?.get::<_, String>(0), id(1));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn row_level_security_stops_a_snapshot_until_the_role_sees_every_row() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    init(&config(&server)).await?;
    insert(&client, "outbox", 1).await?;
    let role = "create role relay login replication; grant select on outbox to relay";
    client.batch_execute(&format!("{role}; alter table outbox enable row level security")).await?;
    let mut config = reading_tables(&config(&server), SourceMode::Replication);
    config.postgres = server.url().replace("postgres@", "relay@").parse()?;
    assert_says(&config, Check::Tables, Verdict::Failed, "row-level security").await;
    assert!(halt(config.clone(), &recorder).await?.contains("row-level security"));
    client.batch_execute("create policy pillion on outbox to relay using (true)").await?;
    publish_up_to(config, &recorder, 1).await
}

#[tokio::test]
async fn an_interrupted_snapshot_is_finished_without_snapshot_initial() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    client.batch_execute(&format!("create table outbox ({COLUMNS})")).await?;
    insert(&client, "outbox", 1).await?;
    client.batch_execute(&format!("insert into outbox values ('{}', 'bad topic', '1', 'T', '1')", id(2))).await?;
    insert(&client, "outbox", 3).await?;
    let mut config = reading_tables(&config(&server), SourceMode::Replication);
    let said = halt(config.clone(), &recorder).await?;
    assert!(said.contains(&format!("outbox give-up {}", id(2))), "{said}");
    insert(&client, "outbox", 4).await?;
    (config.source_options.snapshot, config.on_error) = (SnapshotMode::Never, OnError::Skip);
    publish_up_to(config, &recorder, 4).await?;
    assert_eq!(ids(&recorder), [1, 3, 4].map(id));
    Ok(())
}

#[tokio::test]
async fn a_snapshot_that_an_earlier_release_abandoned_stops_the_connector_until_it_is_acknowledged() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let client = server.connect().await?;
    client.batch_execute(&format!("create table outbox ({COLUMNS})")).await?;
    insert(&client, "outbox", 1).await?;
    client.batch_execute(&format!("insert into outbox values ('{}', 'bad topic', '1', 'T', '1')", id(2))).await?;
    let mut initial = config(&server);
    initial.source_options.snapshot = SnapshotMode::Initial;
    halt(initial, &recorder).await?;
    insert(&client, "outbox", 3).await?;
    // The earlier release moved the record's position on, and left the snapshot in it.
    let end_lsn = client.query_one("select pg_current_wal_lsn()::text", &[]).await?.get::<_, &str>(0).parse()?;
    let recorder =
        Recorder::that_has(recorder.progress().map(|progress| pillion_cdc::Progress { end_lsn, ..progress }));
    insert(&client, "outbox", 4).await?;
    let said = halt(config(&server), &recorder).await?;
    assert!(said.contains("did not finish the initial snapshot") && said.contains("--adopt-slot"), "{said}");
    publish_up_to(ConnectorConfig { adopt_slot: true, ..config(&server) }, &recorder, 4).await?;
    insert(&client, "outbox", 5).await?;
    publish_up_to(config(&server), &recorder, 5).await?;
    assert_eq!(ids(&recorder), [4, 5].map(id));
    Ok(())
}

#[tokio::test]
async fn prepared_transactions_are_published_at_their_commit_by_a_two_phase_slot_and_by_republish() -> Result<()> {
    let (server, recorder) = (Server::start_version(18, &["max_prepared_transactions=2"]).await?, Recorder::default());
    let client = server.connect().await?;
    init(&config(&server)).await?;
    let slot = "select lsn::text from pg_create_logical_replication_slot('two', 'pgoutput', false, true)";
    let from: String = client.query_one(slot, &[]).await?.get(0);
    for number in [1, 2] {
        client.batch_execute("begin").await?;
        insert(&client, "outbox", number).await?;
        client.batch_execute(&format!("prepare transaction 't{number}'")).await?;
    }
    client.batch_execute("rollback prepared 't1'").await?;
    let running = start(ConnectorConfig { slot: "two".to_owned(), adopt_slot: true, ..config(&server) }, &recorder);
    running.until_streaming().await;
    client.batch_execute("commit prepared 't2'").await?;
    recorder.until_id(&id(2)).await;
    running.stop().await?;
    client.batch_execute("create extension pg_walinspect").await?;
    let republished = Recorder::idempotent();
    republish::republish_with(&config(&server), &from.parse()?, &republished).await?;
    assert_eq!((ids(&recorder), ids(&republished)), (vec![id(2)], vec![id(2)]));
    Ok(())
}
