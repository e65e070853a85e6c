//! The order of several topics' events when a subscription catches up.

use anyhow::Result;
use pillion_client::{Compression, ProducerRecord};

use crate::scene::{Scene, record};

#[tokio::test(flavor = "multi_thread")]
async fn backlogs_are_delivered_in_the_order_of_their_times() -> Result<()> {
    let scene = Scene::start().await?;
    for topic in ["alarms", "idle", "orders"] {
        scene.broker.cli("topic create -p 3").arg(topic).succeed().await?;
    }
    let mut time = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64 - 3_600_000;
    let mut total = 0;
    // The second round starts from stored positions. Some batches exceed a fetch, a poll or the decoder's small limit.
    for compression in [Compression::None, Compression::Zstd] {
        for (step, (count, bytes)) in
            [(1200, 300), (1, 1), (3, 400_000), (20, 10), (3, 60_000)].repeat(3).into_iter().enumerate()
        {
            (time, total) = (time + 10_000, total + count);
            let event = |index| ProducerRecord {
                topic: ["orders", "alarms"][step % 2].into(),
                partition: Some(index % 3),
                timestamp_ms: Some(time),
                ..record(&"x".repeat(bytes))
            };
            scene.send((0..count).map(event).collect(), compression).await?;
        }
        let mut running = scene.subscribe(&["topics=alarms,idle,orders"])?;
        scene.until("SELECT count(*) FROM received_events", &total.to_string()).await?;
        running.terminate().await?;
    }
    let steps = "SELECT record_time < lag(record_time) OVER (ORDER BY seq) AS is_late FROM received_events";
    scene.until(&format!("SELECT count(*) FROM ({steps}) s WHERE is_late"), "0").await
}
