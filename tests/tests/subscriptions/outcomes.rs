//! The SQL with which workers take batches, report outcomes and give types up.

use anyhow::Result;

use crate::scene::{Scene, words};

/// Each event's payload, failures, error, and the minutes until it is due.
const STATES: &str = "SELECT payload, attempts, error, round(extract(epoch FROM retry_at - now()) / 60) FROM received_events ORDER BY seq";

/// A scene whose table has these events, and whose pillion has stopped, so that only the test records rollbacks.
async fn delivered(events: &str) -> Result<Scene> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce(events).await?;
    scene.until("SELECT count(*) FROM received_events", &events.split(' ').count().to_string()).await?;
    running.terminate().await?;
    Ok(scene)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_postponement_holds_up_only_its_key_and_counts_no_failure() -> Result<()> {
    let scene = delivered("a1:Placed a2:Paid b1:Paid").await?;
    assert_eq!(scene.report("Placed", 1, "failed", "no stock").await?, "a1");
    let make_due = "UPDATE received_events SET retry_at = now() WHERE seq = 1";
    scene.database.batch_execute(make_due).await?;
    assert_eq!(scene.report("Placed", 1, "postponed", "").await?, "a1");
    assert_eq!(scene.handle("Placed,Paid").await?, "b1");
    assert_eq!(words(&scene.database, STATES).await?, "a1 1 - 60 a2 0 - -");

    // Another worker notices the rollback before the report comes.
    scene.database.batch_execute(make_due).await?;
    scene.database.batch_execute("BEGIN; SELECT received_events_take_types('{Placed}'); ROLLBACK").await?;
    let late = "SELECT received_events_fail_rollbacks('{Placed}'), received_events_report('{1}', NULL, 'postponed', NULL, 1e30)";
    assert_eq!(words(&scene.database, &format!("{late}; {STATES}")).await?, "1 t a1 1 - 527040 a2 0 - -");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_holds_up_its_type_and_the_keys_that_wait_for_it() -> Result<()> {
    let scene = delivered("a1:Placed a2:Paid b1:Placed c1:Paid c2:Placed").await?;
    assert_eq!(scene.report("Placed", 1, "paused", "").await?, "a1");
    // An attempt that was already running cannot shorten the pause.
    let shorter = "SELECT received_events_report('{3}', NULL, 'paused', NULL, 0);
        SELECT name FROM received_events_types WHERE paused_until > now() + '50 min'";
    assert_eq!(words(&scene.database, shorter).await?, "t Placed");
    let batch = "SELECT payload FROM received_events_take_types('{Placed,Paid}', 10, 10)";
    assert_eq!(words(&scene.database, &format!("{batch}; {batch}")).await?, "c1");
    assert_eq!(words(&scene.database, STATES).await?, "a1 0 - - a2 0 - - b1 0 - - c2 0 - -");

    scene.database.batch_execute("UPDATE received_events_types SET paused_until = now()").await?;
    assert_eq!(scene.handle("Placed,Paid").await?, "a1 a2 b1 c2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_has_one_type_within_its_size_and_keeps_each_keys_order() -> Result<()> {
    let scene = delivered(
        "a1:Viewed a2:Viewed a3:Placed a4:Viewed b1:Viewed b2:Viewed b3:Viewed c1:Placed c2:Placed d1:Viewed",
    )
    .await?;
    let take = "SELECT payload, type FROM received_events_take_types('{Placed,Viewed}', batch_sizes => '{1,4}')";
    let (mut handled, mut largest) = (Vec::<String>::new(), 0);
    while let rows @ [first, ..] = &scene.database.query(take, &[]).await?[..] {
        let event_type: &str = first.get(1);
        assert!(rows.iter().all(|row| row.get::<_, &str>(1) == event_type));
        assert!(rows.len() <= if event_type == "Viewed" { 4 } else { 1 });
        handled.extend(rows.iter().map(|row| row.get::<_, String>(0)));
        largest = largest.max(rows.len());
    }
    handled.sort_by_key(|payload| payload.as_bytes()[0]);
    assert_eq!((handled.join(" ").as_str(), largest), ("a1 a2 a3 a4 b1 b2 b3 c1 c2 d1", 4));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_fails_or_is_discarded_is_split_and_a_postponed_one_waits() -> Result<()> {
    for (outcome, minutes) in [("failed", 0), ("discarded", 0), ("postponed", 60)] {
        let scene = delivered("a1:Viewed a2:Viewed b1:Viewed").await?;
        assert_eq!(scene.report("Viewed", 10, outcome, "malformed").await?, "a1 a2 b1");
        let expected = ["a1", "a2", "b1"].map(|payload| format!("{payload} 0 - {minutes}")).join(" ");
        assert_eq!(words(&scene.database, STATES).await?, expected);
        assert_eq!(scene.command("failing billing --json").json().await?["failing"], 0);
        let expected = if minutes == 0 { ["a1", "b1", "a2", ""] } else { [""; 4] };
        for payload in expected {
            assert_eq!(scene.report("Viewed", 10, "discarded", "malformed").await?.len(), payload.len(), "{outcome}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_needs_a_known_outcome_and_a_rollback_and_returns_whether_the_event_waits() -> Result<()> {
    let scene = delivered("a1:Placed b1:Paid").await?;
    let report = |outcome: &str| format!("SELECT received_events_report('{{1}}', NULL, '{outcome}', NULL, 1)");
    let refusal = async |statements: String| format!("{:#}", words(&scene.database, &statements).await.unwrap_err());
    assert!(refusal(report("handled")).await.contains("expected the outcome"));
    let too_early = format!("SELECT received_events_take_types('{{Paid}}'); {}", report("postponed"));
    assert!(refusal(too_early).await.contains("would lose the event"));

    assert_eq!(words(&scene.database, &report("failed")).await?, "t");
    assert_eq!(scene.command("failing billing --json").json().await?["failingEvents"][0]["seq"], 1);
    assert_eq!(words(&scene.database, &report("discarded")).await?, "t");
    for outcome in ["failed", "postponed", "paused", "discarded"] {
        assert_eq!(words(&scene.database, &report(outcome)).await?, "f", "{outcome}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_are_spread_by_a_quarter_of_their_delay_and_stay_within_five_minutes() -> Result<()> {
    let scene = Scene::start().await?;
    let events = "INSERT INTO received_events (topic, partition, record_offset, attempts)
        SELECT 'orders', 0, n, CASE WHEN n <= 300 THEN 6 ELSE 1000 END FROM generate_series(1, 600) n";
    scene.database.batch_execute(events).await?;
    // The clock is read before and after each failure, so a slow machine changes no result.
    let spread = "CREATE TABLE times AS SELECT seq, clock_timestamp() AS before, received_events_fail(seq, 'down'), clock_timestamp() AS after
            FROM received_events;
        SELECT bool_and(retry_at BETWEEN before + 0.75 * delay AND after + 1.25 * delay),
            bool_or(retry_at < after + 0.85 * delay), bool_or(retry_at > before + 1.15 * delay)
        FROM received_events JOIN times USING (seq), make_interval(secs => CASE attempts WHEN 7 THEN 64 ELSE 240 END) delay GROUP BY delay";
    assert_eq!(words(&scene.database, spread).await?, "t t t t t t");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_is_given_up_only_once_the_old_workers_of_a_deployment_have_stopped() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.request("Placed,Viewed").await?;
    scene.produce("a1:Viewed a2:Placed").await?;
    scene.until_received("a1 a2").await?;
    let new_worker = "SELECT received_events_heartbeat('{Placed}', given_up => '{Viewed}')";
    let given_up =
        "SELECT name FROM received_events_types WHERE is_given_up; SELECT payload FROM received_events ORDER BY seq";
    scene.run_workers("Placed,Viewed", "5 seconds").await?;
    assert_eq!(words(&scene.database, new_worker).await?, "");
    assert_eq!(words(&scene.database, given_up).await?, "a1 a2");

    scene.run_workers("Placed", "16 seconds").await?;
    assert_eq!(words(&scene.database, new_worker).await?, "");
    scene.until(given_up, "Viewed a2").await?;

    // A rollback takes the type up again, and its log names the events that it has missed.
    assert!(scene.request("Placed,Viewed").await?.contains("--ignored --type Viewed"));
    scene.produce("b1:Viewed").await?;
    scene.until(given_up, "a2 b1").await
}
