//! A recovery reports a row that it publishes after a later one of its key, unless their transactions only overlapped.

use std::time::{Duration, Instant};

use anyhow::Result;
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Running, wait_for};
use serde_json::json;
use tokio_postgres::Client;

use crate::diagnosis::Scene;
use crate::gaps::{DROP_SLOT, UNATTENDED, publish_and_stop, published, rows, until_gap};

/// The connector stays failed at a gap, and its broker keeps running.
const ATTENDED: &str = "on.gap = 'stop'\non.error = 'dead-letter'";

/// With commit times, a recovery would know the order.
async fn stopped(settings: &str) -> Result<Scene> {
    publish_and_stop(Scene::without_commit_times(settings).await?).await
}

/// Opens a transaction, which keeps the horizon before all later rows.
async fn long_transaction(scene: &Scene) -> Result<Client> {
    let client = scene.postgres.connect().await?;
    client.batch_execute("begin; select txid_current()").await?;
    Ok(client)
}

async fn lose_slot(scene: &Scene, mut running: Running, slow: &Client) -> Result<()> {
    running.terminate().await?;
    until_streaming(&scene.client, 0).await?;
    Ok(slow.batch_execute(&format!("commit; {DROP_SLOT}")).await?)
}

/// Event 3 is inserted before event 2, and commits after that is published. Then the slot is lost.
async fn overlap(scene: &Scene, running: Running) -> Result<()> {
    let slow = long_transaction(scene).await?;
    rows(3..=3).insert(&slow).await?;
    rows(2..=2).insert(&scene.client).await?;
    published(&running, 1..=2).await?;
    lose_slot(scene, running, &slow).await
}

async fn assert_reordered(scene: &Scene) -> Result<()> {
    let plan = scene.command("recover --dry-run").succeed().await?;
    assert!(plan.contains("1 of the rows may be out of order"), "{plan}");
    Ok(())
}

async fn assert_ordered(scene: &Scene) -> Result<()> {
    let plan = scene.command("recover --dry-run").succeed().await?;
    assert!(plan.contains("Plan: publish") && !plan.contains("out of order"), "{plan}");
    Ok(())
}

/// A record that is less than two seconds newer than the last commit counts as streamed.
async fn pass_commit_margin() -> Result<()> {
    let end = Instant::now() + Duration::from_millis(2100);
    wait_for("the margin", || async { Ok((Instant::now() > end).then_some(())) }).await
}

