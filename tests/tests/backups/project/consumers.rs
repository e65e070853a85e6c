//! Kafka consumers with their default settings, declared topics and added partitions.

use anyhow::Result;
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::Server;

use super::{INSERT, Project, TEN_SLOTS, until_healthy, until_problems};
use crate::scene::{EVENTS, lines, until};

async fn consume_in_group(running: &Running, flags: &str) -> Result<String> {
    running.cli(&format!("consume {EVENTS} --group billing --exit-at-end {flags}")).succeed().await
}

/// Waits until the subscriptions have committed to their groups too.
async fn until_subscriptions_caught_up(running: &Running) -> Result<()> {
    for service in super::SERVICES {
        let series = format!(r#"pillion_group_lag_records{{group="pillion-subscription-{service}",topic="{EVENTS}"}}"#);
        wait_for("no lag", || async { Ok(running.metric(&series).await.ok().filter(|lag| *lag == 0.0)) }).await?;
    }
    Ok(())
}

#[tokio::test]
async fn keys_move_to_added_partitions_only_on_request_and_once_every_group_has_caught_up() -> Result<()> {
    let settings = format!(
        "declared.topics = ['{EVENTS}']\ntopic.creation.default = {{ partitions = 5, retention.ms = 987654321 }}"
    );
    let project = Project::new(TEN_SLOTS, &settings).await?;
    let running = project.run().await?;
    assert_eq!(consume_in_group(&running, "").await?, "");
    project.send(1..=3).await?;
    project.assert_delivered(&running, 3).await?;
    assert_eq!(consume_in_group(&running, "").await?, lines(1..=3));
    assert!(running.cli("topic describe --json").arg(EVENTS).succeed().await?.contains("987654321"));
    running.cli("topic alter --partitions 3").arg(EVENTS).succeed().await?;
    project.stop(running).await?;

    let partitions =
        async |running: &Running| running.cli("consume --exit-at-end --format %p").arg(EVENTS).succeed().await;
    let running = project.run().await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    until_problems(&running, |list| list.contains("only 1 of the 3 partitions") && list.contains("=current")).await?;
    until_subscriptions_caught_up(&running).await?;
    project.stop(running).await?;

    let run_with_all_partitions = project.command("run --set topic.key.partitions=current");
    let running = run_with_all_partitions.clone().start().await?;
    project.send(5..=5).await?;
    project.assert_delivered(&running, 5).await?;
    until_problems(&running, |list| list.contains("partitions-unused") && list.contains("billing")).await?;
    assert_eq!(partitions(&running).await?, "00000");
    assert_eq!(consume_in_group(&running, "").await?, lines(4..=5));
    until_subscriptions_caught_up(&running).await?;
    project.stop(running).await?;

    let running = run_with_all_partitions.start().await?;
    project.send(6..=6).await?;
    assert_eq!(project.until_received(&running, 6).await?, lines(1..=6));
    until_healthy(&running).await?;
    let in_added_partition = consume_in_group(&running, "--from end --format %p:%s").await?;
    assert!(["1:6", "2:6"].contains(&in_added_partition.trim()), "{in_added_partition}");
    Ok(())
}

#[tokio::test]
async fn keys_stay_in_their_partitions_with_any_number_of_topics() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let send = format!("{INSERT} SELECT 't' || n, 'k', 'Placed', '1' FROM generate_series(1, 140) n");
    let until_received = async |count: u32| {
        until(&project.payments().await?, &format!("SELECT count(*) = {count} FROM pillion.received_events")).await
    };
    let running = project.run().await?;
    project.execute(&send).await?;
    until_received(140).await?;
    running.cli("topic alter outbox.event.t140 --partitions 3").succeed().await?;
    project.stop(running).await?;

    let running = project.run().await?;
    project.execute(&send).await?;
    until_received(280).await?;
    assert_eq!(running.cli("consume outbox.event.t140 --exit-at-end --format %p").succeed().await?, "00");
    Ok(())
}

#[tokio::test]
async fn a_group_of_a_declared_topic_continues_after_a_restore() -> Result<()> {
    let project = Project::new(TEN_SLOTS, &format!("declared.topics = ['{EVENTS}:2']")).await?;
    let running = project.run_with_history().await?;
    assert_eq!(consume_in_group(&running, "").await?, lines(1..=3));
    project.command("backup now").succeed().await?;
    project.send(4..=5).await?;
    project.until_confirmed().await?;
    project.lose_volume(running).await?;

    let running = project.run().await?;
    project.send(6..=6).await?;
    project.assert_delivered(&running, 6).await?;
    assert_eq!(consume_in_group(&running, "--from end").await?, lines(4..=6));
    Ok(())
}

#[tokio::test]
async fn a_captured_row_stays_in_its_partition_of_a_declared_topic() -> Result<()> {
    let server = Server::start().await?;
    let database = server.connect().await?;
    database.batch_execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 10)").await?;
    let settings = ["declared.topics=pillion.public.t:1", "topic.creation.default.cleanup.policy=compact"];
    let command = Pillion::server("run --capture tables --table public.t --auto-init --postgres").arg(server.url());
    let mut running = command.set(settings).start().await?;
    running.cli("consume pillion.public.t --count 10").succeed().await?;
    assert!(running.cli("topic describe pillion.public.t").succeed().await?.contains("compact"));
    running.cli("topic alter pillion.public.t --partitions 3").succeed().await?;
    running.terminate().await?;
    running.restart().await?;
    database.batch_execute("DELETE FROM t").await?;
    let partitions = running.cli("consume pillion.public.t --count 30 --format %p").succeed().await?;
    assert_eq!(partitions.replace('\n', ""), "0".repeat(30));
    Ok(())
}

#[tokio::test]
async fn a_declared_topic_that_cannot_be_created_is_a_problem_until_it_exists() -> Result<()> {
    let running = Pillion::server("broker").set(["declared.topics=a.b,a_b"]).start().await?;
    let problems = until_problems(&running, |list| list.contains("declared-topic-failed")).await?;
    assert!(problems.contains("a_b collides with a.b"), "{problems}");
    // A topic that was deleted on purpose is not a failure.
    running.cli("topic delete a.b").succeed().await?;
    running.cli("topic create a_b").succeed().await?;
    until_healthy(&running).await
}
