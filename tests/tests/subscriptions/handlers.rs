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
    for expected in ["a1", "a2", ""] {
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
    scene.until("SELECT retry_at - now() BETWEEN '200 s' AND '300 s' FROM received_events WHERE seq = 1", "t").await?;
    assert_eq!(words(&scene.database, TAKE).await?, "b1");

    scene.produce("a3 a4").await?;
    running.log_with("holds up 3 more").await?;
    scene.produce("b2").await?;
    let doctor = scene.configured("doctor", &["max.pending=4"]).succeed().await?;
    assert!(
        doctor.contains("key \"a\"") && doctor.contains("max.pending") && doctor.contains("the lag is 1"),
        "{doctor}"
    );
    let failing = &scene.command("failing billing --json").json().await?["failingEvents"][0];
    assert!(failing["key"] == "a" && failing["backlog"] == 3 && failing["error"] == "no stock", "{failing}");

    assert!(scene.command("discard billing --key ';--").fail().await?.contains("no such event"));
    scene.command("retry billing --key a").succeed().await?;
    assert_eq!(words(&scene.database, &format!("BEGIN; {TAKE}; ROLLBACK")).await?, "a1");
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
async fn the_failure_of_a_retaken_event_is_recorded_without_waiting() -> Result<()> {
    let scene = Scene::start().await?;
    let mut running = scene.subscribe(&[])?;
    scene.produce("a1 a2").await?;
    scene.until_received("a1 a2").await?;
    running.terminate().await?;
    let other = scene.postgres.connect().await?;
    assert_eq!(words(&other, &format!("BEGIN; {TAKE}")).await?, "a1");
    assert_eq!(words(&scene.database, &format!("SET lock_timeout = '5s'; {FAIL_A1}")).await?, "t");
    assert!(scene.command("retry billing --seq 1").fail().await?.contains("no such event is waiting"));
    assert_eq!(words(&other, &format!("ROLLBACK; {TAKE}")).await?, "");
    let _running = scene.subscribe(&[])?;
    scene.until("SELECT payload, attempts, error FROM received_events_take()", "a1 1 no stock").await
}
