//! A type's first handler gets the events that were set aside from the topics.

use anyhow::Result;
use pillion_client::{Compression, ProducerRecord};
use pillion_test_kit::{Pillion, wait_for};

use crate::scene::{Scene, record, words};

const SKIPPED: &str = "SELECT coalesce(sum(skipped), 0) FROM received_events_types";

#[tokio::test(flavor = "multi_thread")]
async fn a_late_handler_gets_all_events_in_order_through_half_of_a_small_table_and_a_kill() -> Result<()> {
    let scene = Scene::start().await?;
    scene.broker.cli("topic create orders -p 3").succeed().await?;
    let mut running = scene.subscribe(&["max.pending=400"])?;
    scene.request("Placed").await?;
    let send = async |numbers: std::ops::Range<u32>| {
        let event = |number: u32| record(&format!("{}{number:05}#{number}:Imported", number % 10));
        scene.send(numbers.map(event).collect(), Compression::Lz4).await
    };
    send(0..3000).await?;
    scene.until(SKIPPED, "3000").await?;
    assert_eq!(words(&scene.database, "SELECT count(*) FROM received_events").await?, "0");

    assert_eq!(scene.request("Placed,Imported").await?, "");
    send(3000..3020).await?;
    let counts = "SELECT count(*) FILTER (WHERE retry_at IS NULL), count(retry_at) FROM received_events";
    scene.until(counts, "200 20").await?;
    scene.produce("0:Placed").await?;
    scene.until("SELECT count(*) FROM received_events", "221").await?;
    scene.command("discard billing --seq 3021").succeed().await?;
    let refusal = scene.command("redeliver billing --all --yes").fail().await?;
    assert!(refusal.contains("a new handler is still getting earlier events"), "{refusal}");
    // The other half is free for other types.
    scene.produce("a1:Placed").await?;
    wait_for("the other type", || async { Ok((scene.handle("Placed").await? == "a1").then_some(())) }).await?;

    scene.database.batch_execute("CREATE TABLE effects (place serial, key text, id integer)").await?;
    let handle =
        "INSERT INTO effects (key, id) SELECT key, id::integer FROM received_events_take_types('{Imported}', 400, 400)";
    scene.until(&format!("{handle}; SELECT count(*) > 1000 FROM effects"), "t").await?;
    running.kill().await?;
    let _running = scene.subscribe(&["max.pending=400"])?;
    scene.until(&format!("{handle}; SELECT count(*) FROM effects"), "3020").await?;
    let misplaced = "SELECT count(*) FILTER (WHERE id / 10 <> number), min(place) FILTER (WHERE id >= 3000) > 2800
        FROM (SELECT id, place, row_number() OVER (PARTITION BY key ORDER BY place) - 1 AS number FROM effects) e";
    assert_eq!(words(&scene.database, &format!("{misplaced}; {SKIPPED}")).await?, "0 t 0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn it_omits_discarded_and_given_up_events_and_those_from_before_the_start() -> Result<()> {
    let scene = Scene::start().await?;
    scene.produce("a1#1:Refunded").await?;
    let _running = scene.subscribe(&["auto.offset.reset=latest"])?;
    scene.until("SELECT next_offset FROM received_events_offsets", "1").await?;
    // The two events of the key d have one id, and the last record repeats one of them.
    scene.produce("b1#2:Refunded c1#3:Viewed d1#4:Refunded d2#4:Refunded d1#4:Refunded").await?;
    scene.until_received("b1 c1 d1 d2").await?;
    scene.command("discard billing --seq 1").succeed().await?;
    scene.request("Placed").await?;
    scene.command("ignore billing --type Viewed").succeed().await?;
    scene.run_workers("Placed", "6 days 23 hours").await?;

    let messages = scene.request("Refunded,Viewed").await?;
    assert!(messages.contains("--ignored --type Viewed") && !messages.contains("--type Refunded"), "{messages}");
    scene.until_caught_up().await?;
    assert_eq!(scene.handle("Refunded,Viewed").await?, "d1 d2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_goes_before_a_failing_later_one_but_not_beside_a_running_one() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.request("Shipped").await?;
    scene.produce("a1:Placed a2:Shipped c1:Placed c2:Shipped d1:Placed d2:Shipped").await?;
    scene.until_received("a2 c2 d2").await?;
    let worker = scene.postgres.connect().await?;
    assert_eq!(words(&worker, "BEGIN; SELECT payload FROM received_events_take_types('{Shipped}')").await?, "a2");

    scene.request("Placed,Shipped").await?;
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid' AND query ~ '_catch_up'";
    scene.until(waiting, "1").await?;
    scene.produce("b1:Shipped").await?;
    // The other keys neither wait for that handler, nor count as failing.
    scene.until_received("a2 c1 c2 d1 d2 b1").await?;
    assert_eq!(scene.handle("Placed,Shipped").await?, "c1 c2 d1 d2 b1");
    worker.batch_execute("ROLLBACK; SELECT received_events_fail(2, 'no such order')").await?;
    scene.until_received("a1 a2").await?;
    scene.command("retry billing --all").succeed().await?;
    assert_eq!(scene.handle("Shipped").await?, "");
    assert_eq!(scene.handle("Placed,Shipped").await?, "a1 a2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn it_waits_for_missing_events_that_are_published_again_with_earlier_times() -> Result<()> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.request("Placed").await?;
    scene.produce("a1#1:Refunded a2#2:Refunded").await?;
    scene.until(SKIPPED, "2").await?;
    let minute_ago_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64 - 60_000;
    let republish = async |word| {
        scene.send(vec![ProducerRecord { timestamp_ms: Some(minute_ago_ms), ..record(word) }], Compression::None).await
    };
    running.terminate().await?;
    Pillion::new("topic records delete orders --before 2 -b").arg(scene.broker.address()).succeed().await?;
    republish("a1#1:Refunded").await?;

    scene.request("Placed,Refunded").await?;
    let _running = scene.subscribe(&[])?;
    scene.until_received("a1").await?;
    scene.produce("a3#3:Refunded").await?;
    scene.until_received("a1 a3").await?;
    republish("a2#2:Refunded").await?;
    scene.until_caught_up().await?;
    assert_eq!(scene.handle("Refunded").await?, "a1 a2 a3");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_handler_is_told_of_events_that_have_expired_meanwhile() -> Result<()> {
    let scene = Scene::start().await?;
    let running = scene.subscribe(&["topics=orders,stock"])?;
    scene.request("Placed").await?;
    scene.produce("a1:Refunded a2:Refunded").await?;
    scene.send(vec![ProducerRecord { topic: "stock".into(), ..record("b1:Refunded") }], Compression::None).await?;
    scene.until(SKIPPED, "3").await?;
    Pillion::new("topic records delete orders --before 1 -b").arg(scene.broker.address()).succeed().await?;

    scene.request("Placed,Refunded").await?;
    scene.until_caught_up().await?;
    scene.until("SELECT payload FROM received_events ORDER BY payload", "a2 b1").await?;
    running.log_with("has missed events").await?;
    let message = scene.request("Placed,Refunded").await?;
    assert!(message.contains("has ignored earlier events of the type \"Refunded\": 1."), "{message}");
    Ok(())
}
