//! The handlers' functions, and the operator's commands for failing events.

use anyhow::Result;
use tokio_postgres::{AsyncMessage, NoTls};

use crate::scene::{Scene, words};

const TAKE: &str = "SELECT payload FROM received_events_take(10)";
const FAIL_A1: &str = "SELECT received_events_fail(1, 'no stock')";

#[tokio::test(flavor = "multi_thread")]
async fn keys_run_in_parallel_and_in_order_and_a_rollback_returns_the_event() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1 a2 b1 b2 c1").await?;
    scene.until_received("a1 a2 b1 b2 c1").await?;
    let (first, second) = (&scene.database, scene.postgres.connect().await?);
    assert_eq!(words(first, "BEGIN; SELECT payload FROM received_events_take()").await?, "a1");
    for expected in ["b1 c1", "b2", ""] {
        assert_eq!(words(&second, TAKE).await?, expected);
    }
    let misuse = words(first, FAIL_A1).await.unwrap_err();
    assert!(format!("{misuse:#}").contains("would lose the event"), "{misuse:#}");
    first.batch_execute("COMMIT").await?;
    // The rollback counts as a failure.
    assert_eq!(words(&second, TAKE).await?, "");
    scene.until(TAKE, "a1").await?;
    for expected in ["a2", ""] {
        assert_eq!(words(&second, TAKE).await?, expected);
    }
    assert_eq!(words(first, FAIL_A1).await?, "f");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_fails_for_ever_is_named_and_can_be_retried_and_discarded() -> Result<()> {
    let scene = Scene::start().await?;
    let running = scene.subscribe(&["max.pending=4"])?;
    scene.produce("a1 a2 b1").await?;
    scene.until_received("a1 a2 b1").await?;
    let fail = format!("{FAIL_A1} FROM generate_series(1, 2000)");
    scene.database.batch_execute(&fail).await?;
    scene.until("SELECT retry_at - now() BETWEEN '120 s' AND '300 s' FROM received_events WHERE seq = 1", "t").await?;
    assert_eq!(words(&scene.database, TAKE).await?, "b1");

    scene.produce("a3 a4").await?;
    running.log_with("holds up 3 more").await?;
    scene.produce("b2").await?;
    let doctor = scene.configured("doctor", &["max.pending=4"]).succeed().await?;
    assert!(
        doctor.contains("key \"a\"") && doctor.contains("max.pending") && doctor.contains("topics is 1,"),
        "{doctor}"
    );
    let failing = &scene.command("failing billing --json").json().await?["failingEvents"][0];
    assert!(failing["key"] == "a" && failing["backlog"] == 3 && failing["error"] == "no stock", "{failing}");

    assert!(scene.command("discard billing --key ';--").fail().await?.contains("no such event"));
    scene.command("retry billing --key a").succeed().await?;
    // The earlier take has read the rows of 2,000 failures, and its bookmarks can hide the event for a few seconds.
    scene.until(&format!("BEGIN; {TAKE}; ROLLBACK"), "a1").await?;
    assert_eq!(scene.command("discard billing --all --json").json().await?["events"][0]["offset"], 0);
    scene.until_received("a2 a3 a4 b2").await?;
    scene.database.batch_execute("SELECT received_events_fail(2, 'again')").await?;
    scene.command("discard billing --key a --with-backlog").succeed().await?;
    scene.until_received("b2").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_notifies_idle_workers_and_updates_the_lag_group() -> Result<()> {
    let scene = Scene::start().await?;
    let (listener, mut connection) = tokio_postgres::connect(&scene.postgres.url(), NoTls).await?;
    let message = tokio::spawn(std::future::poll_fn(move |context| connection.poll_message(context)));
    listener.batch_execute("LISTEN received_events").await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1").await?;
    let message = tokio::time::timeout(pillion_test_kit::PATIENCE, message).await??;
    assert!(matches!(message, Some(Ok(AsyncMessage::Notification(_)))));
    let admin = scene.client().await?.admin();
    pillion_test_kit::wait_for("the group's offset", || async {
        Ok(admin.group_offsets("pillion-subscription-billing").await?.iter().any(|it| it.offset == 1).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_kills_its_worker_is_failing_from_its_first_death() -> Result<()> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce("a1 b1 c1").await?;
    scene.until_received("a1 b1 c1").await?;
    let die = async |expected: &str| {
        let worker = scene.postgres.connect().await?;
        assert_eq!(
            words(&worker, "BEGIN; SELECT payload FROM received_events_take_types('{orders}')").await?,
            expected
        );
        let pid = words(&worker, "SELECT pg_backend_pid()").await?;
        words(&scene.database, &format!("SELECT pg_terminate_backend({pid}, 10000)")).await
    };
    let attempts = "SELECT attempts FROM received_events ORDER BY seq";

    // Pillion notices it. Without pillion, the next worker's request does, and so does a take that finds nothing else.
    die("a1").await?;
    scene.until(attempts, "1 0 0").await?;
    assert!(scene.command("failing billing").succeed().await?.contains("rolled back without a reason"));
    running.terminate().await?;
    let postpone = "UPDATE received_events SET retry_at = now() + '1 hour' WHERE attempts > 0";
    scene.database.batch_execute(postpone).await?;
    die("b1").await?;
    scene.request("orders").await?;
    assert_eq!(words(&scene.database, &format!("{postpone}; {attempts}")).await?, "1 1 0");
    die("c1").await?;
    assert_eq!(scene.handle("orders").await?, "");
    assert_eq!(words(&scene.database, &format!("{postpone}; {attempts}")).await?, "1 1 1");

    // A late report adds its reason, and does not count again.
    let report = format!("{FAIL_A1}; SELECT attempts, error FROM received_events WHERE seq = 1");
    assert_eq!(words(&scene.database, &report).await?, "t 1 no stock");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_deleted_by_hand_does_not_strand_its_key() -> Result<()> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce("a1 a2 a3 a4 a5").await?;
    scene.until_received("a1 a2 a3 a4 a5").await?;
    running.terminate().await?;
    scene.database.batch_execute("DELETE FROM received_events WHERE seq IN (1, 2)").await?;
    assert_eq!(words(&scene.database, TAKE).await?, "a3");

    // Without its trigger, the table is refused until the setup has repaired it.
    let disable = "ALTER TABLE received_events DISABLE TRIGGER ALL; DELETE FROM received_events WHERE seq = 4";
    scene.database.batch_execute(disable).await?;
    scene.follow_advice(&scene.subscribe(&[])?, "is missing or disabled").await?;
    assert_eq!(words(&scene.database, TAKE).await?, "a5");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_can_have_several_events_of_each_key() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene
        .produce("a1:Placed a2:Paid a3:Placed a4:Placed b1:Placed b2:Viewed b3:Placed c1:Paid c2:Paid c3:Paid")
        .await?;
    scene.until("SELECT count(*) FROM received_events", "10").await?;
    let take = async |arguments: &str| {
        words(&scene.database, &format!("SELECT payload FROM received_events_take_types({arguments})")).await
    };
    assert_eq!(take("'{Placed,Paid}', 100, max_per_key => 2").await?, "a1 a2 b1 c1 c2");
    assert_eq!(take("'{Placed,Paid}', 100, max_per_key => 100").await?, "a3 a4 c3");
    assert_eq!(take("'{Placed,Viewed}', 1, max_per_key => 100").await?, "b2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_for_every_type_fails_once_a_worker_has_named_its_types() -> Result<()> {
    let scene = Scene::start().await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("a1:Placed b1:Paid a2:Placed").await?;
    scene.until_received("a1 b1 a2").await?;
    assert_eq!(words(&scene.database, TAKE).await?, "a1 b1");
    scene.request("Placed").await?;
    for call in [TAKE, "SELECT received_events_take_types(NULL)"] {
        let error = format!("{:#}", words(&scene.database, call).await.unwrap_err());
        assert!(
            error.contains("Call received_events_heartbeat") && error.contains("received_events_take_types"),
            "{error}"
        );
    }
    scene.until_received("a2").await
}
