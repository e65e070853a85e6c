//! A start on an empty volume, with and without `backup.restore`.

use std::fs;

use anyhow::Result;
use pillion_test_kit::{Program, http, logged_address};
use pillion_test_postgres::{HeldPort, Server};
use rustix::process::Signal;

use crate::scene::{
    EVENTS, RESUME, Scene, assert_keys, consume, insert, now, produce, random_lines, start, until_confirmed,
};

pub(crate) const AUTOMATIC: [&str; 1] = ["backup.restore=if-empty"];

/// Stands in for a minute of silence.
pub(crate) fn shorten_heartbeat(scene: &Scene) -> Result<()> {
    let path = scene.path("store/heartbeat");
    Ok(fs::write(&path, fs::read_to_string(&path)?.replace(r#""timeoutMs":60000"#, r#""timeoutMs":1"#))?)
}

async fn assert_unready(node: &Program, reason: &str) -> Result<()> {
    let console = logged_address(node, "console on ").await?;
    pillion_test_kit::wait_for(reason, || async {
        let response = http::get(&console, "/readyz?allow=paused").await?;
        Ok((response.status == 503 && response.text.contains(reason)).then_some(()))
    })
    .await?;
    assert!(http::get(&console, "/metrics").await?.text.contains("directory-empty"));
    Ok(())
}

/// The connector is given its broker's address, so only the cluster id shows that it is covered.
pub(crate) async fn restores_itself(scene: &Scene, settings: &[&str]) -> Result<()> {
    let (postgres, port) = (Server::start().await?, HeldPort::any()?);
    let server = scene.run("data", &postgres).set(AUTOMATIC).set(settings).listen(port.address());
    let server = server.set([format!("bootstrap.servers={}", port.address())]);
    let (mut pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    for numbers in [1..=5, 6..=9] {
        now(&pillion).succeed().await?;
        until_confirmed(&database, insert(&database, numbers)).await?;
        database.batch_execute("DELETE FROM outbox").await?;
        scene.lose_disk(pillion).await?;
        if settings.is_empty() {
            shorten_heartbeat(scene)?;
        }
        pillion = start(server.clone()).await?;
    }
    assert_eq!(now(&pillion).json().await?["warnings"], serde_json::json!([]));
    assert_keys(&pillion, EVENTS, 9).await
}

#[tokio::test]
async fn a_lost_volume_restores_itself_twice() -> Result<()> {
    restores_itself(&Scene::new()?, &[]).await
}

#[tokio::test]
async fn it_waits_for_the_destination_and_the_original_and_then_has_its_last_record() -> Result<()> {
    let scene = Scene::new()?;
    let mut original = start(scene.broker("data")).await?;
    let server = scene.broker("moved").set(AUTOMATIC);
    let mut unmounted = server.clone().set([format!("backup.url={}", scene.path("volume/store").display())]).spawn()?;
    assert_unready(&unmounted, "its volume is mounted").await?;
    unmounted.terminate().await?;

    let mut second = server.spawn()?;
    assert_unready(&second, "may still be running").await?;
    produce(&original, "1\n").await?;
    original.terminate().await?;
    assert_unready(&second, "may still be running").await?;
    shorten_heartbeat(&scene)?;
    second.log_with("restoring the newest backup").await?;
    second.kill().await?;
    shorten_heartbeat(&scene)?;
    let records = consume(&start(server).await?, "numbers").await.unwrap_or_default();
    assert!(records == "1\n" || original.log().contains("the last backup did not complete"), "{records}");
    Ok(())
}

#[tokio::test]
async fn a_restore_that_could_not_resume_is_replaced_by_a_newer_backup() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let original = start(scene.run("data", &postgres)).await?;
    now(&original).succeed().await?;
    original.signal(Signal::STOP)?;
    shorten_heartbeat(&scene)?;
    let server = scene.run("second", &postgres).set(AUTOMATIC);
    let mut second = server.spawn()?;
    assert_unready(&second, "is in use by").await?;
    second.kill().await?;
    original.signal(Signal::CONT)?;
    produce(&original, "1\n").await?;
    now(&original).succeed().await?;
    scene.lose_disk(original).await?;
    shorten_heartbeat(&scene)?;
    assert_eq!(consume(&start(server).await?, "numbers").await?, "1\n");
    Ok(())
}

#[tokio::test]
async fn without_the_setting_it_names_the_restore_and_leaves_it_possible() -> Result<()> {
    let (scene, postgres, port) = (Scene::new()?, Server::start().await?, HeldPort::any()?);
    let server = scene.run("data", &postgres).set(["on.failure=pause"]);
    let (pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    now(&pillion).succeed().await?;
    until_confirmed(&database, insert(&database, 1..=5)).await?;
    scene.lose_disk(pillion).await?;
    for start in [server.clone(), server.clone().set(["delivery=at-least-once"]), scene.broker("data").arg(RESUME)] {
        assert!(start.fail().await?.contains("run `pillion restore`"));
    }
    let (address, url) = (port.address(), postgres.url());
    let settings =
        format!("log.dirs='data'\nlisteners='PLAINTEXT://{address}'\nui.listen='none'\npostgres.url='{url}'");
    fs::write(scene.path("pillion.toml"), settings + "\nlog.min.free.bytes=0")?;
    let command = |line| scene.command(line).arg("--config=pillion.toml");
    assert!(command("doctor").output().await?.1.contains("run `pillion restore`"));
    command("recover --dry-run").succeed().await?;
    fs::write(scene.path("data/.kafka_cleanshutdown"), "")?;
    command("restore").succeed().await?;
    let pillion = start(server.clone().arg(RESUME)).await?;
    assert_keys(&pillion, EVENTS, 5).await?;

    scene.lose_disk(pillion).await?;
    server.fail().await?;
    command("recover --yes").succeed().await?;
    let pillion = start(server.clone()).await?;
    assert_keys(&pillion, EVENTS, 5).await?;

    // An unread slot leaves no gap, but its copy still makes the start fail.
    now(&pillion).succeed().await?;
    scene.lose_disk(pillion).await?;
    let drop_slot = "SELECT pg_drop_replication_slot('pillion')";
    pillion_test_kit::wait_for("a free slot", || async { Ok(database.batch_execute(drop_slot).await.ok()) }).await?;
    command("outbox init --apply").succeed().await?;
    server.fail().await?;
    assert!(command("recover --yes").succeed().await?.contains("begin with an empty data directory"));
    start(server).await.map(drop)
}

#[tokio::test]
async fn beside_a_running_original_it_is_not_ready_and_stores_no_backup() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let original = scene.run("data", &postgres).set(["backup.url="]).start().await?;
    original.until_ready().await?;
    let database = postgres.connect().await?;
    until_confirmed(&database, insert(&database, 1..=5)).await?;
    let mut second = scene.run("second", &postgres).start().await?;
    second.terminate().await?;
    second.restart().await?;
    assert_unready(&second, "pillion restore").await?;
    second.terminate().await?;
    assert!(!scene.path("store").exists());
    Ok(())
}

#[tokio::test]
async fn an_at_least_once_node_is_not_ready_until_it_adopts_a_used_slot() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let server = scene.run("data", &postgres).set(["delivery=at-least-once"]);
    let original = server.clone().set(["backup.url="]).start().await?;
    original.until_ready().await?;
    let database = postgres.connect().await?;
    until_confirmed(&database, insert(&database, 1..=5)).await?;
    scene.lose_disk(original).await?;
    for _ in 0..2 {
        let mut empty = server.clone().start().await?;
        assert!(now(&empty).fail().await?.contains("pillion restore"));
        assert_unready(&empty, "--adopt-slot").await?;
        empty.terminate().await?;
    }
    start(server.arg("--adopt-slot")).await.map(drop)
}

#[tokio::test]
async fn an_original_that_returns_after_a_takeover_is_refused() -> Result<()> {
    let scene = Scene::new()?;
    let original = scene.broker("data").set(AUTOMATIC);
    let mut running = start(original.clone()).await?;
    now(&running).succeed().await?;
    running.kill().await?;
    shorten_heartbeat(&scene)?;
    let _successor = start(scene.broker("second").set(AUTOMATIC)).await?;
    assert!(original.fail().await?.contains("a restore has replaced this data directory"));
    scene.command("backup verify").succeed().await.map(drop)
}

#[tokio::test]
async fn an_interrupted_restore_keeps_its_valid_chunks() -> Result<()> {
    let (scene, records) = (Scene::new()?, random_lines(1000));
    let original = start(scene.broker("data")).await?;
    produce(&original, &records).await?;
    let backup = now(&original).json().await?;
    scene.lose_disk(original).await?;
    // A segment's chunks have descending sizes.
    let mut chunks = scene.objects(&backup, "chunks");
    chunks.sort_by_key(|chunk| std::cmp::Reverse(chunk.metadata().unwrap().len()));
    fs::rename(&chunks[2], scene.path("third"))?;
    shorten_heartbeat(&scene)?;
    let server = scene.broker("data").set(AUTOMATIC);
    let mut interrupted = server.spawn()?;
    assert_unready(&interrupted, "pillion restore --backup").await?;
    interrupted.kill().await?;

    fs::rename(scene.path("third"), &chunks[2])?;
    fs::remove_file(&chunks[1])?;
    let segment = scene.path("data/numbers-0/00000000000000000000.log");
    let mut torn = fs::read(&segment)?;
    torn[..4096].fill(0);
    fs::write(segment, torn)?;
    shorten_heartbeat(&scene)?;
    assert!(consume(&start(server).await?, "numbers").await? == records);
    Ok(())
}
