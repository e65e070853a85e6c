//! Commands find the process of their configuration and report why it does not publish; the process prunes its outbox.

use anyhow::{Context, Result};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio_postgres::Client;

pub(crate) struct Scene {
    pub(crate) client: Client,
    pub(crate) postgres: Server,
    directory: TempDir,
    broker: HeldPort,
    _console: HeldPort,
}

impl Scene {
    pub(crate) async fn new(settings: &str) -> Result<Self> {
        Self::on(Server::start().await?, settings).await
    }

    pub(crate) async fn without_commit_times(settings: &str) -> Result<Self> {
        Self::on(Server::start_with(&["track_commit_timestamp=off"]).await?, settings).await
    }

    pub(crate) async fn on(postgres: Server, settings: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let (broker, console) = (HeldPort::any()?, HeldPort::any()?);
        let (url, listener, page) = (postgres.url(), broker.address(), console.address());
        let file = format!(
            "postgres.url = '{url}'\nlisteners = 'PLAINTEXT://{listener}'\nui.listen = '{page}'\nlog.min.free.bytes = 0\nauto.init = true\n{settings}"
        );
        std::fs::write(directory.path().join("pillion.toml"), file)?;
        Ok(Self { client: postgres.connect().await?, postgres, directory, broker, _console: console })
    }

    pub(crate) fn command(&self, line: &str) -> Pillion {
        Pillion::new(line)
            .envs([("PILLION_CONFIG", "pillion.toml"), ("PILLION_LOG", "info")])
            .current_dir(&self.directory)
    }

    pub(crate) async fn run(&self, flags: &str) -> Result<Running> {
        let running = self.command(&format!("run {flags}")).start().await?;
        running.until_ready().await?;
        Ok(running)
    }

    /// Waits until a command prints `text`, and returns its exit code.
    pub(crate) async fn reports(&self, line: &str, text: &str) -> Result<i32> {
        let last = std::cell::RefCell::new(String::new());
        let check = || async {
            let (code, stdout, stderr) = self.command(line).output().await?;
            last.replace(stdout + &stderr);
            Ok(last.borrow().contains(text).then_some(code))
        };
        wait_for(text, check).await.with_context(|| last.take())
    }

    async fn until_rows(&self, keys: &str) -> Result<()> {
        let query = "select concat(string_agg(aggregateid, ' ' order by aggregateid)) = $1 from outbox";
        wait_for(keys, || async { Ok(self.client.query_one(query, &[&keys]).await?.get::<_, bool>(0).then_some(())) })
            .await
    }
}

