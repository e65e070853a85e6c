//! Topics that are deleted under a connector return with their configured partitions and settings.

use anyhow::{Context, Result};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::Server;

const TOPIC: &str = "outbox.event.order";

fn connector(postgres: &Server, broker: &Running) -> Pillion {
    let settings = ["topic.creation.default.partitions=3", "topic.creation.default.cleanup.policy=compact"];
    Pillion::connector(&postgres.url(), broker.address()).arg("--auto-init").set(settings)
}

async fn until_keys(broker: &Running, topic: &str, expected: &str) -> Result<()> {
    wait_for(expected, || async {
        let consume = broker.cli("consume --read-committed --exit-at-end --format %k,").arg(topic);
        let mut keys: Vec<_> =
            consume.output().await?.1.split_terminator(',').map(|key| key.trim().to_owned()).collect();
        keys.sort();
        Ok((keys.join(" ").trim() == expected).then_some(()))
    })
    .await
}

async fn assert_configured(broker: &Running, topic: &str, partitions: usize) -> Result<()> {
    let described = broker.cli("topic describe --json").arg(topic).json().await?;
    assert_eq!(described[0]["partitions"].as_array().map(Vec::len), Some(partitions), "{described}");
    assert_eq!(described[0]["configs"]["cleanup.policy"], "compact");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_topic_returns_as_configured_whoever_creates_it() -> Result<()> {
    for setting in ["delivery=exactly-once", "delivery=at-least-once"] {
        let (postgres, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
        let client = postgres.connect().await?;
        broker.cli("topic create -p 5").arg(TOPIC).succeed().await?;
        let mut running = connector(&postgres, &broker).set([setting]).spawn()?;
        until_streaming(&client, 1).await?;
        Rows::of("order").key("first").insert(&client).await?;
        until_keys(&broker, TOPIC, "first").await?;

        for (key, is_recreated) in [("missing", false), ("recreated", true)] {
            broker.cli("topic delete").arg(TOPIC).succeed().await?;
            if is_recreated {
                broker.cli("topic create -p 1").arg(TOPIC).succeed().await?;
            }
            Rows::of("order").key(key).insert(&client).await?;
            until_keys(&broker, TOPIC, key).await.with_context(|| running.log())?;
            assert_configured(&broker, TOPIC, 3).await?;
        }
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_was_recreated_while_the_connector_was_down_may_have_other_partitions() -> Result<()> {
    let (postgres, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
    let client = postgres.connect().await?;
    for (key, partitions) in [("first", "5"), ("second", "1")] {
        broker.cli("topic create").args([TOPIC, "-p", partitions]).succeed().await?;
        let mut running = connector(&postgres, &broker).spawn()?;
        until_streaming(&client, 1).await?;
        Rows::of("order").key(key).insert(&client).await?;
        until_keys(&broker, TOPIC, key).await.with_context(|| running.log())?;
        running.terminate().await?;
        if key == "first" {
            broker.cli("topic delete").arg(TOPIC).succeed().await?;
        }
    }
    assert_configured(&broker, TOPIC, 3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_topic_returns_with_its_record() -> Result<()> {
    let (postgres, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
    let client = postgres.connect().await?;
    let mut running = connector(&postgres, &broker).spawn()?;
    until_streaming(&client, 1).await?;
    Rows::of("order").key("a").insert(&client).await?;
    until_keys(&broker, TOPIC, "a").await?;
    let system: String = client.query_one("SELECT system_identifier::text FROM pg_control_system()", &[]).await?.get(0);
    let slot: String = client.query_one("SELECT slot_name::text FROM pg_replication_slots", &[]).await?.get(0);
    let progress = format!("__pillion-progress-{system}-{slot}");

    let read_headers = async |end: &str| {
        let command = format!("consume --read-committed -o beginning {end} -f %h {progress}");
        let output = broker.cli(&command).command()?.output().await?;
        anyhow::Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let has_anchor = || async { Ok(read_headers("-e").await?.contains("anchor={").then_some(())) };
    pillion_test_kit::wait_for("the first anchor", has_anchor).await?;

    broker.cli("topic delete").arg(&progress).succeed().await?;
    Rows::of("order").key("b").insert(&client).await?;
    until_keys(&broker, TOPIC, "a b").await.with_context(|| running.log())?;
    assert_configured(&broker, &progress, 1).await?;
    let headers = read_headers("--count 1").await?;
    assert!(headers.contains("anchor={") && headers.contains(r#"keyed-v1=["public.outbox"]"#), "{headers}");

    running.terminate().await?;
    Rows::of("order").key("c").insert(&client).await?;
    let mut running = connector(&postgres, &broker).spawn()?;
    until_keys(&broker, TOPIC, "a b c").await.with_context(|| running.log())?;
    running.terminate().await
}
