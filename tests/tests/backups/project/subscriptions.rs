//! Neither a restored database nor a rebuilt topic makes an event take effect again.

use anyhow::Result;
use pillion_test_kit::{Running, tool};
use pillion_tests::proxy::Proxy;

use super::{INSERT, Project, TEN_SLOTS, address, printed_command, until_healthy, until_problems};
use crate::scene::{EVENTS, RESUME, lines, until};

const HELD: &str = "the database of connector orders has gone back in time";

impl Project {
    pub(super) async fn run_tool(&self, name: &str, database: &str, arguments: &[&str]) -> Result<()> {
        let url = format!("postgresql://postgres@{}/{database}", address(&self.postgres));
        let mut command = tool(self.postgres.binaries().join(name));
        assert!(command.args(["-Fc", "-d", &url]).args(arguments).current_dir(&self.folder).status().await?.success());
        Ok(())
    }

    pub(super) async fn dump(&self, database: &str) -> Result<()> {
        self.run_tool("pg_dump", database, &["-f", database]).await
    }

    pub(super) async fn restore_dump(&self, database: &str) -> Result<()> {
        self.run_tool("pg_restore", "postgres", &["--create", database]).await
    }

    pub(super) async fn drop_database(&self, database: &str) -> Result<()> {
        Ok(self.postgres.connect().await?.batch_execute(&format!("DROP DATABASE {database} WITH (FORCE)")).await?)
    }

    /// Delivers events 100 and 101, and stops pillion.
    async fn deploy_badly(&self, running: Running) -> Result<()> {
        self.send(100..=101).await?;
        self.until_received(&running, 101).await?;
        self.stop(running).await
    }

