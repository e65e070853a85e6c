//! An ordinary week: the monitor fails for each trouble, and is quiet after each fix and after tidying up.
//! Every command runs in the project's folder as it was printed.

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running};
use serde_json::Value;

use super::{INSERT, Project, SERVICES, printed_command, until_counted_as_service, until_problems};
use crate::scene::{EVENTS, until};

const TAKE_ALL: &str =
    "DO $$ BEGIN LOOP PERFORM pillion.received_events_take(100); EXIT WHEN NOT FOUND; END LOOP; END $$";

struct Week {
    project: Project,
    running: Running,
}

#[tokio::test]
async fn the_monitor_fails_exactly_when_events_are_stuck() -> Result<()> {
    let project =
        Project::in_one_file("ui.stuck.time.ms = '2s'\ngroup.initial.rebalance.delay.ms = 0\non.error = 'dead-letter'")
            .await?;
    let running = project.in_folder("relay", "run").start().await?;
    let mut week = Week { project, running };
    week.deliver(1).await?;
    week.command(&format!("consume {EVENTS} --group one-off --count 1")).succeed().await?;
    week.deliver(2).await?;
    week.expect("").await?;
    week.rename_a_group().await?;
    week.cause_a_dead_letter().await?;
    week.delete_a_topic().await?;
    // The remaining steps have the default of 15 minutes.
    week.project.edit("pillion.toml", "ui.stuck.time.ms = '2s'", "")?;
    week.stop_a_worker_and_break_its_handler().await?;
    week.remove_a_subscription().await
}

#[tokio::test]
async fn a_replay_that_fails_again_does_not_reset_the_age_of_its_event() -> Result<()> {
    let project = Project::in_one_file("ui.stuck.time.ms = '10s'\non.error = 'dead-letter'").await?;
    let running = project.in_folder("relay", "run").start().await?;
    project.execute(&format!("{INSERT} VALUES ('no topic!', 'k', 'Placed', '1')")).await?;
    let first = until_problems(&running, |list| list.contains("the oldest has waited")).await?;
    let replay = project.in_folder("relay", &printed_command(&first, "dead-letter replay")?).arg("--force");
    assert!(replay.fail().await?.contains("the event failed again"));
    let second = until_problems(&running, |list| list.contains("replay 0:") && !list.contains("replay 0:0")).await?;
    assert!(second.contains("critical"), "{second}");
    Ok(())
}

impl Week {
    fn command(&self, line: &str) -> Pillion {
        self.project.in_folder("relay", line)
    }

    /// Runs the command of a message that starts with `words`.
    async fn follow(&self, message: &str, words: &str) -> Result<String> {
        self.command(&printed_command(message, words)?).succeed().await
    }

    async fn restart(&mut self) -> Result<()> {
        self.running.terminate().await?;
        self.running.restart().await
    }

    async fn handle(&self, service: &str) -> Result<()> {
        let database = self.project.postgres.connect_to(service).await?;
        until(&database, "SELECT count(*) > 0 FROM pillion.received_events").await?;
        Ok(database.batch_execute(TAKE_ALL).await?)
    }

    async fn handle_everywhere(&self) -> Result<()> {
        for service in SERVICES {
            self.handle(service).await?;
        }
        Ok(())
    }

    async fn deliver(&self, number: u32) -> Result<()> {
        self.project.send(number..=number).await?;
        self.handle_everywhere().await
    }

    /// Waits for exactly this list, checks the monitor, and returns the output of `pillion status`.
    async fn expect(&self, expected: &str) -> Result<String> {
        let summary = |list: &str| {
            let problems: Vec<Value> = serde_json::from_str(list).unwrap_or_default();
            let lines =
                problems.iter().map(|it| format!("{} {} {}", it["severity"], it["code"], it["subject"]["name"]));
            Vec::from_iter(lines).join(", ").replace('"', "")
        };
        self.running.until_ready().await?;
        until_problems(&self.running, |list| summary(list) == expected).await.context(expected.to_owned())?;
        let status = if expected.contains("critical") { 503 } else { 200 };
        assert_eq!(self.running.get("/problemz").await?.status, status, "{expected}");
        self.command("status").succeed().await
    }

    /// The deployment that renames the group also restarts pillion.
    async fn rename_a_group(&mut self) -> Result<()> {
        let mut mailer = self.command(&format!("consume {EVENTS} --group mailer")).spawn()?;
        until_counted_as_service(&self.project.path("pillion-data"), "mailer").await?;
        mailer.terminate().await?;
        self.restart().await?;
        self.deliver(3).await?;
        self.command(&format!("consume {EVENTS} --group mailer-v2 --count 3")).succeed().await?;
        let status = self.expect("critical group-stalled mailer").await?;
        self.follow(&status, "group delete").await?;
        self.expect("").await.map(drop)
    }

    async fn cause_a_dead_letter(&self) -> Result<()> {
        self.project.execute(&format!("{INSERT} VALUES ('no topic!', 'k', 'Placed', '4')")).await?;
        let status = self.expect("critical dead-letters-open orders").await?;
        assert!(self.follow(&status, "dead-letter list").await?.contains("0:0"));
        let replay = printed_command(&status, "dead-letter replay")?;
        self.command(&replay).args(["--column", "aggregatetype=experiment"]).succeed().await?;
        self.handle_everywhere().await?;
        self.expect("").await.map(drop)
    }

    async fn delete_a_topic(&self) -> Result<()> {
        self.command("topic delete outbox.event.experiment").succeed().await?;
        for service in SERVICES {
            let is_forgotten =
                "SELECT count(*) = 0 FROM pillion.received_events_offsets WHERE topic LIKE '%experiment'";
            until(&self.project.postgres.connect_to(service).await?, is_forgotten).await?;
        }
        self.expect("").await.map(drop)
    }

    async fn stop_a_worker_and_break_its_handler(&mut self) -> Result<()> {
        self.project.send(5..=5).await?;
        self.handle("orders").await?;
        self.project.until_received(&self.running, 5).await?;
        let payments = self.project.postgres.connect_to("payments").await?;
        payments
            .batch_execute("UPDATE pillion.received_events SET received_at = now() - interval '16 minutes'")
            .await?;
        self.restart().await?;
        self.expect("critical events-unhandled payments").await?;
        let fail = "SELECT pillion.received_events_fail(seq, 'no such customer') FROM pillion.received_events;";
        payments.batch_execute(&fail.repeat(10)).await?;
        let status = self.expect("critical events-failing payments").await?;
        assert!(self.follow(&status, "subscription failing").await?.contains("no such customer"));
        self.follow(&status, "subscription retry").await?;
        self.handle("payments").await?;
        self.expect("").await.map(drop)
    }

    async fn remove_a_subscription(&mut self) -> Result<()> {
        self.project.delete_section("subscription.orders")?;
        self.restart().await?;
        self.project.execute("UPDATE pillion.received_events_owner SET seen_at = now() - interval '1 hour'").await?;
        let status = self.expect("warning subscription-missing pillion.received_events").await?;
        self.project.in_folder("postgres", &printed_command(&status, "remove")?).arg("--yes").succeed().await?;
        assert!(!self.project.objects().await?.contains("received"));
        assert!(!self.command("group list").succeed().await?.contains("subscription-orders"));
        self.project.send(6..=6).await?;
        self.handle("payments").await?;
        self.expect("").await.map(drop)
    }
}
