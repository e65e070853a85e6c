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
/// The first query of Prisma's schema engine.
const PRISMA: &str =
    "SELECT EXISTS(SELECT 1 FROM pg_namespace WHERE nspname = $1), version(), current_setting('server_version_num')";

pub(super) struct Dev {
    running: Running,
    pub(super) url: String,
    client: Client,
    directory: TempDir,
}

impl Dev {
    pub(super) async fn start(flags: &str) -> Result<Self> {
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

    pub(super) async fn stop(mut self) -> Result<()> {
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

    /// Waits until the topic of orders has `count` events, and returns their keys.
    pub(super) async fn published(&self, count: usize) -> Result<String> {
        let consume = format!("consume outbox.event.order -o start --wait --read-committed --count {count} -f %k");
        self.running.cli(&consume).succeed().await.with_context(|| self.running.log())
    }

    /// A session that has begun as Prisma's schema engine does.
    async fn prisma(&self) -> Result<Client> {
        let prisma = connect(&self.url).await?;
        prisma.query_one(PRISMA, &[&"public"]).await?;
        Ok(prisma)
    }

    async fn maintenance(&self) -> Result<Client> {
        connect(&format!("{}template1", self.url.trim_end_matches("postgres"))).await
    }

    /// PostgreSQL refuses it while the slot is in use, so the connector's session is ended first.
    async fn drop_database(&self) -> Result<Client> {
        let client = self.maintenance().await?;
        let drop = || async {
            client.batch_execute("select pg_terminate_backend(active_pid) from pg_replication_slots").await?;
            Ok(client.batch_execute("drop database postgres with (force)").await.ok())
        };
        wait_for("the database to be dropped", drop).await?;
        Ok(client)
    }

    async fn recreate_database(&mut self, migration: &str) -> Result<()> {
        let client = self.drop_database().await?;
        // The migration has ended before pillion can connect, however slow this test is.
        client.batch_execute("create database copy").await?;
        connect(&format!("{}copy", self.url.trim_end_matches("postgres"))).await?.batch_execute(migration).await?;
        client.batch_execute("alter database copy rename to postgres").await?;
        self.client = connect(&self.url).await?;
        Ok(())
    }

    /// The output of `doctor` or `status`.
    async fn report(&self, command: &str) -> Result<String> {
        let console = format!("ui.listen={}", self.running.console().await?);
        let (_, stdout, stderr) =
            self.running.cli(command).args(["--postgres", &self.url]).set([console]).output().await?;
        Ok(stdout + &stderr)
    }

    /// Repeats the command, because it waits only briefly for the console.
    async fn until_reported(&self, command: &str, is_expected: impl Fn(&str) -> bool) -> Result<()> {
        let check = || async { Ok(is_expected(&self.report(command).await?).then_some(())) };
        match wait_for(command, check).await {
            Ok(()) => Ok(()),
            Err(error) => Err(error.context(self.report(command).await?)),
        }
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
    dev.sql("delete from outbox where aggregatetype = 'Order Line'").await?;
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
    dev.running.log_with("the connector has failed").await?;
    dev.until_reported("doctor", |it| it.contains("failed   connector     failed: ")).await?;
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
async fn no_change_of_the_publication_loses_a_deleted_row_or_a_message() -> Result<()> {
    let dev = Dev::start("--set message.prefix=outbox").await?;
    let message = "select pg_logical_emit_message(true, 'outbox', json_build_object(
        'id', gen_random_uuid(), 'aggregatetype', 'order', 'aggregateid', 'm', 'type', 'Placed')::text);";
    for (mistake, fix) in [
        ("drop publication pillion_outbox", "create publication pillion_outbox for table outbox"),
        ("alter publication pillion_outbox drop table outbox", "alter publication pillion_outbox add table outbox"),
        ("alter publication pillion_outbox set (publish = 'update')", ""),
        ("alter publication pillion_outbox rename to old", "drop publication old"),
    ] {
        for statement in [mistake, &format!("{} delete from outbox; {message}", event("1")), fix] {
            dev.sql(statement).await?;
        }
        assert_eq!(dev.received_after_timer().await?, "1mt", "{mistake}");
    }
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_lacks_a_column_becomes_a_dead_letter_that_is_reported_and_can_be_replayed() -> Result<()> {
    let dev = Dev::start("").await?;
    let mistake = format!(
        "alter table outbox rename aggregateid to key; {} delete from outbox; alter table outbox rename key to aggregateid",
        event("1").replace("aggregateid", "key")
    );
    dev.sql(&mistake).await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    let letter = dev.running.cli("consume outbox.dead-letter --wait --count 1").succeed().await?;
    assert!(letter.contains("has no column `aggregateid`") && letter.contains(r#""key":"1""#), "{letter}");
    dev.until_reported("doctor", |it| it.contains("dead letters are open: 1 event not published")).await?;
    dev.until_reported("status", |it| it.contains("1 open of 1")).await?;

    let replay = dev.running.cli("dead-letter replay 0:0 --column aggregateid=1 --column key --postgres");
    replay.arg(&dev.url).succeed().await?;
    assert_eq!(dev.received_after_timer().await?, "1t");
    dev.until_reported("doctor", |it| it.contains("ok       connector") && !it.contains("dead letters")).await?;
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_provided_outbox_gives_way_to_a_migration_and_its_rows_are_kept() -> Result<()> {
    let dev = Dev::start("").await?;
    dev.sql(&event("1")).await?;
    dev.sql(&format!("create schema other; set local search_path = other; {OUTBOX}")).await?;
    dev.sql(&format!("create table a (); do $$ begin if to_regclass('outbox') is null then {OUTBOX} end if; end $$"))
        .await?;
    dev.sql(&OUTBOX.replace("table", "table if not exists")).await?;
    dev.sql("select 1 / count(*) from outbox").await?;

    let migration = OUTBOX.replace("table outbox", r#"TABLE "public"."outbox""#);
    dev.sql(&format!(
        "-- The outbox\ncreate table b (); {migration} alter publication pillion_outbox add table outbox"
    ))
    .await?;
    dev.sql(&event("2")).await?;
    assert_eq!(dev.published(2).await?, "12");
    let log = dev.running.log_with("its rows were copied").await?;
    let copy = log.split('"').find(|word| word.starts_with("pillion_replaced.")).context("no copy")?;
    assert_eq!(dev.client.query_one(&format!("select aggregateid from {copy}"), &[]).await?.get::<_, &str>(0), "1");
    assert!(dev.sql(OUTBOX).await.is_err(), "the developer's own table is never replaced");
    dev.stop().await
}

/// The queries are SQLAlchemy's and Prisma's. `make outbox-examples` runs the tools themselves.
#[tokio::test(flavor = "multi_thread")]
async fn alembic_and_prisma_find_only_the_developers_tables() -> Result<()> {
    let dev = Dev::start("").await?;
    let list = async |condition: &str| -> Result<String> {
        let query = format!(
            "select concat(string_agg(relname, ' ' order by relname)) from pg_catalog.pg_class
            where relkind = 'r' and relnamespace = 'public'::regnamespace and {condition}"
        );
        Ok(dev.client.query_one(&query, &[]).await?.get(0))
    };
    let is_visible = "pg_catalog.pg_class.relpersistence != 't' and pg_catalog.pg_table_is_visible(oid)";
    assert!(list(is_visible).await?.starts_with("outbox "));
    dev.sql("create table alembic_version ()").await?;
    assert_eq!(list(is_visible).await?, "alembic_version");
    assert!(list("pg_table_is_visible(oid)").await?.contains("outbox"));
    assert_eq!(dev.received_after_timer().await?, "t");

    assert!(dev.client.query_one(PRISMA, &[&"public"]).await?.get::<_, &str>(1).starts_with("PostgreSQL "));
    dev.running.log_with("waiting for your migration to create the outbox").await?;
    assert_eq!(list("true").await?, "alembic_version");
    dev.sql(&format!("{RESET} {OUTBOX} {}", event("1"))).await?;
    assert_eq!(dev.published(2).await?, "t1");
    dev.running.until_ready().await?;
    assert_eq!(list("true").await?, "outbox");
    dev.until_reported("status", |it| it.contains("streaming") && !it.contains("connector default")).await?;
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prisma_command_that_changes_nothing_leaves_the_tables_and_their_rows() -> Result<()> {
    let dev = Dev::start("").await?;
    dev.sql(&event("1")).await?;
    dev.sql(
        "insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
        values (gen_random_uuid(), 'order', 'p', 'Pending', now() + '1 day')",
    )
    .await?;
    dev.until("select from received_events").await?;
    let prisma = connect(&dev.url).await?;
    prisma.batch_execute("begin read only").await?;
    prisma.query_one(PRISMA, &[&"public"]).await?;
    prisma.batch_execute("commit").await?;
    prisma.query_one(PRISMA, &[&"public"]).await?;
    dev.running.log_with("waiting for your migration to create the outbox").await?;
    drop(prisma);

    dev.until("select from outbox where aggregateid = '1'").await?;
    dev.sql("update scheduled_events set deliver_at = now()").await?;
    dev.until("select from received_events where key = 'p'").await?;
    dev.sql("select from received_events_take_types(array(select type from received_events where key = '1'))").await?;
    assert_eq!(dev.received_after_timer().await?, "pt");
    assert_eq!(dev.published(3).await?, "1pt");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_and_received_events_outlast_a_prisma_migration_but_not_its_reset() -> Result<()> {
    let dev = Dev::start("").await?;
    let timer = r#"insert into scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
        values (gen_random_uuid(), 'order', 'p', 'Pending', '"a\"b"', now() + '1 day');"#;
    dev.sql(&(event("1") + timer)).await?;
    dev.until("select from received_events").await?;
    dev.prisma().await?.batch_execute(&format!("create table orders (); {OUTBOX}")).await?;
    dev.until(r#"select from scheduled_events where payload = convert_to('"a\"b"', 'UTF8')"#).await?;
    dev.sql(&(event("2") + "update scheduled_events set deliver_at = now()")).await?;
    dev.until("select from received_events where key = 'p'").await?;

    // A migration may create pillion's own tables.
    let create = Pillion::new("subscription init dev").succeed().await?;
    dev.prisma().await?.batch_execute(&create).await?;
    dev.until("select where to_regnamespace('pillion_aside') is null").await?;
    assert_eq!(dev.received_after_timer().await?, "12pt");

    dev.sql(&timer.replace('\\', "")).await?;
    dev.prisma().await?.batch_execute(&format!("{RESET} {OUTBOX} {create} {}", event("3"))).await?;
    assert_eq!(dev.received_after_timer().await?, "3t");
    assert!(dev.client.query("select from scheduled_events", &[]).await?.is_empty());
    let copies = "select string_agg(tablename, ' ') from pg_tables where schemaname = 'pillion_replaced'";
    let copies: String = dev.client.query_one(copies, &[]).await?.get(0);
    assert!(copies.starts_with("outbox_") && !copies.contains(' '), "{copies}");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_fails_while_its_tables_are_empty_repeats_no_event() -> Result<()> {
    let dev = Dev::start("").await?;
    dev.sql(&event("1")).await?;
    assert_eq!(dev.received_after_timer().await?, "1t");
    dev.sql(
        "lock received_events_owner; delete from received_events_owner; delete from received_events_offsets;
        delete from received_events_ids; alter table received_events_owner add constraint refusal check (false)",
    )
    .await?;
    dev.running.log_with("the subscription has failed").await?;
    dev.sql("alter table received_events_owner drop constraint refusal").await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_developers_views_keys_and_columns_neither_block_prisma_nor_lose_values() -> Result<()> {
    let dev = Dev::start("").await?;
    dev.sql("create schema audit; create table audit.seen (id uuid references outbox)").await?;
    dev.prisma().await?.batch_execute(RESET).await?;
    assert_eq!(dev.received_after_timer().await?, "t");

    dev.sql(
        "create view recent as table outbox; alter table scheduled_events add note text;
        insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at, note)
        values (gen_random_uuid(), 'order', 'p', 'Pending', now() + '1 day', 'mine')",
    )
    .await?;
    dev.prisma().await?.batch_execute(OUTBOX).await?;
    let log = dev.running.log_with("pillion_replaced.scheduled_events_").await?;
    let copy = log.split('"').find(|word| word.starts_with("pillion_replaced.scheduled_events_")).context("no copy")?;
    dev.until(&format!("select from recent, scheduled_events, {copy} where note = 'mine'")).await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_release_0_2_0_had_set_aside_are_recreated_after_a_reset() -> Result<()> {
    let dev = Dev::start("").await?;
    dev.sql("insert into information_schema.pillion_dev_claimed values ('public.outbox', true)").await?;
    let dev = dev.restart("").await?;
    dev.sql(RESET).await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connector_follows_the_name_of_a_renamed_database() -> Result<()> {
    let dev = Dev::start("--no-subscription").await?;
    let client = dev.maintenance().await?;
    client.batch_execute("create database other").await?;
    for (count, old, new) in [(1, "first", "other"), (2, "other", "first")] {
        let end_sessions = "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'postgres'";
        let swap = format!("alter database postgres rename to {old}; alter database {new} rename to postgres");
        client.batch_execute("alter database postgres allow_connections false").await?;
        let swapped = || async { Ok(client.batch_execute(&format!("{end_sessions}; {swap}")).await.ok()) };
        wait_for("the databases to be swapped", swapped).await?;
        client.batch_execute("alter database postgres allow_connections true").await?;
        connect(&dev.url)
            .await?
            .batch_execute(&format!("{} {}", OUTBOX.replace("table", "table if not exists"), event("1")))
            .await?;
        assert_eq!(dev.published(count).await?, "1".repeat(count));
    }
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_cannot_be_published_in_a_recreated_database_do_not_prevent_a_start() -> Result<()> {
    let mut dev = Dev::start("--no-subscription").await?;
    let outbox = OUTBOX.replace("primary key", "");
    dev.recreate_database(&format!("{outbox} create publication pillion_outbox for table outbox; {}", event("1")))
        .await?;
    // The first process may have been stopped while it was creating its slot.
    let dev = dev.restart("--no-subscription --set slot.name=other").await?;
    dev.running.log_with("pillion outbox republish").await?;
    dev.sql(&event("2")).await?;
    assert_eq!(dev.published(1).await?, "2");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_database_is_set_up_again_and_no_event_is_lost_or_repeated() -> Result<()> {
    let mut dev = Dev::start("").await?;
    dev.until("select from pg_replication_slots where active").await?;
    let refusal = dev.maintenance().await?.batch_execute("drop database postgres with (force)").await.unwrap_err();
    assert!(format!("{refusal:?}").contains("active logical replication slot"), "{refusal:?}");
    assert_eq!(dev.received_after_timer().await?, "t");
    // Once this is repaired, `pillion dev` has also read the subscription's offsets.
    dev.sql("drop table scheduled_events").await?;
    dev.until("select count(*) from scheduled_events").await?;

    dev.recreate_database(&format!("{OUTBOX} {}", event("1"))).await?;
    dev.sql(&event("2")).await?;
    assert_eq!(dev.received_after_timer().await?, "12t");
    dev.running.until_ready().await?;

    dev.drop_database().await?;
    let dev = dev.restart("").await?;
    dev.sql(&event("3")).await?;
    assert_eq!(dev.published(5).await?, "t12t3");
    dev.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_captured_again_in_a_recreated_database() -> Result<()> {
    let mut dev = Dev::start("--capture tables --table public.* --set topic.prefix=shop").await?;
    let migration = |id| format!("create table orders (id int primary key); insert into orders values ({id})");
    let consume = |count| format!("consume shop.public.orders -o start --wait --read-committed --count {count} -f %k");
    dev.sql(&migration(41)).await?;
    dev.running.cli(&consume(1)).succeed().await?;
    dev.recreate_database(&migration(42)).await?;
    let has_new_row = || async {
        let keys = dev.running.cli("consume shop.public.orders -o start -e --read-committed -f %k").succeed().await?;
        Ok(keys.contains(":42}").then_some(()))
    };
    wait_for("the new row", has_new_row).await.with_context(|| dev.running.log())?;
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
async fn a_polled_outbox_and_its_database_can_be_recreated() -> Result<()> {
    let mut dev = Dev::start("--set source.mode=polling").await?;
    assert_eq!(dev.received_after_timer().await?, "t");
    dev.sql(&format!("{RESET} {OUTBOX} {}", event("1"))).await?;
    assert_eq!(dev.received_after_timer().await?, "1t");
    dev.recreate_database(&format!("{OUTBOX} {}", event("2"))).await?;
    assert_eq!(dev.published(4).await?, "t1t2");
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
