//! The progress topic is gone, or the slot is: what one of the two says is not what the other one does.

use anyhow::Result;
use pillion_test_postgres::Server;
use pillion_tests::reader::{Reader, TOPIC};
use pillion_tests::waiting::wait_for;
use tokio_postgres::Client;

use crate::scene::{Scene, pillion};

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_progress_topic_halts_the_connector_until_it_may_adopt_the_slot() -> Result<()> {
    let mut scene = Scene::set().await?;
    scene.connector.terminate().await?;
    let topics = pillion(&["topic", "list", "--internal", "-b", &scene.broker.address()]).await?;
    let progress = topics.split_whitespace().find(|word| word.starts_with("__pillion-progress-"));
    pillion(&["topic", "delete", progress.unwrap(), "-b", &scene.broker.address()]).await?;

    scene.restart_connector()?;
    let status = scene.connector.ended().await?;
    let log = scene.connector.log();
    assert!(!status.success() && log.contains("adopt.slot"), "{status}: {log}");
    // It was stopped cleanly: the slot stands where the publishing ended.
    scene.restart_connector_with(&["adopt.slot=true"])?;
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_made_anew_while_the_connector_was_away_halts_it_for_rows_are_missing() -> Result<()> {
    let mut scene = Scene::set().await?;
    scene.pause_writers().await?;
    scene.connector.terminate().await?;
    let client = scene.postgres.connect().await?;
    drop_slot(&client).await?;
    // Whoever mends it in haste, and then a row that no stream has.
    scene.resume_writers();
    scene.writers.more(50).await?;
    client.batch_execute("SELECT pg_create_logical_replication_slot('pillion', 'pgoutput')").await?;

    // Told to make what is missing or not, it says what is lost and how to get it.
    scene.restart_connector()?;
    let status = scene.connector.ended().await?;
    let log = scene.connector.log();
    assert!(!status.success() && log.contains("pillion outbox audit --repair"), "{status}: {log}");
    assert!(log.contains("adopt.slot"), "{log}");

    drop_slot(&client).await?;
    scene.restart_connector()?;
    let status = scene.connector.ended().await?;
    let log = scene.connector.log();
    assert!(!status.success() && log.contains("pillion outbox audit --repair"), "{status}: {log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_added_while_the_connector_is_stopped_move_no_key() -> Result<()> {
    let mut scene = Scene::set().await?;
    scene.pause_writers().await?;
    scene.connector.terminate().await?;
    pillion(&["topic", "alter", TOPIC, "--partitions", "3", "-b", &scene.broker.address()]).await?;
    scene.reader = Reader::of(&scene.broker.address(), 3)?;
    scene.restart_connector()?;
    scene.resume_writers();
    scene.events_arrive(50).await?;
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_database_system_under_the_slots_name_halts_the_connector_until_it_is_accepted() -> Result<()> {
    let mut scene = Scene::set().await?;
    scene.pause_writers().await?;
    scene.kill_connector().await?;
    scene.postgres = Server::start().await?;
    // The first attempt leaves a slot and an empty progress topic: neither makes the second one right.
    for _ in 0..2 {
        scene.restart_connector()?;
        let (status, log) = (scene.connector.ended().await?, scene.connector.log());
        assert!(!status.success() && log.contains("database system") && log.contains("accept.timeline"), "{log}");
    }
    scene.reader.ledger = Default::default();
    scene.resume_writers();
    scene.restart_connector_with(&["accept.timeline=true"])?;
    scene.events_arrive(50).await?;
    scene.kill_connector().await?;
    scene.restart_connector()?;
    scene.end().await
}

/// Once the server has noticed that nobody streams from it any more.
async fn drop_slot(client: &Client) -> Result<()> {
    let drop =
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND NOT temporary";
    wait_for("the slot to be free", || async { Ok((client.execute(drop, &[]).await? == 1).then_some(())) }).await
}
