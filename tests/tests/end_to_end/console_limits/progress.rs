//! The recovery steps in the error about a damaged progress topic.

use anyhow::{Context, Result, ensure};
use pillion_client::{ProducerConfig, ProducerRecord};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::Server;

use super::connect;

async fn wait_for_events(pillion: &Running, count: usize) -> Result<()> {
    wait_for("the events", || async {
        let found = pillion.get("/api/messages?topic=outbox.event.order").await?.text;
        Ok((found.matches("\"headerCount\"").count() >= count).then_some(()))
    })
    .await
}

async fn recovers(mode: &str) -> Result<()> {
    let (postgres, data) = (Server::start().await?, tempfile::tempdir()?);
    let (database, url, source) = (postgres.connect().await?, postgres.url(), format!("--set=source.mode={mode}"));
    let run = Pillion::server("run --auto-init").args(["--postgres", &url, &source]).data(&data);
    let rows = Rows::of("order").key_sql("n").numbered(1..=3);
    let mut pillion = run.clone().start().await?;
    pillion.until_ready().await?;
    rows.insert(&database).await?;
    wait_for_events(&pillion, 3).await?;
    pillion.terminate().await?;
    rows.insert(&database).await?;

    let mut broker = Pillion::server("broker").data(&data).start().await?;
    let client = connect(broker.address()).await?;
    let topics = client.admin().list_topics().await?;
    let topic = &topics.iter().find(|topic| topic.name.contains("progress")).context("a progress topic")?.name;
    let (key, value) = (Some("k".into()), Some("foreign".into()));
    let foreign = ProducerRecord { topic: topic.as_str().into(), key, value, ..ProducerRecord::default() };
    client.producer(ProducerConfig::default()).send(foreign).await?.await?;
    client.shutdown().await;
    broker.terminate().await?;
    let mut pillion = run.clone().start().await?;
    let log = pillion.log_with("To recover").await?;
    pillion.kill().await?;
    for step in
        [&format!("`pillion topic delete {topic}`"), "--adopt-slot", "`pillion outbox audit --repair --since all`"]
    {
        ensure!(log.contains(step), "{step} is not in {log}");
    }

    let mut broker = Pillion::server("broker").data(&data).start().await?;
    broker.cli("topic delete").arg(topic).succeed().await?;
    broker.terminate().await?;
    let mut pillion = run.clone().arg("--adopt-slot").start().await?;
    pillion.until_ready().await?;
    if mode == "polling" {
        pillion.cli("outbox audit --repair --since all").args(["--postgres", &url, &source]).succeed().await?;
    }
    wait_for_events(&pillion, 6).await?;
    pillion.terminate().await?;

    let mut pillion = run.clone().start().await?;
    rows.insert(&database).await?;
    wait_for_events(&pillion, 9).await?;
    let (_, events, _) = pillion.cli("consume outbox.event.order -e").output().await?;
    ensure!(events.lines().count() == 9, "{events}");
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_recover_a_replicating_connector() -> Result<()> {
    recovers("replication").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_recover_a_polling_connector() -> Result<()> {
    recovers("polling").await
}
