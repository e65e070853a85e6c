//! Recoveries keep the order, and cover every way in which a slot becomes unreadable.

use anyhow::Result;

use super::{Project, THREE_SLOTS, until_healthy, until_problems};
use crate::scene::until;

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
