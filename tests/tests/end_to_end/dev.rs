//! `pillion dev` keeps working through what developers do to their database.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::connect;
use pillion_test_kit::{Pillion, Running, succeed, tool, wait_for};
use tempfile::TempDir;
use tokio_postgres::Client;

const OUTBOX: &str =
    "create table outbox (id uuid primary key, aggregatetype text, aggregateid text, type text, payload bytea);";
const RESET: &str = "drop schema public cascade; create schema public;";

struct Dev {
    running: Running,
    url: String,
    client: Client,
    directory: TempDir,
}

impl Dev {
    async fn start(flags: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        // PostgreSQL runs as another account if this one is root.
        std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o755))?;
        Self::start_in(directory, flags).await
    }

    async fn start_in(directory: TempDir, flags: &str) -> Result<Self> {
        let running =
            Pillion::server(&format!("dev {flags}")).envs([("PILLION_LOG", "info")]).data(&directory).start().await?;
        let output = running.log_with("Press Ctrl-C").await?;
        let url = output.lines().find_map(|line| line.strip_prefix("PostgreSQL  ")).context("no URL")?.to_owned();
        Ok(Self { running, client: connect(&url).await?, url, directory })
    }

    async fn restart(mut self, flags: &str) -> Result<Self> {
        self.running.terminate().await?;
        Self::start_in(self.directory, flags).await
    }

    async fn stop(mut self) -> Result<()> {
        self.running.until_ready().await?;
        self.running.terminate().await
    }

    async fn sql(&self, sql: &str) -> Result<()> {
        Ok(self.client.batch_execute(sql).await?)
    }

    /// Waits until the query returns a row. Its table may not exist yet.
    async fn until(&self, query: &str) -> Result<()> {
        let check =
            || async { Ok(self.client.query(query, &[]).await.is_ok_and(|rows| !rows.is_empty()).then_some(())) };
        wait_for(query, check).await.with_context(|| self.running.log())
    }

    /// Sends a timer with the key `t` all the way, and returns the keys that have been received.
    async fn received_after_timer(&self) -> Result<String> {
        self.until("select count(*) from scheduled_events").await?;
        let timer = "insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
            values (gen_random_uuid(), 'order', 't', 'TimedOut', now())";
        self.sql(timer).await?;
        self.until("select from received_events where key = 't'").await?;
        let take = "with taken as (delete from received_events returning *) select string_agg(key, '' order by seq) from taken";
        Ok(self.client.query_one(take, &[]).await?.get(0))
    }
}

