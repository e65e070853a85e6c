//! The commands around scheduled events, and setup SQL for migration tools.

mod recurring;

use anyhow::Result;
use pillion_test_kit::program::{succeed, tool};
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::Server;

/// Runs a script as `psql` does for a user.
async fn psql(server: &Server, sql: &str) -> Result<String> {
    let script = tempfile::NamedTempFile::new()?;
    std::fs::write(&script, sql)?;
    succeed(
        tool(server.binaries().join("psql"))
            .args([&server.url(), "-XqAt", "-vON_ERROR_STOP=1", "-f"])
            .arg(script.path()),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migration_runs_in_one_transaction_and_the_slot_follows() -> Result<()> {
    for command in
        ["outbox init --table shop.outbox --partitioned --scheduled=timers.later", "cdc init --table customers"]
    {
        let server = Server::start().await?;
        psql(&server, "create table customers (id int primary key)").await?;
        let init = |flags: &str| Pillion::new(&format!("{command} --role relay --postgres {} {flags}", server.url()));
        let (migration, slot) = (init("--only migration").succeed().await?, init("--only slot").succeed().await?);
        let whole = init("").succeed().await?;
        assert_eq!(whole.trim(), format!("{}\n\n{}", migration.trim(), slot.trim()));
        let objects = "select (select count(*) from pg_publication), (select count(*) from pg_replication_slots)";
        for (sql, expected) in [
            (format!("begin; {migration} rollback;"), "0|0"),
            (format!("begin; {migration} commit;"), "1|0"),
            (slot, "1|1"),
            (whole, "1|1"),
        ] {
            assert_eq!(psql(&server, &(sql + objects)).await?.trim(), expected, "{command}");
        }
        let summary = init("--apply").succeed().await?;
        assert!(!summary.contains("created"), "{summary}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_waiting_overdue_and_failed_events() -> Result<()> {
    let (server, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
    let source = format!("--postgres {} --set schedule.table=later", server.url());
    let summary = Pillion::new(&format!("outbox init --apply {source}")).succeed().await?;
    assert!(summary.contains("created table public.later"), "{summary}");
    let events = r"insert into later (id, aggregatetype, aggregateid, type, deliver_at, error)
        select gen_random_uuid(), 'order', '1', 'TimedOut', now() - interval '1 hour', unnest(array[null, E'bad\x1b[2J'])";
    psql(&server, events).await?;
    let status = format!("outbox status {source} -b {}", broker.address());
    let text = Pillion::new(&status).succeed().await?;
    assert!(text.contains("1 waiting, 1 failed") && text.contains("overdue") && !text.contains('\x1b'), "{text}");
    let document: serde_json::Value = serde_json::from_str(&Pillion::new(&status).arg("--json").succeed().await?)?;
    let schedule = &document[0]["schedule"];
    assert!(schedule["overdueSeconds"].as_f64() >= Some(3600.0) && schedule["error"].is_null(), "{schedule}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn contradictory_settings_are_refused_before_anything_is_created() -> Result<()> {
    let server = Server::start().await?;
    for (command, expected) in [
        ("outbox init --scheduled --table a --table b", "Set schedule.outbox.table"),
        ("outbox init --scheduled --set schedule.outbox.table=other", "does not select"),
        ("outbox init --scheduled=outbox", "would be published at once"),
        ("cdc init --table a --set schedule.table=later", "applies only to an outbox"),
    ] {
        for flag in ["", "--apply"] {
            let (code, _, error) =
                Pillion::new(&format!("{command} --postgres {} {flag}", server.url())).output().await?;
            assert!(code != 0 && error.contains(expected), "{command} {flag}: {error}");
        }
    }
    assert_eq!(psql(&server, "select count(*) from pg_stat_user_tables").await?.trim(), "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_gets_the_time_of_its_release_and_waits_for_a_half_done_rename() -> Result<()> {
    let server = Server::start().await?;
    let source = format!("--postgres {}", server.url());
    Pillion::new(&format!("outbox init --apply {source}")).succeed().await?;
    psql(&server, "alter table outbox add at timestamp, add tenant text default 'main'").await?;
    let source = format!("{source} --set schedule.table=later --set table.field.event.timestamp=at");
    Pillion::new(&format!("outbox init --scheduled --apply {source}")).succeed().await?;
    let changes = "insert into later (id, aggregatetype, aggregateid, type, tenant, deliver_at)
        values (gen_random_uuid(), 'order', '1', 'TimedOut', 'acme', now());
        alter table outbox rename tenant to customer";
    psql(&server, changes).await?;
    let running = Pillion::server(&format!("run {source}")).start().await?;
    running.log_with("lacks column customer").await?;
    psql(&server, "alter table later rename tenant to customer").await?;
    running.cli("consume outbox.event.order --wait --count 1").succeed().await?;
    assert_eq!(psql(&server, "select customer, at > now() - interval '1 day' from outbox").await?.trim(), "acme|t");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_logs_a_table_that_its_settings_omit() -> Result<()> {
    let server = Server::start().await?;
    Pillion::new(&format!("outbox init --scheduled --apply --postgres {}", server.url())).succeed().await?;
    let running = Pillion::server(&format!("run --postgres {}", server.url())).start().await?;
    running.log_with("Set schedule.table=public.scheduled_events").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_database_is_left_alone_and_a_new_timer_still_fires() -> Result<()> {
    let server = Server::start().await?;
    let settings = ["schedule.table=later", "subscription.s.topics=outbox.event.order"];
    let receiver = format!("--set=subscription.s.postgres.url={}", server.url());
    let running =
        Pillion::server("run --auto-init --postgres").args([server.url(), receiver]).set(&settings).start().await?;
    let client = server.connect().await?;
    let is_true = async |query: &str| Ok(client.query_one(query, &[]).await.is_ok_and(|row| row.get(0)).then_some(()));
    let is_quiet = "select count(*) >= 4 and max(query_start) < now() - interval '1.5 seconds' from pg_stat_activity
        where backend_type = 'client backend' and pid <> pg_backend_pid()";
    wait_for("a pause in the queries", || is_true(is_quiet)).await?;
    let timer = "insert into later (id, aggregatetype, aggregateid, type, payload, deliver_at)
        values (gen_random_uuid(), 'order', '1', 'TimedOut', '1', now())";
    client.batch_execute(timer).await?;
    let delivered = wait_for("the timer", || is_true("select exists (table received_events)")).await;
    delivered.map_err(|error| error.context(running.log()))
}
