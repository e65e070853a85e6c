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

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_of_two_hundred_thousand_events_keeps_their_order_in_little_memory() -> Result<()> {
    let scene = Scene::start().await?;
    for first in (0..200_000).step_by(10_000) {
        let event = |number: u32| record(&format!("{}{number:0300}#{number}:Placed", number % 10));
        scene.send((first..first + 10_000).map(event).collect(), Compression::None).await?;
    }
    let _running = scene.subscribe(&["max.pending=1000000"])?;
    scene.until("SELECT next_offset FROM received_events_offsets", "200000").await?;
    scene.database.batch_execute("DELETE FROM received_events WHERE record_offset < 199000").await?;

    let peak_bytes = async |flags: &str| {
        // The command waits for this lock once it has read and counted the events.
        let blocker = scene.postgres.connect().await?;
        blocker.batch_execute("BEGIN; LOCK received_events_skipped IN EXCLUSIVE MODE").await?;
        let mut command = scene.command(&format!("redeliver billing --yes {flags}")).spawn()?;
        let blocked =
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation' AND query ~ 'pillion_chosen'";
        scene.until(blocked, "1").await?;
        let peak = Process::new(command.process_id().unwrap()).peak_resident_bytes()?;
        blocker.batch_execute("COMMIT").await?;
        anyhow::ensure!(command.ended().await?.success(), "{}", command.log());
        Ok(peak)
    };
    let of_one_event = peak_bytes("--id 7").await?;
    let added = peak_bytes("--all").await?.saturating_sub(of_one_event);

    assert!(added < 16 << 20, "{added} bytes");
    let misplaced = "SELECT count(*), count(*) FILTER (WHERE record_offset / 10 <> number)
        FROM (SELECT record_offset, row_number() OVER (PARTITION BY key ORDER BY seq) - 1 AS number FROM received_events) e";
    scene.until(misplaced, "200000 0").await
}
