//! Lost tables and commands that would make handled events take effect again.

use anyhow::Result;
use pillion_test_kit::{Pillion, wait_for};

use crate::scene::Scene;

async fn until_copied(scene: &Scene, offset: i64) -> Result<()> {
    let admin = scene.client().await?.admin();
    wait_for("the group's offset", || async {
        Ok(admin
            .group_offsets("pillion-subscription-billing")
            .await?
            .iter()
            .any(|it| it.offset == offset)
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_tables_stop_delivery_until_a_reset() -> Result<()> {
    let scene = Scene::start().await?;
    let losses = [
        "TRUNCATE received_events_offsets",
        "DROP TABLE received_events_offsets, received_events_checkpoints",
        "DROP SCHEMA public CASCADE; CREATE SCHEMA public",
    ];
    let mut running = scene.subscribe(&[])?;
    scene.produce("a").await?;
    for (loss, offset) in losses.into_iter().zip(1..) {
        until_copied(&scene, offset).await?;
        running.terminate().await?;
        scene
            .database
            .batch_execute(&format!("DELETE FROM received_events; DELETE FROM received_events_ids; {loss}"))
            .await?;
        scene.produce("b").await?;
        running = scene.subscribe(&["auto.init=true"])?;
        scene.follow_advice(&running, "dropped or replaced").await?;
        scene.until("SELECT record_offset FROM received_events", &offset.to_string()).await?;
    }
    let other_table = scene.configured("cdc", &["auto.init=true", "table=other", "on.failure=stop"]).fail().await?;
    assert!(other_table.contains("dropped or replaced"), "{other_table}");
    scene.database.batch_execute("DROP TABLE received_events CASCADE").await?;
    scene.produce("c").await?;
    scene.follow_advice(&running, "does not exist any more").await?;
    scene.until_received("c").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_from_before_the_first_event_catches_up_but_a_reset_beyond_the_ids_must_be_forced() -> Result<()> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce("a b").await?;
    until_copied(&scene, 2).await?;
    running.terminate().await?;
    let restore = "TRUNCATE received_events, received_events_ids, received_events_offsets, received_events_checkpoints";
    scene.database.batch_execute(restore).await?;
    let _running = scene.subscribe(&[])?;
    scene.until_received("a b").await?;

    scene.database.batch_execute("DELETE FROM received_events_ids").await?;
    scene.produce("c").await?;
    scene.until_received("a b c").await?;
    scene.command("reset billing --all-topics --to 2 --execute").succeed().await?;
    assert!(scene.command("reset billing --all-topics --to start --execute").fail().await?.contains("--force"));
    scene.command("reset billing --all-topics --to start --execute --force").succeed().await?;
    scene.produce("d").await?;
    // The forgotten events are delivered again in place of their waiting rows.
    scene.until_received("c a b d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn republishing_beyond_the_ids_must_be_forced() -> Result<()> {
    let scene = Scene::start().await?;
    Pillion::new("outbox init --apply --postgres").arg(scene.postgres.url()).succeed().await?;
    let insert = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, created_at)
        VALUES (gen_random_uuid(), 'order', '1', 'Placed', now() - interval '8 days')";
    scene.database.batch_execute(insert).await?;
    let line = format!("outbox republish --from 2020-01-01T00:00:00Z --postgres {}", scene.postgres.url());
    scene.broker.cli(&line).succeed().await?;
    let (topics, longer) = ("topics=outbox.event.order", "deduplicate.retention.ms=999999999");
    scene.configured(&line, &["topics=outbox.event.payment"]).succeed().await?;
    for subscribed in [topics, "topics.pattern=outbox.*"] {
        assert!(scene.configured(&line, &[subscribed]).fail().await?.contains("--force"));
    }
    scene.configured(&line, &[topics]).arg("--force").succeed().await?;
    let _running = scene.subscribe(&[topics])?;
    until_copied(&scene, 3).await?;
    assert!(scene.broker.cli(&line).fail().await?.contains("--force"));
    // A longer retention does not bring back the ids that a shorter one has deleted.
    for settings in [&[topics][..], &[topics, longer]] {
        assert!(scene.configured(&line, settings).fail().await?.contains("--force"));
    }
    scene.database.batch_execute("UPDATE received_events_ids SET stored_at = now() - interval '9 days'").await?;
    assert!(scene.configured(&line, &[topics, "deduplicate.retention.ms=7d"]).fail().await?.contains("--force"));
    scene.configured(&line, &[topics]).succeed().await?;
    scene.command("reset billing --all-topics --to current --forget-ids --execute").succeed().await?;
    assert!(scene.configured(&line, &[topics, longer]).fail().await?.contains("--force"));
    Ok(())
}
