//! Consumer groups of which the backup has no offsets.

use std::mem::ManuallyDrop;
use std::time::Duration;

use anyhow::Result;
use pillion_test_kit::wait_for;
use pillion_test_postgres::HeldPort;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message};

use crate::empty_volume::{AUTOMATIC, shorten_heartbeat};
use crate::scene::{Scene, now, produce, start};

async fn next(consumer: &BaseConsumer) -> Result<String> {
    let poll = || async { Ok(consumer.poll(Duration::ZERO).and_then(Result::ok).map(|record| record.detach())) };
    Ok(String::from_utf8(wait_for("a record", poll).await?.payload().unwrap().to_vec())?)
}

#[tokio::test]
async fn a_group_without_offsets_skips_nothing_and_keeps_its_reset_policy() -> Result<()> {
    let (scene, port) = (Scene::new()?, HeldPort::any()?);
    let join = |topic: &str, reset: &str, protocol: &str| {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", port.address().to_string())
            .set("group.id", format!("{topic}-{reset}-{protocol}"))
            .set("group.protocol", protocol)
            .set("auto.offset.reset", reset)
            .set("enable.auto.commit", "false")
            .set("reconnect.backoff.max.ms", "200")
            .create()?;
        consumer.subscribe(&[topic])?;
        anyhow::Ok(consumer)
    };
    let server = scene.broker("data").set(AUTOMATIC).listen(port.address());
    let original = start(server.clone()).await?;
    produce(&original, "old\n").await?;
    now(&original).succeed().await?;
    // It would never finish closing without a broker, so a failure must not drop it.
    let survivor = ManuallyDrop::new(join("numbers", "earliest", "consumer")?);
    assert_eq!(next(&survivor).await?, "old");
    scene.lose_disk(original).await?;
    shorten_heartbeat(&scene)?;
    let restored = start(server).await?;
    assert_eq!(next(&survivor).await?, "old", "its group is newer than the backup");
    drop(ManuallyDrop::into_inner(survivor));

    produce(&restored, "new\n").await?;
    restored.cli("produce later").input("first\n").succeed().await?;
    // A member whose session has expired joins like a new one.
    for (topic, reset, first) in
        [("numbers", "latest", "new"), ("numbers", "earliest", "old"), ("later", "latest", "first")]
    {
        assert_eq!(next(&join(topic, reset, "classic")?).await?, first);
    }
    Ok(())
}
