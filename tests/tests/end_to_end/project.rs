//! One file from `pillion init` serves `dev`, `setup`, `run` and the other commands.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::{Rows, connect};
use pillion_test_kit::{Pillion, Program, Running, wait_for};
use pillion_test_postgres::Server;
use tempfile::TempDir;
use tokio_postgres::Client;

struct Project(TempDir);

impl Project {
    async fn new(services: &str) -> Result<Self> {
        let project = Self(tempfile::tempdir()?);
        // PostgreSQL runs as another account if this one is root.
        std::fs::set_permissions(&project.0, PermissionsExt::from_mode(0o755))?;
        project.command(&format!("init {services}")).succeed().await?;
        Ok(project)
    }

    fn command(&self, line: &str) -> Pillion {
        Pillion::new(&format!("{line} --config pillion.toml")).current_dir(&self.0)
    }

    fn server(&self, line: &str) -> Pillion {
        Pillion::server(&format!("{line} --config pillion.toml")).current_dir(&self.0).data(self.0.path().join("data"))
    }

    /// Replaces the first occurrence.
    fn edit(&self, from: &str, to: &str) -> Result<()> {
        let path = self.0.path().join("pillion.toml");
        Ok(std::fs::write(&path, std::fs::read_to_string(&path)?.replacen(from, to, 1))?)
    }
}

async fn urls(dev: &Program) -> Result<Vec<String>> {
    let banner = dev.log_with("Press Ctrl-C").await?;
    Ok(banner.lines().filter_map(|line| Some(line.strip_prefix("PostgreSQL  ")?.to_owned())).collect())
}

async fn send(client: &Client, key: &str) -> Result<()> {
    Rows::of("order").table("pillion.outbox").key(key).insert(client).await
}

