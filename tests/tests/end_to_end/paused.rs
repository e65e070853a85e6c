//! Paused connectors: after a failure with `on.failure=pause`, and on request. Everything else keeps running.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_postgres::Server;
use pillion_tests::program::{self, Program};
use pillion_tests::waiting::wait_for;
use serde_json::Value;
use tempfile::TempDir;
use tokio_postgres::Client;

use super::console::{console, get, post};
use super::sidecar::output;

/// `pillion run` with `on.failure=pause`.
pub(super) struct Running {
    pub(super) program: Program,
    pub(super) console: String,
    _data: TempDir,
}

impl Running {
    pub(super) async fn start(postgres: &Server, arguments: &[&str]) -> Result<Running> {
        let data = tempfile::tempdir()?;
        let mut command = program::command("pillion")?;
        command.args(["run", "--postgres", &postgres.url(), "--listen", "127.0.0.1:0", "--set=on.failure=pause"]);
        command.args(["--set=ui.listen=127.0.0.1:0", "--set=log.min.free.bytes=0", "--data-dir"]).arg(data.path());
        command.args(arguments);
        let program = Program::start("pillion run", command).await?;
        Ok(Running { console: console(&program).await?, program, _data: data })
    }

    /// Runs a command against its broker, and returns the standard output.
    pub(super) async fn command(&self, arguments: &[&str]) -> Result<String> {
        let (code, stdout, stderr) = output(&[arguments, &["--bootstrap", self.program.first_line()]].concat()).await?;
        ensure!(code == 0, "{arguments:?}: {stdout}{stderr}");
        Ok(stdout)
    }

    async fn is_ready(&self, query: &str) -> Result<bool> {
        Ok(get(&self.console, &format!("/readyz{query}")).await?.starts_with("HTTP/1.1 200"))
    }

    pub(super) async fn until_ready(&self) -> Result<()> {
        let ready = wait_for("readiness", || async { Ok(self.is_ready("").await?.then_some(())) });
        ready.await.with_context(|| self.program.log())
    }

    async fn metric(&self, name: &str, connector: &str) -> Result<u64> {
        let metrics = get(&self.console, "/metrics").await?;
        let series = format!("pillion_connector_{name}{{connector=\"{connector}\"}} ");
        Ok(metrics.lines().find_map(|line| line.strip_prefix(&series)).context(series)?.parse()?)
    }

    pub(super) async fn until_metric(&self, name: &str, connector: &str, least: u64) -> Result<()> {
        let reached = wait_for(name, || async { Ok((self.metric(name, connector).await? >= least).then_some(())) });
        reached.await.with_context(|| self.program.log())
    }
}

pub(super) async fn insert(client: &Client, table: &str, aggregate: &str, key: &str, bytes: usize) -> Result<()> {
    let statement = format!(
        "INSERT INTO {table} (id, aggregatetype, aggregateid, type, payload)
         VALUES (gen_random_uuid(), '{aggregate}', '{key}', 'Placed', to_jsonb(repeat('x', {bytes})))"
    );
    Ok(client.batch_execute(&statement).await?)
}

