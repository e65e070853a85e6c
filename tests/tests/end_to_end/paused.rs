//! Paused connectors: after a failure with `on.failure=pause`, and on request. Everything else keeps running.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Running, http, output, wait_for};
use pillion_test_postgres::Server;

/// Starts `pillion run` with `on.failure=pause`.
pub(super) async fn start(postgres: &Server, arguments: &[&str]) -> Result<Running> {
    Pillion::server("run").args(["--postgres", &postgres.url()]).args(arguments).start().await
}

async fn is_ready(pillion: &Running, query: &str) -> Result<bool> {
    Ok(pillion.get(&format!("/readyz{query}")).await?.status == 200)
}

async fn metric(pillion: &Running, name: &str, connector: &str) -> Result<u64> {
    Ok(pillion.metric(&format!("pillion_connector_{name}{{connector=\"{connector}\"}}")).await? as u64)
}

pub(super) async fn until_metric(pillion: &Running, name: &str, connector: &str, least: u64) -> Result<()> {
    let reached = wait_for(name, || async { Ok((metric(pillion, name, connector).await? >= least).then_some(())) });
    reached.await.with_context(|| pillion.log())
}

async fn init(postgres: &Server) -> Result<String> {
    Pillion::new("outbox init --apply --postgres").arg(postgres.url()).succeed().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_row_pauses_only_its_connector_until_the_cause_is_fixed() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let other = format!("--set=connector.stock.postgres.url={}", postgres.url());
    let arguments = ["--auto-init", &other, "--set=connector.stock.table.include.list=stock.outbox"];
    let mut pillion = start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    pillion.cli("topic create outbox.event.order -p 1 --config max.message.bytes=5000").succeed().await?;
    for (key, bytes) in [("first", 1), ("large", 10_000), ("last", 1)] {
        Rows::of("order").key(key).payload_sql(&format!("repeat('x', {bytes})")).insert(&client).await?;
    }
    until_metric(&pillion, "paused", "default", 1).await?;

    // The report is steady while retries come and go.
    wait_for("two failed retries", || async {
        ensure!(metric(&pillion, "paused", "default").await? == 1 && !is_ready(&pillion, "").await?);
        ensure!(is_ready(&pillion, "?allow=paused").await? && is_ready(&pillion, "?part=broker").await?);
        Ok((metric(&pillion, "failures_total", "default").await? >= 3).then_some(()))
    })
    .await?;
    let log = pillion.log();
    assert_eq!(log.matches("has failed and").count(), 1, "{log}");
    assert!(is_ready(&pillion, "?part=outbox&allow=paused").await?);
    let console = pillion.console().await?;
    assert_eq!(output(&["health", "--console", console]).await?.0, 1);
    assert_eq!(output(&["health", "--console", console, "--allow-paused"]).await?.0, 0);
    let status = pillion.cli(&format!("status --console {console} --postgres {}", postgres.url()));
    let screen = status.succeed().await?;
    assert!(screen.contains("critical  connector default: failed: row 1"), "{screen}");
    let document = status.arg("--json").json().await?;
    let reason = document["connectors"][0]["paused"]["reason"].as_str();
    assert!(reason.is_some_and(|reason| reason.contains("max.message.bytes")), "{document}");

    Rows::of("stock").table("stock.outbox").insert(&client).await?;
    until_metric(&pillion, "published_events_total", "stock", 1).await?;
    let consume = pillion.cli("consume outbox.event.order -o start --read-committed --exit-at-end -f").arg("%k ");
    assert_eq!(consume.succeed().await?, "first ");

    pillion.cli("topic alter outbox.event.order --set max.message.bytes=100000").succeed().await?;
    pillion.until_ready().await?;
    until_metric(&pillion, "published_events_total", "default", 3).await?;
    assert_eq!(consume.succeed().await?, "first large last ");
    assert_eq!(metric(&pillion, "paused", "default").await?, 0);
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_neither_recreates_a_dropped_slot_nor_adopts_a_new_one() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let mut pillion =
        start(&postgres, &["--auto-init", "--adopt-slot", "--accept-timeline", "--set=on.gap=stop"]).await?;
    pillion.until_ready().await?;
    Rows::of("order").key("published").insert(&client).await?;
    Rows::of("not a topic").key("bad").insert(&client).await?;
    until_metric(&pillion, "paused", "default", 1).await?;

    let drop_slot = "SELECT pg_drop_replication_slot('pillion')";
    wait_for("the slot to be free", || async { Ok(client.batch_execute(drop_slot).await.ok()) }).await?;
    until_metric(&pillion, "failures_total", "default", metric(&pillion, "failures_total", "default").await? + 1)
        .await?;
    assert!(client.query("SELECT FROM pg_replication_slots", &[]).await?.is_empty(), "{}", pillion.log());
    let is_unready = || async { Ok((!is_ready(&pillion, "?part=outbox&allow=paused").await?).then_some(())) };
    wait_for("services to be stopped, because nothing retains their rows", is_unready).await?;

    init(&postgres).await?;
    let is_refused = || async { Ok(pillion.get("/readyz").await?.text.contains("--adopt-slot").then_some(())) };
    wait_for("the new slot to be refused", is_refused).await.with_context(|| pillion.log())?;
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn services_wait_for_a_paused_connector_that_has_no_slot_yet() -> Result<()> {
    let postgres = Server::start().await?;
    let mut pillion = start(&postgres, &[]).await?;
    until_metric(&pillion, "paused", "default", 1).await?;
    assert!(!is_ready(&pillion, "?allow=paused").await?);
    assert!(pillion.get("/healthz").await?.status == 200);

    init(&postgres).await?;
    pillion.until_ready().await?;
    pillion.log_with("the connector has resumed").await?;
    pillion.terminate().await
}

#[test]
fn the_connectors_of_the_shipped_manifests_stay_ready_while_they_are_paused() -> Result<()> {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    for file in ["kubernetes/sidecar.yaml", "kubernetes/shared-broker.yaml"] {
        let manifest = std::fs::read_to_string(deploy.join(file))?;
        let connectors = manifest.matches("name: PILLION_POSTGRES\n").count();
        assert!(connectors > 0 && manifest.matches("/readyz?part=service").count() == connectors, "{file}");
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
    let mut pillion = start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    pillion.cli("topic create outbox.event.order -p 1").succeed().await?;
    let write = async |keys: std::ops::Range<u64>| {
        for key in keys {
            Rows::of("order").key(key).insert(&client).await?;
        }
        Ok::<_, anyhow::Error>(())
    };
    let request = async |action: &str| {
        let (console, path) = (pillion.console().await?, format!("/api/connector/{action}"));
        let answer = http::send(console, "POST", &path, &["x-pillion-console: 1"], r#"{"name":"default"}"#).await?;
        ensure!(answer.status == 200, "{answer:?}");
        Ok(())
    };
    for first in (0..ROUNDS).map(|round| round * ROWS) {
        write(first..first + 10).await?;
        until_metric(&pillion, "published_events_total", "default", first + 1).await?;
        tokio::try_join!(write(first + 10..first + 30), request("pause"))?;
        let is_stopped =
            || async { Ok(pillion.get("/api/connectors").await?.text.contains(r#""state":"stopped""#).then_some(())) };
        wait_for("the connector to stop", is_stopped).await?;
        let published = metric(&pillion, "published_events_total", "default").await?;
        write(first + 30..first + ROWS).await?;
        assert_eq!(metric(&pillion, "suspended", "default").await?, 1);
        assert_eq!(metric(&pillion, "paused", "default").await?, 0, "a requested pause is not a failure");
        assert!(is_ready(&pillion, "").await?);
        assert_eq!(metric(&pillion, "published_events_total", "default").await?, published);
        request("resume").await?;
    }
    let consume = pillion.cli("consume outbox.event.order -o start --read-committed --exit-at-end -f").arg("%k ");
    let last = format!(" {} ", ROUNDS * ROWS - 1);
    let keys =
        wait_for("the last row", || async { Ok(Some(consume.succeed().await?).filter(|keys| keys.contains(&last))) });
    let keys = keys.await.with_context(|| pillion.log())?;
    assert_eq!(keys, (0..ROUNDS * ROWS).map(|key| format!("{key} ")).collect::<String>());
    request("pause").await?;
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_pause_neither_loses_nor_repeats_a_row() -> Result<()> {
    pause_and_resume(&["--set=on.failure=stop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_pause_neither_loses_nor_repeats_a_polled_row() -> Result<()> {
    pause_and_resume(&["--set=source.mode=polling", "--set=poll.interval.ms=20"]).await
}
