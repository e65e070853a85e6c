//! Postponed and discarded events in the operator's commands, the problems, the timeline and the metrics.

use anyhow::{Context, Result};
use pillion_test_kit::postgres::connect;
use pillion_test_kit::{Pillion, Program, http, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::{Value, json};

use crate::scene::{Scene, until_shown, words};

const AGE_BY_A_DAY: &str = "UPDATE received_events SET received_at = received_at - interval '1 day'";

async fn start(events: &str) -> Result<(Scene, HeldPort, Program)> {
    let (scene, console) = (Scene::start().await?, HeldPort::any()?);
    let running = scene.subscribe_with_console(&console)?;
    scene.produce(events).await?;
    scene.until("SELECT count(*) FROM received_events", &events.split(' ').count().to_string()).await?;
    scene.request("Placed,Paid,Viewed").await?;
    Ok((scene, console, running))
}

/// Waits until the subscription's series of these metrics meet a condition, and returns their values.
async fn until_measured<const N: usize>(
    console: &HeldPort,
    series: [&str; N],
    is_met: fn([f64; N]) -> bool,
) -> Result<[f64; N]> {
    wait_for(series[0], || async {
        let Ok(response) = http::get(&console.address().to_string(), "/metrics").await else { return Ok(None) };
        let values = series.map(|series| {
            let (name, event_type) = series.split_once(' ').unwrap_or((series, ""));
            let label = if event_type.is_empty() { String::new() } else { format!(",event_type=\"{event_type}\"") };
            let start = format!("pillion_subscription_{name}{{subscription=\"billing\"{label}}} ");
            response.text.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).unwrap_or(f64::NAN)
        });
        Ok(is_met(values).then_some(values))
    })
    .await
}

async fn problemz(console: &HeldPort) -> Result<u16> {
    Ok(http::get(&console.address().to_string(), "/problemz").await?.status)
}

