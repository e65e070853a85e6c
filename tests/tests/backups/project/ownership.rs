//! A deployment restores and extends only its own backups.

use std::fs;
use std::path::Path;

use anyhow::Result;
use pillion_test_kit::{tool, wait_for};
use serde_json::Value;

use super::{Project, SERVICES, TEN_SLOTS, new_server, printed_command, until_healthy, until_problems};
use crate::scene::{EVENTS, RESUME, consume, files, start};

const ELSEWHERE: &str = "--data-dir staging --listen 127.0.0.1:0 --set ui.listen=127.0.0.1:0";

#[tokio::test(flavor = "multi_thread")]
async fn staging_at_the_same_address_starts_empty_and_leaves_the_backups_alone() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    project.crash(project.run_with_history().await?).await?;
    let before = project.destination()?;
    let production = project.replace_server(new_server(TEN_SLOTS).await?);
    project.setup().succeed().await?;
    project.command("restore --data-dir manual").succeed().await?;
    assert!(project.command("run --data-dir manual").arg(RESUME).fail().await?.contains("beside other databases"));
    for (number, expected) in [(100, "100\n"), (101, "100\n101\n")] {
        let staging = project.command("run --data-dir staging").start().await?;
        project.send(number..=number).await?;
        assert_eq!(project.until_received(&staging, number).await?, expected);
        assert_eq!(consume(&staging, EVENTS).await?, expected);
        until_problems(&staging, |list| list.contains("backup-conflict")).await?;
        project.stop(staging).await?;
    }
    assert_eq!(project.destination()?, before);

    project.replace_server(production);
    project.send(4..=5).await?;
    project.assert_delivered(&project.run().await?, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_at_the_same_address_asks_and_even_a_wrong_answer_does_not_stop_the_original() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    let before = project.destination()?;
    let production = project.replace_server(project.copy_server().await?);
    let mut staging = project.command("run --data-dir staging").spawn()?;
    let restore = printed_command(&staging.log_with("may be another deployment's").await?, "restore")?;
    staging.terminate().await?;
    assert_eq!(project.destination()?, before);
    assert!(!project.path("staging/meta.properties").exists());

    project.command(&restore).arg("--data-dir=staging").succeed().await?;
    let staging = start(project.command("run --data-dir staging").arg(RESUME)).await?;
    project.send(4..=4).await?;
    project.assert_delivered(&staging, 4).await?;
    until_healthy(&staging).await?;
    project.command("backup now --data-dir staging").succeed().await?;
    project.stop(staging).await?;
    project.replace_server(production);
    project.send(4..=5).await?;
    project.assert_delivered(&project.run().await?, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_cannot_resume_beside_a_clone_while_the_original_backs_up() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let _original = project.run_with_history().await?;
    let clone = project.copy_server().await?;
    let url = |name| format!("postgresql://relay@127.0.0.1:{}/{name}", clone.port());
    let variables = [("ORDERS_DATABASE_URL", url("orders")), ("PAYMENTS_DATABASE_URL", url("payments"))];
    project.command("restore --data-dir staging").succeed().await?;
    let refusal = project.command(&format!("run {RESUME} {ELSEWHERE}")).envs(variables).fail().await?;
    assert!(refusal.contains("is still backing up"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_failover_and_a_restart_of_the_database_do_not_prevent_the_restore() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.replace_server(project.copy_server().await?);
    project.send(4..=6).await?;
    project.assert_delivered(&running, 6).await?;
    until_promoted_server_is_backed_up(&project).await?;
    project.lose_volume(running).await?;
    project.postgres.stop_immediately().await?;
    project.postgres.restart().await?;
    project.send(7..=9).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 9).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_move_does_not_wait_for_the_heartbeat() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.send(4..=5).await?;
    let moved = project.command("run --data-dir moved").start().await?;
    project.assert_delivered(&moved, 5).await?;
    assert!(!moved.log().contains("the start waits"), "{}", moved.log());
    until_healthy(&moved).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fork_after_a_rolled_back_machine_is_critical() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    assert!(tool("cp").args(["-a", "pillion-data", "snapshot"]).current_dir(&project.folder).status().await?.success());
    project.lose_volume(start(project.command("run")).await?).await?;
    fs::rename(project.path("snapshot"), project.path("pillion-data"))?;
    let listed = until_problems(&project.run().await?, |list| list.contains("backup-conflict")).await?;
    assert!(listed.contains("several data directories"), "{listed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_follows_when_a_failed_connector_accepts_another_server() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.postgres = project.copy_server().await?;
    project.proxy = super::Proxy::raw(super::address(&project.postgres)).await?;
    let running = project.run().await?;
    super::until_problems(&running, |list| list.matches("may be a clone").count() >= 2).await?;
    project.command("recover --yes").succeed().await?;
    until_promoted_server_is_backed_up(&project).await
}

/// Waits for a backup that records the second timeline for both databases. The connectors accept a new server one after
/// the other, so the first backup after a failover may still record the former server for one of them.
async fn until_promoted_server_is_backed_up(project: &Project) -> Result<()> {
    wait_for("a backup of the promoted server before the interval has passed", || async {
        let folders = files(&project.path("store")).into_iter().map(|history| history.join("manifests"));
        let mut manifests = folders.filter(|folder| folder.is_dir()).flat_map(|folder| files(&folder));
        Ok(manifests.any(|manifest| records_second_timeline(&manifest)).then_some(()))
    })
    .await
}

fn records_second_timeline(manifest: &Path) -> bool {
    // A manifest has a temporary name with a `#` while it is written.
    if manifest.file_name().is_some_and(|name| name.to_string_lossy().contains('#')) {
        return false;
    }
    // An older manifest may have expired since it was listed.
    let Ok(file) = fs::File::open(manifest) else {
        return false;
    };
    let text = String::from_utf8(zstd::decode_all(file).unwrap()).unwrap();
    let header: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    SERVICES.iter().all(|service| header["databases"][service]["timeline"] == 2)
}
