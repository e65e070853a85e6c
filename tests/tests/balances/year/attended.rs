//! The events that need a person, who runs the commands that pillion's messages name and confirms their plans.

use std::fs;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, http, wait_for};

use super::checks::{named_events, only_lost_commits};
use super::events::{STANDBY, recover_recently};
use super::{Year, command, write_settings};
use crate::databases::{count, until_some};

const UNDONE: &str = "effects WHERE key = 'undone'";

/// A bad deploy sends a deposit, and both databases are restored to the moment before it, at new addresses.
pub(super) async fn restore_point_in_time(year: &mut Year) -> Result<()> {
    // The restored backup may have a horizon after the recovery point. Pillion then compares the rows of the last two minutes
    // or since the last recovery, and the topics of this short year reach back only one minute.
    for _ in 0..2 {
        recover_recently(year).await?;
        year.services.reverse();
    }
    year.stop_senders().await?;
    only_lost_commits(year).await?;
    // The records that have been noted must keep their offsets.
    command(&year.folder, "backup now").succeed().await?;
    let mut restored = Vec::new();
    for service in &year.services {
        let copy = service.database.standby("restored", &STANDBY).await?;
        copy.catch_up_with(&service.database).await?;
        copy.promote().await?;
        restored.push(copy);
    }
    year.services[0].execute("SELECT deposit('undone', 1)").await?;
    until_some(&year.services[1].database, UNDONE).await?;
    year.pillion.terminate().await?;
    for (service, copy) in year.services.iter_mut().zip(restored) {
        service.disconnect_clients().await?;
        service.replace_database(copy);
        service.change_address().await?;
    }
    write_settings(&year.folder, &year.listener, &year.services)?;
    year.start_senders();
    year.pillion.restart()?;

    let restore = printed(year, "restore --at").await?;
    year.pillion.line_with("has gone back in time").await?;
    year.pillion.terminate().await?;
    fs::remove_dir_all(year.folder.path().join("data"))?;
    restore.succeed().await?;
    year.pillion.restart_with(&["--resume-after-restore"])?;
    printed(year, "recover").await?.arg("--yes").succeed().await?;
    year.until_caught_up().await?;
    ensure!(count(&year.services[1].database, UNDONE).await? == 0, "the undone deposit has taken effect again");
    dismiss_cautions(year, "may be a clone").await
}

/// The volume is lost at a time without backups. They are turned on afterwards.
pub(super) async fn lose_volume_without_backups(year: &mut Year) -> Result<()> {
    year.until_caught_up().await?;
    // The volume takes the list of problems with it.
    only_lost_commits(year).await?;
    year.pillion.kill().await?;
    for folder in ["data", "backups"] {
        fs::remove_dir_all(year.folder.path().join(folder))?;
    }
    for service in &mut year.services {
        service.lose_topic()?;
    }
    year.pillion.restart_with(&["--set=backup.url=", "--set=log.retention.ms=-1"])?;
    printed(year, "recover").await?.arg("--yes").succeed().await?;
    for service in &year.services {
        // A reset is refused for a minute after the lost deployment has last run.
        let age = "UPDATE received_events_owner SET seen_at = seen_at - interval '1 minute'";
        service.execute(age).await?;
        printed(year, &format!("subscription reset {}", service.name)).await?.succeed().await?;
        // Their earlier rows may be pruned, in which case the rebuilt topic lacks them.
        super::deposit_to_rare_keys(service).await?;
    }
    year.until_caught_up().await?;
    dismiss_cautions(year, "has no progress").await?;
    super::retention::suspend_expiry_again(year).await?;
    year.until_caught_up().await?;
    year.pillion.terminate().await?;
    year.pillion.restart()?;
    year.pillion.line_with("backup is complete").await.map(drop)
}

/// Waits until the running process names a command that starts with `words`.
async fn printed(year: &Year, words: &str) -> Result<Pillion> {
    Ok(command(&year.folder, command_in(&year.pillion.line_with(&format!("`pillion {words}")).await?, words)?))
}

fn command_in<'a>(message: &'a str, words: &str) -> Result<&'a str> {
    let mut commands = message.split('`').filter_map(|part| part.strip_prefix("pillion "));
    commands.find(|command| command.starts_with(words)).with_context(|| format!("no such command in: {message}"))
}

/// Dismisses both connectors' reports of the doubt that the person has accepted.
async fn dismiss_cautions(year: &mut Year, doubt: &str) -> Result<()> {
    let console = year.pillion.console.address().to_string();
    wait_for("readiness", || async { Ok((http::get(&console, "/readyz").await?.status == 200).then_some(())) }).await?;
    let gaps = check_cautions(year).await?;
    ensure!(gaps.len() == 2 && gaps.iter().all(|gap| gap.contains(doubt)), "the cautions are {gaps:?}");
    for gap in gaps {
        command(&year.folder, command_in(&gap, "dismiss")?).set([format!("ui.listen={console}")]).succeed().await?;
    }
    Ok(())
}

/// Returns the reports of gaps, which must name no event.
async fn check_cautions(year: &Year) -> Result<Vec<String>> {
    let overview = http::get(&year.pillion.console.address().to_string(), "/api/overview").await?.body;
    let problems = overview["problems"].as_array().context("the overview has no list of problems")?;
    let gaps = Vec::from_iter(problems.iter().filter(|problem| problem["code"] == "gap-accepted"));
    ensure!(gaps.iter().all(|gap| named_events(gap).is_empty()), "the reports name events: {gaps:?}");
    Ok(gaps.iter().map(ToString::to_string).collect())
}
