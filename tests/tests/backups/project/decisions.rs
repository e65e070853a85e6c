//! The setup continues only once a person has decided about each risk, and the server's limits cause no false report.

use anyhow::Result;
use pillion_test_kit::Pillion;
use pillion_test_postgres::Server;

use super::{Project, TEN_SLOTS, until_healthy, until_problems, with_databases};
use crate::scene::{EVENTS, RESUME, consume, start, until};

async fn project_on(server_settings: &[&str], settings: &str) -> Result<Project> {
    Project::generate(with_databases(Server::start_with(server_settings).await?).await?, settings).await
}

#[tokio::test]
async fn a_new_outbox_needs_commit_times_unless_the_host_has_none() -> Result<()> {
    let project = project_on(&["track_commit_timestamp=off"], "").await?;
    let refusal = project.setup().fail().await?;
    assert!(refusal.contains("ALTER SYSTEM SET track_commit_timestamp = on"), "{refusal}");
    assert_eq!(project.objects().await?, "");

    project.setup().args(["--accept", "no-commit-times"]).succeed().await?;
    project.setup().succeed().await?;
    let (_, findings, _) = project.command("doctor").output().await?;
    assert!(findings.contains("track_commit_timestamp"), "{findings}");
    Ok(())
}

#[tokio::test]
async fn the_setup_asks_about_a_wal_limit_only_if_it_can_lose_changes() -> Result<()> {
    let tables = "[connector.items]\npostgres.url = '${env:ORDERS_DATABASE_URL}'\ncapture = 'tables'\ntable.include.list = 'items'";
    for (settings, asks) in [("", false), ("connector.orders.message.prefix = 'outbox'", true), (tables, true)] {
        let project = project_on(&["max_slot_wal_keep_size=1GB"], settings).await?;
        project.execute("CREATE TABLE items (id int PRIMARY KEY)").await?;
        if asks {
            let refusal = project.setup().fail().await?;
            assert!(refusal.contains("max_slot_wal_keep_size is 1GB"), "{refusal}");
            project.setup().args(["--accept", "wal-limit"]).succeed().await?;
        }
        project.setup().succeed().await?;
    }
    Ok(())
}

#[tokio::test]
async fn no_command_creates_a_first_slot_after_rows_without_a_decision() -> Result<()> {
    let server = Server::start().await?;
    let (client, url) = (server.connect().await?, server.url());
    let table =
        "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb);
        INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'k', 'Placed', '1')";
    client.batch_execute(table).await?;
    let init = Pillion::new("outbox init --apply --postgres").arg(&url);
    let data = tempfile::tempdir()?;
    let run = Pillion::server("run --auto-init --postgres").arg(&url).data(&data);
    for command in [&init, &run] {
        let refusal = command.fail().await?;
        assert!(refusal.contains("public.outbox already has events"), "{refusal}");
    }
    until(&client, "SELECT count(*) = 0 FROM pg_replication_slots").await?;
    init.set(["snapshot=never"]).succeed().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_published_only_once_the_synchronous_standby_has_it() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let mut standby = project.postgres.standby("copy", &["cluster_name=copy"]).await?;
    let orders = project.orders().await?;
    let name: String = orders.query_one("SELECT application_name FROM pg_stat_replication", &[]).await?.get(0);
    orders.batch_execute(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'")).await?;
    orders.batch_execute("SELECT pg_reload_conf()").await?;
    until(&orders, "SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'").await?;
    let running = project.run().await?;
    project.send(1..=1).await?;
    project.assert_delivered(&running, 1).await?;

    standby.stop().await?;
    let outage = async {
        until(&orders, "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'").await?;
        let is_sent = "SELECT bool_and(sent_lsn >= pg_current_wal_flush_lsn()) FROM pg_stat_replication";
        until(&orders, is_sent).await?;
        // The stall is reported after half a minute, which is about as long as one wait.
        let is_stalled = |list: &str| list.contains("waits for a synchronous standby");
        if until_problems(&running, is_stalled).await.is_err() {
            until_problems(&running, is_stalled).await?;
        }
        assert_eq!(consume(&running, EVENTS).await?, "1\n");
        standby.restart().await
    };
    tokio::try_join!(project.send(2..=2), outage)?;
    project.assert_delivered(&running, 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_the_original_has_superseded_is_not_resumed() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.command("restore --data-dir moved").succeed().await?;
    project.send(4..=5).await?;
    project.assert_delivered(&running, 5).await?;
    project.command("backup now").succeed().await?;
    project.stop(running).await?;

    let refusal = project.command("run --data-dir moved").arg(RESUME).fail().await?;
    assert!(refusal.contains("again into an empty directory") && !refusal.contains("adopt"), "{refusal}");
    project.command("restore --data-dir newest").succeed().await?;
    let running = start(project.command("run --data-dir newest").arg(RESUME)).await?;
    project.send(6..=6).await?;
    project.assert_delivered(&running, 6).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_works_on_a_server_that_refuses_the_wal_functions() -> Result<()> {
    let project = project_on(&["wal_level=replica"], "source.mode = 'polling'").await?;
    for function in ["pg_current_wal_lsn", "pg_current_wal_flush_lsn", "pg_current_wal_insert_lsn"] {
        let replacement = format!(
            "ALTER FUNCTION {function}() RENAME TO former_{function};
            CREATE FUNCTION pg_catalog.{function}() RETURNS pg_lsn LANGUAGE plpgsql
            AS $$ BEGIN RAISE 'this function needs wal_level = logical' USING ERRCODE = '55000'; END $$"
        );
        project.execute(&replacement).await?;
    }
    project.setup().succeed().await?;
    let running = project.run_with_history().await?;
    until_healthy(&running).await?;
    let status = project.command("status --json").json().await?;
    assert_eq!(status["problems"], serde_json::json!([]));
    assert!(project.command("outbox status").succeed().await?.contains("polling"));
    Ok(())
}
