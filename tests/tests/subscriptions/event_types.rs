//! Event types: their limits, a missing handler, and what pillion shows. `model` tests the rules themselves.

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, http};
use pillion_test_postgres::HeldPort;
use serde_json::Value;

use crate::scene::{Scene, until_shown, words};

const COUNTS: &str = "SELECT name, skipped FROM received_events_types WHERE skipped > 0 ORDER BY name";

/// Inserts waiting events with keys of their own. The SQL expression `name` gives the type of the event `n`.
fn insert(name: &str, count: u32) -> String {
    format!(
        "INSERT INTO received_events (id, type, lane, topic, partition, record_offset)
         SELECT gen_random_uuid(), {name}, n, 'orders', 0, n FROM generate_series(1, {count}) n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_handlers_events_hold_their_keys_until_the_command_in_the_workers_log_gives_them_up() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    assert_eq!(scene.request("Placed,Refunded").await?, "");
    // The worker of a rollback starts at once, but a second program does not know the first one's types.
    assert_eq!(scene.request("Viewed").await?, "");
    let message = scene.request("Placed").await?;
    assert!(
        message.contains("\"Refunded\"")
            && message.contains("option for given-up types")
            && !message.contains("Viewed"),
        "{message}"
    );

    scene.run_workers("Placed,Viewed", "30 days").await?;
    scene.produce("a1:Refunded a2:Placed b1:Placed").await?;
    scene.until_received("a1 a2 b1").await?;
    scene.run_workers("Placed,Viewed", "30 days").await?;
    assert_eq!(scene.handle("Placed").await?, "b1");

    let message = scene.request("Placed").await?;
    let command = message.split('`').nth(1).unwrap().strip_prefix("pillion subscription ").unwrap();
    assert!(scene.command(command).succeed().await?.contains("Deleted 1 waiting event"), "{message}");
    assert_eq!(scene.handle("Placed").await?, "a2");
    assert!(!scene.request("Placed").await?.contains("Refunded"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_ends_the_storing_of_other_types_however_many_wait() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&insert("CASE n WHEN 5 THEN 'Placed' ELSE 'Viewed' END", 25_000)).await?;
    scene.request("Placed").await?;
    let _running = scene.subscribe(&[])?;
    scene.until(&format!("SELECT type FROM received_events; {COUNTS}"), "Placed Viewed 24999").await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_may_have_left_their_topics_wait_a_minute_for_the_services_other_programs() -> Result<()> {
    let scene = Scene::start().await?;
    let age = "UPDATE received_events SET record_time = now() - interval '8 days'";
    scene.database.batch_execute(&format!("{}; {age}", insert("(ARRAY['Paid', 'Viewed'])[n]", 2))).await?;
    scene.request("Placed").await?;
    scene.request("Paid").await?;
    scene
        .database
        .batch_execute("UPDATE received_events_workers SET running_since = running_since - interval '1 minute'")
        .await?;
    let _running = scene.subscribe(&[])?;
    scene.until(&format!("SELECT type FROM received_events; {COUNTS}"), "Paid Viewed 1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_in_place_of_types_are_counted_together_and_a_new_type_is_still_caught_up() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&insert("'order-' || n", 1500)).await?;
    scene
        .database
        .batch_execute(&insert("(SELECT string_agg(md5(m::text), '') FROM generate_series(1, 500) m)", 1))
        .await?;
    scene.request("Placed").await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce("a1:Refunded a2:Refunded").await?;
    let totals = "SELECT count(*), sum(skipped) FROM received_events_types";
    scene.until(totals, "1000 1503").await?;

    scene.request("Refunded").await?;
    scene.until_received("a1 a2").await?;
    scene.until(totals, "1001 1501").await?;

    // The types are forgotten together with their events' ids.
    running.terminate().await?;
    let _running = scene.subscribe(&["deduplicate.retention.ms=1000"])?;
    scene.until(totals, "3 0").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_must_be_a_transaction_of_its_own_with_valid_types() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&insert("'Placed'", 1)).await?;
    let request = "SELECT received_events_request('{Placed}')";
    let take = "SELECT received_events_take_types('{Placed}')";
    for (statements, expected) in [
        (format!("{take}; {request}"), "has taken an event"),
        (format!("{request}; {take}"), "has requested event types"),
        (format!("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; {request}"), "READ COMMITTED"),
        ("SELECT received_events_request(NULL)".to_owned(), "1 to 255 bytes"),
        ("SELECT received_events_request(ARRAY['Placed', NULL])".to_owned(), "1 to 255 bytes"),
        ("SELECT received_events_request(ARRAY[''])".to_owned(), "1 to 255 bytes"),
        (
            "SELECT received_events_request(array_agg(n::text)) FROM generate_series(1, 3001) n".to_owned(),
            "at most 3000",
        ),
    ] {
        let error = scene.database.batch_execute(&statements).await.err().with_context(|| statements.clone())?;
        assert!(error.as_db_error().unwrap().message().contains(expected), "{statements}: {error:?}");
    }
    scene.request("Placed").await?;
    assert!(scene.command("ignore billing --type Placed").fail().await?.contains("Remove its handler first"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn skipping_an_oversized_record_does_not_skip_the_unwanted_ones_before_it() -> Result<()> {
    let scene = Scene::start().await?;
    let console = HeldPort::any()?;
    let running = scene
        .configured("cdc", &["max.record.bytes=2000"])
        .set([format!("ui.listen={}", console.address())])
        .spawn()?;
    scene.request("Placed").await?;
    scene.produce("a1:Viewed").await?;
    until_shown(&console, "/api/subscription?name=billing", |seen| seen["types"][1]["setAside"] == 1).await?;
    scene.produce("a2:Viewed").await?;
    scene.produce(&format!("{}:Viewed a3:Viewed", "b".repeat(5000))).await?;
    scene.follow_advice(&running, "the record at offset 2").await?;
    scene.until(COUNTS, "Viewed 3").await?;
    scene.request("Viewed").await?;
    scene.until_received("a1 a2 a3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeline_tells_the_outcomes_apart() -> Result<()> {
    let scene = Scene::start().await?;
    let console = HeldPort::any()?;
    let _running = scene.subscribe_with_console(&console)?;
    assert!(scene.command("ignore billing --type Viewed").succeed().await?.contains("New events still wait"));
    scene.produce("a1#1:Placed a2#2:Viewed a3#3:Refunded a4#4:Placed a5:Refunded a6#6:Placed a7#7:Placed").await?;
    scene.until_received("a1 a2 a3 a4 a5 a6 a7").await?;
    scene.command("discard billing --seq 4,5").succeed().await?;
    scene.request("Placed").await?;
    scene.database.batch_execute("SELECT received_events_take_types('{Placed}')").await?;
    let worker = scene.postgres.connect().await?;
    worker.batch_execute("BEGIN; SELECT received_events_take_types('{Placed}')").await?;

    let address = console.address().to_string();
    let outcomes = || async {
        let timeline = http::get(&address, "/api/timeline?q=a").await?.body;
        let events = timeline["events"].as_array().with_context(|| timeline.to_string())?;
        let all = events
            .iter()
            .flat_map(|event| event["consumers"].as_array().unwrap())
            .filter(|it| it["kind"] == "subscription");
        anyhow::Ok(
            Vec::from_iter(all.map(|it| format!("{}/{}", it["state"], it["outcome"]).replace('"', ""))).join(" "),
        )
    };
    let passed = "passed/handled passed/ignored passed/set-aside passed/discarded passed/discarded";
    assert_eq!(outcomes().await?, format!("{passed} pending/being-handled pending/null"));
    let printed = scene.configured("timeline a", &[]).succeed().await?;
    assert!(printed.contains("billing: no handler, set aside") && printed.contains("billing: handled"), "{printed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_misspelled_type_and_a_removed_handler_are_problems_and_their_commands_end_them() -> Result<()> {
    let scene = Scene::start().await?;
    let console = HeldPort::any()?;
    let _running = scene.subscribe_with_console(&console)?;
    scene.produce("a1:OrderCanceled a2:OrderViewed a3:OrderRefunded").await?;
    scene.until_received("a1 a2 a3").await?;
    scene.request("OrderCancelled,OrderRefunded").await?;
    scene.run_workers("OrderCancelled", "61 seconds").await?;

    let codes = |seen: &Value| {
        Vec::from_iter(seen["problems"].as_array().unwrap().iter().map(|it| it["code"].to_string())).join(" ")
    };
    let overview =
        until_shown(&console, "/api/overview", |seen| codes(seen) == r#""handler-missing" "type-misspelled""#).await?;
    assert_eq!(overview["problems"][0]["severity"], "critical");
    let detail = overview["problems"][1]["detail"].as_str().unwrap();
    assert!(detail.contains("OrderCanceled") && detail.contains("OrderCancelled"), "{detail}");
    let (_, status, _) =
        scene.configured("status", &[]).set([format!("ui.listen={}", console.address())]).output().await?;
    let rows = Vec::from_iter(status.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    assert!(
        ["OrderCancelled billing - -", "OrderViewed - 1 in billing -"]
            .iter()
            .all(|row| rows.iter().any(|it| it == row)),
        "{rows:?}"
    );

    for problem in overview["problems"].as_array().unwrap() {
        let command = problem["fix"].as_str().unwrap().split('`').nth(1).unwrap().strip_prefix("pillion ").unwrap();
        Pillion::new(command).args(["--postgres", &scene.postgres.url()]).succeed().await?;
    }
    until_shown(&console, "/api/overview", |seen| codes(seen).is_empty()).await?;
    assert_eq!(words(&scene.database, COUNTS).await?, "OrderCanceled 1 OrderRefunded 1 OrderViewed 1");
    Ok(())
}
