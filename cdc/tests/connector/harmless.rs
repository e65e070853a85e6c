//! The connector does not harm the database, and works with a managed service's privileges.

use anyhow::Result;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_cdc::setup::{Interval, Setup};
use pillion_cdc::{ConnectorConfig, setup};
use pillion_test_postgres::Server;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{COLUMNS, config, confirmed_flush, id, init, insert, publish_up_to, server_version, start, until_true};

fn as_role(server: &Server, role: &str) -> Result<ConnectorConfig> {
    Ok(ConnectorConfig { postgres: server.url().replace("postgres@", &format!("{role}@")).parse()?, ..config(server) })
}

#[tokio::test]
async fn the_server_shuts_down_while_the_broker_takes_nothing() -> Result<()> {
    let (mut server, recorder) = (Server::start().await?, Recorder::default());
    recorder.accept(false);
    let running = start(config(&server), &recorder);
    running.until_streaming().await;
    insert(&server.connect().await?, "outbox", 1).await?;
    server.stop().await?;
    assert!(server.log().contains("database system is shut down"), "it had to be killed");
    server.restart().await?;
    recorder.accept(true);
    assert_eq!(recorder.until_id(&id(1)).await.len(), 1);
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_wildcard_does_not_make_the_connector_a_synchronous_standby() -> Result<()> {
    let settings = ["synchronous_standby_names=*", "synchronous_commit=local"];
    let (server, recorder) = (Server::start_with(&settings).await?, Recorder::default());
    let client = server.connect().await?;
    let running = start(config(&server), &recorder);
    running.until_streaming().await;
    insert(&client, "outbox", 1).await?;
    recorder.until_id(&id(1)).await;
    let published = recorder.progress().unwrap().end_lsn;
    until_true(&client, &format!("select write_lsn >= '{published}' from pg_stat_replication")).await?;
    assert_eq!(client.query_one("select sync_state from pg_stat_replication", &[]).await?.get::<_, String>(0), "async");
    assert_says(&config(&server), Check::Settings, Verdict::Warning, "synchronous_standby_names").await;
    running.stop().await?;
    assert!(confirmed_flush(&client).await? >= published);
    Ok(())
}

#[tokio::test]
async fn a_lock_on_another_table_and_a_transaction_timeout_stop_nothing() -> Result<()> {
    let (server, recorder) = (Server::start_version(18, &[]).await?, Recorder::default());
    let client = server.connect().await?;
    let role = "create role relay login replication; alter role relay set transaction_timeout = '1s'";
    client
        .batch_execute(&format!("create table other (); create publication pillion_outbox for all tables; {role}"))
        .await?;
    init(&config(&server)).await?;
    // More than the connector and the sockets buffer, so that the walsender waits inside the transaction.
    let rows =
        "select gen_random_uuid(), 'order', '1', 'T', to_jsonb(repeat('x', 100000)) from generate_series(1, 300)";
    client.batch_execute(&format!("insert into outbox {rows}")).await?;
    insert(&client, "outbox", 1).await?;
    let locker = server.connect().await?;
    locker.batch_execute("begin; lock table other").await?;
    recorder.accept(false);
    let running = start(as_role(&server, "relay")?, &recorder);
    running.until_streaming().await;
    until_true(&client, "select backend_start < now() - interval '2 s' from pg_stat_replication").await?;
    recorder.accept(true);
    assert_eq!((recorder.until_id(&id(1)).await.len(), running.status.snapshot().sessions), (301, 1));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_slot_is_created_on_a_publication_of_the_dba_whose_comment_stays() -> Result<()> {
    for major in [15, 18] {
        let server = Server::start_version(major, &[]).await?;
        let client = server.connect().await?;
        let publication =
            "create publication pillion_outbox for table outbox; comment on publication pillion_outbox is 'ours'";
        client
            .batch_execute(&format!(
                "create table outbox ({COLUMNS}); {publication}; create role relay login replication"
            ))
            .await?;
        let (relay, owner) =
            (as_role(&server, "relay")?, ConnectorConfig { slot: "second".to_owned(), ..config(&server) });
        init(&relay).await?;
        init(&owner).await?;
        insert(&client, "outbox", 1).await?;
        publish_up_to(relay.clone(), &Recorder::default(), 1).await?;
        publish_up_to(owner, &Recorder::default(), 1).await?;
        let comment = "select obj_description(oid, 'pg_publication') from pg_publication";
        assert_eq!(client.query_one(comment, &[]).await?.get::<_, String>(0), "ours");
        assert!(crate::halt(relay.clone(), &Recorder::default()).await?.contains("--adopt-slot"), "it is used now");
        client.batch_execute("create role guest login").await?;
        assert_says(&crate::with_messages(relay), Check::Role, Verdict::Warning, "pg_logical_emit_message: guest")
            .await;
    }
    Ok(())
}

#[tokio::test]
async fn without_a_superuser_init_creates_the_slot_and_uses_rds_replication_or_says_what_is_missing() -> Result<()> {
    let server = Server::start_version(15, &[]).await?;
    let client = server.connect().await?;
    client
        .batch_execute("create role master login createrole replication; alter database postgres owner to master")
        .await?;
    let config = as_role(&server, "master")?;
    let setup = |role: &str| Setup { role: Some(role.to_owned()), ..Setup::default() };
    let error = crate::set_up(&config, &setup("first")).await.unwrap_err();
    assert!(format!("{error:?}").contains("As a superuser"), "{error:?}");
    confirmed_flush(&client).await?;
    client.batch_execute("create role rds_replication").await?;
    crate::set_up(&config, &setup("second")).await?;
    until_true(&client, "select pg_has_role('second', 'rds_replication', 'member')").await
}

#[tokio::test]
async fn names_stay_names() -> Result<()> {
    let server = Server::start_with(&[]).await?;
    let administrator = server.connect().await?;
    // PostgreSQL 19 has only standard string constants, and refuses a newline in a role's name.
    let is_lenient = server_version(&administrator).await? < 19;
    if is_lenient {
        administrator.batch_execute("alter role all set standard_conforming_strings = off").await?;
    }
    let (client, mut config) = (server.connect().await?, config(&server));
    let name = "a$$'%s\ncreate schema made;--";
    (config.tables, config.publication) = (vec![name.parse()?], format!("{name}\\"));
    let role = format!("{}\\", if is_lenient { name.to_owned() } else { name.replace('\n', " ") });
    let setup = Setup { role: Some(role), partitions: Some(Interval::Day), ..Setup::default() };
    crate::set_up(&config, &setup).await?;
    setup::apply(&config.postgres, &setup::inbox_steps(&format!("inbox {name}").parse()?)).await?;
    insert(&client, &format!("\"{name}\""), 1).await?;
    publish_up_to(config, &Recorder::default(), 1).await?;
    until_true(&client, "select to_regnamespace('made') is null").await
}
