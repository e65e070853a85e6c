//! The order and the cost of `take` when handlers roll back, hang or fail.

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
async fn a_rolled_back_event_yields_but_does_not_starve() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 4, "greatest(n, 2)").await?;
    let (roll_back, database) = (format!("BEGIN; {TAKE}; ROLLBACK;"), &scene.database);
    assert_eq!(words(database, &roll_back.repeat(6)).await?, "1 3 4 1 3 4");
    add(&scene, 2, "NULL").await?;
    database.batch_execute("UPDATE received_events SET received_at = now() + '1 hour' WHERE seq = 6").await?;
    assert_eq!(words(database, &format!("BEGIN; {TAKE}; COMMIT;").repeat(6)).await?, "5 1 2 3 4 6");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_event_is_separated_from_its_batch() -> Result<()> {
    let scene = Scene::start().await?;
    for fails_all in [false, true] {
        scene.database.batch_execute("TRUNCATE received_events RESTART IDENTITY").await?;
        add(&scene, 20, "n").await?;
        for _ in 0..40 {
            let batch = words(&scene.database, "BEGIN; SELECT seq FROM received_events_take(50)").await?;
            let is_bad = batch.split(' ').any(|seq| seq == "7");
            scene.database.batch_execute(if is_bad { "ROLLBACK" } else { "COMMIT" }).await?;
            for seq in batch.split(' ').filter(|_| is_bad && fails_all) {
                let due = format!("UPDATE received_events SET retry_at = now() WHERE seq = {seq}");
                scene.database.batch_execute(&format!("SELECT received_events_fail({seq}, ''); {due}")).await?;
            }
        }
        assert_eq!(words(&scene.database, "SELECT seq FROM received_events").await?, "7");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_and_new_events_run_in_the_order_in_which_they_became_ready() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 3, "n").await?;
    for seq in [2, 1] {
        let due = format!("UPDATE received_events SET attempts = 1, retry_at = now() WHERE seq = {seq}");
        scene.database.batch_execute(&due).await?;
        add(&scene, 1, "NULL").await?;
    }
    assert_eq!(words(&scene.database, &format!("BEGIN; {TAKE}; COMMIT;").repeat(5)).await?, "3 2 4 1 5");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_takes_new_events_before_retries_that_have_been_due_for_less_than_a_minute() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 3, "n").await?;
    let due = "UPDATE received_events SET attempts = 2, retry_at = now() - CASE seq WHEN 3 THEN interval '1 hour' ELSE '1 s' END";
    scene.database.batch_execute(due).await?;
    add(&scene, 1, "NULL").await?;
    let take = "BEGIN; SELECT seq FROM received_events_take_types('{t}'); COMMIT;";
    assert_eq!(words(&scene.database, &take.repeat(2)).await?, "3 4");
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
async fn a_hung_session_is_named_and_an_event_that_keeps_coming_back_is_failing() -> Result<()> {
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
    let _running = scene.subscribe(&[])?;
    wait_for("a recorded failure", || async {
        let attempts = format!("ROLLBACK; SELECT max(attempts) FROM received_events; BEGIN; {TAKE}");
        Ok((!words(&worker, &attempts).await?.starts_with('0')).then_some(()))
    })
    .await?;
    assert!(scene.command("failing billing").succeed().await?.contains("keeps rolling back"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_take_reads_the_table_at_most_once_despite_a_busy_key_and_an_old_snapshot() -> Result<()> {
    let scene = Scene::start().await?;
    let buffers = async |query: &str| -> Result<u64> {
        let plan = words(&scene.database, &format!("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {query}")).await?;
        let plan = &serde_json::from_str::<serde_json::Value>(&plan)?[0]["Plan"];
        Ok(["Shared Hit Blocks", "Shared Read Blocks"].iter().map(|name| plan[name].as_u64().unwrap()).sum())
    };
    let (report, worker) = (scene.postgres.connect().await?, scene.postgres.connect().await?);
    scene.database.batch_execute("ALTER TABLE received_events SET (autovacuum_enabled = off)").await?;
    for (key, handled) in [("1", 2000), ("n % 30", 2000), ("n", 0)] {
        add(&scene, 4000, key).await?;
        report.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
        worker.batch_execute(&format!("DELETE FROM received_events WHERE seq <= {handled}")).await?;
        worker.batch_execute("BEGIN; SELECT received_events_take(30)").await?;
        // The first call plans the function's statements.
        let (_, cost) = (buffers(TAKE).await?, buffers(TAKE).await?);
        let limit =
            if handled == 0 { 40 } else { 2 * buffers("SELECT min(seq) FROM received_events GROUP BY lane").await? };
        assert!(cost <= limit, "{key}: {cost} buffers, of at most {limit}");
        report.batch_execute("ROLLBACK").await?;
        worker.batch_execute("ROLLBACK; TRUNCATE received_events RESTART IDENTITY").await?;
    }
    add(&scene, 4000, "n").await?;
    worker.batch_execute("UPDATE received_events SET attempts = 2, retry_at = now()").await?;
    wait_for("retries to drain at a constant cost", || async { Ok((buffers(TAKE).await? < 200).then_some(())) })
        .await?;
    scene.until("SELECT count(*) > 3900 FROM received_events", "t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misuse_that_loses_or_hides_events_causes_a_warning() -> Result<()> {
    let scene = Scene::start().await?;
    add(&scene, 20, "n").await?;
    let hidden = "CREATE ROLE worker; GRANT ALL ON received_events TO worker; ALTER TABLE received_events ENABLE ROW LEVEL SECURITY";
    for (statements, expected) in [
        (format!("BEGIN; {TAKE}; COMMIT; SELECT received_events_fail(1, '')"), "has committed its take"),
        (format!("BEGIN; {TAKE}; ROLLBACK; SELECT received_events_fail(2, ''), received_events_fail(1, '')"), "none"),
        ("SELECT * FROM received_events_take(5) e WHERE type = 'x'".to_owned(), "deleted too"),
        ("SELECT * FROM received_events_take(5) LIMIT 1".to_owned(), "deleted too"),
        (format!("CREATE TABLE handled AS {TAKE} LIMIT 1"), "none"),
        (format!("{hidden}; SET ROLE worker; {TAKE}"), "row-level security"),
    ] {
        let (client, mut connection) = tokio_postgres::connect(&scene.postgres.url(), NoTls).await?;
        let script = format!("{statements}; DO $$ BEGIN RAISE WARNING 'none'; END $$");
        tokio::spawn(async move { client.batch_execute(&script).await });
        let first = std::future::poll_fn(|context| connection.poll_message(context)).await;
        assert!(
            matches!(&first, Some(Ok(AsyncMessage::Notice(it))) if it.message().contains(expected)),
            "{statements}: {first:?}"
        );
        connection.await?;
    }
    Ok(())
}
