//! The bounds of the memory that subscriptions take.

use anyhow::Result;
use pillion_client::Compression;
use pillion_test_kit::Process;
use rustix::process::Signal;

use crate::scene::{Scene, record};

#[tokio::test(flavor = "multi_thread")]
async fn eight_subscriptions_decode_large_records_in_turn() -> Result<()> {
    let scene = Scene::start().await?;
    // The allocator has these settings in a small cgroup.
    let mut pillion =
        scene.configured("cdc", &[]).envs([("MALLOC_ARENA_MAX", "1"), ("MALLOC_MMAP_THRESHOLD_", "131072")]);
    let mut tables = "TABLE received_events".to_owned();
    for name in (1..8).map(|number| format!("s{number}")) {
        scene.command(&format!("init {name} --table {name} --apply")).succeed().await?;
        let settings =
            ["topics=orders".to_owned(), format!("table={name}"), format!("postgres.url={}", scene.postgres.url())];
        pillion = pillion.set(settings.map(|setting| format!("subscription.{name}.{setting}")));
        tables.push_str(&format!(" UNION ALL TABLE {name}"));
    }
    let (running, count) = (pillion.spawn()?, format!("SELECT count(*) FROM ({tables}) e"));
    scene.produce("a").await?;
    scene.until(&count, "8").await?;
    let process = Process::new(running.process_id().unwrap());
    let before = process.peak_resident_bytes()?;
    running.signal(Signal::STOP)?;
    scene.send(vec![record(&"x".repeat(2_000_000))], Compression::Zstd).await?;
    running.signal(Signal::CONT)?;
    scene.until(&count, "16").await?;
    let added = process.peak_resident_bytes()?.saturating_sub(before);
    assert!(added < 22 << 20, "{added} bytes");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_batch_continues_in_order_after_the_table_was_full() -> Result<()> {
    let scene = Scene::start().await?;
    let large = "x".repeat(300_000);
    scene.send(["a", &large, "b", "c", &large, "d"].map(record).into(), Compression::Zstd).await?;
    let _running = scene.subscribe(&["max.pending=1"])?;
    for key in ["a", "x", "b", "c", "x", "d"] {
        scene.until("SELECT key FROM received_events", key).await?;
        scene.database.batch_execute("SELECT FROM received_events_take()").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_selects_a_bounded_number_of_partitions() -> Result<()> {
    let scene = Scene::start().await?;
    scene.broker.cli("topic create wide -p 2001").succeed().await?;
    let error = scene.configured("cdc", &["on.failure=stop", "topics.pattern=.*"]).fail().await?;
    assert!(error.contains("topics.pattern selects 2001 partitions"), "{error}");
    Ok(())
}