async fn init(postgres: &Server) -> Result<()> {
    let (code, _, stderr) = output(&["outbox", "init", "--apply", "--postgres", &postgres.url()]).await?;
    ensure!(code == 0, "{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_row_pauses_only_its_connector_until_the_cause_is_fixed() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let other = format!("--set=connector.stock.postgres.url={}", postgres.url());
    let arguments = ["--auto-init", &other, "--set=connector.stock.table.include.list=stock.outbox"];
    let mut pillion = Running::start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    pillion
        .command(&["topic", "create", "outbox.event.order", "-p", "1", "--config", "max.message.bytes=5000"])
        .await?;
    for (key, bytes) in [("first", 1), ("large", 10_000), ("last", 1)] {
        insert(&client, "outbox", "order", key, bytes).await?;
    }
    pillion.until_metric("paused", "default", 1).await?;

    // The report is steady while retries come and go.
    wait_for("two failed retries", || async {
        ensure!(pillion.metric("paused", "default").await? == 1 && !pillion.is_ready("").await?);
        ensure!(pillion.is_ready("?allow=paused").await? && pillion.is_ready("?part=broker").await?);
        Ok((pillion.metric("failures_total", "default").await? >= 3).then_some(()))
    })
    .await?;
    let log = pillion.program.log();
    assert_eq!(log.matches("is paused").count(), 1, "{log}");
    assert!(pillion.is_ready("?part=outbox&allow=paused").await?);
    assert_eq!(output(&["health", "--console", &pillion.console]).await?.0, 1);
    assert_eq!(output(&["health", "--console", &pillion.console, "--allow-paused"]).await?.0, 0);
    let status = ["status", "--console", &pillion.console, "--postgres", &postgres.url()];
    let screen = pillion.command(&status).await?;
    assert!(screen.contains("connector default has been paused for"), "{screen}");
    let document: Value = serde_json::from_str(&pillion.command(&[&status[..], &["--json"]].concat()).await?)?;
    let reason = document["connectors"][0]["paused"]["reason"].as_str();
    assert!(reason.is_some_and(|reason| reason.contains("max.message.bytes")), "{document}");

    insert(&client, "stock.outbox", "stock", "other", 1).await?;
    pillion.until_metric("published_events_total", "stock", 1).await?;
    let consume = ["consume", "outbox.event.order", "-o", "start", "--read-committed", "--exit-at-end", "-f", "%k "];
    assert_eq!(pillion.command(&consume).await?, "first ");

    pillion.command(&["topic", "alter", "outbox.event.order", "--set", "max.message.bytes=100000"]).await?;
    pillion.until_ready().await?;
    pillion.until_metric("published_events_total", "default", 3).await?;
    assert_eq!(pillion.command(&consume).await?, "first large last ");
    assert_eq!(pillion.metric("paused", "default").await?, 0);
    pillion.program.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_neither_recreates_a_dropped_slot_nor_adopts_a_new_one() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let mut pillion = Running::start(&postgres, &["--auto-init", "--adopt-slot", "--accept-timeline"]).await?;
    pillion.until_ready().await?;
    insert(&client, "outbox", "order", "published", 1).await?;
    insert(&client, "outbox", "not a topic", "bad", 1).await?;
    pillion.until_metric("paused", "default", 1).await?;

    let drop_slot = "SELECT pg_drop_replication_slot('pillion')";
    wait_for("the slot to be free", || async { Ok(client.batch_execute(drop_slot).await.ok()) }).await?;
    pillion.until_metric("failures_total", "default", pillion.metric("failures_total", "default").await? + 1).await?;
    assert!(client.query("SELECT FROM pg_replication_slots", &[]).await?.is_empty(), "{}", pillion.program.log());
    let is_unready = || async { Ok((!pillion.is_ready("?part=outbox&allow=paused").await?).then_some(())) };
    wait_for("services to be stopped, because nothing retains their rows", is_unready).await?;

    init(&postgres).await?;
    let is_refused = || async { Ok(get(&pillion.console, "/readyz").await?.contains("--adopt-slot").then_some(())) };
    wait_for("the new slot to be refused", is_refused).await.with_context(|| pillion.program.log())?;
    pillion.program.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn services_wait_for_a_paused_connector_that_has_no_slot_yet() -> Result<()> {
    let postgres = Server::start().await?;
    let mut pillion = Running::start(&postgres, &[]).await?;
    pillion.until_metric("paused", "default", 1).await?;
    assert!(!pillion.is_ready("?allow=paused").await?);
    assert!(get(&pillion.console, "/healthz").await?.starts_with("HTTP/1.1 200"));

    init(&postgres).await?;
    pillion.until_ready().await?;
    pillion.program.log_with("the connector has resumed").await?;
    pillion.program.terminate().await
}

#[tokio::test]
async fn the_shipped_configuration_files_pause() -> Result<()> {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    for file in ["compose/pillion.toml", "systemd/pillion.toml"] {
        let path = deploy.join(file);
        let (_, stdout, stderr) = output(&["config", "--changed", "--config", &path.to_string_lossy()]).await?;
        let is_set = stdout.lines().any(|line| line.contains("on.failure") && line.contains("pause"));
        assert!(is_set, "{file}: {stdout}{stderr}");
    }
    for file in ["kubernetes/sidecar.yaml", "kubernetes/shared-broker.yaml"] {
        let manifest = std::fs::read_to_string(deploy.join(file))?;
        let connectors = manifest.matches("name: PILLION_POSTGRES").count();
        let counts = ["--set=on.failure=pause", "allow=paused"].map(|text| manifest.matches(text).count());
        assert!(connectors > 0 && counts == [connectors; 2], "{file}");
    }
    Ok(())
}

/// Pauses and resumes the connector several times while rows are being written, and checks the topic.
async fn pause_and_resume(settings: &[&str]) -> Result<()> {
    const ROUNDS: u64 = 3;
    const ROWS: u64 = 40;
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let arguments = [&["--auto-init", "--set=ui.allow.writes=true"], settings].concat();
    let mut pillion = Running::start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    pillion.command(&["topic", "create", "outbox.event.order", "-p", "1"]).await?;
    let write = async |keys: std::ops::Range<u64>| {
        for key in keys {
            insert(&client, "outbox", "order", &key.to_string(), 1).await?;
        }
        Ok::<_, anyhow::Error>(())
    };
    let request = async |action: &str| {
        let answer = post(&pillion.console, &format!("/api/connector/{action}"), r#"{"name":"default"}"#).await?;
        ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        Ok(())
    };
    for first in (0..ROUNDS).map(|round| round * ROWS) {
        write(first..first + 10).await?;
        pillion.until_metric("published_events_total", "default", first + 1).await?;
        tokio::try_join!(write(first + 10..first + 30), request("pause"))?;
        let is_stopped = || async {
            Ok(get(&pillion.console, "/api/connectors").await?.contains(r#""state":"stopped""#).then_some(()))
        };
        wait_for("the connector to stop", is_stopped).await?;
        let published = pillion.metric("published_events_total", "default").await?;
        write(first + 30..first + ROWS).await?;
        assert_eq!(pillion.metric("suspended", "default").await?, 1);
        assert_eq!(pillion.metric("paused", "default").await?, 0, "a requested pause is not a failure");
        assert!(pillion.is_ready("").await?);
        assert_eq!(pillion.metric("published_events_total", "default").await?, published);
        request("resume").await?;
    }
    let consume = ["consume", "outbox.event.order", "-o", "start", "--read-committed", "--exit-at-end", "-f", "%k "];
    let last = format!(" {} ", ROUNDS * ROWS - 1);
    let keys = wait_for("the last row", || async {
        Ok(Some(pillion.command(&consume).await?).filter(|keys| keys.contains(&last)))
    });
    let keys = keys.await.with_context(|| pillion.program.log())?;
    assert_eq!(keys, (0..ROUNDS * ROWS).map(|key| format!("{key} ")).collect::<String>());
    request("pause").await?;
    pillion.program.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_pause_neither_loses_nor_repeats_a_row() -> Result<()> {
    pause_and_resume(&["--set=on.failure=stop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_pause_neither_loses_nor_repeats_a_polled_row() -> Result<()> {
    pause_and_resume(&["--set=source.mode=polling", "--set=poll.interval.ms=20"]).await
}
