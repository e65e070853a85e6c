//! The pauses of a backup that shares the data's disk.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use pillion_test_kit::{Pillion, Running};

use crate::scene::{Scene, lines, now, produce, start};

const PAUSE: &str = "pausing after a backup's write";
/// Almost every batch closes a segment, which is then one write of a preview.
const SETTINGS: [&str; 2] = ["log.roll.ms=1", "log.level=info,pillion_backup=debug"];

async fn close_segments(broker: &Running, count: u32) -> Result<()> {
    broker.cli("produce segments --rate 100").input(lines(1..=count)).succeed().await.map(drop)
}

#[tokio::test]
async fn only_writes_to_the_datas_disk_before_the_cut_are_paced() -> Result<()> {
    let device = |path: &Path| path.metadata().unwrap().dev();
    let other_disk =
        tempfile::tempdir_in("/dev/shm").ok().filter(|it| device(it.path()) != device(&std::env::temp_dir()));
    for destination in [None].into_iter().chain(other_disk.as_ref().map(Some)) {
        let mut scene = Scene::new()?;
        if let Some(folder) = destination {
            scene.url = format!("file://{}/store", folder.path().display());
        }
        let mut broker = start(scene.broker("data").set(SETTINGS)).await?;
        close_segments(&broker, 20).await?;
        now(&broker).succeed().await?;
        broker.terminate().await?;
        assert_eq!(broker.long_log().contains(PAUSE), destination.is_none(), "{}", broker.log());
    }
    // A growing segment's end is left to the cut.
    let scene = Scene::new()?;
    let mut broker = start(scene.broker("data").set(&SETTINGS[1..])).await?;
    produce(&broker, &lines(1..=20)).await?;
    now(&broker).succeed().await?;
    broker.terminate().await?;
    assert!(!broker.long_log().contains(PAUSE), "{}", broker.log());
    Ok(())
}

#[tokio::test]
async fn a_shutdown_ends_the_pauses_of_a_running_backup() -> Result<()> {
    let scene = Scene::new()?;
    let mut broker = Pillion::server("broker").data(scene.path("data")).set(SETTINGS).start().await?;
    close_segments(&broker, 300).await?;
    broker.terminate().await?;
    let mut broker = scene.broker("data").set(SETTINGS).start().await?;
    broker.log_with(PAUSE).await?;
    broker.terminate().await?;
    let log = broker.log_with("shutting down").await?;
    // A few writes may end while the other parts stop.
    let pauses = log.split_once("shutting down").unwrap().1.matches(PAUSE).count();
    assert!(pauses < 30, "{pauses} pauses");
    Ok(())
}
