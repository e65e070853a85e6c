//! An outbox that keeps its rows needs no copies of its slot.

use std::fs;

use anyhow::Result;

use super::{INSERT, Project, TEN_SLOTS, THREE_SLOTS, until_healthy, until_problems};
use crate::scene::{RESUME, copies, start, until};

const MESSAGES: &str = "message.prefix = 'outbox'";

/// The two ways to send event 4 without leaving a row.
fn events_without_rows() -> [String; 2] {
    let event = "json_build_object('id', gen_random_uuid(), 'aggregatetype', 'order', 'aggregateid', 'k', 'type', 'Placed', 'payload', 4)";
    [
        format!("SELECT pg_logical_emit_message(true, 'outbox', {event}::text)"),
        format!("{INSERT} VALUES ('order', 'k', 'Placed', '4'); DELETE FROM pillion.outbox WHERE payload = '4'"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn two_services_restore_their_first_backup_and_recover_with_three_slots() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    let running = start(project.command("run")).await?;
    project.send(1..=3).await?;
    project.until_confirmed().await?;
    project.lose_volume(running).await?;
    project.send(4..=6).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 6).await?;
    until_healthy(&running).await?;
    project.stop(running).await?;
    project.drop_slots().await?;
    project.send(7..=9).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 9).await?;
    until_healthy(&running).await?;
    assert_eq!(project.command("backup now --json").json().await?["warnings"], serde_json::json!([]));
    assert_eq!(copies(&project.orders().await?).await?, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_without_a_row_brings_the_copies_back() -> Result<()> {
    for event in events_without_rows() {
        let project = Project::new(TEN_SLOTS, MESSAGES).await?;
        let running = project.run_with_history().await?;
        project.execute(&event).await?;
        project.send(5..=5).await?;
        until(&project.orders().await?, "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name ~ 'backup'")
            .await?;
        project.stop(running).await?;
        let running = start(project.command("run")).await?;
        project.execute(&event.replace('4', "6")).await?;
        project.until_confirmed().await?;
        project.lose_volume(running).await?;
        project.send(7..=7).await?;
        let running = project.run().await?;
        project.assert_delivered(&running, 7).await?;
        until_healthy(&running).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reports_an_event_without_a_row_that_followed_its_backup() -> Result<()> {
    for event in events_without_rows() {
        let project = Project::new(TEN_SLOTS, MESSAGES).await?;
        let running = project.run_with_history().await?;
        let backup = project.command("backup now --json").json().await?;
        project.execute(&event).await?;
        project.until_confirmed().await?;
        running.log_with("now keep a copy").await?;
        project.lose_volume(running).await?;
        project.command(&format!("restore --backup {}", backup["number"])).succeed().await?;
        let running = project.command("run").arg(RESUME).start().await?;
        until_problems(&running, |list| list.contains("may lack events that have no row")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reports_an_event_without_a_row_that_followed_the_loss() -> Result<()> {
    for event in events_without_rows() {
        let project = Project::new(TEN_SLOTS, MESSAGES).await?;
        let running = project.run_with_history().await?;
        project.send(10..=10).await?;
        project.until_confirmed().await?;
        project.lose_volume(running).await?;
        project.execute(&event).await?;
        until_problems(&project.run().await?, |list| list.contains("may lack events that have no row")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copies_follow_on_gap() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "on.gap = 'recover'").await?;
    let mut running = project.run_with_history().await?;
    for (from, to, count, number) in [("'recover'", "'stop'", 2, 4), ("'stop'", "'recover'", 0, 6)] {
        project.stop(running).await?;
        project.edit("machine.toml", from, to)?;
        running = project.run().await?;
        until_healthy(&running).await?;
        project.command("backup now").succeed().await?;
        project.send(number..=number).await?;
        project.until_confirmed().await?;
        project.lose_volume(running).await?;
        project.send(number + 1..=number + 1).await?;
        running = project.run().await?;
        project.assert_delivered(&running, number + 1).await?;
        until_healthy(&running).await?;
        let older = project.command("backup now --json").json().await?;
        project.command("backup now").succeed().await?;
        assert_eq!(copies(&project.orders().await?).await?.len(), count);
        let rehearsal = project.command(&format!("restore --json --data-dir {number} --backup {}", older["number"]));
        // Without a recovery, only the newest backup has a copy from which to continue.
        assert_eq!(rehearsal.json().await?["warnings"] == serde_json::json!([]), count == 0);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalidated_copies_make_room_for_the_recovery() -> Result<()> {
    let project = Project::new("max_replication_slots=4", "on.gap = 'stop'").await?;
    project.stop(project.run_with_history().await?).await?;
    project.edit("machine.toml", "'stop'", "'recover'")?;
    let orders = project.orders().await?;
    assert_eq!(copies(&orders).await?.len(), 2);
    project.send(4..=6).await?;
    orders.batch_execute("ALTER SYSTEM SET max_slot_wal_keep_size = 0").await?;
    pillion_test_kit::wait_for("invalidated slots", || async {
        orders.batch_execute("SELECT pg_reload_conf(), pg_switch_wal(); CHECKPOINT").await?;
        Ok(orders.query_opt("SELECT FROM pg_replication_slots HAVING bool_and(wal_status = 'lost')", &[]).await?)
    })
    .await?;
    project.assert_delivered(&project.run().await?, 6).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setup_names_each_limit_that_is_too_low() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    assert!(!project.setup().output().await?.2.contains("warning"));
    let (code, _, warnings) = project.setup().set(["on.gap=stop"]).output().await?;
    assert!(code == 0 && warnings.contains("Raise max_replication_slots by at least 3"), "{warnings}");
    project
        .execute("SELECT pg_create_physical_replication_slot('platform'); ALTER ROLE relay CONNECTION LIMIT 5")
        .await?;
    let warnings = project.setup().arg("orders").output().await?.2;
    assert!(
        warnings.contains("max_replication_slots by at least 1") && warnings.contains("CONNECTION LIMIT"),
        "{warnings}"
    );
    let small = Project::new("max_connections=12", "").await?;
    assert!(small.setup().output().await?.2.contains("Raise max_connections"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_waits_for_backups_that_are_not_mounted() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.until_confirmed().await?;
    project.lose_volume(running).await?;
    fs::rename(project.path("store"), project.path("unmounted"))?;
    let waiting = project.command("run").spawn()?;
    waiting.log_with("its volume is mounted").await?;
    fs::rename(project.path("unmounted"), project.path("store"))?;
    waiting.log_with("resumed after the restore").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_were_deleted_before_the_start_need_a_copy_which_yields_to_a_recovery() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.execute("DELETE FROM pillion.outbox").await?;
    let running = project.run().await?;
    until(&project.orders().await?, "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name ~ 'backup'").await?;
    project.stop(running).await?;
    project.execute("SELECT pg_drop_replication_slot('pillion_payments')").await?;
    project.run().await?.log_with("the outbox has been recovered").await.map(drop)
}
