//! The broker refuses what is sent: one row, or all of a topic.

use anyhow::Result;
use pillion_test_postgres::Server;
use pillion_tests::ledger::Breach;
use pillion_tests::reader::{Reader, TOPIC};
use pillion_tests::waiting::{PATIENCE, wait_for};
use pillion_tests::writers::rows;

use crate::scene::{Scene, pillion, wait_for_slot};

/// Between two rows that any topic takes, one of 20 kB.
const THREE_ROWS: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    SELECT gen_random_uuid(), 'order', 'key', 'OrderPlaced',
        jsonb_build_object('number', n, 'pad', repeat('x', CASE n WHEN 2 THEN 20000 ELSE 1 END))
    FROM generate_series(1, 3) AS n";

/// The connector has made a topic that takes 10 kB, and stopped at the second row; then it goes on as told.
async fn past_a_refused_row(on_error: &'static str) -> Result<Scene> {
    let mut scene = Scene::before(Server::start().await?).await?;
    wait_for_slot(&scene.postgres).await?;
    scene.kill_connector().await?;
    scene.broker.proxy.set_open(true);
    let client = scene.postgres.connect().await?;
    client.batch_execute(THREE_ROWS).await?;
    scene.restart_connector_with(&[
        "topic.creation.groups=small",
        "topic.creation.small.include=outbox.event.*",
        "topic.creation.small.max.message.bytes=10000",
        "topic.creation.small.retention.ms=123456789",
    ])?;
    let (status, log) = (scene.connector.ended().await?, scene.connector.log());
    assert!(!status.success() && log.contains("on.error"), "{status}: {log}");
    scene.events_arrive(1).await?;
    let described = pillion(&["topic", "describe", TOPIC, "-b", &scene.broker.address()]).await?;
    assert!(described.contains("123456789"), "{described}");

    scene.restart_connector_with(&[on_error])?;
    let mut good = rows(&client).await?;
    good.retain(|row| row.number != 2);
    scene.reader.expect(&good, PATIENCE).await?;
    Ok(scene)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_too_large_for_its_topic_stops_the_connector_or_is_left_out() -> Result<()> {
    past_a_refused_row("on.error=skip").await?.connector.log_with("row left out").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_too_large_for_its_topic_becomes_one_dead_letter() -> Result<()> {
    let scene = past_a_refused_row("on.error=dead-letter").await?;
    let address = scene.broker.address();
    let letters = wait_for("the dead letter", || async {
        let letters = pillion(&["consume", "outbox.dead-letter", "-e", "--read-committed", "-b", &address]).await?;
        Ok((!letters.is_empty()).then_some(letters))
    })
    .await?;
    assert_eq!(letters.matches(r#""ordinal":2"#).count(), 1, "{letters}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_added_under_a_running_connector_stop_it_and_cost_no_row() -> Result<()> {
    let mut scene = Scene::set().await?;
    pillion(&["topic", "alter", TOPIC, "--partitions", "3", "-b", &scene.broker.address()]).await?;
    // A lost connection makes it ask for the topic's partitions, which it otherwise does every five minutes.
    wait_for("the connector to stop", || async {
        scene.writers.more(100).await?;
        scene.broker.proxy.cut();
        Ok(scene.connector.log().contains("has 3 partitions").then_some(()))
    })
    .await?;
    assert!(!scene.connector.ended().await?.success());
    scene.reader = Reader::of(&scene.broker.address(), 3)?;
    scene.restart_connector()?;
    let rows = scene.writers.stop().await?;
    scene.reader.read_all(&rows, PATIENCE).await?;
    // Keys have moved, which is what it stopped for.
    let breaches = scene.reader.ledger.audit(&rows);
    assert!(breaches.iter().all(|breach| matches!(breach, Breach::SteppedBack(..))), "{breaches:?}");
    Ok(())
}
