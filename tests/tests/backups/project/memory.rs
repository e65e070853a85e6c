//! The connectors and subscriptions of a process share one memory budget.

use anyhow::{Context, Result};
use pillion_test_kit::{Process, Running};

use super::{INSERT, Project, TEN_SLOTS};
use crate::scene::{consume, start, until};

const SMALLEST_BUDGET: &str = "memory.budget.bytes = 8388608";
/// The budget of a 64 MiB container.
pub(super) const USUAL_BUDGET: &str = "memory.budget.bytes = 40265280";
const OVERSIZED_ROW: &str = "SELECT 'order', 'k', 'Placed', to_jsonb(repeat('x', 60000000))";

pub(super) fn peak_bytes(running: &Running) -> Result<u64> {
    Process::new(running.process_id().context("pillion has exited")?).peak_resident_bytes()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_does_not_fit_names_the_memory_and_continues() -> Result<()> {
    let project = Project::new(TEN_SLOTS, SMALLEST_BUDGET).await?;
    let running = start(project.command("run")).await?;
    project.send(1..=3).await?;
    project.assert_delivered(&running, 3).await?;
    assert!(running.log().contains("need a memory budget of 10 MiB, but it is 8 MiB"), "{}", running.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_subscriptions_receive_large_and_small_events_in_order_within_the_budget() -> Result<()> {
    let project = Project::new(TEN_SLOTS, USUAL_BUDGET).await?;
    let tables = Vec::from_iter((0..18).map(|number| format!("inbox{number}")));
    let url = format!("postgres.url=postgresql://postgres@{}/orders", project.proxy.address());
    let mut command = project.command("run");
    for table in &tables {
        let settings = [&url, &format!("table={table}"), "topics.pattern=outbox.event.*", "auto.init=true"];
        command = command.set(settings.map(|setting| format!("subscription.{table}.{setting}")));
    }
    let running = start(command).await?;
    let orders = project.orders().await?;
    let send_and_receive = async |first: u32, last: u32| {
        let payload = "to_jsonb(repeat('x', CASE WHEN n % 100 < 4 AND n > 4 THEN 900000 ELSE 4000 END))";
        let rows = format!("SELECT 't' || n % 2, n, 'Placed', {payload} FROM generate_series({first}, {last}) n");
        project.execute(&format!("{INSERT} {rows}")).await?;
        for table in &tables {
            until(&orders, &format!("SELECT to_regclass('{table}') IS NOT NULL")).await?;
            let expected = format!("array(SELECT n FROM generate_series(1, {last}) n ORDER BY n % 2, n)");
            until(&orders, &format!("SELECT array(SELECT key::int FROM {table} ORDER BY topic, seq) = {expected}"))
                .await?;
        }
        peak_bytes(&running)
    };
    let before = send_and_receive(1, 2).await?;
    let added = send_and_receive(3, 190).await?.saturating_sub(before);
    assert!(added < 32 << 20, "{added} bytes");
    Ok(())
}

/// Writes a row of 60 MB between two events while pillion is stopped, and requires a dead letter without the row's memory.
async fn assert_oversized_row_is_not_read(settings: &str, loses_slots: bool) -> Result<()> {
    let project = Project::new(TEN_SLOTS, &[super::DEAD_LETTERS, USUAL_BUDGET, settings].join("\n")).await?;
    let running = project.run_with_history().await?;
    let before = peak_bytes(&running)?;
    project.stop(running).await?;
    if loses_slots {
        project.drop_slots().await?;
    }
    project.send(4..=4).await?;
    project.execute(&format!("{INSERT} {OVERSIZED_ROW}")).await?;
    project.send(5..=5).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 5).await?;
    let added = peak_bytes(&running)?.saturating_sub(before);
    assert!(added < 30 << 20, "{added} bytes");
    assert_eq!(consume(&running, "outbox.dead-letter").await?.lines().count(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_does_not_read_an_oversized_row() -> Result<()> {
    assert_oversized_row_is_not_read("", true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poller_does_not_read_an_oversized_row() -> Result<()> {
    assert_oversized_row_is_not_read("source.mode = 'polling'\nsnapshot = 'initial'", false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_does_not_read_an_oversized_row() -> Result<()> {
    let peak_of_snapshot = async |has_oversized_row: bool| {
        let project =
            Project::new(TEN_SLOTS, &format!("{USUAL_BUDGET}\nsnapshot = 'initial'\n{}", super::DEAD_LETTERS)).await?;
        project.execute(&format!("{INSERT} {OVERSIZED_ROW} WHERE {has_oversized_row}")).await?;
        project.send(1..=1).await?;
        let running = project.run().await?;
        running.log_with("the initial snapshot has been read").await?;
        project.assert_delivered(&running, 1).await?;
        peak_bytes(&running)
    };
    let added = peak_of_snapshot(true).await?.saturating_sub(peak_of_snapshot(false).await?);
    assert!(added < 30 << 20, "{added} bytes");
    Ok(())
}
