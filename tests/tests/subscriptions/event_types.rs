//! Event types: their limits, the races of a returning event, and what pillion shows. `model` tests the rules themselves.

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, http, wait_for};
use pillion_test_postgres::HeldPort;
use serde_json::{Value, json};

use crate::scene::{Scene, words};

const ASIDE: &str = "SELECT payload FROM received_events_aside ORDER BY seq";
const COUNTS: &str =
    "SELECT name, set_aside, ignored FROM received_events_types WHERE set_aside + ignored > 0 ORDER BY name";

/// Inserts waiting events with keys of their own. The SQL expression `name` gives the type of the event `n`.
fn insert(name: &str, count: u32) -> String {
    format!(
        "INSERT INTO received_events (id, type, lane, topic, partition, record_offset)
         SELECT gen_random_uuid(), {name}, n, 'orders', 0, n FROM generate_series(1, {count}) n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_does_not_return_before_one_of_its_key_that_is_being_handled() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.request("Placed").await?;
    scene.produce("a1:Refunded a2:Placed b1:Refunded").await?;
    scene.until(ASIDE, "a1 b1").await?;
    let worker = scene.postgres.connect().await?;
    assert_eq!(words(&worker, "BEGIN; SELECT payload FROM received_events_take_types('{Placed}')").await?, "a2");

    scene.request("Placed,Refunded").await?;
    assert_eq!(scene.handle("Refunded").await?, "b1");
    // The type's new events wait for the returning one only if they have its key.
    scene.produce("c1:Refunded a3:Refunded c2:Placed").await?;
    scene.until("SELECT count(*) FROM received_events_ids", "6").await?;
    let places = "SELECT payload FROM received_events ORDER BY seq; SELECT count(*) FROM received_events_aside";
    assert_eq!(words(&scene.database, places).await?, "a2 c1 c2 2");
    assert_eq!(scene.handle("Placed,Refunded").await?, "c1 c2");
    worker.batch_execute("ROLLBACK; SELECT received_events_fail(2, 'not refunded yet')").await?;
    scene.until_received("a1 a2 a3").await?;
    assert_eq!(scene.handle("Placed").await?, "");
    assert_eq!(scene.handle("Placed,Refunded").await?, "a1 a2 a3");
    Ok(())
}

/// The worker has seen the table before the return, and continues after it.
#[tokio::test(flavor = "multi_thread")]
async fn a_worker_does_not_take_an_event_that_was_overtaken_during_its_scan() -> Result<()> {
    // The first event is found by the quick search, and the second one by the full search.
    for (retry_at, scanned) in [("NULL", "head.seq"), ("now()", "head.seqs[1]")] {
        let scene = Scene::start().await?;
        let statement =
            if retry_at == "NULL" { "is_last := false;" } else { "wanted := max_events - cardinality(taken);" };
        let pause = format!("{statement} PERFORM pg_advisory_xact_lock_shared({scanned});");
        let sql = scene.command("init billing").succeed().await?;
        assert!(sql.contains(statement));
        scene.database.batch_execute(&sql.replace(statement, &pause)).await?;
        let events = format!(
            "INSERT INTO received_events (type, lane, topic, partition, record_offset, retry_at)
             VALUES ('Refunded', 1, 'orders', 0, 0, NULL), ('Placed', 1, 'orders', 0, 1, {retry_at}); SELECT pg_advisory_lock(2)"
        );
        scene.database.batch_execute(&events).await?;
        scene.request("Placed").await?;

        let worker = scene.postgres.connect().await?;
        let taking = words(&worker, "BEGIN; SELECT type FROM received_events_take_types('{Placed}')");
        let returning = async {
            scene.until("SELECT objid FROM pg_locks WHERE NOT granted", "2").await?;
            scene.request("Refunded").await?;
            words(&scene.database, "SELECT pg_advisory_unlock(2)").await
        };
        assert_eq!(tokio::try_join!(taking, returning)?.0, "", "retry_at is {retry_at}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_events_end_the_wait_for_a_new_handler_but_pause_the_delivery_for_a_former_one() -> Result<()> {
    let scene = Scene::start().await?;
    scene.request("Placed,Refunded").await?;
    scene.database.batch_execute(&insert("CASE n % 2 WHEN 0 THEN 'Viewed' ELSE 'Refunded' END", 200_000)).await?;
    for _ in 0..20 {
        scene.run_workers("Placed", "2 minutes").await?;
    }
    assert_eq!(words(&scene.database, COUNTS).await?, "Refunded 100000 0 Viewed 0 100000");

    let console = HeldPort::any()?;
    let _running = scene.subscribe_with_console(&console)?;
    until_shown(&console, "/api/subscription?name=billing", |seen| seen["state"] == "full").await?;
    scene.produce("a1:Placed").await?;
    let status = scene.command("status billing").succeed().await?;
    assert!(status.contains("delivery waits") && status.contains("ignore billing --type Refunded"), "{status}");
    assert_eq!(words(&scene.database, "TABLE received_events").await?, "");
    assert!(scene.command("ignore billing --type Refunded").succeed().await?.contains("100000 waiting events"));
    scene.until_received("a1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_of_a_type_applies_also_if_workers_run_only_briefly() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&insert("'Viewed'", 100_000)).await?;
    for _ in 0..10 {
        scene.request("Placed").await?;
    }
    assert_eq!(words(&scene.database, COUNTS).await?, "Viewed 100000 0");
    let later = "DELETE FROM received_events_workers; UPDATE received_events_types SET set_aside_since = set_aside_since - interval '1 minute'";
    scene.database.batch_execute(later).await?;
    scene.request("Placed").await?;
    assert_eq!(words(&scene.database, COUNTS).await?, "Viewed 0 100000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_in_place_of_types_are_counted_together_and_a_new_type_is_still_kept() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&insert("'order-' || n", 1500)).await?;
    scene.database.batch_execute(&insert("repeat(md5(n::text), 500)", 1)).await?;
    scene.request("Placed").await?;
    scene.database.batch_execute(&insert("'Refunded'", 2)).await?;
    scene.run_workers("Placed", "2 minutes").await?;
    let totals = "SELECT count(*), sum(set_aside), sum(ignored) FROM received_events_types";
    assert_eq!(words(&scene.database, totals).await?, "1001 1503 0");

    scene.request("Refunded").await?;
    assert_eq!(words(&scene.database, "SELECT type FROM received_events").await?, "Refunded Refunded");
    scene.run_workers("Refunded", "5 days").await?;
    assert_eq!(words(&scene.database, totals).await?, "1002 0 1501");

    // The types are forgotten together with their events' ids.
    let _running = scene.subscribe(&["deduplicate.retention.ms=1000"])?;
    scene.until("SELECT sum(ignored) FROM received_events_types", "0").await?;
    scene.run_workers("Refunded", "1 minute").await?;
    assert_eq!(words(&scene.database, totals).await?, "3 0 0");
    Ok(())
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
    scene.until(ASIDE, "a1 a2 a3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeline_tells_the_outcomes_apart_and_redelivers_one_event() -> Result<()> {
    let scene = Scene::start().await?;
    let console = HeldPort::any()?;
    let _running = scene.subscribe_with_console(&console)?;
    assert!(scene.command("ignore billing --type Viewed").succeed().await?.contains("New events still wait"));
    scene.produce("a1#1:Placed a2#2:Viewed a3#3:Refunded a4#4:Placed a5:Refunded a6#6:Placed a7#7:Placed").await?;
    scene.until_received("a1 a2 a3 a4 a5 a6 a7").await?;
    scene.request("Placed").await?;
    scene.database.batch_execute("SELECT received_events_take_types('{Placed}')").await?;
    scene.command("discard billing --seq 4,5").succeed().await?;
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
    assert!(
        printed.contains("billing: passed, set aside") && printed.contains("billing: passed, handled"),
        "{printed}"
    );

    worker.batch_execute("COMMIT").await?;
    let redeliver = |offset| {
        let body = json!({ "name": "billing", "topic": "orders", "partition": 0, "offset": offset });
        let address = address.clone();
        async move {
            anyhow::Ok(
                http::request(&address, "POST", "/api/subscription/redeliver", &["x-pillion-console: 1"], Some(&body))
                    .await?
                    .body,
            )
        }
    };
    assert_eq!(redeliver(3).await?, json!({ "count": 1, "hasHandler": true, "wasHeld": false }));
    assert_eq!(redeliver(3).await?, json!({ "count": 0, "hasHandler": true, "wasHeld": false }));
    assert_eq!(redeliver(1).await?, json!({ "count": 0, "hasHandler": false, "wasHeld": false }));
    assert!(redeliver(99).await?["error"].is_string());
    assert_eq!(scene.handle("Placed").await?, "a4 a7");
    assert_eq!(outcomes().await?.split(' ').nth(3), Some("passed/handled"));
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
    scene.run_workers("OrderCancelled", "2 minutes").await?;
    scene.run_workers("OrderCancelled", "1 day").await?;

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
    assert_eq!(words(&scene.database, COUNTS).await?, "OrderCanceled 0 1 OrderRefunded 0 1 OrderViewed 1 0");
    Ok(())
}

/// Waits until the console's response meets a condition, and returns it.
async fn until_shown(console: &HeldPort, path: &str, is_met: impl Fn(&Value) -> bool) -> Result<Value> {
    let address = console.address().to_string();
    let read = || async {
        Ok(http::get(&address, path).await.ok().filter(|it| it.status == 200).map(|it| it.body).filter(&is_met))
    };
    wait_for(path, read).await
}
