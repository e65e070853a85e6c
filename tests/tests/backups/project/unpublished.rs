//! Rows that nobody will publish are reported, and no command leaves an event behind without saying so.

use std::fs;

use anyhow::Result;
use pillion_test_kit::wait_for;
use pillion_test_postgres::HeldPort;

use super::{INSERT, Project, TEN_SLOTS, printed_command, until_healthy, until_problems};
use crate::scene::{EVENTS, consume, until};

const SECOND_OUTBOX: &str = "[connector.orders]\ntable.include.list = 'pillion.outbox,pillion.second'\nschedule.outbox.table = 'pillion.outbox'";
const SECOND_EVENT: &str =
    "INSERT INTO pillion.second (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'Placed', '4')";

#[tokio::test(flavor = "multi_thread")]
async fn an_added_outbox_is_a_critical_problem_only_if_rows_were_skipped() -> Result<()> {
    for time_of_row in ["before the setup", "before the restart", "after the restart"] {
        let project = Project::new(TEN_SLOTS, "").await?;
        let running = project.run_with_history().await?;
        let write_if = async |time| if time == time_of_row { project.execute(SECOND_EVENT).await } else { Ok(()) };
        project.execute("CREATE TABLE pillion.second (LIKE pillion.outbox INCLUDING ALL)").await?;
        write_if("before the setup").await?;
        project.edit("machine.toml", "bytes = 0\n", &format!("bytes = 0\n{SECOND_OUTBOX}"))?;
        project.setup().arg("--accept=earlier-rows").succeed().await?;
        write_if("before the restart").await?;
        if time_of_row == "before the restart" {
            let is_reported = |list: &str| list.contains("skipped rows of table pillion.second");
            let problems = until_problems(&running, is_reported).await?;
            project.command(&printed_command(&problems, "dismiss")?).succeed().await?;
            project.execute(&format!("DELETE FROM pillion.second; {SECOND_EVENT}")).await?;
            until_problems(&running, is_reported).await?;
            project.until_confirmed().await?;
        }
        project.stop(running).await?;

        let running = project.run().await?;
        write_if("after the restart").await?;
        if time_of_row == "after the restart" {
            project.assert_delivered(&running, 4).await?;
            until_healthy(&running).await?;
        } else {
            let problems =
                until_problems(&running, |list| list.contains("gap-accepted") && list.contains("pillion.second"))
                    .await?;
            assert_eq!(running.get("/problemz").await?.status, 503);
            // The default range reaches the row only if it lies in the period that the gap records.
            let (status, ..) = project.command("outbox audit --repair --connector orders").output().await?;
            assert_eq!(status == 0, consume(&running, EVENTS).await?.lines().count() == 4, "{time_of_row}");
            project.command(&printed_command(&problems, "outbox audit")?).succeed().await?;
            project.assert_delivered(&running, 4).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_does_not_pass_over_a_replayed_dead_letter() -> Result<()> {
    let project = Project::new(TEN_SLOTS, super::DEAD_LETTERS).await?;
    let running = project.run_with_history().await?;
    project.execute(&format!("{INSERT} VALUES ('order line', 'k', 'Placed', '4')")).await?;
    until_problems(&running, |list| list.contains("dead-letters")).await?;
    project.command("dead-letter replay 0:0 --column aggregatetype=order").succeed().await?;
    project.assert_delivered(&running, 4).await?;
    project.command("outbox audit --connector orders").succeed().await?;

    running.cli("topic delete").arg(EVENTS).succeed().await?;
    let (status, ..) = project.command("outbox audit --repair --connector orders --since all").output().await?;
    let has_all = consume(&running, EVENTS).await?.lines().count() == 4;
    assert_eq!(status == 0, has_all);
    assert_eq!(project.command("outbox audit --connector orders").output().await?.0 == 0, has_all);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_prune_keeps_the_rows_that_no_backup_has() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    fs::rename(project.path("store"), project.path("unmounted"))?;
    fs::write(project.path("store"), "")?;
    project.send(4..=6).await?;
    project.assert_delivered(&running, 6).await?;

    let prune = project.command("outbox prune --connector orders --older-than 0s");
    let (_, _, notes) = prune.output().await?;
    assert!(notes.contains("backup"), "{notes}");
    let orders = project.orders().await?;
    assert_eq!(orders.query("SELECT FROM pillion.outbox WHERE payload::int > 3", &[]).await?.len(), 3);
    prune.arg("--force").succeed().await?;
    until(&orders, "SELECT count(*) = 0 FROM pillion.outbox").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_prune_keeps_a_backlog_that_was_published_after_the_newest_backup() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.proxy.redirect(HeldPort::any()?.address());
    project.proxy.cut();
    project.send(4..=6).await?;
    project.command("backup now").succeed().await?;
    fs::rename(project.path("store"), project.path("unmounted"))?;
    fs::write(project.path("store"), "")?;
    project.proxy.redirect(super::address(&project.postgres));
    project.assert_delivered(&running, 6).await?;

    let prune = project.command("outbox prune --connector orders --older-than 0s");
    let orders = project.orders().await?;
    prune.succeed().await?;
    assert_eq!(orders.query("SELECT FROM pillion.outbox WHERE payload::int > 3", &[]).await?.len(), 3);
    // Without the running process, the command reads the backup itself.
    let unreachable = format!("ui.listen={}", HeldPort::any()?.address());
    prune.envs([("BACKUP_URL", "unmounted")]).set([unreachable]).succeed().await?;
    assert_eq!(orders.query("SELECT FROM pillion.outbox", &[]).await?.len(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reports_no_loss_of_records_that_were_deleted_after_their_delivery() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let delete = running.cli("topic records delete --before end").arg(EVENTS);
    wait_for("the groups to commit", || async { Ok(delete.output().await?.0.eq(&0).then_some(())) }).await?;
    project.command("backup now").succeed().await?;
    project.send(4..=5).await?;
    project.until_received(&running, 5).await?;
    project.lose_volume(running).await?;

    let running = project.run().await?;
    project.send(6..=6).await?;
    assert_eq!(project.until_received(&running, 6).await?, crate::scene::lines(1..=6));
    until_healthy(&running).await
}
