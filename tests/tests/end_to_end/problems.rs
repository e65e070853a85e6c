//! A process says by itself when events are stuck or lost, and stays quiet while they move.

use std::time::Duration;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Running, wait_for};
use pillion_test_postgres::Server;
use serde_json::{Value, json};

use crate::diagnosis::Scene;

pub(crate) async fn listed(running: &Running) -> Result<Vec<Value>> {
    let mut overview: Value = running.get("/api/overview").await?.body;
    Ok(serde_json::from_value(overview["problems"].take())?)
}

/// Waits for a critical problem, and checks that the commands and the URL report it.
async fn critical(scene: &Scene, running: &Running, code: &str) -> Result<Value> {
    let find = async {
        loop {
            if let Some(found) =
                listed(running).await?.into_iter().find(|it| it["code"] == code && it["severity"] == "critical")
            {
                return anyhow::Ok(found);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let problem = tokio::time::timeout(Duration::from_secs(150), find)
        .await
        .with_context(|| format!("no {code}: {}", running.log()))??;
    assert_eq!(running.get("/problemz").await?.status, 503);
    assert_eq!(scene.reports("doctor", code).await?, 1);
    assert_eq!(scene.reports("status --json", code).await?, 0);
    Ok(problem)
}

async fn until_healthy(running: &Running) -> Result<()> {
    wait_for("no critical problem", || async { Ok((running.get("/problemz").await?.status == 200).then_some(())) })
        .await
}

async fn until_published(running: &Running, rows: f64) -> Result<()> {
    let series = "pillion_connector_published_events_total{connector=\"default\"}";
    wait_for("the rows", || async { Ok((running.metric(series).await? >= rows).then_some(())) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_standby_stalls_the_stream_and_is_named() -> Result<()> {
    let scene = Scene::on(Server::start_version(18, &[]).await?, "").await?;
    let mut running = scene.run("").await?;
    scene.client.batch_execute("select pg_create_physical_replication_slot('east', true)").await?;
    scene.client.batch_execute("alter system set synchronized_standby_slots = 'east'").await?;
    scene.client.batch_execute("select pg_reload_conf(), pg_sleep(1)").await?;
    Rows::of("order").insert(&scene.client).await?;

    let stall = critical(&scene, &running, "connector-stalled").await?;
    assert!(stall["detail"].to_string().contains("the standby of slot east"), "{stall}");
    assert!(scene.command("status --json").json().await?["connectors"][0]["lagSeconds"].as_f64() >= Some(29.0));
    assert!(!scene.command("status").succeed().await?.contains("streaming"));
    assert_eq!(running.get("/readyz").await?.status, 200);

    scene.client.batch_execute("alter system reset synchronized_standby_slots").await?;
    scene.client.batch_execute("select pg_reload_conf()").await?;
    until_published(&running, 1.0).await?;
    until_healthy(&running).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_and_the_rows_that_wait_for_it_are_reported() -> Result<()> {
    let scene = Scene::new("").await?;
    let mut running = scene.run("").await?;
    Rows::of("order").insert(&scene.client).await?;
    until_published(&running, 1.0).await?;
    running.terminate().await?;
    let mut running = scene.command("run --set log.min.free.bytes=1000000000000000").start().await?;
    Rows::of("order").insert(&scene.client).await?;
    critical(&scene, &running, "disk-full").await?;
    critical(&scene, &running, "connector-stalled").await?;
    running.kill().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_poll_and_a_timer_that_is_not_released_are_stalls() -> Result<()> {
    let scene = Scene::new("source.mode = 'polling'\nschedule.table = 'scheduled_events'").await?;
    let mut running = scene.run("").await?;
    let timer = "insert into scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
        values (gen_random_uuid(), 'order', 'k', 'Due', '1', now())";
    // The lock must block a regular poll, and not the start.
    scene.client.batch_execute(timer).await?;
    until_published(&running, 1.0).await?;
    let locker = scene.postgres.connect().await?;
    locker.batch_execute("begin; lock table outbox").await?;
    scene.client.batch_execute(timer).await?;
    for code in ["connector-stalled", "timers-stalled"] {
        let series = format!("pillion_problems{{code=\"{code}\",severity=\"critical\"}}");
        wait_for(code, || async { Ok((running.metric(&series).await? == 1.0).then_some(())) }).await?;
    }
    locker.batch_execute("commit").await?;
    until_published(&running, 2.0).await?;
    until_healthy(&running).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_transaction_an_idle_server_and_a_standby_raise_nothing() -> Result<()> {
    let scene = Scene::new("").await?;
    let mut running = scene.run("").await?;
    let standby = format!(
        "run --data-dir other --set listeners=PLAINTEXT://127.0.0.1:0 --set ui.listen=127.0.0.1:0 --set bootstrap.servers={}",
        running.address()
    );
    let mut standby = scene.command(&standby).start().await?;
    standby.until_ready().await?;
    scene.client.batch_execute("select pg_switch_wal(); begin").await?;
    Rows::of("order").numbered(1..=5000).insert(&scene.client).await?;
    // Longer than it takes to detect a stall.
    for _ in 0..45 {
        assert_eq!(json!([listed(&running).await?, listed(&standby).await?]), json!([[], []]));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(scene.command("status").succeed().await?.contains("no problems"));
    standby.terminate().await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_that_a_flag_accepted_stays_across_restarts_until_it_is_dismissed() -> Result<()> {
    for (settings, accident) in [
        ("", "select pg_replication_slot_advance('pillion', pg_current_wal_lsn())"),
        ("source.mode = 'polling'", "alter table outbox add column n serial"),
        ("delivery = 'at-least-once'", "select pg_drop_replication_slot('pillion')"),
    ] {
        let scene = Scene::new(settings).await?;
        let mut running = scene.run("--adopt-slot").await?;
        scene
            .reports("outbox status --json", if settings.contains("polling") { "\"rowsWaiting\":0" } else { "slot" })
            .await?;
        Rows::of("order").insert(&scene.client).await?;
        until_published(&running, 1.0).await?;
        assert_eq!(json!(listed(&running).await?), json!([]), "the flag alone is no gap");
        running.terminate().await?;
        until_streaming(&scene.client, 0).await?;
        Rows::of("order").insert(&scene.client).await?;
        scene.client.batch_execute(accident).await?;

        let mut running = scene.run("--adopt-slot").await?;
        let id = critical(&scene, &running, "gap-accepted").await?["lossId"].take();
        Rows::of("order").insert(&scene.client).await?;
        until_published(&running, 1.0).await?;
        running.kill().await?;
        let mut running = scene.run("").await?;
        assert_eq!(critical(&scene, &running, "gap-accepted").await?["lossId"], id);

        assert!(scene.command("dismiss gap-0").fail().await?.contains("no loss has this id"));
        scene.command("dismiss").arg(id.as_str().context("an id")?).succeed().await?;
        running.kill().await?;
        let mut running = scene.run("").await?;
        Rows::of("order").insert(&scene.client).await?;
        until_published(&running, 1.0).await?;
        assert_eq!(json!(listed(&running).await?), json!([]));
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriptions_expired_events_stay_a_loss_after_its_reset() -> Result<()> {
    let scene = Scene::new("log.retention.check.interval.ms = 100").await?;
    let subscribed = "--set subscription.billing.topics=orders";
    let mut running = scene.run(subscribed).await?;
    running.cli("topic create orders --partitions 1").succeed().await?;
    running.cli("topic alter orders --set retention.ms=1").succeed().await?;
    let has_group = || async { Ok(running.cli("group list").succeed().await?.contains("billing").then_some(())) };
    wait_for("the group", has_group).await?;
    running.terminate().await?;

    // The subscription is down for so long that the broker forgets its group.
    let mut running = scene.run("").await?;
    running.cli("group delete pillion-subscription-billing").succeed().await?;
    running.cli("produce orders").input("1\n").succeed().await?;
    let is_empty = || async { Ok(running.cli("consume orders -e").succeed().await?.is_empty().then_some(())) };
    wait_for("the expiry", is_empty).await?;
    running.terminate().await?;

    let mut running = scene.command(&format!("run {subscribed}")).start().await?;
    let id = critical(&scene, &running, "records-expired").await?["lossId"].take();
    scene
        .command(&format!("subscription reset billing --topic orders --to start --execute {subscribed}"))
        .succeed()
        .await?;
    running.terminate().await?;
    let mut running = scene.run(subscribed).await?;
    assert_eq!(critical(&scene, &running, "records-expired").await?["lossId"], id);
    running.terminate().await
}
