//! Topics that appear, grow, expire, are recreated or compacted, or come back from a copy.

use std::path::Path;

use anyhow::Result;
use pillion_client::{Compression, ProducerRecord, TransactionalConfig};
use pillion_test_kit::{succeed, tool, wait_for};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::scene::{Scene, record};

/// Makes the next delivery store a checkpoint.
const AN_HOUR_PASSES: &str = "UPDATE received_events_checkpoints SET hour = hour - interval '61 minutes'";

async fn copy(scene: &mut Scene, from: &Path, to: &Path) -> Result<()> {
    scene.broker.terminate().await?;
    std::fs::remove_dir_all(to)?;
    succeed(tool("cp").arg("-a").args([from, to])).await?;
    scene.broker.restart().await
}

pub(crate) async fn back_up(scene: &mut Scene) -> Result<TempDir> {
    let (data, backup) = (scene.broker.data().to_owned(), tempfile::tempdir()?);
    copy(scene, &data, backup.path()).await.map(|()| backup)
}

pub(crate) async fn restore(scene: &mut Scene, backup: &TempDir) -> Result<()> {
    let data = scene.broker.data().to_owned();
    copy(scene, backup.path(), &data).await
}

pub(crate) async fn abort(scene: &Scene, word: &str) -> Result<()> {
    let producer = scene.client().await?.transactional_producer(TransactionalConfig::new("aborter")).await?;
    let transaction = producer.begin().await?;
    transaction.send(record(word)).await?.await?;
    transaction.abort().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_broker_reuses_offsets_and_no_event_is_lost_or_repeated() -> Result<()> {
    let mut scene = Scene::start().await?;
    scene.produce("a").await?;
    let (running, mut expected) = (scene.subscribe(&[])?, "a".to_owned());
    // The events before and after the restore. A `!` is an aborted transaction, which takes two offsets.
    for (before, after, new) in
        [("b#1 c d", "e b#1 f g h", "e f g h"), ("i j k", "l", "l"), ("m n o", "p ! q", "p q"), ("!", "r s t", "r s t")]
    {
        let backup = back_up(&mut scene).await?;
        for word in before.split(' ') {
            scene.database.batch_execute(AN_HOUR_PASSES).await?;
            if word == "!" {
                abort(&scene, word).await?;
                scene.until("SELECT next_offset - last_offset FROM received_events_offsets", "3").await?;
            } else {
                scene.produce(word).await?;
                expected = format!("{expected} {}", &word[..1]);
                scene.until_received(&expected).await?;
            }
        }
        // The subscription keeps its session, and sees neither the shorter log nor the crash.
        running.signal(Signal::STOP)?;
        restore(&mut scene, &backup).await?;
        for word in after.split(' ') {
            if word == "!" { abort(&scene, word).await? } else { scene.produce(word).await? }
        }
        if before.starts_with('m') {
            scene.broker.kill().await?;
            scene.broker.restart().await?;
        }
        running.signal(Signal::CONT)?;
        expected = format!("{expected} {new}");
        scene.until_received(&expected).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_before_the_oldest_checkpoint_stops_delivery() -> Result<()> {
    let mut scene = Scene::start().await?;
    scene.produce("a").await?;
    let backup = back_up(&mut scene).await?;
    scene.produce("b c d").await?;
    let mut running = scene.subscribe(&[])?;
    scene.until_received("a b c d").await?;
    running.terminate().await?;
    scene
        .database
        .batch_execute("UPDATE received_events_checkpoints SET stored_at = now() - interval '4 days'")
        .await?;
    restore(&mut scene, &backup).await?;
    scene.produce("e").await?;
    abort(&scene, "!").await?;
    scene.produce("f").await?;

    let running = scene.subscribe(&["deduplicate.retention.ms=7d"])?;
    running.log_with("--topic orders:0 --to TIME").await?;
    scene.command("reset billing --topic orders:0 --to 2020-01-01T00:00:00Z --execute").succeed().await?;
    scene.until_received("a b c d e f").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_and_a_recreated_topic_stop_delivery_and_name_the_fix() -> Result<()> {
    let scene = Scene::start().await?;
    for (word, expected) in [("a", "a"), ("b", "a b")] {
        let mut running = scene.subscribe(&[])?;
        scene.produce(word).await?;
        scene.until_received(expected).await?;
        running.terminate().await?;
        scene.broker.cli("topic records delete orders --before end").succeed().await?;
    }
    scene.produce("c d e").await?;
    scene.broker.cli("topic records delete orders --partition 0 --before 4").succeed().await?;
    let gap = "offsets 2 to 3 of orders-0 were deleted";
    assert!(scene.configured("cdc", &["on.failure=stop"]).fail().await?.contains(gap));
    let (code, status, _) = scene.command("status billing").output().await?;
    assert!(code == 1 && status.contains(gap), "{status}");
    let running = scene.subscribe(&[])?;
    scene.follow_advice(&running, gap).await?;
    scene.until_received("a b e").await?;

    running.signal(Signal::STOP)?;
    scene.broker.cli("topic delete orders").succeed().await?;
    scene.produce("1 2 3 4 5 6 7").await?;
    running.signal(Signal::CONT)?;
    scene.follow_advice(&running, "topic orders was deleted and recreated").await?;
    scene.until_received("a b e 1 2 3 4 5 6 7").await
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_of_the_last_delivered_record_is_no_failure() -> Result<()> {
    for statement in ["", "DELETE FROM received_events_checkpoints"] {
        let scene = Scene::start().await?;
        scene.broker.cli("topic create orders").succeed().await?;
        scene.produce("a1 b1").await?;
        let mut running = scene.subscribe(&[])?;
        scene.until_received("a1 b1").await?;
        running.terminate().await?;
        scene.database.batch_execute(statement).await?;
        let alter = scene.broker.cli("topic alter orders");
        alter
            .set(["cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0", "max.compaction.lag.ms=1"])
            .succeed()
            .await?;
        scene.produce("b2").await?;
        wait_for("compaction", || async {
            scene.produce("c#1").await?;
            Ok((!scene.broker.cli("consume orders --exit-at-end").succeed().await?.contains("b1")).then_some(()))
        })
        .await?;
        scene.broker.cli("topic alter orders --set cleanup.policy=delete").succeed().await?;
        let _running = scene.subscribe(&[])?;
        scene.until_received("a1 b1 b2 c").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_skips_only_what_existed_when_a_topic_was_subscribed() -> Result<()> {
    let scene = Scene::start().await?;
    let settings = ["auto.offset.reset=latest", "topics.pattern=pay.*"];
    let to = |topic: &str, partition, word| ProducerRecord {
        topic: topic.into(),
        partition: Some(partition),
        ..record(word)
    };
    scene.produce("old").await?;
    let mut running = scene.subscribe(&settings)?;
    scene.until("SELECT next_offset FROM received_events_offsets", "1").await?;
    running.terminate().await?;
    scene.broker.cli("topic alter orders --partitions 2").succeed().await?;
    let records = [to("orders", 0, "a"), to("orders", 1, "b"), to("payments", 0, "c"), to("repay", 0, "other")];
    scene.send(records.into(), Compression::None).await?;

    let _running = scene.subscribe(&settings)?;
    let sorted = "SELECT payload FROM received_events ORDER BY 1";
    scene.until(sorted, "a b c").await?;
    scene.broker.cli("topic alter orders --partitions 3").succeed().await?;
    scene.send(vec![to("orders", 2, "d"), to("payouts", 0, "e")], Compression::None).await?;
    scene.until(sorted, "a b c d e").await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_partitions_continue_after_a_restart() -> Result<()> {
    let scene = Scene::start().await?;
    scene.broker.cli("topic create orders -p 200").succeed().await?;
    for expected in ["200", "400"] {
        let records = (0..200).map(|partition| ProducerRecord { partition: Some(partition), ..record("a") });
        scene.send(records.collect(), Compression::None).await?;
        let _running = scene.subscribe(&[])?;
        scene.until("SELECT count(*) FROM received_events", expected).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_partitions_backlog_does_not_starve_another() -> Result<()> {
    let scene = Scene::start().await?;
    scene.broker.cli("topic create orders -p 2").succeed().await?;
    let large = |partition| ProducerRecord { partition: Some(partition), ..record(&"x".repeat(900_000)) };
    scene.send([0, 0, 0, 0, 0, 0, 0, 0, 1].map(large).into(), Compression::None).await?;
    let _running = scene.subscribe(&[])?;
    scene.until("SELECT seq < 5 FROM received_events WHERE partition = 1", "t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_noticed_after_a_reset_and_after_a_deletion() -> Result<()> {
    for (is_reset, expected) in [(true, "oldest checkpoint"), (false, "were deleted")] {
        let mut scene = Scene::start().await?;
        scene.produce("a").await?;
        let backup = back_up(&mut scene).await?;
        scene.produce("b c d").await?;
        let mut running = scene.subscribe(&[])?;
        scene.until_received("a b c d").await?;
        running.terminate().await?;
        if is_reset {
            scene.command("reset billing --all-topics --to end --execute").succeed().await?;
        }
        restore(&mut scene, &backup).await?;
        scene.produce("e f g h").await?;
        scene.broker.cli("topic records delete orders --partition 0 --before 2").succeed().await?;
        let error = scene.configured("cdc", &["on.failure=stop"]).fail().await?;
        assert!(error.contains(expected), "{error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_disappears_from_a_pattern_is_reported() -> Result<()> {
    let scene = Scene::start().await?;
    let running = scene.subscribe(&["topics=", "topics.pattern=ord.*"])?;
    scene.produce("a").await?;
    scene.until_received("a").await?;
    scene.broker.cli("topic delete orders").succeed().await?;
    running.log_with("topic orders was deleted").await?;
    let console = pillion_test_kit::logged_address(&running, "console on ").await?;
    let status = scene.broker.cli("status --json --console").arg(console).json().await?;
    assert_eq!(status["subscriptions"][0]["state"], "degraded");
    assert_eq!(scene.command("status billing").output().await?.0, 1);
    scene.send(vec![ProducerRecord { topic: "ordinary".into(), ..record("b") }], Compression::None).await?;
    scene.until_received("a b").await?;
    scene.follow_advice(&running, "topic orders was deleted").await?;
    scene.command("status billing").succeed().await?;
    scene.produce("c").await?;
    scene.until_received("a b c").await
}