async fn republish(scene: &Scene, number: u32) -> Result<()> {
    let query = format!("select id::text from outbox where payload = '{number}'");
    let id: String = scene.client.query_one(&query, &[]).await?.get(0);
    scene.command(&format!("outbox republish --id {id}")).succeed().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_commits_after_a_later_one_of_its_key_is_recovered_without_a_problem() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    overlap(&scene, scene.run("").await?).await?;
    assert_eq!(scene.command("recover --yes --json").json().await?[0]["gap"]["risks"], json!([]));
    let mut running = scene.run("").await?;
    published(&running, 1..=3).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overlap_is_not_reported_in_a_topic_that_has_lost_all_earlier_records() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute("update outbox set aggregateid = 'other' where payload = '1'").await?;
    let (running, slow) = (scene.run("").await?, long_transaction(&scene).await?);
    running.cli("topic records delete outbox.event.order --before end").succeed().await?;
    rows(3..=3).insert(&slow).await?;
    rows(2..=2).insert(&scene.client).await?;
    published(&running, [2]).await?;
    lose_slot(&scene, running, &slow).await?;
    assert_ordered(&scene).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overlap_is_not_reported_because_of_timestamps_that_are_not_commit_times() -> Result<()> {
    for setting in ["log.message.timestamp.type = 'LogAppendTime'", "table.field.event.timestamp = 'due_at'"] {
        let scene = Scene::without_commit_times(&format!("{UNATTENDED}\n{setting}")).await?;
        scene.run("--set table.field.event.timestamp=created_at").await?.terminate().await?;
        until_streaming(&scene.client, 0).await?;
        scene
            .client
            .batch_execute("alter table outbox add due_at timestamptz default now() + interval '1 hour'")
            .await?;
        let mut running = scene.run("").await?;
        rows(1..=1).insert(&scene.client).await?;
        published(&running, [1]).await?;
        running.terminate().await?;
        let slow = long_transaction(&scene).await?;
        rows(3..=3).insert(&slow).await?;
        rows(2..=2).insert(&scene.client).await?;
        pass_commit_margin().await?;
        let running = scene.run("").await?;
        published(&running, 1..=2).await?;
        lose_slot(&scene, running, &slow).await?;
        assert_ordered(&scene).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overlap_is_reported_if_the_recovery_has_a_doubt() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    let running = scene.run("--set message.prefix=events").await?;
    scene.client.batch_execute("select pg_logical_emit_message(true, 'events', '{}')").await?;
    overlap(&scene, running).await?;
    assert_reordered(&scene).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overlap_is_reported_while_an_earlier_gap_is_open() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute("create table t ()").await?;
    scene.client.batch_execute("select pg_replication_slot_advance('pillion', pg_current_wal_lsn())").await?;
    let running = scene.run("--adopt-slot --set on.gap=stop").await?;
    until_gap(&running, "").await?;
    overlap(&scene, running).await?;
    assert_eq!(scene.command("recover --dry-run --json").json().await?[0]["gap"]["doubts"], json!([]));
    assert_reordered(&scene).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_row_that_the_connector_has_skipped_is_reported() -> Result<()> {
    for on_error in ["dead-letter", "skip"] {
        let scene = stopped(&UNATTENDED.replace("dead-letter", on_error)).await?;
        let (running, slow) = (scene.run("").await?, long_transaction(&scene).await?);
        Rows::of("Corrected later").key("k").insert(&scene.client).await?;
        rows(2..=2).insert(&scene.client).await?;
        published(&running, 1..=2).await?;
        slow.batch_execute("update outbox set aggregatetype = 'order' where aggregatetype = 'Corrected later'").await?;
        lose_slot(&scene, running, &slow).await?;
        assert_reordered(&scene).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_was_overtaken_by_a_republished_one_is_reported() -> Result<()> {
    let scene = stopped(ATTENDED).await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    rows(2..=3).insert(&scene.client).await?;
    let mut running = scene.command("run --set auto.init=false").start().await?;
    republish(&scene, 3).await?;
    assert_reordered(&scene).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_republished_row_is_recognized_although_it_was_inserted_before_the_last_published_commit() -> Result<()> {
    let scene = stopped(ATTENDED).await?;
    let (running, slow) = (scene.run("").await?, long_transaction(&scene).await?);
    rows(3..=4).insert(&slow).await?;
    rows(2..=2).insert(&scene.client).await?;
    published(&running, 1..=2).await?;
    lose_slot(&scene, running, &slow).await?;
    let mut running = scene.command("run --set auto.init=false").start().await?;
    pass_commit_margin().await?;
    republish(&scene, 4).await?;
    assert_reordered(&scene).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_whose_topic_was_deleted_before_a_later_one_is_reported() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    // Event 1 may be missing too, and must not count.
    scene.client.batch_execute("update outbox set aggregateid = 'other' where payload = '1'").await?;
    let (running, slow) = (scene.run("").await?, long_transaction(&scene).await?);
    rows(2..=2).insert(&scene.client).await?;
    published(&running, 1..=2).await?;
    running.cli("topic delete outbox.event.order").succeed().await?;
    running.cli("topic create outbox.event.order").succeed().await?;
    rows(3..=3).insert(&scene.client).await?;
    published(&running, [3]).await?;
    lose_slot(&scene, running, &slow).await?;
    assert_reordered(&scene).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_the_publication_left_out_before_a_later_one_is_reported() -> Result<()> {
    for (exclude, include) in [
        ("drop table outbox", "add table outbox"),
        ("set (publish = 'delete')", "set (publish = 'insert, update, delete')"),
    ] {
        let scene = stopped(UNATTENDED).await?;
        let (running, slow) = (scene.run("").await?, long_transaction(&scene).await?);
        // In one transaction, so that the connector never sees the publication without the inserts.
        scene.client.batch_execute(&format!("begin; alter publication pillion_outbox {exclude}")).await?;
        rows(2..=2).insert(&scene.client).await?;
        scene.client.batch_execute(&format!("alter publication pillion_outbox {include}; commit")).await?;
        rows(3..=3).insert(&scene.client).await?;
        published(&running, [1, 3]).await?;
        lose_slot(&scene, running, &slow).await?;
        assert_reordered(&scene).await?;
    }
    Ok(())
}
