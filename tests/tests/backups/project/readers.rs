//! Retention, compaction and pruning wait for the readers that have yet to read a record.

use anyhow::Result;
use pillion_test_kit::{Pillion, Running, wait_for};

use super::{Project, TEN_SLOTS, until_counted_as_service, until_problems};
use crate::scene::{EVENTS, consume, lines, until};

const SHORT_RETENTION: [&str; 3] = ["log.retention.ms=1000", "log.retention.check.interval.ms=200", "log.roll.ms=200"];
const QUICK_COMPACTION: [&str; 4] = [
    "log.roll.ms=1",
    "log.cleaner.backoff.ms=100",
    "log.cleaner.min.cleanable.ratio=0",
    "log.cleaner.delete.retention.ms=1",
];

async fn until_empty(running: &Running, topic: &str) -> Result<()> {
    wait_for("the expiry", || async { Ok(consume(running, topic).await?.is_empty().then_some(())) }).await
}

/// Returns once retention has removed a record that is newer than all others, from a topic without readers.
async fn until_retention_has_passed(running: &Running) -> Result<()> {
    running.cli("produce unread").input("1\n").succeed().await?;
    until_empty(running, "unread").await
}

async fn set_payments_reachable(project: &Project, is_reachable: bool) -> Result<()> {
    project.execute(&format!("ALTER DATABASE payments ALLOW_CONNECTIONS {is_reachable}")).await?;
    project.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'payments'").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_is_down_keeps_the_events_of_a_topic_that_it_has_never_seen() -> Result<()> {
    let project = Project::new(TEN_SLOTS, &SHORT_RETENTION.join("\n")).await?;
    let running = project.run().await?;
    running.until_ready().await?;
    set_payments_reachable(&project, false).await?;
    project.send(1..=3).await?;
    project.until_confirmed().await?;
    until_retention_has_passed(&running).await?;
    assert_eq!(consume(&running, EVENTS).await?, lines(1..=3));

    set_payments_reachable(&project, true).await?;
    assert_eq!(project.until_received(&running, 3).await?, lines(1..=3));
    until_empty(&running, EVENTS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_backups_pruning_keeps_the_rows_that_a_subscription_lacks() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "outbox.retention.ms = '2s'").await?;
    project.edit("pillion.toml", "\nbackup =", "\n# backup =")?;
    let (running, orders) = (project.run().await?, project.orders().await?);
    project.send(1..=1).await?;
    project.until_received(&running, 1).await?;
    let is_pruned = "SELECT count(*) = 0 FROM pillion.outbox";
    until(&orders, is_pruned).await?;

    set_payments_reachable(&project, false).await?;
    project.send(2..=2).await?;
    until(&orders, "SELECT coalesce(min(created_at) < now() - interval '10 s', true) FROM pillion.outbox").await?;
    project.command("outbox prune --connector orders --older-than 1s").output().await?;
    assert!(!orders.query_one(is_pruned, &[]).await?.get::<_, bool>(0), "{}", running.log());

    set_payments_reachable(&project, true).await?;
    until(&orders, is_pruned).await
}

