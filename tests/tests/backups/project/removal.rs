//! `pillion remove`, and deleted topics and groups.

use anyhow::Result;
use pillion_test_kit::Pillion;

use super::{INSERT, Project, TEN_SLOTS, printed_command, until_counted_as_service, until_healthy, until_problems};
use crate::scene::{EVENTS, until};

#[tokio::test]
async fn a_service_is_removed_only_when_unused_and_confirmed_and_can_be_added_again() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "on.gap = 'stop'\non.error = 'dead-letter'").await?;
    let file = std::fs::read(project.path("pillion.toml"))?;
    let running = project.run_with_history().await?;
    project
        .execute(&format!("CREATE TABLE pillion.memos (id int); {INSERT} VALUES ('no topic!', 'k', 'T', '0')"))
        .await?;
    until_problems(&running, |list| list.contains("dead-letters-open")).await?;
    project.until_confirmed().await?;
    let remove = |line: &str| project.command_as("postgres", &format!("remove {line}"));
    for part in ["subscription", "connector", "service"] {
        assert!(remove(&format!("{part} orders --yes")).fail().await?.contains("is still configured"));
    }
    project.delete_section("connector.orders")?;
    project.delete_section("subscription.orders")?;
    until(&project.orders().await?, "SELECT seen_at IS NOT NULL FROM pillion.received_events_owner").await?;
    assert!(remove("connector orders --yes").fail().await?.contains("still runs"));
    assert!(remove("subscription orders --yes").fail().await?.contains("within the last minute"));
    project.stop(running).await?;

    let running = project.run().await?;
    project.send(4..=5).await?;
    project
        .execute(
            "SELECT pg_logical_emit_message(true, prefix, '{}') FROM unnest(ARRAY['outbox', 'pillion.context']) prefix",
        )
        .await?;
    let before = project.objects().await?;
    let plan = remove("service orders --dry-run").succeed().await?;
    for line in ["no handler has taken: 3", "not published: 3", "dismissed: 1", "slot pillion_orders_backup_"] {
        assert!(plan.contains(line), "{plan}");
    }
    assert!(remove("service orders").fail().await?.contains("--yes"));
    assert!(project.command("remove service orders --yes").fail().await?.contains("administrator"));
    project.execute("CREATE VIEW report AS TABLE pillion.outbox").await?;
    assert!(remove("service orders --yes").fail().await?.contains("view report depends"));
    assert_eq!(project.objects().await?, before);
    project.execute("DROP VIEW report").await?;
    remove("service orders --yes").succeed().await?;
    assert_eq!(project.objects().await?, "pillion.memos");
    assert!(remove("service orders").succeed().await?.contains("Nothing was found"));
    project.stop(running).await?;

    std::fs::write(project.path("pillion.toml"), file)?;
    project.setup().succeed().await?;
    let running = project.run().await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    until_healthy(&running).await
}

#[tokio::test]
async fn the_last_service_is_removed_without_a_broker_and_keeps_its_own_outbox() -> Result<()> {
    let project = Project::in_one_file("").await?;
    project
        .execute("CREATE TABLE outbox (LIKE pillion.outbox); ALTER PUBLICATION pillion_outbox_orders ADD TABLE outbox")
        .await?;
    for section in ["connector.orders", "subscription.orders", "connector.payments", "subscription.payments"] {
        project.delete_section(section)?;
    }
    let plan = project.in_folder("postgres", "remove service orders --yes").succeed().await?;
    assert!(
        plan.contains("public.outbox, which belongs to the service") && plan.contains("no broker responds"),
        "{plan}"
    );
    assert_eq!(project.objects().await?, "outbox");
    Ok(())
}

#[tokio::test]
async fn the_slot_of_a_renamed_service_is_not_left_behind() -> Result<()> {
    let project = Project::in_one_file("").await?;
    project.delete_section("connector.orders")?;
    project.delete_section("subscription.orders")?;
    let url = format!("postgresql://postgres@{}/orders", project.proxy.address());
    let remove = project.in_folder("postgres", "remove service app --yes").envs([("DATABASE_URL", url)]);
    assert!(remove.fail().await?.contains("add --slot pillion_orders."));
    remove.args(["--slot", "pillion_orders"]).succeed().await?;
    assert_eq!(project.objects().await?, "");
    Ok(())
}

#[tokio::test]
async fn deleting_a_topic_does_not_hide_the_records_that_a_service_has_not_read() -> Result<()> {
    let running =
        Pillion::server("broker").set(["ui.stuck.time.ms=1s", "group.initial.rebalance.delay.ms=0"]).start().await?;
    running.cli("produce t").input("1\n").succeed().await?;
    let mut mailer = running.cli("consume t --group mailer").spawn()?;
    until_counted_as_service(running.data(), "mailer").await?;
    mailer.terminate().await?;
    // The group has no offset in the added partition.
    running.cli("topic alter t --partitions 2").succeed().await?;
    running.cli("produce t --partition 1").input("2\n").succeed().await?;
    running.cli("topic delete t").succeed().await?;
    until_problems(&running, |list| list.contains("The topic was deleted") && list.contains("mailer")).await.map(drop)
}

#[tokio::test]
async fn a_deleted_topic_is_reported_only_by_the_subscription_that_missed_events() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "subscription.orders.max.pending = 1").await?;
    let running = project.run().await?;
    project.send(1..=1).await?;
    until(&project.orders().await?, "SELECT count(*) = 1 FROM pillion.received_events").await?;
    project.send(2..=2).await?;
    project.until_received(&running, 2).await?;
    // The deletion would interrupt a first backup that is still running, which is a problem of its own.
    project.command("backup now").succeed().await?;
    project.command("topic delete").arg(EVENTS).succeed().await?;
    let payments = project.postgres.connect_to("payments").await?;
    until(&payments, "SELECT count(*) = 0 FROM pillion.received_events_offsets").await?;
    project.execute("DELETE FROM pillion.received_events").await?;
    let problems = until_problems(&running, |list| list.contains("was deleted")).await?;
    // This process was given two files, so the printed command names them.
    project.in_folder("relay", &printed_command(&problems, "subscription reset orders")?).succeed().await?;
    until_healthy(&running).await
}

#[tokio::test]
async fn deleting_a_one_off_group_ends_the_warning_about_its_expired_records() -> Result<()> {
    let settings = ["log.retention.check.interval.ms=100", "group.initial.rebalance.delay.ms=0"];
    let running = Pillion::server("broker").set(settings).start().await?;
    running.cli("produce t").input("1\n2\n").succeed().await?;
    running.cli("consume t --group one-off --count 1").succeed().await?;
    running.cli("topic alter t --set retention.ms=1").succeed().await?;
    let problems = until_problems(&running, |list| list.contains("records-expired")).await?;
    running.cli(&printed_command(&problems, "group delete")?).succeed().await?;
    until_healthy(&running).await
}