async fn until_received(client: &Client, keys: &str, pillion: &Program) -> Result<()> {
    let query = "select from pillion.received_events having string_agg(key, '' order by key) = $1";
    let check = || async { Ok(client.query_opt(query, &[&keys]).await.ok().flatten().map(drop)) };
    wait_for(keys, check).await.with_context(|| pillion.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_is_never_overwritten_and_is_checked_like_a_start() -> Result<()> {
    let project = Project::new("").await?;
    assert!(project.command("init other").fail().await?.contains("already exists"));
    let check = |url: &str| project.command("config check").envs([("DATABASE_URL", url)]);
    assert!(check("").output().await?.1.contains("DATABASE_URL is not set"));
    let url = "postgresql://relay@db/shop";
    assert_eq!(check(url).succeed().await?.trim(), "the configuration is valid");
    let risky =
        ["listeners=PLAINTEXT://0.0.0.0:9092", "ui.listen=0.0.0.0:9180", "ui.login=false", "log.durability=async"];
    let warnings = check(&format!("{url}?schema=shop")).set(risky).succeed().await?;
    for expected in ["does not select", "without authentication", "console has no authentication", "power failure"] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    let variables = [("DATABASE_URL", url), ("PILLION_ON_ERROR", "stop ")];
    assert!(project.command("config --changed").envs(variables).succeed().await?.contains("604800000"));
    assert!(check(url).set(["backup.url=/b # nightly"]).output().await?.1.contains("comment"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_runs_a_project_on_an_unmodified_server_and_waits_for_a_services_own_outbox() -> Result<()> {
    let project = Project::new("orders payments").await?;
    project.edit("\"pillion.outbox\"", "\"public.outbox\"")?;
    let command = project.command("dev --listen 127.0.0.1:0").set(["ui.listen=none", "log.min.free.bytes=0"]);
    let mut dev = command.clone().start().await?;
    let first = urls(&dev).await?;
    let (orders, payments) = (connect(&first[0]).await?, connect(&first[1]).await?);
    let foreign = "select from pg_event_trigger union all select from pg_tables where schemaname = 'public'
        union all select from pg_proc where proname like 'pillion_dev%' and pronamespace::regnamespace::text !~ '^pg_temp'";
    assert!(orders.query(foreign, &[]).await?.is_empty() && payments.query(foreign, &[]).await?.is_empty());
    let migration = "create table if not exists outbox (id uuid primary key, aggregatetype text, aggregateid text,
            type text, payload jsonb, tenant int);
        insert into outbox values (gen_random_uuid(), 'order', 'a', 'Placed', '1', 7)";
    orders.batch_execute(migration).await?;
    until_received(&payments, "a", &dev).await?;
    let timeout = "insert into pillion.scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
        values (gen_random_uuid(), 'order', 'b', 'Expired', now())";
    payments.batch_execute(timeout).await?;
    until_received(&payments, "ab", &dev).await?;
    orders.batch_execute("create database test_orders").await?;
    assert!(!dev.log_with("test_orders").await?.contains("its rows are ignored"));
    dev.terminate().await?;
    let mut dev = command.start().await?;
    assert_eq!(urls(&dev).await?, first);
    dev.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_uses_a_deployed_database_only_on_request() -> Result<()> {
    let (project, deployed) = (Project::new("").await?, Server::start().await?);
    project.edit("${env:DATABASE_URL}", &deployed.url())?;
    project.edit("", &format!("backup.url = 'backups'\ncluster.postgres = '{}'\n", deployed.url()))?;
    let command = |flags: &str| project.server(&format!("dev {flags}")).envs([("DATABASE_URL", deployed.url())]);
    let mut dev = command("").start().await?;
    dev.log_with("Ignored     backup.url").await?;
    dev.terminate().await?;
    let client = deployed.connect().await?;
    assert!(client.query("select from pg_stat_user_tables", &[]).await?.is_empty());
    assert!(!project.0.path().join("backups").exists());

    let mut dev = command("--keep app").data(project.0.path().join("other")).start().await?;
    dev.log_with(&format!(":{}/postgres is used as configured", deployed.port())).await?;
    let query = "select from pg_replication_slots where slot_name = 'pillion_app'";
    wait_for("the slot", || async { Ok(client.query_opt(query, &[]).await?) }).await?;
    send(&client, "a").await?;
    until_received(&client, "a", &dev).await?;
    dev.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_role_runs_the_project_and_a_renamed_connector_skips_nothing() -> Result<()> {
    let (project, postgres) = (Project::new("orders").await?, Server::start().await?);
    let client = postgres.connect().await?;
    client.batch_execute("revoke connect on database postgres from public").await?;
    client.batch_execute(&project.command("setup --only migration").succeed().await?).await?;
    let url = |role| [("ORDERS_DATABASE_URL", format!("postgresql://{role}@127.0.0.1:{}/postgres", postgres.port()))];
    let setup = project.command("setup --role relay --apply").envs(url("postgres"));
    setup.succeed().await?;
    assert!(!setup.succeed().await?.contains("created"));
    let mut running = project.server("run").envs(url("relay")).start().await?;
    send(&client, "a").await?;
    until_received(&client, "a", &running).await?;
    running.terminate().await?;

    send(&client, "b").await?;
    let idle = "select from pg_replication_slots having not bool_or(active)";
    wait_for("an idle slot", || async { Ok(client.query_opt(idle, &[]).await?) }).await?;
    project.edit("[connector.orders]", "[connector.shop]")?;
    for setting in ["slot.name = \"pillion_orders\"", "publication.name = \"pillion_outbox_orders\""] {
        assert!(setup.fail().await?.contains(setting));
        let start = project.server("run --auto-init").set(["on.failure=stop"]).envs(url("postgres"));
        assert!(start.fail().await?.contains(setting));
        project.edit("[connector.shop]", &format!("[connector.shop]\n{setting}"))?;
    }
    running.restart().await?;
    until_received(&client, "ab", &running).await?;

    use_commands(&project, &running).await?;
    let check = || async {
        let timeline = project.command("timeline a --json").envs(url("relay")).json().await?;
        Ok(timeline["events"].as_array().and_then(|all| all.iter().find(|it| it["kind"] == "outbox")).cloned())
    };
    assert!(wait_for("the row of an expired record", check).await?["timestampMs"].is_i64());
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setup_skips_neither_early_events_nor_those_of_a_replaced_outbox() -> Result<()> {
    let (project, postgres) = (Project::new("").await?, Server::start().await?);
    let (client, url) = (postgres.connect().await?, [("DATABASE_URL", postgres.url())]);
    client.batch_execute(&project.command("setup --only migration").succeed().await?).await?;
    send(&client, "a").await?;
    let setup = project.command("setup --apply").envs(url.clone());
    assert!(setup.fail().await?.contains("snapshot = \"initial\""));
    project.edit("[connector.app]", "[connector.app]\nsnapshot = 'initial'")?;
    setup.succeed().await?;
    let mut running = project.server("run").envs(url).start().await?;
    until_received(&client, "a", &running).await?;
    running.terminate().await?;

    client.batch_execute("create table outbox (like pillion.outbox including all)").await?;
    project.edit("\"pillion.outbox\"", "'public.outbox'")?;
    assert!(setup.fail().await?.contains("pillion.outbox has left table.include.list"));
    project.edit("'public.outbox'", "'pillion.outbox,public.outbox'\nschedule.outbox.table = 'pillion.outbox'")?;
    setup.succeed().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_that_is_renamed_before_its_first_start_is_refused() -> Result<()> {
    let (project, postgres) = (Project::new("").await?, Server::start().await?);
    let (client, url) = (postgres.connect().await?, [("DATABASE_URL", postgres.url())]);
    let setup = project.command("setup --apply").envs(url.clone());
    setup.succeed().await?;
    client.batch_execute("create table other (); alter publication pillion_outbox_app add table other").await?;
    project.edit("[connector.app]", "[connector.shop]")?;
    // The check must not wait for an unrelated table.
    client.batch_execute("begin; lock other").await?;
    let start = project.server("run --auto-init").set(["on.failure=stop"]).envs(url);
    assert!(start.fail().await?.contains("slot.name = \"pillion_app\""));
    assert!(setup.set(["connector.shop.slot.name=named"]).fail().await?.contains("slot.name = \"pillion_app\""));
    Ok(())
}

/// The commands get the addresses from the file alone, and need no database. They delete the first record.
async fn use_commands(project: &Project, running: &Running) -> Result<()> {
    project.edit("", &format!("listeners = '{}'\nui.listen = '{}'\n", running.address(), running.console().await?))?;
    project.command("topic create kept --config retention.ms=2d").succeed().await?;
    assert!(project.command("topic describe kept --json").succeed().await?.contains("172800000"));
    project.command("health --part broker --timeout 60s").succeed().await?;
    project.command("topic records delete outbox.event.order --partition 0 --before 1").succeed().await.map(drop)
}
