//! The copies of an event disappear as docs/erasure.md says.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use pillion_test_kit::{succeed, tool, wait_for};

use super::{INSERT, Project, SERVICES, THREE_SLOTS, until_healthy};
use crate::scene::{start, until};

const SHORT_RETENTIONS: &str = "outbox.retention.ms = '4s'\nlog.retention.ms = '4s'\nlog.roll.ms = '4s'
    backup.retention.ms = '4s'\nbackup.interval.ms = 1000
    log.retention.check.interval.ms = 200\nlog.segment.delete.delay.ms = 200
    log.flush.offset.checkpoint.interval.ms = 3000";
const ADDRESS: &str = "221b Baker Street";
const JOURNAL: &str = "pillion.journal";

#[tokio::test(flavor = "multi_thread")]
async fn every_copy_of_a_handled_event_expires_although_its_topic_stays_busy() -> Result<()> {
    let project = Project::new(THREE_SLOTS, SHORT_RETENTIONS).await?;
    let running = start(project.command("run")).await?;
    project.execute(&format!("{INSERT} VALUES ('order', 'k', 'Placed', '\"{ADDRESS}\"')")).await?;
    wait_for("all copies", || async {
        let places = project.copies().await?;
        Ok(["orders", "payments", "pillion-data", "store"].iter().all(|place| places.contains(place)).then_some(()))
    })
    .await?;

    wait_for("the last copy to expire", || async {
        project.send(1..=1).await?;
        project.take_all().await?;
        Ok(project.copies().await?.is_empty().then_some(()))
    })
    .await?;
    until_healthy(&running).await?;
    project.stop(running).await?;
    assert!(!project.path("pillion-data").join(JOURNAL).exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_of_an_idle_broker_keeps_no_event() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "log.flush.offset.checkpoint.interval.ms = 2000").await?;
    let _running = project.run().await?;
    let journal = project.path("pillion-data").join(JOURNAL);
    // Later writes are much shorter, so they do not overwrite the event by chance.
    let event = format!("{INSERT} VALUES ('order', 'k', 'Placed', to_jsonb(repeat('x', 50000) || '{ADDRESS}'))");
    wait_for("a copy in the journal", || async {
        if contains(&journal) {
            return Ok(Some(()));
        }
        project.execute(&event).await?;
        project.until_confirmed().await.map(|()| contains(&journal).then_some(()))
    })
    .await?;
    wait_for("the copy to be overwritten", || async { Ok((!contains(&journal)).then_some(())) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_expires_only_after_it_is_dismissed() -> Result<()> {
    let project = Project::new(THREE_SLOTS, &[super::DEAD_LETTERS, SHORT_RETENTIONS].join("\n")).await?;
    let running = start(project.command("run")).await?;
    project.send(1..=1).await?;
    project.execute(&format!("{INSERT} VALUES ('order line', 'k', 'Added', '\"{ADDRESS}\"')")).await?;
    running.cli("consume outbox.dead-letter --wait --count 1").succeed().await?;
    // Pruning has had its turn once the row of event 1 is gone.
    until(&project.orders().await?, "SELECT count(*) = 0 FROM pillion.outbox WHERE payload = '1'").await?;
    project.command("dead-letter dismiss 0:0").succeed().await?;

    wait_for("the last copy to expire", || async { Ok(project.copies().await?.is_empty().then_some(())) }).await?;
    until_healthy(&running).await
}

impl Project {
    /// The databases and folders that contain the address.
    async fn copies(&self) -> Result<Vec<&'static str>> {
        let mut places =
            Vec::from_iter(["pillion-data", "store"].into_iter().filter(|name| contains(&self.path(name))));
        for database in SERVICES {
            let url = format!("postgresql://postgres@{}/{database}", self.proxy.address());
            let dump = succeed(tool(self.postgres.binaries().join("pg_dump")).args(["--data-only", &url])).await?;
            places.extend(dump.contains(ADDRESS).then_some(database));
        }
        Ok(places)
    }

    async fn take_all(&self) -> Result<()> {
        for database in SERVICES {
            let client = self.postgres.connect_to(database).await?;
            let take = "SELECT pillion.received_events_take() FROM generate_series(1, 100)";
            client.batch_execute(take).await.context(database)?;
        }
        Ok(())
    }
}

/// Whether a file at or below the path contains the address. Files may be deleted meanwhile.
fn contains(path: &Path) -> bool {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().any(|entry| contains(&entry.path()));
    }
    let stored = fs::read(path).unwrap_or_default();
    let bytes = zstd::decode_all(&stored[..]).unwrap_or(stored);
    String::from_utf8_lossy(&bytes).contains(ADDRESS)
}
