//! `pillion subscription redeliver`, and the resets after which events are handled again.

use anyhow::Result;
use pillion_client::{Compression, ProducerRecord};
use pillion_test_kit::Pillion;
use serde_json::json;

use crate::scene::{Scene, record, words};

const ALL: &str = "Placed,Paid,Viewed";

fn in_topic(topic: &str, words: &str) -> Vec<ProducerRecord> {
    words.split(' ').map(|word| ProducerRecord { topic: topic.into(), ..record(word) }).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_library_learns_that_an_event_is_a_redelivery_and_not_just_a_retry() -> Result<()> {
    let scene = Scene::start().await?;
    scene.produce("a1#1:Placed b1#2:Placed").await?;
    let _running = scene.subscribe(&[])?;
    scene.until_received("a1 b1").await?;
    let retry =
        "SELECT received_events_fail(seq, 'busy') FROM received_events; UPDATE received_events SET retry_at = now()";
    scene.database.batch_execute(retry).await?;
    let take =
        "BEGIN; SELECT is_redelivery FROM received_events_start('{Placed}', NULL, 60); CLOSE pillion_attempt; COMMIT;";
    assert_eq!(words(&scene.database, &take.repeat(2)).await?, "f f");

    scene.command("redeliver billing --id 2 --yes").succeed().await?;
    assert_eq!(words(&scene.database, take).await?, "t");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_chosen_events_are_handled_again() -> Result<()> {
    let scene = Scene::start().await?;
    let now_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let mut records = in_topic("orders", "a1#1:Placed b1#2:Placed a2#3:Paid a1#1:Placed");
    records.extend(in_topic("stock", "a3#4:Paid c1:Placed"));
    for (index, record) in records.iter_mut().enumerate() {
        record.timestamp_ms = Some(now_ms - 3_600_000 * (6 - index as i64));
    }
    scene.send(records, Compression::Gzip).await?;
    let _running = scene.subscribe(&["topics=orders,stock"])?;
    scene.until_received("a1 b1 a2 a3 c1").await?;
    scene.handle(ALL).await?;
    let state =
        "SELECT topic, next_offset FROM received_events_offsets ORDER BY 1; SELECT count(*) FROM received_events_ids";
    let before = words(&scene.database, state).await?;

    for (flags, expected) in [
        ("--id 2 --id 4", "b1 a3"),
        ("--key a", "a1 a2 a3"),
        ("--key a --type Paid", "a2 a3"),
        ("--topic stock", "a3 c1"),
        ("--since 330m --until 210m", "b1 a2"),
        ("--all", "a1 b1 a2 a3 c1"),
    ] {
        let refusal = scene.command(&format!("redeliver billing {flags}")).fail().await?;
        assert!(refusal.contains("add --yes"), "{refusal}");
        scene.command(&format!("redeliver billing {flags} --dry-run")).succeed().await?;
        assert_eq!(scene.handle(ALL).await?, "");
        let printed = scene.command(&format!("redeliver billing {flags} --yes")).succeed().await?;
        assert!(printed.contains(&format!("a second time: {} events", expected.split(' ').count())), "{printed}");
        assert_eq!(scene.handle(ALL).await?, expected, "{flags}");
    }
    assert!(scene.command("redeliver billing --id 2 --id 9 --yes").fail().await?.contains("could not be found"));
    assert_eq!(scene.handle(ALL).await?, "b1");
    assert_eq!(words(&scene.database, state).await?, before);

    for (flags, expected) in
        [("--id 9", "no event"), ("--topic other", "not subscribed"), ("--since 1h --until 2h", "before --until")]
    {
        let error = scene.command(&format!("redeliver billing --yes {flags}")).fail().await?;
        assert!(error.contains(expected), "{flags}: {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_applies_each_event_once_and_in_order() -> Result<()> {
    for rebuild in ["redeliver billing --all --yes", "reset billing --all-topics --to start --forget-ids --execute"] {
        let scene = Scene::start().await?;
        let _running = scene.subscribe(&[])?;
        scene.produce("a1#1:Placed a2#2:Viewed a3:Placed").await?;
        scene.until_received("a1 a2 a3").await?;
        scene.request("Placed").await?;
        assert_eq!(scene.handle("Placed").await?, "a1 a3");
        scene.produce("a4#4:Placed a5:Placed").await?;
        scene.until_received("a4 a5").await?;
        scene.database.batch_execute("SELECT received_events_fail(4, 'the model is wrong')").await?;

        scene.command(rebuild).succeed().await?;
        scene.produce("a6#6:Placed").await?;
        scene.until("SELECT count(*) FROM received_events WHERE payload = 'a6'", "1").await?;
        scene.run_workers(ALL, "5 seconds").await?;
        scene.until_caught_up().await?;
        assert_eq!(scene.handle(ALL).await?, "a1 a2 a3 a4 a5 a6", "{rebuild}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivered_event_waits_for_the_one_of_its_key_that_is_being_handled() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1#1:Placed a2#2:Placed a3#3:Placed").await?;
    scene.until_received("a1 a2 a3").await?;
    let worker = scene.postgres.connect().await?;
    worker.batch_execute("SELECT received_events_take(); COMMIT; BEGIN; SELECT received_events_take()").await?;

    let plan = scene.command("redeliver billing --key a --yes --json").json().await?;
    let counts = json!({ "name": "Placed", "events": 1, "handledBefore": 1, "discarded": 0, "unknown": 0, "waiting": 2, "withoutHandler": 0 });
    assert_eq!(plan["heldKeys"], json!(["a"]));
    assert_eq!((&plan["types"], &plan["redelivered"]), (&json!([counts]), &json!(1)));
    assert_eq!(scene.handle(ALL).await?, "");
    worker.batch_execute("COMMIT").await?;
    // The slow handler has also locked the next event. The command has named the key, and its advice restores the order.
    assert_eq!(scene.handle(ALL).await?, "a3 a1");
    scene.command("redeliver billing --key a --yes").succeed().await?;
    assert_eq!(scene.handle(ALL).await?, "a1 a2 a3");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_ends_with_its_newest_event_although_workers_continue_during_a_redelivery() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1#1:Placed").await?;
    scene.until_received("a1").await?;
    scene.handle(ALL).await?;
    scene.produce("a2#2:Placed b1#3:Placed").await?;
    scene.until_received("a2 b1").await?;
    let waits_for = |event: &str| {
        format!("SELECT count(*) FROM pg_stat_activity WHERE wait_event = '{event}' AND query ~ 'pillion_chosen'")
    };

    // The command has read the topic, and is about to count the events.
    let (blocker, worker) = (scene.postgres.connect().await?, scene.postgres.connect().await?);
    blocker.batch_execute("BEGIN; LOCK received_events_history").await?;
    let mut command = scene.command("redeliver billing --all --yes").spawn()?;
    scene.until(&waits_for("relation"), "1").await?;
    scene.produce("c1#4:Placed a3#5:Placed a4#6:Placed").await?;
    scene.until_received("a2 b1 c1 a3 a4").await?;
    scene.database.batch_execute("DELETE FROM received_events WHERE payload = 'c1'").await?;
    assert_eq!(words(&worker, "BEGIN; SELECT payload FROM received_events_take(2)").await?, "a2 b1");
    blocker.batch_execute("COMMIT").await?;
    scene.until(&waits_for("transactionid"), "1").await?;
    worker.batch_execute("COMMIT").await?;

    assert!(command.ended().await?.success(), "{}", command.log());
    assert_eq!(scene.handle(ALL).await?, "a1 a2 a3 a4");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_respects_what_other_commands_do_after_its_count() -> Result<()> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce("a1#1:Placed a2#2:Placed b1#3:Placed").await?;
    scene.until_received("a1 a2 b1").await?;
    running.terminate().await?;
    scene.database.batch_execute("SELECT received_events_take()").await?;
    scene.command("discard billing --seq 3").succeed().await?;

    // The command has counted the events, and waits to stop the deliveries.
    let blocker = scene.postgres.connect().await?;
    blocker.batch_execute("BEGIN; SELECT FROM received_events_owner FOR UPDATE").await?;
    let mut command = scene.command("redeliver billing --all --yes").spawn()?;
    scene.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid'", "1").await?;
    // Another redelivery of b1 leaves this trace once a worker has handled the event.
    scene.database.batch_execute("DELETE FROM received_events_skipped").await?;
    scene.command("discard billing --seq 2").succeed().await?;
    blocker.batch_execute("COMMIT").await?;

    assert!(command.ended().await?.success(), "{}", command.log());
    assert_eq!(scene.handle(ALL).await?, "a1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_warns_of_a_type_whose_handler_was_removed() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1#1:Booked a2#2:Reserved").await?;
    scene.until_received("a1 a2").await?;
    scene.request("Booked,Reserved").await?;
    scene.handle("Booked,Reserved").await?;
    scene.run_workers("Reserved", "2 minutes").await?;

    let (code, _, warnings) = scene.command("redeliver billing --all --dry-run").output().await?;
    assert!(code == 0 && warnings.contains("no longer handle Booked") && !warnings.contains("Reserved"), "{warnings}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn republishing_names_the_redelivery() -> Result<()> {
    let scene = Scene::start().await?;
    let url = scene.postgres.url();
    Pillion::new("outbox init --apply --postgres").arg(&url).succeed().await?;
    let insert = "INSERT INTO outbox (id, aggregatetype, aggregateid, type) VALUES (gen_random_uuid(), 'order', '1', 'Placed') RETURNING id";
    let id = words(&scene.database, insert).await?;
    let republish = |topics| {
        let command = scene.configured(&format!("outbox republish --connector orders --id {id}"), &[topics]);
        command.set([format!("connector.orders.postgres.url={url}")])
    };
    let printed = republish("topics=outbox.event.order").succeed().await?;
    assert!(printed.contains(&format!("`pillion subscription redeliver billing --id {id}`")), "{printed}");
    assert!(!republish("topics=outbox.event.stock").succeed().await?.contains("redeliver"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ignored_and_discarded_events_come_back_once_by_the_command_in_the_workers_log() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1#1:Viewed b1#1:Placed c1#2:Placed").await?;
    scene.until_received("a1 b1 c1").await?;
    scene.command("discard billing --seq 2").succeed().await?;
    scene.request("Placed").await?;
    scene.run_workers("Placed", "8 days").await?;
    scene.produce("a2:Viewed").await?;
    scene.until("SELECT sum(skipped) FROM received_events_types", "2").await?;
    assert_eq!(scene.handle(ALL).await?, "c1");
    let (_, early, _) = scene.command("redeliver billing --ignored --yes").output().await?;
    assert!(early.contains("has a handler for their type: 2 events"), "{}", early);

    let message = scene.request(ALL).await?;
    scene.produce("a3#3:Viewed").await?;
    scene.until_received("a3").await?;
    assert_eq!(scene.handle(ALL).await?, "a3");
    let command = message.split('`').nth(1).unwrap().strip_prefix("pillion subscription ").unwrap();
    assert!(scene.command("status billing").succeed().await?.contains(command));
    scene.command(command).arg("--yes").succeed().await?;
    assert_eq!(scene.handle(ALL).await?, "a1 a2");
    assert_eq!(scene.request(ALL).await?, "");

    scene.command("redeliver billing --ignored --discarded --yes").succeed().await?;
    assert_eq!(scene.handle(ALL).await?, "b1");
    assert!(scene.command("redeliver billing --ignored --discarded --yes").fail().await?.contains("no event"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_that_names_a_given_up_type_takes_it_up_again() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.request("Placed,Paid").await?;
    scene.run_workers("Placed", "2 minutes").await?;
    // This also works before any event has been ignored.
    scene.command("ignore billing --type Paid").succeed().await?;
    scene.command("redeliver billing --ignored --type Paid --yes").succeed().await?;
    scene.produce("a1#1:Paid a2#2:Placed").await?;
    scene.until_received("a1 a2").await?;
    scene.command("ignore billing --type Paid").succeed().await?;
    for flags in ["", " --type Paid --key b"] {
        assert!(scene.command(&format!("redeliver billing --ignored --yes{flags}")).fail().await?.contains("no event"));
    }

    scene.command("redeliver billing --ignored --type Paid --yes").succeed().await?;
    scene.produce("b1#3:Paid").await?;
    scene.until_received("a1 a2 b1").await?;
    assert_eq!(scene.handle("Placed").await?, "");
    assert_eq!(scene.handle("Placed,Paid").await?, "a1 a2 b1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_events_are_reported_and_their_waiting_rows_are_kept() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1#1:Placed a2#2:Placed").await?;
    scene.until_received("a1 a2").await?;
    let commands = ["redeliver billing --all --yes", "reset billing --all-topics --to start --forget-ids --execute"];
    assert!(!scene.command(commands[0]).succeed().await?.contains("expired"));
    Pillion::new("topic records delete orders --before 1 -b").arg(scene.broker.address()).succeed().await?;

    for command in commands {
        let printed = scene.command(command).succeed().await?;
        assert!(
            printed.contains("The oldest events of orders have expired") && printed.contains("Events before 20"),
            "{printed}"
        );
        scene.until_received("a1 a2").await?;
    }
    assert!(!scene.command("redeliver billing --id 2 --yes").succeed().await?.contains("expired"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_forgets_only_the_events_of_the_topics_that_it_names() -> Result<()> {
    let scene = Scene::start().await?;
    scene.send([in_topic("orders", "a1#1:Placed"), in_topic("stock", "b1#2:Paid")].concat(), Compression::None).await?;
    let _running = scene.subscribe(&["topics=orders,stock"])?;
    scene.until("SELECT count(*) FROM received_events", "2").await?;
    scene.handle(ALL).await?;

    scene.command("reset billing --topic orders --to start --forget-ids --execute").succeed().await?;
    scene.until_received("a1").await?;
    scene.send(in_topic("stock", "b1#2:Paid b2#3:Paid"), Compression::None).await?;
    scene.until_received("a1 b2").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_without_temporary_tables_is_told_what_to_grant() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute("CREATE ROLE relay LOGIN; REVOKE TEMPORARY ON DATABASE postgres FROM PUBLIC").await?;
    scene.command("init billing --role relay --apply").succeed().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1:Placed").await?;
    scene.until_received("a1").await?;
    scene.handle(ALL).await?;

    let url = format!("postgres.url={}", scene.url_of("relay"));
    let redeliver = scene.configured("subscription redeliver billing --all --yes", &[&url]);
    let error = redeliver.fail().await?;
    scene.database.batch_execute(error.split_once("run: ").unwrap().1).await?;
    redeliver.succeed().await?;
    scene.until_received("a1").await
}
