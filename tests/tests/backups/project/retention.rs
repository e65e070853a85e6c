//! An event lives for its retention after it is published.

use std::fs::File;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use pillion_test_kit::wait_for;

use super::{Project, THREE_SLOTS};
use crate::scene::{EVENTS, consume, start, until};

#[tokio::test(flavor = "multi_thread")]
async fn an_event_with_an_old_time_expires_only_one_retention_after_its_publication() -> Result<()> {
    const RETENTION: Duration = Duration::from_secs(20);
    let settings = "outbox.retention.ms = '20s'\nlog.retention.ms = '20s'\nlog.retention.check.interval.ms = 200
        backup.interval.ms = 1000\ntable.field.event.timestamp = 'created_at'";
    let project = Project::new(THREE_SLOTS, settings).await?;
    let orders = project.orders().await?;
    let insert = "INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload, created_at)
        VALUES ('order', 'k', 'Placed', '1', to_timestamp(1600000000))";
    orders.batch_execute(insert).await?;
    let started = Instant::now();
    let running = project.run().await?;
    assert_eq!(
        running.cli("consume -o beginning --wait --count 1 -f %T").arg(EVENTS).succeed().await?,
        "1600000000000"
    );
    let row = async { until(&orders, "SELECT count(*) = 0 FROM pillion.outbox").await.map(|()| started.elapsed()) };
    let record =
        wait_for("the expiry", || async { Ok(consume(&running, EVENTS).await?.is_empty().then(|| started.elapsed())) });
    let (row_age, record_age) = tokio::try_join!(row, record)?;
    assert!(row_age >= RETENTION && record_age >= RETENTION, "{row_age:?} {record_age:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_restart_the_retention_of_records() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    let segment = |directory: &str| File::open(project.path(&format!("{directory}/{EVENTS}-0/{:020}.log", 0)));
    let appended = SystemTime::UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    segment("pillion-data")?.set_modified(appended)?;
    project.stop(start(project.command("run")).await?).await?;
    project.stop(start(project.command("run --data-dir moved")).await?).await?;
    assert_eq!(segment("moved")?.metadata()?.modified()?, appended);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_does_not_restart_the_retention_of_records() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "log.cleaner.backoff.ms = 200\nlog.retention.ms = -1").await?;
    let running = project.run_with_history().await?;
    running.cli("topic alter --set segment.ms=1").arg(EVENTS).succeed().await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    let segment = project.path(&format!("pillion-data/{EVENTS}-0/{:020}.log", 0));
    let before_compaction = SystemTime::now();
    running.cli("topic alter --set cleanup.policy=compact,delete").arg(EVENTS).succeed().await?;
    let is_compacted = || async { Ok((!consume(&running, EVENTS).await?.starts_with('1')).then_some(())) };
    wait_for("the compaction", is_compacted).await?;
    project.stop(running).await?;
    assert!(segment.metadata()?.modified()? < before_compaction);
    Ok(())
}
