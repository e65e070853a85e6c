//! The broker refuses what is sent: one row, or all of a topic.

use anyhow::Result;
use pillion_test_postgres::Server;
use pillion_tests::reader::{Reader, TOPIC};
use pillion_tests::waiting::{PATIENCE, wait_for};
use pillion_tests::writers::rows;

use crate::scene::{Scene, pillion, wait_for_slot};

/// Between two rows that any topic takes, one that is over 10 kB only with its batch around it: nobody foresees its refusal.
const THREE_ROWS: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    SELECT gen_random_uuid(), 'order', 'key', 'OrderPlaced',
        jsonb_build_object('number', n, 'pad', repeat('x', CASE n WHEN 2 THEN 9900 ELSE 1 END))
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
    assert!(!status.success() && log.contains("outbox give-up"), "{status}: {log}");
    assert!(log.contains("the broker rejected the record"), "{log}");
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
    past_a_refused_row("on.error=skip").await?.connector.log_with("row skipped").await.map(drop)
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
async fn rows_that_their_topic_cannot_take_cost_no_session_and_a_raised_limit_holds_at_once() -> Result<()> {
    let mut scene = Scene::before(Server::start().await?).await?;
    wait_for_slot(&scene.postgres).await?;
    scene.kill_connector().await?;
    scene.broker.proxy.set_open(true);
    scene.restart_connector_with(&[
        "on.error=skip",
        "topic.creation.groups=small",
        "topic.creation.small.include=outbox.event.*",
        "topic.creation.small.max.message.bytes=10000",
        "topic.creation.small.cleanup.policy=compact",
    ])?;
    let client = scene.postgres.connect().await?;
    client.batch_execute("ALTER TABLE outbox ALTER aggregateid DROP NOT NULL").await?;
    let insert = async |key: Option<&str>, number: i32, bytes: i32| {
        let sql =
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (gen_random_uuid(), 'order',
            $1, 'OrderPlaced', jsonb_build_object('number', $2::int4, 'pad', repeat('x', $3)))";
        client.execute(sql, &[&key, &number, &bytes]).await
    };
    insert(Some("key"), 1, 1).await?;
    scene.events_arrive(1).await?;
    insert(Some("key"), 0, 20_000).await?;
    insert(None, 0, 1).await?;
    insert(Some("key"), 2, 9_000).await?;
    client.batch_execute("DELETE FROM outbox WHERE payload->>'number' = '0'").await?;
    scene.reader.expect(&rows(&client).await?, PATIENCE).await?;

    let address = scene.broker.address();
    pillion(&["topic", "alter", TOPIC, "--set", "max.message.bytes=30000", "-b", &address]).await?;
    wait_for("the new limit", || async {
        Ok(pillion(&["topic", "describe", TOPIC, "-b", &address]).await?.contains("30000").then_some(()))
    })
    .await?;
    insert(Some("key"), 3, 20_000).await?;
    scene.reader.expect(&rows(&client).await?, PATIENCE).await?;
    let log = scene.connector.log();
    assert!(log.contains("has no key") && log.contains("max.message.bytes is 10000"), "{log}");
    assert_eq!(log.matches("replication started").count(), 1, "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_added_under_a_running_connector_move_no_key() -> Result<()> {
    let mut scene = Scene::set().await?;
    pillion(&["topic", "alter", TOPIC, "--partitions", "3", "-b", &scene.broker.address()]).await?;
    scene.reader = Reader::of(&scene.broker.address(), 3)?;
    // A lost connection makes it ask for the topic's partitions, which it otherwise does every five minutes.
    for _ in 0..3 {
        scene.broker.proxy.cut();
        scene.events_arrive(100).await?;
    }
    scene.kill_connector().await?;
    scene.restart_connector()?;
    scene.events_arrive(100).await?;
    scene.end().await
}