    /// Follows the message of the held subscriptions.
    async fn undo(&self, running: Running) -> Result<Running> {
        let message = until_problems(&running, |list| list.matches(HELD).count() >= 2).await?;
        assert_eq!(self.received().await?, lines(1..=3));
        self.stop(running).await?;
        std::fs::rename(self.path("pillion-data"), self.path("undone"))?;
        self.command(&printed_command(&message, "restore --at")?).succeed().await?;
        self.command("run").arg(RESUME).start().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_in_time_restore_stays_undone() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let restored = project.copy_server().await?;
    project.deploy_badly(running).await?;
    project.proxy = Proxy::raw(address(&restored)).await?;
    project.postgres = restored;
    project.send(4..=5).await?;
    let running = project.undo(project.run().await?).await?;
    let message = until_problems(&running, |list| list.contains("may be a clone")).await?;
    project.command(&printed_command(&message, "recover")?).arg("--yes").succeed().await?;
    project.assert_delivered(&running, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_dumps_stay_undone_even_if_the_receiver_returns_first() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("orders").await?;
    project.dump("payments").await?;
    project.deploy_badly(running).await?;
    project.drop_database("orders").await?;
    project.drop_database("payments").await?;
    project.restore_dump("payments").await?;
    let running = project.run().await?;
    running.log_with("connector orders cannot show").await?;
    project.restore_dump("orders").await?;
    let running = project.undo(running).await?;
    project.send(4..=5).await?;
    project.assert_delivered(&running, 5).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_only_the_receiver_needs_no_person() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("payments").await?;
    project.send(4..=6).await?;
    project.assert_delivered(&running, 6).await?;
    project.stop(running).await?;
    project.drop_database("payments").await?;
    project.restore_dump("payments").await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 6).await?;
    until_healthy(&running).await
}

/// Waits for a whole round of maintenance. Each round writes this time, and then deletes ids if it may.
async fn until_maintained(database: &tokio_postgres::Client) -> Result<()> {
    for _ in 0..2 {
        database.batch_execute("UPDATE pillion.received_events_owner SET seen_at = NULL").await?;
        until(database, "SELECT seen_at IS NOT NULL FROM pillion.received_events_owner").await?;
    }
    Ok(())
}

/// Loses the volume of a project without backups after events 1 to 3, changes the remembered ids, and rebuilds the topic.
/// Returns the reset that the subscription asks for.
async fn rebuild(change: &str) -> Result<(Project, Running, String)> {
    let project =
        Project::new(TEN_SLOTS, "backup.url = ''\nsubscription.payments.deduplicate.retention.ms = '7d'").await?;
    let running = project.run().await?;
    for number in 1..=3 {
        project.send(number..=number).await?;
        project.assert_delivered(&running, number).await?;
    }
    project.until_confirmed().await?;
    project.lose_volume(running).await?;
    let payments = project.postgres.connect_to("payments").await?;
    // Without the record of their cluster, as after an earlier release, the tables are still maintained.
    payments.batch_execute("UPDATE pillion.received_events_owner SET cluster_id = NULL").await?;
    payments.batch_execute(change).await?;
    project.send(4..=5).await?;
    let running = project.run().await?;
    let message = running.log_with("subscription reset payments").await?;
    until_maintained(&payments).await?;
    project.command("recover --yes").succeed().await?;
    Ok((project, running, printed_command(&message, "subscription reset payments")?))
}

#[tokio::test(flavor = "multi_thread")]
async fn without_pruning_a_rebuilt_topic_repeats_no_event_of_any_age() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "backup.url = ''\noutbox.retention.ms = -1").await?;
    let running = project.run().await?;
    project.send(1..=3).await?;
    project.assert_delivered(&running, 3).await?;
    let payments = project.postgres.connect_to("payments").await?;
    payments.batch_execute("UPDATE pillion.received_events_ids SET stored_at = '2020-01-01'").await?;
    until_maintained(&payments).await?;
    until(&payments, "SELECT count(*) > 0 FROM pillion.received_events_ids").await?;

    project.until_confirmed().await?;
    project.lose_volume(running).await?;
    project.send(4..=5).await?;
    let running = project.run().await?;
    let message = running.log_with("subscription reset payments").await?;
    project.command("recover --yes").succeed().await?;
    let reset = project.command(&printed_command(&message, "subscription reset payments")?);
    payments.batch_execute("UPDATE pillion.received_events_owner SET seen_at = seen_at - interval '1 minute'").await?;
    reset.succeed().await?;
    project.assert_delivered(&running, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_id_expires_while_its_topic_is_missing() -> Result<()> {
    let (project, running, reset) = rebuild("UPDATE pillion.received_events_ids SET stored_at = '2020-01-01'").await?;
    project.command(&reset).succeed().await?;
    project.assert_delivered(&running, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_does_not_repeat_the_events_that_were_forgotten_before_the_loss() -> Result<()> {
    let ids = "pillion.received_events_ids";
    let (project, running, reset) =
        rebuild(&format!("DELETE FROM {ids} WHERE stored_at < (SELECT max(stored_at) FROM {ids})")).await?;
    let refusal = project.command(&reset).fail().await?;
    project.command(&printed_command(&refusal, "subscription reset")?).succeed().await?;
    project.assert_delivered(&running, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn dumps_in_the_same_databases_stay_undone_through_the_connectors_retries() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("orders").await?;
    project.dump("payments").await?;
    project.deploy_badly(running).await?;
    for database in super::SERVICES {
        project.run_tool("pg_restore", database, &["--clean", database]).await?;
    }
    let running = project.run().await?;
    let has_retried = || running.log().matches("replication started").count() >= 10;
    pillion_test_kit::wait_for("several retries", || async { Ok(has_retried().then_some(())) }).await?;
    let running = project.undo(running).await?;
    project.send(4..=5).await?;
    project.assert_delivered(&running, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_of_the_own_databases_is_not_taken_for_a_new_deployment() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    for database in super::SERVICES {
        project.dump(database).await?;
        project.drop_database(database).await?;
        project.restore_dump(database).await?;
    }
    project.setup().succeed().await?;
    project.command("run --data-dir empty").spawn()?.log_with("may be another deployment's").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_is_undone_without_a_backup_although_a_healthy_connector_shares_the_topic() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    let valid_event = format!("{INSERT} VALUES ('order', 'k', 'Placed', '4') RETURNING id::text");
    let id: String = project.postgres.connect_to("payments").await?.query_one(&valid_event, &[]).await?.get(0);
    for database in super::SERVICES {
        project.dump(database).await?;
    }
    let running = project.run().await?;
    project.until_received(&running, 4).await?;
    project.deploy_badly(running).await?;
    for database in super::SERVICES {
        project.drop_database(database).await?;
        project.restore_dump(database).await?;
    }
    let running = project.run().await?;
    until_problems(&running, |list| list.matches(HELD).count() >= 2).await?;
    running.log_with("the outbox has been recovered").await?;
    project.command(&format!("subscription reset payments --topic {EVENTS} --to end --execute")).succeed().await?;
    project.stop(running).await?;
    assert_eq!(project.received().await?, lines(1..=3));
    let broker = project.command("broker").start().await?;
    project.command(&format!("outbox republish --connector payments --from {id}")).succeed().await?;
    project.stop(broker).await?;
    let running = project.run().await?;
    until_problems(&running, |list| list.contains(HELD)).await?;
    project.command("recover --yes").succeed().await?;
    project.send(5..=5).await?;
    assert_eq!(project.until_received(&running, 5).await?, lines(1..=5));
    Ok(())
}