fn event(key: &str) -> String {
    format!(
        "insert into outbox (id, aggregatetype, aggregateid, type) values (gen_random_uuid(), 'order', '{key}', 'Placed');"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_example_works_at_once_and_timers_keep_their_outbox() -> Result<()> {
    let dev = Dev::start("--set table.include.list=Shop.scheduled_events_outbox,outbox").await?;
    dev.sql("select from outbox, scheduled_events, received_events; select 1 / count(*) from pg_replication_slots")
        .await?;
    let log = dev.running.log();
    let example = log.lines().find(|line| line.starts_with("  psql 'postgresql://")).context("no example")?;
    succeed(tool("sh").args(["-c", example])).await?;
    assert_eq!(dev.received_after_timer().await?, "42t");
    let dump = succeed(tool("pg_dump").arg(&dev.url)).await?;
    assert!(!dump.contains("pillion_dev"), "{dump}");

    let dev = dev.restart("--table outbox --table Shop.scheduled_events_outbox").await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    assert!(dev.client.query("select from outbox", &[]).await?.is_empty());
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_row_emptied_tables_and_a_recreated_topic_stop_nothing_and_repeat_nothing() -> Result<()> {
    let dev = Dev::start("").await?;
    dev.sql(&(event("1").replace("'order'", "'Order Line'") + &event("2"))).await?;
    assert_eq!(dev.received_after_timer().await?, "2t");
    dev.running.cli("consume outbox.dead-letter --wait --count 1").succeed().await?;

    for verb in ["truncate ", "delete from "] {
        let all = "select string_agg($1 || tablename, ';' order by tablename desc) from pg_tables where schemaname = 'public'";
        for statement in dev.client.query_one(all, &[&verb]).await?.get::<_, &str>(0).split(';') {
            dev.sql(statement).await?;
        }
        dev.sql(&event("3")).await?;
        assert_eq!(dev.received_after_timer().await?, "3t", "{verb}");
    }

    dev.running.cli("topic delete outbox.event.order").succeed().await?;
    dev.sql(&event("4")).await?;
    assert_eq!(dev.received_after_timer().await?, "4t");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_timers_and_the_subscription_work_again_after_a_reset() -> Result<()> {
    let dev = Dev::start("").await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    dev.sql(RESET).await?;
    assert_eq!(dev.received_after_timer().await?, "t");

    dev.sql(&format!("drop table outbox; {OUTBOX} {}", event("1"))).await?;
    dev.until("select count(*) from scheduled_events where payload = ''::bytea").await?;
    assert_eq!(dev.received_after_timer().await?, "1t");

    // The outbox is the developer's now, however long their migration takes.
    dev.sql(RESET).await?;
    dev.running.log_with("waiting for your migration to create the outbox").await?;
    dev.running.log_with("the connector is paused").await?;
    dev.sql(&format!("{OUTBOX} {}", event("2"))).await?;
    assert_eq!(dev.received_after_timer().await?, "2t");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_developers_own_tables_are_left_alone() -> Result<()> {
    let dev = Dev::start("--no-subscription --set schedule.table=none").await?;
    dev.sql("create table received_events (id int); create table scheduled_events (id int)").await?;
    let dev = dev.restart("").await?;
    dev.running.log_with("scheduled events are off").await?;
    dev.running.log_with("the table is not pillion's").await?;
    dev.running.until_ready().await?;
    dev.sql(&event("1")).await?;
    dev.running.cli("consume outbox.event.order --wait --count 1").succeed().await?;
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_an_unreadable_slot_are_published_once_the_cause_is_fixed() -> Result<()> {
    let dev = Dev::start("").await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    for mistake in [
        "alter table outbox rename aggregateid to key; insert into outbox values (gen_random_uuid(), 'order', '1', 'Placed');
        alter table outbox rename key to aggregateid",
        "drop publication pillion_outbox; insert into outbox values (gen_random_uuid(), 'order', '1', 'Placed');
        create publication pillion_outbox for table outbox",
    ] {
        let skips = || dev.running.log().matches("were published from the table").count();
        let before = skips();
        dev.sql(mistake).await?;
        wait_for(mistake, || async { Ok((skips() > before).then_some(())) }).await.with_context(|| dev.running.log())?;
        assert_eq!(dev.received_after_timer().await?, "1t");
    }
    assert!(dev.running.cli("outbox audit --postgres").arg(&dev.url).succeed().await?.contains("5 delivered"));
    assert!(!dev.running.log().contains("on request"));
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_directory_starts_no_subscription() -> Result<()> {
    let dev = Dev::start("--no-subscription").await?;
    std::fs::write(dev.directory.path().join("broker/restored.json"), r#"{"history":"h","number":1,"slots":[]}"#)?;
    let mut dev = dev.restart("").await?;
    assert!(dev.client.query("select from received_events", &[]).await.is_err());
    assert!(dev.running.get("/api/overview").await?.text.contains(r#""subscriptions":[]"#));
    dev.running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_polled_outbox_can_be_recreated() -> Result<()> {
    let dev = Dev::start("--set source.mode=polling").await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    dev.sql(&format!("{RESET} {OUTBOX} {}", event("1"))).await?;
    assert_eq!(dev.received_after_timer().await?, "1t");
    dev.stop().await
}

#[tokio::test]
async fn an_explicit_on_failure_stop_still_ends_the_process_at_a_bad_row() -> Result<()> {
    let mut dev = Dev::start("--set on.failure=stop").await?;
    // PostgreSQL may be stopped before it responds.
    let _ = dev.sql(&event("1").replace("'order'", "'order line'")).await;
    assert_eq!(dev.running.ended().await?.code(), Some(1));
    Ok(())
}
