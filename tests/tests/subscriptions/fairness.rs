//! The order of takes when handlers roll back, hang or fail. `backlogs` tests their cost.

use anyhow::Result;
use pillion_test_kit::wait_for;
use tokio_postgres::{AsyncMessage, NoTls};

use crate::scene::{Scene, words};

const TAKE: &str = "SELECT seq FROM received_events_take()";

/// Adds events, whose key is an SQL expression of their number `n`.
async fn add(scene: &Scene, count: u32, key: &str) -> Result<()> {
    let insert = "INSERT INTO received_events (topic, partition, record_offset, payload, lane)";
    let rows = format!("SELECT 't', 0, n, repeat('x', 200), {key} FROM generate_series(1, {count}) n");
    Ok(scene.database.batch_execute(&format!("{insert} {rows}")).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_event_is_separated_from_its_batch() -> Result<()> {
    let scene = Scene::start().await?;
    for reports_failures in [false, true] {
        scene.database.batch_execute("TRUNCATE received_events RESTART IDENTITY").await?;
        add(&scene, 20, "n").await?;
        wait_for("the good events", || async {
            let batch = words(&scene.database, "BEGIN; SELECT seq FROM received_events_take(50)").await?;
            let is_bad = batch.split(' ').any(|seq| seq == "7");
            scene.database.batch_execute(if is_bad { "ROLLBACK" } else { "COMMIT" }).await?;
            for seq in batch.split(' ').filter(|_| is_bad && reports_failures) {
                scene.database.batch_execute(&format!("SELECT received_events_fail({seq}, '')")).await?;
            }
            Ok((words(&scene.database, "SELECT seq FROM received_events").await? == "7").then_some(()))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_type_take_turns() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 5, "greatest(n, 3)").await?;
    assert_eq!(words(&scene.database, &format!("BEGIN; {TAKE}; COMMIT;").repeat(5)).await?, "1 4 5 2 3");
    Ok(())
}

/// Each of four queues is first in a quarter of the takes, so one of them is missed by 100 takes once in 10¹² runs.
#[tokio::test(flavor = "multi_thread")]
async fn types_and_retries_wait_for_no_backlog() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 2002, "n").await?;
    let kinds = "UPDATE received_events SET attempts = 5, retry_at = now() - interval '1 hour' WHERE seq <= 1000;
        UPDATE received_events SET attempts = 1, retry_at = now() WHERE seq = 2001;
        UPDATE received_events SET type = 'Rare' WHERE seq = 2002";
    scene.database.batch_execute(kinds).await?;
    let take = "BEGIN; SELECT seq FROM received_events_take_types('{t,Rare}'); COMMIT;".repeat(100);
    let taken = words(&scene.database, &take).await?;
    assert!(["1", "1001", "2001", "2002"].iter().all(|seq| taken.split(' ').any(|it| it == *seq)), "{taken}");

    scene.command("retry billing --seq 1000").succeed().await?;
    assert!(words(&scene.database, &take).await?.split(' ').any(|seq| seq == "1000"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_ends_the_attempt_of_a_frozen_worker_and_keeps_a_lower_timeout() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 1, "n").await?;
    let frozen = scene.postgres.connect().await?;
    let attempt = "SET statement_timeout = '4s'; BEGIN; SELECT FROM received_events_take_types('{t}') e, received_events_attempt(0.001);
        SHOW statement_timeout; SHOW idle_in_transaction_session_timeout";
    assert_eq!(words(&frozen, attempt).await?, "4s 5001ms");
    scene.until("SELECT seq FROM received_events FOR UPDATE SKIP LOCKED", "1").await?;
    assert!(frozen.batch_execute("COMMIT").await.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_ends_only_the_session_of_its_own_attempt() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 1, "n").await?;
    let worker = scene.postgres.connect().await?;
    let take = "BEGIN; SELECT received_events_attempt(60) FROM received_events_take_types('{t}')";
    let earlier = words(&worker, &format!("{take}; ROLLBACK")).await?;
    // A new version of the row has no trace of the rollback.
    scene.database.batch_execute("UPDATE received_events SET attempts = 0").await?;
    let current = words(&worker, take).await?;

    scene.database.batch_execute(&format!("SELECT received_events_abort(1, 'late', {earlier})")).await?;
    assert_eq!(words(&worker, "SELECT 1").await?, "1");
    scene.database.batch_execute(&format!("SELECT received_events_abort(1, 'overdue', {current})")).await?;
    assert!(worker.batch_execute("COMMIT").await.is_err());
    assert_eq!(words(&scene.database, "SELECT attempts, error FROM received_events").await?, "1 overdue");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_batch_has_the_first_event_of_each_free_key() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 3000, "CASE WHEN n % 7 > 0 THEN n * n % 1009 END").await?;
    scene
        .database
        .batch_execute("UPDATE received_events SET attempts = 1, retry_at = 'infinity' WHERE seq = 100")
        .await?;
    let other = scene.postgres.connect().await?;
    other.batch_execute("BEGIN; SELECT received_events_take(5)").await?;
    let heads = "SELECT min(seq) FROM received_events GROUP BY coalesce(lane, -seq) HAVING min(seq) > 5 AND min(seq) <> 100 ORDER BY 1";
    let expected = words(&scene.database, heads).await?;
    assert_eq!(words(&scene.database, "SELECT seq FROM received_events_take(2147483647)").await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_session_is_named() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 1, "n").await?;
    let worker = scene.postgres.connect().await?;
    let pid =
        words(&worker, "UPDATE received_events SET received_at = now() - interval '1 hour' RETURNING pg_backend_pid()")
            .await?;
    worker.batch_execute(&format!("BEGIN; {TAKE}")).await?;
    for command in ["status billing", "retry billing --seq 1", "discard billing --seq 1"] {
        let output = format!("{:?}", scene.command(command).output().await?);
        assert!(output.contains(&format!("pg_terminate_backend({pid})")), "{output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn row_level_security_that_hides_all_events_causes_a_warning() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 1, "n").await?;
    let script = format!(
        "CREATE ROLE worker; GRANT ALL ON received_events, received_events_workers, received_events_types TO worker;
         ALTER TABLE received_events ENABLE ROW LEVEL SECURITY; SET ROLE worker; {TAKE}"
    );
    let (client, mut connection) = tokio_postgres::connect(&scene.postgres.url(), NoTls).await?;
    tokio::spawn(async move { client.batch_execute(&script).await });
    let first = std::future::poll_fn(|context| connection.poll_message(context)).await;
    assert!(
        matches!(&first, Some(Ok(AsyncMessage::Notice(it))) if it.message().contains("row-level security")),
        "{first:?}"
    );
    Ok(())
}
