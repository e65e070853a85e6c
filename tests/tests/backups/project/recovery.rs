//! Recoveries keep the order, and cover every way in which a slot becomes unreadable.

use std::cell::Cell;

use anyhow::Result;
use pillion_test_kit::wait_for;

use super::{Project, THREE_SLOTS, until_healthy, until_problems};
use crate::scene::{EVENTS, lines, until};

/// Makes the outbox like a service's own table, or that of an earlier release.
const DROP_TRIGGER: &str = "DROP TRIGGER IF EXISTS pillion_keep_original_xmin ON pillion.outbox";

#[tokio::test(flavor = "multi_thread")]
async fn times_that_the_service_sets_do_not_reorder_a_recovery() -> Result<()> {
    let two_tables = "[connector.orders]\ntable.include.list = 'pillion.outbox,pillion.second'\nschedule.outbox.table = 'pillion.outbox'";
    for settings in ["", two_tables] {
        let project = Project::new(THREE_SLOTS, settings).await?;
        project.stop(project.run_with_history().await?).await?;
        project.drop_slots().await?;
        let insert = "INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload, created_at)
            SELECT 'order', 'k', 'Placed', to_jsonb(n), now() - n * interval '1 ms' FROM generate_series(4, 9) n";
        project.execute(insert).await?;
        let running = project.run().await?;
        project.assert_delivered(&running, 9).await?;
        until_healthy(&running).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_trigger_commit_timestamps_order_a_recovery_unless_rows_were_updated() -> Result<()> {
    for is_updated in [false, true] {
        let project = Project::new("track_commit_timestamp=on", "").await?;
        project.stop(project.run_with_history().await?).await?;
        project.drop_slots().await?;
        project.execute(DROP_TRIGGER).await?;
        // An ORM inserts the event before it locks the order, so the later insert may commit first.
        let slow = project.orders().await?;
        slow.batch_execute(&format!("BEGIN; {} VALUES ('order', 'k', 'Placed', '5')", super::INSERT)).await?;
        project.send(4..=4).await?;
        slow.batch_execute("COMMIT").await?;
        if is_updated {
            project.execute("UPDATE pillion.outbox SET type = type WHERE payload = '1'").await?;
            until(&slow, "SELECT pg_stat_get_tuples_updated('pillion.outbox'::regclass) > 0").await?;
        }

        let running = project.run().await?;
        if is_updated {
            until_problems(&running, |list| list.contains("may be out of order")).await?;
        } else {
            project.assert_delivered(&running, 5).await?;
            until_healthy(&running).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_from_before_the_gap_does_not_cost_the_order_of_commits() -> Result<()> {
    let project = Project::new("track_commit_timestamp=on", "").await?;
    let running = project.run_with_history().await?;
    project.execute("UPDATE pillion.outbox SET type = type WHERE payload = '1'").await?;
    // A horizon is stored with the next event, before its witnesses. Pruning stores its own count in another header.
    let sent = Cell::new(3);
    wait_for("a horizon that follows the update", || async {
        sent.set(sent.get() + 1);
        project.send(sent.get()..=sent.get()).await?;
        Ok(project.progress_records(&running).await?.contains(r#""updates":1},"witnesses""#).then_some(()))
    })
    .await?;
    project.stop(running).await?;
    project.drop_slots().await?;
    project.execute(DROP_TRIGGER).await?;

    let (first, second) = (sent.get() + 1, sent.get() + 2);
    let slow = project.orders().await?;
    slow.batch_execute(&format!("BEGIN; {} VALUES ('order', 'k', 'Placed', '{second}')", super::INSERT)).await?;
    project.send(first..=first).await?;
    slow.batch_execute("COMMIT").await?;

    let running = project.run().await?;
    project.assert_delivered(&running, second).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_no_trigger_has_recorded_is_reported_by_a_promoted_server_if_it_changes_the_order() -> Result<()>
{
    let mut project = Project::new("track_commit_timestamp=on", "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.execute(DROP_TRIGGER).await?;
    project.send(4..=5).await?;
    project.execute("UPDATE pillion.outbox SET type = type WHERE payload = '4'").await?;
    project.replace_server(project.copy_server().await?);
    until_problems(&project.run().await?, |list| list.contains("may be out of order")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_publication_is_recovered_and_its_rows_are_pruned() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "outbox.retention.ms = '5s'\nbackup.interval.ms = 1000").await?;
    let running = project.run_with_history().await?;
    let orders = project.orders().await?;
    until(&orders, "SELECT count(*) = 0 FROM pillion.outbox").await?;
    project.execute("DROP PUBLICATION pillion_outbox_orders").await?;
    project.send(4..=6).await?;
    until_problems(&running, |list| list.contains("connector-failed")).await?;
    project.setup().succeed().await?;
    project.send(7..=9).await?;
    project.assert_delivered(&running, 9).await?;
    until(&orders, "SELECT count(*) = 0 FROM pillion.outbox").await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_whose_wal_was_deleted_is_recovered() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.send(4..=6).await?;
    let orders = project.orders().await?;
    let file: String = orders.query_one("SELECT pg_walfile_name(pg_switch_wal())", &[]).await?.get(0);
    orders.batch_execute("CHECKPOINT").await?;
    std::fs::remove_file(project.postgres.data().join("pg_wal").join(file))?;
    assert_eq!(project.command("recover --dry-run --json").json().await?[0]["gap"]["missingRows"], 3);
    let running = project.run().await?;
    project.assert_delivered(&running, 6).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_does_not_deny_the_gap_of_a_connector_that_has_failed_otherwise() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "on.error = 'stop'").await?;
    let running = project.run_with_history().await?;
    let recover = project.command("recover --yes --connector orders");
    assert!(recover.succeed().await?.contains("no gap"));
    project
        .execute(
            r#"ALTER TABLE pillion.outbox DROP CONSTRAINT "pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -""#,
        )
        .await?;
    project.execute(&format!("{} VALUES ('bad topic', 'k', 'Placed', '4')", super::INSERT)).await?;
    until_problems(&running, |list| list.contains("connector-failed")).await?;
    let report = recover.succeed().await?;
    assert!(report.contains("failed") && !report.contains("no gap"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_column_that_is_added_later_does_not_reorder_the_earlier_rows() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    project.execute("ALTER TABLE pillion.outbox DROP seq").await?;
    project.stop(project.run_with_history().await?).await?;
    project.drop_slots().await?;
    project.send(4..=20).await?;
    // The ids are random, so this shuffles the rows.
    project.execute("CLUSTER pillion.outbox USING outbox_pkey").await?;
    project.execute("ALTER TABLE pillion.outbox ADD seq bigint GENERATED ALWAYS AS IDENTITY").await?;
    project.send(21..=22).await?;
    project.assert_delivered(&project.run().await?, 22).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_commands_that_use_the_backups_need_their_variable() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    let command = |line: &str| project.command(line).envs([("BACKUP_URL", "")]);
    let running = project.run_with_history().await?;
    for line in ["status", "subscription list", "outbox audit", "recover --dry-run"] {
        command(line).succeed().await?;
    }
    project.stop(running).await?;
    for line in ["run", "broker", "backup list"] {
        assert!(command(line).fail().await?.contains("BACKUP_URL is not set"), "{line}");
    }
    project.drop_slots().await?;
    project.send(4..=5).await?;
    command("recover --yes").succeed().await?;
    project.assert_delivered(&project.run().await?, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sequence_that_starts_again_on_a_new_server_does_not_reorder_the_gap() -> Result<()> {
    let mut project = Project::new(THREE_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.send(4..=6).await?;
    move_by_dump(&mut project).await?;
    project.execute("ALTER TABLE pillion.outbox ALTER seq RESTART").await?;
    project.send(7..=9).await?;
    project.assert_delivered(&project.run().await?, 9).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_the_sequence_that_cannot_be_proven_is_reported() -> Result<()> {
    for is_dumped in [true, false] {
        let mut project = Project::new(THREE_SLOTS, "").await?;
        project.execute("ALTER TABLE pillion.outbox ALTER seq RESTART 100").await?;
        project.stop(project.run_with_history().await?).await?;
        project.send(4..=4).await?;
        project.execute("ALTER TABLE pillion.outbox ALTER seq RESTART 1").await?;
        project.send(5..=5).await?;
        if is_dumped {
            move_by_dump(&mut project).await?;
        } else {
            project.execute("ALTER TABLE pillion.outbox ALTER seq RESTART 1000").await?;
            project.send(6..=6).await?;
            project.drop_slots().await?;
        }
        let running = project.run().await?;
        until_problems(&running, |list| list.contains("times disagree")).await?;
        project.until_received(&running, 4).await?;
        project.until_received(&running, 5).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_releases_an_empty_node_whose_backups_are_lost_too() -> Result<()> {
    let project = Project::new(THREE_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.until_confirmed().await?;
    project.lose_volume(running).await?;
    std::fs::remove_dir_all(project.path("store"))?;
    let waiting = project.command("run").spawn()?;
    waiting.log_with("`pillion recover`").await?;
    project.command("recover --yes").succeed().await?;
    waiting.log_with("replication started").await?;
    let consume = project.command("consume --exit-at-end --read-committed").arg(EVENTS);
    assert_eq!(consume.succeed().await?, lines(1..=3));
    Ok(())
}

pub(super) async fn move_by_dump(project: &mut Project) -> Result<()> {
    for database in super::SERVICES {
        project.dump(database).await?;
    }
    project.replace_server(super::new_server(THREE_SLOTS).await?);
    project.execute("CREATE ROLE relay LOGIN REPLICATION").await?;
    for database in super::SERVICES {
        project.drop_database(database).await?;
        project.restore_dump(database).await?;
    }
    Ok(())
}
