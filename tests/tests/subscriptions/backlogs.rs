//! Large backlogs: the pages that a take and a delivery read beside them, the table's limits, and what the status shows.

use anyhow::Result;
use pillion_client::Compression;
use pillion_test_postgres::HeldPort;
use tokio_postgres::Client;

use crate::scene::{Scene, record, until_shown, words};

const BACKLOG: u32 = 40_000;
const TAKE: &str = "SELECT FROM received_events_take_types('{Placed}')";

/// The statement that delivers events. `key` is an SQL expression of their numbers `n`.
fn delivery(count: u32, event_type: &str, key: &str) -> String {
    format!(
        "SELECT received_events_deliver(0, 0, '[]', array_agg(gen_random_uuid()), NULL, array_agg('{event_type}'::text), NULL,
            array_agg(repeat('x', 200)), array_agg('utf8'::text), array_agg('[]'::text), NULL, array_agg('orders'::text),
            array_agg(0), array_agg(n::bigint), NULL, array_agg(({key})::bigint)) FROM generate_series(1, {count}) n"
    )
}

/// The median number of pages that a statement reads. A bookmark can expire at any time, so single runs differ.
async fn pages(database: &Client, statement: &str) -> Result<u64> {
    let mut counts = Vec::new();
    for _ in 0..15 {
        let plan = words(database, &format!("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement}")).await?;
        let plan = &serde_json::from_str::<serde_json::Value>(&plan)?[0]["Plan"];
        counts.push(["Shared Hit Blocks", "Shared Read Blocks"].iter().map(|name| plan[name].as_u64().unwrap()).sum());
    }
    counts.sort_unstable();
    Ok(counts[counts.len() / 2])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_take_and_a_delivery_read_few_pages_whatever_is_waiting() -> Result<()> {
    let scene = Scene::start().await?;
    let (database, other) = (&scene.database, scene.postgres.connect().await?);
    let setup = "ALTER TABLE received_events SET (autovacuum_enabled = off); INSERT INTO received_events_owner (name, token) VALUES ('billing', 0)";
    database.batch_execute(setup).await?;
    let fail_firsts = "UPDATE received_events SET attempts = 9, retry_at = now() + '1 day' WHERE ready_at IS NOT NULL";
    let snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    // Each row has the backlog's type and keys, what happens to it, what another session then does, and the measured key.
    for (event_type, keys, change, holder, key) in [
        ("Placed", "0", "", "", "0"),
        ("Placed", "0", "", &*format!("BEGIN; {TAKE}"), "1"),
        ("Placed", "-n % 10000", fail_firsts, "", "1"),
        ("Imported", "-n", "", "", "1"),
        ("Placed", "-n", "DELETE FROM received_events", snapshot, "1"),
        ("Placed", "0", "DELETE FROM received_events", snapshot, "0"),
    ] {
        database.batch_execute(&format!("TRUNCATE received_events; {}", delivery(BACKLOG, event_type, keys))).await?;
        other.batch_execute(holder).await?;
        database.batch_execute(change).await?;
        database.batch_execute("VACUUM received_events").await?;

        let delivered = pages(database, &delivery(1, "Placed", key)).await?;
        // Bookmarks stay a little before the present.
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        let taken = pages(database, TAKE).await?;
        assert!(
            delivered < 100 && taken < 100,
            "{event_type}, {keys}, {change}, {holder}: {delivered} and {taken} pages"
        );
        let left = format!("SELECT count(*) FROM received_events WHERE lane = {key}");
        let expected = if (keys, change) == (key, "") { BACKLOG } else { 0 };
        assert_eq!(words(database, &left).await?, expected.to_string());
        other.batch_execute("ROLLBACK").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bookmarks_hide_no_retry_of_a_large_rollback_and_suit_any_date_style() -> Result<()> {
    let scene = Scene::start().await?;
    let (database, report) = (&scene.database, scene.postgres.connect().await?);
    let setup = "SET datestyle = 'SQL, DMY'; SET timezone = 'Asia/Jakarta'; INSERT INTO received_events_owner (name, token) VALUES ('billing', 0)";
    database.batch_execute(&format!("{setup}; {}", delivery(20_000, "Placed", "n"))).await?;
    report.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
    database.batch_execute("DELETE FROM received_events WHERE seq > 1200").await?;
    database.batch_execute("BEGIN; DELETE FROM received_events; ROLLBACK").await?;

    // The upkeep is repeated at once while it returns true.
    while words(database, "SELECT received_events_tidy()").await? == "t" {}
    scene
        .until("SELECT count(*) FROM received_events WHERE attempts = 1 AND retry_at < now() - interval '1 s'", "1200")
        .await?;
    for _ in 0..1200 {
        assert_eq!(words(database, "SELECT attempts FROM received_events_take_types('{Placed}')").await?, "1");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_keys_backlog_holds_up_no_other_key_by_default() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.send((0..15_000).map(|number| record(&format!("a{number}"))).collect(), Compression::None).await?;
    scene.produce("b1").await?;
    scene.until("SELECT count(*) FROM received_events", "15001").await?;
    assert_eq!(words(&scene.database, "SELECT payload FROM received_events_take(2)").await?, "a0 b1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_full_of_bytes_names_its_keys_and_the_backlog_in_the_topics() -> Result<()> {
    let scene = Scene::start().await?;
    let console = HeldPort::any()?;
    let listen = [format!("ui.listen={}", console.address())];
    let _running = scene.configured("cdc", &["max.table.bytes=30000"]).set(&listen).spawn()?;
    let hour_ago_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64 - 3_600_000;
    let mut records = Vec::from_iter(["b1", "b2", "b3", &"a".repeat(40_000)].map(record));
    records.iter_mut().for_each(|record| record.timestamp_ms = Some(hour_ago_ms));
    scene.send(records, Compression::None).await?;
    scene.until("SELECT count(*) FROM received_events", "4").await?;
    until_shown(&console, "/api/subscription?name=billing", |seen| seen["state"] == "full").await?;
    scene.produce("c1 c2").await?;

    let is_listed = |seen: &serde_json::Value| seen["problems"][0]["code"] == "table-full";
    let overview = until_shown(&console, "/api/overview", is_listed).await?;
    let detail = overview["problems"][0]["detail"].as_str().unwrap();
    assert!(detail.contains(r#"the largest keys are "a" in orders (1 event), "b" in orders (3 events)"#), "{detail}");
    let (_, status, _) = scene.configured("status", &[]).set(&listen).output().await?;
    let row = Vec::from_iter(status.lines().find(|line| line.starts_with("billing")).unwrap().split_whitespace());
    assert_eq!(
        (&row[..7], row[7], &row[row.len() - 3..]),
        (&["billing", "full,", "no", "worker", "4", "4", "0"][..], "1h", &["2", "none", "running"][..]),
        "{status}"
    );

    scene.command("discard billing --seq 4").succeed().await?;
    scene.until_received("b1 b2 b3 c1 c2").await?;
    until_shown(&console, "/api/overview", |seen| !is_listed(seen)).await.map(drop)
}