#[tokio::test(flavor = "multi_thread")]
async fn delays_are_shown_with_their_time_left_and_a_retry_ends_them() -> Result<()> {
    let (scene, console, _running) = start("a1:Placed a2:Viewed b1:Paid c1:Paid d1:Viewed").await?;
    scene.report("Placed", 1, "failed", "no stock").await?;
    scene.command("retry billing --all").succeed().await?;
    for (event_type, outcome, payload) in
        [("Placed", "postponed", "a1"), ("Paid", "paused", "b1"), ("Viewed", "postponed", "d1")]
    {
        assert_eq!(scene.report(event_type, 1, outcome, "").await?, payload);
    }

    assert_eq!(scene.command("failing billing").succeed().await?.trim(), "no event is failing");
    let status = scene.configured("subscription status", &[]).succeed().await?;
    let rows = Vec::from_iter(status.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    assert!(status.contains("postponed 2 events") && status.contains("\"Paid\" is paused for another 5"), "{status}");
    assert!(rows.iter().any(|row| row.starts_with("1 orders a Placed ") && row.ends_with(" 1")), "{status}");
    let timeline = scene.configured("timeline a", &[]).succeed().await?;
    assert!(timeline.contains("billing: postponed (seq 1; due in 5"), "{timeline}");
    assert!(timeline.contains("billing: waiting for a worker (seq 1 has the same key and is postponed)"), "{timeline}");
    assert!(scene.configured("timeline c", &[]).succeed().await?.contains("billing: postponed (seq 4;"));
    let listed = until_shown(&console, "/api/subscription/events?name=billing", |_| true).await?;
    let states = listed["events"].as_array().unwrap().iter().map(|event| {
        assert!(event["isFailing"] == false && event["blockedBy"].is_null(), "{event}");
        event["postponedForMs"].as_i64() > Some(0)
    });
    assert_eq!(Vec::from_iter(states), [true, false, true, true, true]);
    let series = ["postponed_events", "failing_events", "type_paused_seconds Paid"];
    until_measured(&console, series, |[postponed, failing, paused]| {
        (postponed, failing) == (2.0, 0.0) && paused > 3000.0
    })
    .await?;

    let retry = async |flags: &str| {
        let retried = scene.command(&format!("retry billing {flags} --json")).json().await?;
        anyhow::Ok(json!([retried["count"], retried["resumedTypes"]]))
    };
    assert_eq!(retry("--all").await?, json!([0, []]));
    assert_eq!(retry("--postponed --type ';--").await?, json!([0, []]));
    assert!(scene.command("retry billing --seq 3").output().await?.2.contains("have a paused type"));
    assert_eq!(scene.handle("Placed,Paid,Viewed").await?, "");
    assert_eq!(retry("--key a").await?, json!([1, []]));
    assert_eq!(scene.handle("Placed,Paid,Viewed").await?, "a1 a2");
    assert_eq!(retry("--postponed --type Paid").await?, json!([0, ["Paid"]]));
    assert_eq!(scene.handle("Placed,Paid,Viewed").await?, "b1 c1");
    assert_eq!(retry("--postponed").await?, json!([1, []]));
    assert_eq!(scene.handle("Placed,Paid,Viewed").await?, "d1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_postponed_events_stay_visible_and_only_another_keys_event_is_stuck() -> Result<()> {
    let (scene, console, mut running) = start("a1:Placed a2:Viewed b1:Paid b2:Viewed").await?;
    scene.report("Placed", 1, "postponed", "").await?;
    scene.report("Paid", 1, "paused", "").await?;
    scene.database.batch_execute(AGE_BY_A_DAY).await?;
    let ages = ["oldest_pending_seconds", "type_oldest_pending_seconds Viewed", "oldest_due_seconds"];
    until_measured(&console, ages, |[all, viewed, due]| all.min(viewed) > 86_000.0 && due == 0.0).await?;
    assert_eq!(problemz(&console).await?, 200);
    let status = scene.configured("subscription status", &[]).succeed().await?;
    assert!(status.contains("the oldest was sent 1d") && !status.contains("check that a worker runs"), "{status}");

    // The events have only just become due, although they are old.
    scene.command("retry billing --postponed").succeed().await?;
    let [.., due] = until_measured(&console, ages, |[.., due]| due > 0.0).await?;
    assert!(due < 3600.0, "{due}");

    scene.produce("c1:Viewed").await?;
    scene.until("SELECT count(*) FROM received_events", "5").await?;
    // A process that has just seen an event advance waits for two minutes, and a new one does not.
    running.terminate().await?;
    scene.database.batch_execute(AGE_BY_A_DAY).await?;
    let _running = scene.subscribe_with_console(&console)?;
    let is_stuck = |seen: &Value| seen["problems"][0]["code"] == "events-unhandled";
    let problem = &until_shown(&console, "/api/overview", is_stuck).await?["problems"][0];
    assert!(problem["severity"] == "critical" && problem["detail"].to_string().contains("seq 5"), "{problem}");
    assert_eq!(problemz(&console).await?, 503);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discarded_event_is_listed_with_its_reason_until_it_is_redelivered() -> Result<()> {
    let (scene, console, _running) = start("a1#1:Placed a2#2:Placed b1#3:Paid").await?;
    let reason = "<b>it's\x1b[2J void";
    assert_eq!(scene.report("Placed", 1, "discarded", reason).await?, "a1");
    assert_eq!(scene.handle("Placed").await?, "a2");
    assert_eq!(scene.command("discard billing --seq 3 --json").json().await?["count"], 1);

    let listed = async || scene.command("discarded billing --json").json().await;
    let mut events = listed().await?["discardedEvents"].take();
    assert_eq!(events[0]["reason"], "an operator has discarded it");
    assert!(events[1].as_object_mut().unwrap().remove("discardedAtMs").unwrap().is_i64());
    let expected = json!({
        "id": "1", "type": "Placed", "key": "a", "topic": "orders", "partition": 0, "offset": 0, "reason": reason,
    });
    assert_eq!(events[1], expected);
    let text = scene.command("discarded billing").succeed().await?;
    let timeline = scene.configured("timeline a", &[]).succeed().await?;
    assert!(
        text.contains("2 discarded events") && timeline.contains("billing: discarded (<b>it's"),
        "{text}{timeline}"
    );
    assert!(text.contains("void") && !format!("{text}{timeline}").contains('\x1b'), "{text}");
    assert_eq!(scene.configured("subscription status --json", &[]).json().await?[0]["discarded"], 2);
    until_shown(&console, "/api/timeline?q=a", |seen| seen.to_string().contains("void")).await?;
    until_measured(&console, ["pending_events"], |[pending]| pending == 0.0).await?;
    assert_eq!(problemz(&console).await?, 200);

    for (choice, payload, left) in [("--id 1", "a1", 1), ("--discarded", "b1", 0)] {
        scene.command(&format!("redeliver billing {choice} --yes")).succeed().await?;
        assert_eq!(scene.handle("Placed,Paid").await?, payload);
        assert_eq!(listed().await?["discarded"], left);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_count_each_handled_types_events_under_a_bounded_number_of_names() -> Result<()> {
    let (scene, console, _running) = start("a1:Placed a2:Paid b1:Placed").await?;
    let counts = ["type_pending_events Placed", "type_pending_events Paid", "type_pending_events Viewed"];
    until_measured(&console, counts, |counts| counts == [2.0, 1.0, 0.0]).await?;

    let many = "SELECT received_events_request(ARRAY(SELECT 'Z' || n FROM generate_series(101, 300) n));
        INSERT INTO received_events (type, topic, partition, record_offset) SELECT 'Z' || 101 + n % 200, 'orders', 0, n FROM generate_series(1, 60000) n";
    words(&scene.database, many).await?;
    let counts = ["type_pending_events Z101", "type_pending_events (other types)"];
    until_measured(&console, counts, |counts| counts == [300.0, 103.0 * 300.0]).await?;
    let metrics = http::get(&console.address().to_string(), "/metrics").await?.text;
    assert_eq!(metrics.matches("\npillion_subscription_type_pending_events{").count(), 101);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_makes_the_matching_postponed_events_and_paused_types_due() -> Result<()> {
    let (folder, server) = (tempfile::tempdir()?, Server::start().await?);
    Pillion::new("init billing").current_dir(&folder).succeed().await?;
    let dev = Pillion::new("dev --listen 127.0.0.1:0 --test-control").set(["ui.listen=none", "log.min.free.bytes=0"]);
    let running = dev.current_dir(&folder).envs([("PILLION_POSTGRES_BINARIES", server.binaries())]).start().await?;
    let log = running.log_with("Test control ").await?;
    let control = log.lines().find_map(|line| line.strip_prefix("Test control ")).context("the control's line")?;
    let control: Value = serde_json::from_str(control)?;
    let database = connect(control["services"]["billing"]["url"].as_str().context("the service's URL")?).await?;
    let delays = "SET search_path = pillion;
        INSERT INTO received_events (key, type, topic, partition, record_offset)
        VALUES ('a', 'Placed', 'orders', 0, 0), ('b', 'Placed', 'orders', 0, 1), ('c', 'Paid', 'orders', 0, 2);
        SELECT received_events_report('{1,2}', NULL, 'postponed', NULL, 3600), received_events_report('{3}', NULL, 'paused', NULL, 3600)";
    database.batch_execute(delays).await?;

    let take = "SELECT key FROM received_events_take_types('{Placed,Paid}')";
    let address = control["address"].as_str().context("the control's address")?;
    for (flags, due) in [("--type Paid --key a", ""), ("--key a", "a"), ("--key c", "c"), ("", "b")] {
        let make_due = Pillion::new(&format!("test make-due {flags}")).envs([("PILLION_TEST_CONTROL", address)]);
        assert_eq!(make_due.succeed().await?.trim(), due.len().to_string());
        assert_eq!(words(&database, &format!("{take}; {take}")).await?, due);
    }
    Ok(())
}