const BLIND: &str = "--set ui.listen=none --set log.dirs=elsewhere";

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_row_is_reported_from_the_console_the_data_directory_or_the_slot() -> Result<()> {
    let scene = Scene::new("subscription.billing.topics = 'outbox.event.order'").await?;
    let mut running = scene.run("--set on.failure=pause").await?;
    assert_eq!(scene.reports("doctor", "connector     streaming").await?, 0);
    let status = running.cli("status --console").arg(running.console().await?).succeed().await?;
    assert!(status.contains("CONNECTOR"), "{status}");
    let status = running.cli("status --set ui.listen=none").succeed().await?;
    assert!(status.contains("connectors are unknown"), "{status}");

    Rows::of("Order Line").insert(&scene.client).await?;
    assert_eq!(scene.reports("doctor --set log.dirs=elsewhere", "failed   connector     failed: row 1").await?, 1);
    assert_eq!(
        scene.reports("doctor --set ui.listen=none", "failed   connector     not running: failed: row 1").await?,
        1
    );
    assert_eq!(scene.reports(&format!("doctor {BLIND}"), "blocked: row 1").await?, 1);
    assert_eq!(scene.reports(&format!("status {BLIND}"), "outbox give-up").await?, 0);
    running.terminate().await?;

    scene.command("run").fail().await?;
    for command in ["doctor", "status", "subscription status"] {
        assert_eq!(scene.reports(command, "exited with this error: row 1").await?, 1);
    }
    let mut running = scene.run("--set on.error=skip").await?;
    assert_eq!(scene.reports("doctor --set ui.listen=none", "ok       connector").await?, 0);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_separate_connector_that_is_frozen_or_killed_is_not_reported_as_healthy() -> Result<()> {
    let scene = Scene::new("").await?;
    // Its connector has the same name, and is healthy.
    let mut other = scene.run("--set slot.name=other --set message.prefix=none").await?;
    let mut connector = scene.command("cdc --set ui.listen=none -b").arg(other.address()).spawn()?;
    assert_eq!(scene.reports("doctor", "ok       connector").await?, 0);

    connector.signal(Signal::STOP)?;
    assert_eq!(scene.reports("doctor", "failed   connector     not responding").await?, 1);
    // The shorter timeout ends before a silence can be noticed.
    for command in ["status", "status --timeout 2s"] {
        let status = scene.command(command).succeed().await?;
        assert!(status.contains("connector default: not responding") && !status.contains("streaming"), "{status}");
    }
    scene
        .client
        .batch_execute("create role blind login replication password 'blind'; grant select on outbox to blind")
        .await?;
    let blind = format!(
        "doctor --postgres postgresql://blind:blind@{}",
        scene.postgres.url().rsplit('@').next().unwrap_or_default()
    );
    scene.reports(&blind, "whether it publishes is unknown").await?;

    connector.kill().await?;
    scene.reports("doctor", "warning  connector     not running").await?;
    scene.reports("status", "connector default: not running").await?;
    other.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_passes_before_the_first_start_and_tolerates_unrelated_variables() -> Result<()> {
    let scene = Scene::new("[connector.search]\ncapture = 'tables'\ntable.include.list = 'public.c'").await?;
    scene.command("outbox init --apply --connector default").succeed().await?;
    let mut broker = scene.command("broker").start().await?;
    let doctor = |variable| scene.command("doctor --connector default").envs([(variable, "1")]);
    assert!(doctor("PILLION_VERSION").succeed().await?.contains("not running"));
    assert!(doctor("PILLION_SASL_USERS").fail().await?.contains("is unknown"));
    std::fs::write(scene.directory.path().join(".env"), "export PILLION_ON_ERROR=skip\n")?;
    assert!(scene.command("config --config .env").fail().await?.contains("is not TOML: line 1"));
    broker.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_reach_a_secured_listener_with_the_brokers_own_files() -> Result<()> {
    let scene = Scene::new("subscription.billing.topics = 'outbox.event.order'").await?;
    scene.command(&format!("security init secure --port {}", scene.broker.address().port())).succeed().await?;
    let files = "--config pillion.toml --config secure/server.properties --set on.error=dead-letter";
    let mut running = scene.run(files).await?;
    Rows::of("Order Line").insert(&scene.client).await?;
    Rows::of("order").insert(&scene.client).await?;
    for (command, text) in [
        ("doctor", "connector     streaming"),
        ("status", "SUBSCRIPTION"),
        ("outbox audit", "1 delivered"),
        ("subscription status", "the backlog in the topics is"),
        ("dead-letter replay 0:0 --column aggregatetype=order", ""),
    ] {
        assert_eq!(scene.reports(&format!("{command} {files}"), text).await?, 0, "{command}");
    }
    // The files' credentials never go to an address that was given. Elsewhere, a command has no local credential either.
    let files = format!("{files} --set log.dirs=elsewhere");
    let given = format!("status {files} --timeout 1s -b {}", scene.broker.address());
    scene.command(&given).envs([("PILLION_DATA_DIR", "elsewhere")]).fail().await?;
    let without = format!("status {files} --timeout 1s --set super.users=User:other");
    assert_eq!(scene.reports(&without, "have no credentials").await?, 1);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_that_a_dead_letter_or_another_connector_needs() -> Result<()> {
    let scene = Scene::without_commit_times("outbox.retention.ms = 1000\non.error = 'dead-letter'").await?;
    let mut running = scene.run("").await?;
    Rows::of("Order Line").key("bad").insert(&scene.client).await?;
    Rows::of("order").key("good").insert(&scene.client).await?;
    scene.until_rows("bad").await.with_context(|| running.log())?;
    scene.client.batch_execute("alter table outbox rename created_at to written").await?;
    scene.client.batch_execute("alter table outbox alter written drop default").await?;
    scene.reports("doctor", "the outbox cannot be pruned").await?;
    assert_eq!(running.metric("pillion_connector_prune_failing{connector=\"default\"}").await?, 1.0);
    scene.client.batch_execute("alter table outbox alter written set default clock_timestamp()").await?;
    scene.client.batch_execute("alter table outbox rename written to created_at").await?;
    running.terminate().await?;

    let url = format!("postgres.url={}", scene.postgres.url());
    let slow = [&*url, "source.mode=polling", "adopt.slot=true", "poll.interval.ms=3600000", "outbox.retention.ms=-1"];
    let mut running = scene.run(&slow.map(|setting| format!("--set connector.slow.{setting}")).join(" ")).await?;
    scene.reports("outbox status --slot pillion_slow --set source.mode=polling --json", "\"rowsWaiting\":0").await?;
    Rows::of("order").key("unpolled").insert(&scene.client).await?;
    scene.client.batch_execute("update outbox set created_at = '2000-01-01' where aggregateid = 'unpolled'").await?;
    running.cli("dead-letter dismiss --all").succeed().await?;
    scene.until_rows("unpolled").await.with_context(|| running.log())?;
    running.terminate().await
}
