//! With the default settings, a share group drops no job.

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running, wait_for};

use crate::problems::listed;

async fn work(broker: &Running, group: &str, flags: &str) -> Result<String> {
    broker.cli(&format!("consume jobs --share-group {group} {flags}")).succeed().await
}

async fn lag(broker: &Running, group: &str) -> Result<f64> {
    broker.metric(&format!(r#"pillion_group_lag_records{{group="{group}",topic="jobs"}}"#)).await
}

#[tokio::test]
async fn only_a_topics_first_share_group_starts_at_its_beginning() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    broker.cli("produce jobs").input("early\n").succeed().await?;
    assert_eq!(work(&broker, "first", "--count 1").await?, "early\n");

    let produce = async {
        wait_for("the second group's start", || async { Ok(lag(&broker, "second").await.ok()) }).await?;
        broker.cli("produce jobs").input("late\n").succeed().await
    };
    assert_eq!(tokio::try_join!(work(&broker, "second", "--count 1"), produce)?.0, "late\n");
    Ok(())
}

#[tokio::test]
async fn a_failing_job_is_retried_and_reported_until_the_printed_command_rejects_it() -> Result<()> {
    let broker = Pillion::server("broker").set(["group.share.redelivery.backoff.ms=10"]).start().await?;
    broker.cli("produce jobs").input("bad\n").succeed().await?;
    assert_eq!(work(&broker, "workers", "--count 7 --ack release").await?, "bad\n".repeat(7));

    let find = || async { Ok(listed(&broker).await?.into_iter().find(|problem| problem["code"] == "job-failing")) };
    let problem = wait_for("the problem", find).await?;
    let command = problem["fix"].as_str().and_then(|fix| fix.split('`').nth(1)?.strip_prefix("pillion "));
    broker.cli(command.context("the problem names no command")?).succeed().await?;
    broker.cli("produce jobs").input("good\n").succeed().await?;
    assert_eq!(work(&broker, "workers", "--count 1").await?, "good\n");
    wait_for("no problem", || async { Ok(listed(&broker).await?.is_empty().then_some(())) }).await
}

#[tokio::test]
async fn a_delivery_limit_applies_once_it_is_set() -> Result<()> {
    let broker = Pillion::server("broker").set(["group.share.redelivery.backoff.ms=0"]).start().await?;
    broker.cli("produce jobs").input("bad\n").succeed().await?;
    broker.cli("group config workers --set share.delivery.count.limit=2").succeed().await?;
    work(&broker, "workers", "--count 2 --ack release").await?;
    broker.cli("produce jobs").input("good\n").succeed().await?;
    assert_eq!(work(&broker, "workers", "--count 1").await?, "good\n");
    Ok(())
}