#[tokio::test]
async fn groups_keep_their_unread_records_unless_a_limit_overrides_that() -> Result<()> {
    let running = Pillion::server("broker").set(SHORT_RETENTION).start().await?;
    for (topic, reader) in
        [("orders", "--group billing"), ("jobs", "--share-group workers"), ("limited", "--group audit")]
    {
        running.cli("topic create --config retention.ms=-1").arg(topic).succeed().await?;
        running.cli("produce").arg(topic).input("1\n").succeed().await?;
        running.cli(&format!("consume {topic} {reader} --count 1")).succeed().await?;
        running.cli("produce").arg(topic).input("2\n").succeed().await?;
    }
    running.cli("topic alter orders jobs --unset retention.ms").succeed().await?;
    running.cli("topic alter limited --set retention.ms=1000").succeed().await?;
    until_retention_has_passed(&running).await?;
    until_empty(&running, "limited").await?;
    assert!(consume(&running, "orders").await?.ends_with("2\n"));
    assert!(consume(&running, "jobs").await?.ends_with("2\n"));

    running.cli("consume jobs --share-group workers --count 1").succeed().await?;
    running.cli("group delete billing").succeed().await?;
    until_empty(&running, "jobs").await?;
    until_empty(&running, "orders").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_keeps_the_topic_of_a_consumer_that_has_stopped_before_its_others() -> Result<()> {
    let running = Pillion::server("broker").set(SHORT_RETENTION).set(["ui.stuck.time.ms=1000"]).start().await?;
    running.cli("topic create orders refunds --config retention.ms=-1").succeed().await?;
    running.cli("produce refunds").input("1\n").succeed().await?;
    running.cli("consume refunds --group billing --count 1").succeed().await?;
    let _remaining = running.cli("consume orders --group billing").spawn()?;
    running.cli("produce orders").input("1\n").succeed().await?;
    until_counted_as_service(running.data(), "billing").await?;

    running.cli("produce refunds").input("2\n").succeed().await?;
    running.cli("topic alter refunds --unset retention.ms").succeed().await?;
    until_retention_has_passed(&running).await?;
    assert!(consume(&running, "refunds").await?.ends_with("2\n"));
    Ok(())
}

#[tokio::test]
async fn with_kafkas_variables_retention_does_not_wait() -> Result<()> {
    let variables = [("PILLION_KAFKA_ENVIRONMENT", "true"), ("KAFKA_NUM_PARTITIONS", "1")];
    let running = Pillion::server("broker").set(SHORT_RETENTION).envs(variables).start().await?;
    running.cli("topic create orders --config retention.ms=-1").succeed().await?;
    running.cli("produce orders").input("1\n2\n").succeed().await?;
    running.cli("consume orders --group billing --count 1").succeed().await?;
    running.cli("topic alter orders --unset retention.ms").succeed().await?;
    until_empty(&running, "orders").await
}

#[tokio::test]
async fn compaction_keeps_the_changes_and_the_deletes_that_a_group_has_not_read() -> Result<()> {
    let running = Pillion::server("broker").set(QUICK_COMPACTION).start().await?;
    let topics = ["copied", "lagging", "unread"];
    running.cli("topic create --config cleanup.policy=compact").args(topics).succeed().await?;
    running.cli("topic alter lagging --set max.compaction.lag.ms=1").succeed().await?;
    let produce = async |topic: &str, line: &str| running.cli("produce -K = -Z").arg(topic).input(line).succeed().await;
    let read = async |topic: &str, flags: &str| {
        running.cli(&format!("consume {topic} --exit-at-end --format %k=%s; {flags}")).succeed().await
    };
    for topic in topics {
        produce(topic, "a=1\n").await?;
        if topic != "unread" {
            assert_eq!(read(topic, &format!("--group {topic}")).await?, "a=1;");
        }
        produce(topic, "a=2\n").await?;
        produce(topic, "a=\n").await?;
    }
    let until_compacted = async |done: &str| {
        wait_for("the compaction", || async {
            for topic in topics {
                produce(topic, "filler=1\n").await?;
            }
            Ok((!read(done, "").await?.contains("a=")).then_some(()))
        })
        .await
    };
    until_compacted("unread").await?;
    assert!(read("copied", "--group copied").await?.starts_with("a=2;a=;"));
    assert!(read("lagging", "--group lagging").await?.contains("a=;"));
    until_compacted("copied").await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_topic_that_a_stopped_service_has_not_read_is_a_critical_loss() -> Result<()> {
    let running = Pillion::server("broker").set(["ui.stuck.time.ms=1000"]).start().await?;
    running.cli("produce orders").input("1\n").succeed().await?;
    let mut service = running.cli("consume orders --group billing").spawn()?;
    until_counted_as_service(running.data(), "billing").await?;
    service.terminate().await?;
    running.cli("produce orders").input("2\n").succeed().await?;
    running.cli("topic delete orders").succeed().await?;
    let problems = until_problems(&running, |list| list.contains("lossId") && !list.contains("group-stalled")).await?;
    assert!(problems.contains("billing") && problems.contains("critical"), "{problems}");
    Ok(())
}
