//! What the doctor finds about the server itself, and about a slot that will not last.

use anyhow::Result;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_cdc::setup::Setup;
use pillion_test_postgres::Server;
use tokio_postgres::Client;

use crate::findings::{assert_says, of};
use crate::recorder::Recorder;
use crate::{config, server_version, start};

/// A server with these settings, made ready by `outbox init`.
async fn ready(settings: &[&str]) -> Result<(Server, Client, ConnectorConfig)> {
    set_up(Server::start_with(settings).await?).await
}

async fn set_up(server: Server) -> Result<(Server, Client, ConnectorConfig)> {
    let client = server.connect().await?;
    let config = config(&server);
    crate::set_up(&config, &Setup::default()).await?;
    Ok((server, client, config))
}

#[tokio::test]
async fn a_server_that_writes_too_little_log_is_told_the_setting_by_everybodys_name() -> Result<()> {
    let mut server = Server::start_with(&["wal_level=replica"]).await?;
    let mut level = "replica";
    if server_version(&server.connect().await?).await? >= 19 {
        // From that version on, a slot raises this level by itself.
        assert_says(&config(&server), Check::Server, Verdict::Passed, "").await;
        server = Server::start_with(&["wal_level=minimal", "max_wal_senders=0", "max_replication_slots=0"]).await?;
        level = "minimal";
    }
    let config = config(&server);
    for expected in ["ALTER SYSTEM SET wal_level = logical", "rds.logical_replication", "cloudsql.logical_decoding"] {
        assert_says(&config, Check::Server, Verdict::Failed, expected).await;
    }
    let error = start(config, &Recorder::default()).task.await?.unwrap_err();
    assert!(error.to_string().contains(&format!("wal_level is {level}")), "{error}");
    Ok(())
}

#[tokio::test]
async fn replication_sessions_that_are_all_taken_are_counted() -> Result<()> {
    let (_server, client, config) = ready(&["max_wal_senders=1"]).await?;
    let running = start(config.clone(), &Recorder::default());
    running.until_streaming().await;
    // Its own session is no obstacle; another slot's is.
    assert_says(&config, Check::Capacity, Verdict::Passed, "").await;
    client.batch_execute("select pg_create_logical_replication_slot('second', 'pgoutput')").await?;
    let second = ConnectorConfig { slot: "second".to_owned(), ..config };
    assert_says(&second, Check::Capacity, Verdict::Failed, "Raise max_wal_senders and restart PostgreSQL").await;
    assert_says(&second, Check::Replication, Verdict::Skipped, "capacity check failed").await;
    running.stop().await?;
    Ok(())
}

#[tokio::test]
async fn a_standby_is_known_and_decodes_only_from_version_16_on() -> Result<()> {
    let (mut server, client, config) = ready(&[]).await?;
    let version = server_version(&client).await?;
    server.kill()?;
    std::fs::write(server.data().join("standby.signal"), "")?;
    server.restart().await?;
    if version < 16 {
        assert_says(&config, Check::Server, Verdict::Failed, "Connect to the primary").await;
    } else {
        assert_says(&config, Check::Server, Verdict::Passed, "").await;
    }
    Ok(())
}

#[tokio::test]
async fn a_slot_that_the_next_checkpoint_takes_is_warned_of_while_there_is_time() -> Result<()> {
    let (_server, client, config) = ready(&["max_slot_wal_keep_size=16MB", "checkpoint_timeout=1h"]).await?;
    assert_says(&config, Check::Slot, Verdict::Passed, "is ready").await;
    let status = "select wal_status from pg_replication_slots where slot_name = 'pillion'";
    client.batch_execute("create table busy (n int)").await?;
    for _ in 0..20 {
        client.batch_execute("insert into busy values (1); select pg_switch_wal()").await?;
        if client.query_one(status, &[]).await?.try_get::<_, String>(0)? == "unreserved" {
            assert_says(&config, Check::Slot, Verdict::Warning, "about to be invalidated").await;
            return Ok(());
        }
    }
    anyhow::bail!("the slot keeps its log")
}

#[tokio::test]
async fn a_time_after_which_idle_slots_are_given_up_is_warned_of_where_there_is_one() -> Result<()> {
    let settings = ["max_slot_wal_keep_size=1GB"];
    let (_server, _, config) = ready(&settings).await?;
    assert_says(&config, Check::Settings, Verdict::Passed, "").await;

    // The timeout exists from version 18.
    let (_server, client, config) = set_up(Server::start_version(18, &settings).await?).await?;
    client.batch_execute("alter system set idle_replication_slot_timeout = '10min'").await?;
    client.batch_execute("select pg_reload_conf()").await?;
    while of(&config, Check::Settings).await[0].verdict == Verdict::Passed {}
    assert_says(&config, Check::Settings, Verdict::Warning, "idle_replication_slot_timeout is 600 s").await;
    Ok(())
}
