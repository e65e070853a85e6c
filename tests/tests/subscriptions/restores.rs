//! A restored broker, to which the lost events are published again.

use anyhow::Result;
use pillion_client::{Compression, ProducerRecord};
use pillion_test_kit::Pillion;

use crate::logs::{abort, back_up, restore};
use crate::scene::{Scene, record};

#[tokio::test(flavor = "multi_thread")]
async fn outbox_events_and_captured_changes_take_effect_once_after_the_slot_is_rewound() -> Result<()> {
    for capture in [&[][..], &["--capture", "tables", "--table", "public.items"]] {
        let mut scene = Scene::start().await?;
        scene.database.batch_execute("CREATE TABLE items (id int PRIMARY KEY)").await?;
        let write = |number: u32, kind: &str| match capture.is_empty() {
            true => format!(
                "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
                 VALUES (gen_random_uuid(), '{kind}', {number}, 'Placed', '[]');"
            ),
            false => format!("INSERT INTO items VALUES ({number});"),
        };
        let connector = Pillion::connector(&scene.postgres.url(), scene.broker.address());
        let connector = connector.args(capture).set(["auto.init=true", "slot.name=live"]);
        let settings = [r"topics.pattern=outbox\.event\..*|.*\.items"];
        let keys = r"SELECT substring(key FROM '(\d)\D*$') FROM received_events WHERE payload !~ 'op.:.r' ORDER BY 1";
        let is_streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        let is_active = "SELECT active FROM pg_replication_slots WHERE slot_name = 'live'";
        let (mut publishing, mut running) = (connector.spawn()?, scene.subscribe(&settings)?);
        scene.until(is_streaming, "1").await?;
        scene.database.batch_execute(&write(1, "old")).await?;
        scene.until(keys, "1").await?;
        scene.database.batch_execute("SELECT pg_copy_logical_replication_slot('live', 'copy')").await?;
        let backup = back_up(&mut scene).await?;
        for (number, kind, expected) in [(2, "old", "1 2"), (3, "old", "1 2 3"), (4, "new", "1 2 3 4")] {
            scene.database.batch_execute(&write(number, kind)).await?;
            scene.until(keys, expected).await?;
        }
        publishing.terminate().await?;
        running.terminate().await?;
        scene.until(is_active, "f").await?;

        restore(&mut scene, &backup).await?;
        let rewind = "SELECT pg_drop_replication_slot('live'); SELECT pg_copy_logical_replication_slot('copy', 'live')";
        scene.database.batch_execute(rewind).await?;
        // A restore from a backup raises the broker's epoch, and a copy of the directory does not.
        scene.database.batch_execute("UPDATE received_events_offsets SET leader_epoch = leader_epoch - 10000").await?;
        scene.database.batch_execute(&(write(5, "old") + &write(6, "new"))).await?;
        let _both = (scene.subscribe(&settings)?, connector.spawn()?);
        scene.until(keys, "1 2 3 4 5 6").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_returns_to_its_offset_hides_no_new_event_before_it() -> Result<()> {
    let mut scene = Scene::start().await?;
    scene.produce("a").await?;
    let backup = back_up(&mut scene).await?;
    let timestamp_ms = Some(std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64);
    let republished = ProducerRecord { timestamp_ms, ..record("c#1") };
    scene.send(vec![record("b"), republished.clone()], Compression::None).await?;
    let mut running = scene.subscribe(&[])?;
    scene.until_received("a b c").await?;
    running.terminate().await?;
    restore(&mut scene, &backup).await?;
    // A crash raises the leader epoch, as a restore from a backup does.
    scene.broker.kill().await?;
    scene.broker.restart().await?;
    scene.send(vec![record("d"), republished], Compression::None).await?;
    let _running = scene.subscribe(&[])?;
    scene.until_received("a b c d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_noticed_at_a_position_without_a_readable_record_before_it() -> Result<()> {
    for before in ["aborted", "oversized", "deleted"] {
        let mut scene = Scene::start().await?;
        scene.broker.cli("topic create orders").succeed().await?;
        let backup = back_up(&mut scene).await?;
        match before {
            "aborted" => abort(&scene, "!").await?,
            _ => scene.send(vec![record(&"x".repeat(5000))], Compression::Gzip).await?,
        }
        if before == "deleted" {
            scene.broker.cli("topic records delete orders --before end").succeed().await?;
        }
        let settings = ["auto.offset.reset=latest", "max.record.bytes=4096", "on.failure=stop"];
        let mut running = scene.subscribe(&settings)?;
        scene.until("SELECT last_hash IS NOT NULL FROM received_events_offsets", "t").await?;
        scene.produce("a").await?;
        scene.until_received("a").await?;
        running.terminate().await?;
        let reset = format!("reset billing --topic orders --execute --to {}", if before == "aborted" { 2 } else { 1 });
        scene.command(&reset).set(["subscription.billing.max.record.bytes=4096"]).succeed().await?;
        restore(&mut scene, &backup).await?;
        scene.produce("b c d").await?;
        let error = scene.configured("cdc", &settings).fail().await?;
        assert!(error.contains("was restored or truncated"), "{before}: {error}");
    }
    Ok(())
}
