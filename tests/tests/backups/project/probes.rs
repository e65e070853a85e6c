//! The probes that the manifests use. A service may start whenever PostgreSQL keeps its events.

use std::fs;

use anyhow::Result;
use pillion_test_kit::wait_for;

use super::{Project, TEN_SLOTS};
use crate::scene::{EVENTS, consume, lines};

impl Project {
    /// Waits until `pillion health` passes with these flags.
    async fn until_probe_passes(&self, flags: &str) -> Result<()> {
        let health = self.command(&format!("health {flags}"));
        wait_for(flags, || async { Ok(health.succeed().await.ok()) }).await.map(drop)
    }

    async fn until_probe_fails(&self, flags: &str, reason: &str) -> Result<()> {
        let health = self.command(&format!("health {flags}"));
        wait_for(reason, || async { Ok(health.fail().await?.find(reason)) }).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_fails_only_the_released_probes() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    let running = project.command("run --set log.min.free.bytes=1000000000000000").start().await?;
    project.until_probe_passes("--part service").await?;
    project.until_probe_passes("--part broker --allow-full-disk").await?;
    project.until_probe_fails("--part broker", "produce requests are rejected").await?;
    assert_eq!(consume(&running, EVENTS).await?, lines(1..=3));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_may_start_while_a_restore_waits() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.run_with_history().await?.kill().await?;
    fs::remove_dir_all(project.path("pillion-data"))?;
    let _waiting = project.command("run").spawn()?;
    project.until_probe_passes("--part service").await?;
    project.until_probe_fails("--part broker --allow-full-disk", "its data directory was empty").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_login_stops_a_service_only_before_the_first_publication() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.edit("pillion.toml", "\nbackup =", "\n# backup =")?;
    project.delete_section("connector.payments")?;
    let refused = || project.command_as("unknown", "run").start();
    let running = refused().await?;
    project.until_probe_fails("--part service", "rejected the connection").await?;
    project.stop(running).await?;

    let running = project.run().await?;
    project.send(1..=1).await?;
    project.assert_delivered(&running, 1).await?;
    project.stop(running).await?;
    let _running = refused().await?;
    project.until_probe_passes("--part service").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_waits_while_its_slot_is_lost_and_nothing_recovers_its_events() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.drop_slots().await?;
    let _running = project.command("run --set on.gap=stop").start().await?;
    project.until_probe_fails("--part service", "pillion_orders is lost").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_waits_for_the_tables_that_pillion_creates() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let orders = project.orders().await?;
    orders.batch_execute("SELECT pg_advisory_lock(x'70696c6c696f6e'::bigint)").await?;
    let settings = ["subscription.orders.auto.init=true", "subscription.orders.table=inbox"];
    let _running = project.command_as("postgres", "run").set(settings).start().await?;
    project.until_probe_fails("--part service", "public.inbox does not exist yet").await?;
    orders.batch_execute("SELECT pg_advisory_unlock_all()").await?;
    project.until_probe_passes("--part service").await?;
    project.execute("SELECT FROM inbox_take()").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_deletes_its_rows_waits_for_a_new_slot() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.execute("DELETE FROM pillion.outbox").await?;
    project.drop_slots().await?;
    let _running = project.run().await?;
    project.until_probe_fails("--part service", "pillion_orders is lost").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_waits_for_the_first_position_of_its_poller() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "source.mode = 'polling'").await?;
    let mut full = project.command("run --set log.min.free.bytes=1000000000000000").start().await?;
    project.until_probe_fails("--part service", "first position").await?;
    full.kill().await?;
    let running = project.run().await?;
    project.until_probe_passes("--part service").await?;
    project.send(1..=1).await?;
    project.assert_delivered(&running, 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_without_a_connection_does_not_stop_a_service_that_has_published() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.delete_section("connector.payments")?;
    project.stop(project.run_with_history().await?).await?;
    project.execute("ALTER ROLE relay CONNECTION LIMIT 0").await?;
    let _running = project.command("run --set subscription.orders.auto.init=true").start().await?;
    project.until_probe_passes("--part service").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_may_start_although_its_sidecar_cannot() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "sidecar.ordinal = 0\nbackup.restore = 'never'").await?;
    project.stop(project.run_with_history().await?).await?;
    fs::write(project.path("pillion-data/meta.properties"), "damaged")?;
    for (directory, reason) in [("pillion-data", "meta.properties"), ("new-volume", "pillion restore")] {
        let mut failing = project.command(&format!("run --data-dir {directory}")).spawn()?;
        project.until_probe_fails("", "the start failed").await?;
        project.until_probe_fails("--part broker", reason).await?;
        project.until_probe_passes("--part service").await?;
        assert!(failing.terminate().await.is_err(), "the exit code must report the failure");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_replica_starts_its_service_and_takes_nothing_over() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "sidecar.ordinal = 0").await?;
    project.stop(project.run_with_history().await?).await?;
    let mut second = project.command("run --data-dir second --set sidecar.ordinal=1").spawn()?;
    project.until_probe_passes("--part service").await?;
    project.until_probe_fails("", "Keep one replica").await?;
    for command in ["status", "doctor"] {
        let (_, stdout, stderr) = project.command(command).output().await?;
        let report = stdout + &stderr;
        assert!(report.contains("Keep one replica") && !report.contains("problems-hidden"), "{report}");
    }
    project.send(4..=4).await?;
    second.terminate().await?;
    assert!(!project.path("second").exists());
    project.assert_delivered(&project.run().await?, 4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_replica_waits_only_for_what_the_database_is_known_to_lack() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "sidecar.ordinal = 1").await?;
    let mut refused = project.command_as("unknown", "run").spawn()?;
    project.until_probe_passes("--part service").await?;
    refused.terminate().await?;
    let _waiting = project.command("run --set connector.orders.slot.name=added").spawn()?;
    project.until_probe_fails("--part service", "Only pod 0 creates tables and slots").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sidecar_does_not_exit_while_a_command_works_on_its_directory() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "sidecar.ordinal = 0\nbackup.restore = 'never'").await?;
    project.stop(project.run_with_history().await?).await?;
    let mut failing = project.command("run --data-dir new-volume").spawn()?;
    failing.log_with("the start failed").await?;
    let lock = fs::File::create(project.path("new-volume/.lock"))?;
    rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::LockExclusive)?;
    failing.log_with("waits for another process").await?;
    project.until_probe_passes("--part service").await?;
    drop(lock);
    assert_eq!(failing.ended().await?.code(), Some(1));
    Ok(())
}
