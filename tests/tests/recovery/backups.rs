//! A broker started on a copy of another's directory: of a stopped one, of one held still as by a snapshot of the disk, and
//! of one that goes on writing.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Process, Running, wait_for};
use rustix::process::Signal;
use tokio::task::JoinHandle;

use super::scene::{copy, copy_checkpoints, read, verify};

/// Records of one call of `pillion produce`.
const BATCH: usize = 50;

/// Writes numbers in order, and counts those that are acknowledged.
struct Writer {
    acknowledged: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    task: JoinHandle<Result<()>>,
}

impl Writer {
    fn start(broker: &Running) -> Self {
        let (acknowledged, is_over) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
        let (counted, ended, produce) =
            (Arc::clone(&acknowledged), Arc::clone(&is_over), broker.cli("produce numbers"));
        let task = tokio::spawn(async move {
            while !ended.load(Ordering::SeqCst) {
                let first = counted.load(Ordering::SeqCst);
                let lines: String = (first..first + BATCH).map(|number| format!("{number}\n")).collect();
                produce.clone().input(lines).succeed().await?;
                counted.fetch_add(BATCH, Ordering::SeqCst);
            }
            Ok(())
        });
        Self { acknowledged, is_over, task }
    }

    async fn wait_until(&self, count: usize) -> Result<usize> {
        wait_for("acknowledged records", || async {
            let now = self.acknowledged.load(Ordering::SeqCst);
            Ok((now >= count || self.task.is_finished()).then_some(now))
        })
        .await
    }

    async fn end(self) -> Result<usize> {
        self.is_over.store(true, Ordering::SeqCst);
        self.task.await??;
        Ok(self.acknowledged.load(Ordering::SeqCst))
    }
}

/// A broker with small segments, a group that has read the first ten of its numbers, and a writer at work.
async fn scene(data: &Path) -> Result<(Running, Writer)> {
    let broker = Pillion::server("broker").data(data).start().await?;
    broker.cli("topic create numbers --config segment.bytes=4000").succeed().await?;
    let writer = Writer::start(&broker);
    writer.wait_until(BATCH).await?;
    broker.cli("consume numbers --group readers --count 10").succeed().await?;
    Ok((broker, writer))
}

/// All that was acknowledged before the copy is in it, without a gap; and the group goes on where it was.
async fn check(copy: &Path, before: usize, after: usize) -> Result<()> {
    let broker = Pillion::server("broker").data(copy).start().await?;
    let numbers = read(&broker, "numbers", "%s\\n").await?;
    ensure!((before..=after).contains(&numbers.len()), "{} of {before} to {after} numbers", numbers.len());
    let expected: Vec<String> = (0..numbers.len()).map(|number| number.to_string()).collect();
    ensure!(numbers == expected, "the numbers have gaps");
    let next = broker.cli("consume numbers --group readers --count 1").succeed().await?;
    ensure!(next == "10\n", "the group went on with {next}");
    // And it is written as if it had never been elsewhere.
    broker.cli("produce numbers").input("one more\n").succeed().await?;
    let last = read(&broker, "numbers", "%o %s\\n").await?;
    ensure!(last.last() == Some(&format!("{} one more", numbers.len())), "{:?}", last.last());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_brokers_copy_has_everything_and_nothing_to_recover() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut broker, writer) = scene(&folder.path().join("data")).await?;
    writer.wait_until(10 * BATCH).await?;
    let written = writer.end().await?;
    broker.terminate().await?;
    copy(&folder.path().join("data"), &folder.path().join("copy"))?;
    let (is_sound, said) = verify(&folder.path().join("copy")).await?;
    ensure!(is_sound && said.contains("0 repairable"), "{said}");
    check(&folder.path().join("copy"), written, written).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_a_running_brokers_disk_has_all_that_was_acknowledged() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (broker, writer) = scene(&folder.path().join("data")).await?;
    let before = writer.wait_until(10 * BATCH).await?;
    // Nothing changes while it is copied: what a snapshot of the file system is.
    broker.signal(Signal::STOP)?;
    let process = Process::new(broker.process_id().context("the broker is running")?);
    wait_for("every thread to stop", || async { Ok(process.is_stopped().then_some(())) }).await?;
    copy(&folder.path().join("data"), &folder.path().join("copy"))?;
    broker.signal(Signal::CONT)?;
    let after = writer.end().await?;
    check(&folder.path().join("copy"), before, after).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_taken_while_the_broker_writes_has_all_that_was_acknowledged_before_it_began() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (_broker, writer) = scene(&folder.path().join("data")).await?;
    let before = writer.wait_until(10 * BATCH).await?;
    // Checkpoints first: what they promise to be durable is then in the logs that are copied later.
    let (data, target) = (folder.path().join("data"), folder.path().join("copy"));
    copy_checkpoints(&data, &folder.path().join("checkpoints"))?;
    copy(&data, &target)?;
    copy(&folder.path().join("checkpoints"), &target)?;
    // The journal's entries may be older or newer than the copied segments.
    std::fs::remove_file(target.join("pillion.journal"))?;
    writer.wait_until(before + 5 * BATCH).await?;
    let after = writer.end().await?;
    check(&target, before, after).await
}
