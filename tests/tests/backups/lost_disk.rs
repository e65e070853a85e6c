//! A restore with connectors.

use std::cell::Cell;

use anyhow::Result;
use pillion_test_kit::wait_for;
use pillion_test_postgres::Server;

use crate::scene::{EVENTS, RESUME, Scene, assert_keys, copies, insert, now, start, until, until_confirmed};

const TABLES: [&str; 5] = [
    "connector.tables.capture=tables",
    "connector.tables.table.include.list=public.orders",
    "connector.tables.topic.prefix=shop",
    "connector.tables.schemas.enable=false",
    "connector.tables.snapshot.mode=no_data",
];

/// Loses the disk twice while a service writes to an outbox and a captured table, and a subscription reads the outbox.
pub(crate) async fn under_load(scene: &Scene, delivery: &str) -> Result<()> {
    let postgres = Server::start_with(&["max_replication_slots=10"]).await?;
    let (database, service) = (postgres.connect().await?, postgres.connect().await?);
    database.batch_execute("CREATE TABLE orders (id int PRIMARY KEY)").await?;
    let own =
        [format!("delivery={delivery}"), format!("subscription.billing.topics={EVENTS}"), "slot.name=pillion".into()];
    let server = scene.run("data", &postgres).set(TABLES).set(&own).set(["subscription.billing.max.pending=1000000"]);
    let mut pillion = start(server.clone()).await?;
    let (written, is_over) = (Cell::new(0), Cell::new(false));
    let write = async {
        while !is_over.get() {
            let number = written.get() + 1;
            service.batch_execute(&format!("SELECT pg_sleep(0.01); INSERT INTO orders VALUES ({number})")).await?;
            insert(&service, number..=number).await?;
            written.set(number);
        }
        Ok(())
    };
    let more = async || {
        let target = written.get() + 30;
        wait_for("rows", || async { Ok((written.get() > target).then_some(())) }).await
    };
    let accidents = async {
        for _ in 0..2 {
            more().await?;
            let backup = now(&pillion).json().await?;
            more().await?;
            until_confirmed(&database, more()).await?;
            scene.lose_disk(pillion).await?;
            scene.restore(&backup).succeed().await?;
            pillion = start(server.clone().arg(RESUME)).await?;
        }
        is_over.set(true);
        anyhow::Ok(pillion)
    };
    let ((), pillion) = tokio::try_join!(write, accidents)?;

    let last = written.get();
    assert_keys(&pillion, EVENTS, last).await?;
    assert_keys(&pillion, "shop.public.orders", last).await?;
    let received = "SELECT array_agg(key::int ORDER BY seq)";
    until(&database, &format!("{received} = ARRAY(SELECT generate_series(1, {last})) FROM received_events")).await?;
    let audit = pillion.cli("outbox audit --since all --postgres").arg(postgres.url()).set(&own[..1]).succeed().await?;
    assert!(audit.contains(&format!("{last} delivered")), "{audit}");
    now(&pillion).succeed().await?;
    assert_eq!(copies(&database).await?.len(), 2, "one for each connector");
    Ok(())
}

#[tokio::test]
async fn the_newest_backup_loses_and_repeats_nothing() -> Result<()> {
    under_load(&Scene::new()?, "exactly-once").await
}

#[tokio::test]
async fn the_newest_backup_loses_and_repeats_nothing_at_least_once() -> Result<()> {
    under_load(&Scene::new()?, "at-least-once").await
}

#[tokio::test]
async fn a_rehearsal_serves_the_backup_and_leaves_production_alone() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let (production, database) = (start(scene.run("data", &postgres)).await?, postgres.connect().await?);
    insert(&database, 1..=5).await?;
    assert_keys(&production, EVENTS, 5).await?;
    now(&production).succeed().await?;
    let before = (copies(&database).await?, scene.command("backup list").succeed().await?);

    scene.command("restore --data-dir rehearsal").succeed().await?;
    let server = scene.run("rehearsal", &postgres).set(["backup.interval.ms=100", "backup.retention.ms=1000"]);
    let refusal = server.clone().arg(RESUME).fail().await?;
    assert!(refusal.contains("cannot resume connector default"), "{refusal}");
    assert!(scene.broker("rehearsal").arg(RESUME).fail().await?.contains("resume with `pillion run`"));
    let rehearsal = server.start().await?;
    insert(&database, 6..=9).await?;
    assert_keys(&production, EVENTS, 9).await?;
    assert_keys(&rehearsal, EVENTS, 5).await?;
    assert!(rehearsal.get("/readyz").await?.text.contains(RESUME));
    assert!(now(&rehearsal).fail().await?.contains(RESUME));
    assert_eq!(rehearsal.metric("pillion_restore_awaits_resume").await?, 1.0);
    assert_eq!((copies(&database).await?, scene.command("backup list").succeed().await?), before);
    Ok(())
}

#[tokio::test]
async fn an_older_backup_names_its_gap_and_the_repair_fills_it() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let server = scene.run("data", &postgres);
    let (pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    insert(&database, 1..=5).await?;
    assert_keys(&pillion, EVENTS, 5).await?;
    let older = now(&pillion).json().await?;
    until_confirmed(&database, insert(&database, 6..=6)).await?;
    until_confirmed(&database, insert(&database, 7..=7)).await?;
    now(&pillion).succeed().await?;
    scene.lose_disk(pillion).await?;

    let restored = scene.command(&format!("restore --data-dir data --json --at @{}", older["timeMs"])).json().await?;
    assert_eq!(restored["number"], older["number"]);
    assert!(restored["warnings"][0].as_str().unwrap().contains("not the newest"));
    let gap = server.clone().arg(RESUME).fail().await?;
    assert!(gap.contains("--adopt-slot") && gap.contains("outbox audit --repair"), "{gap}");
    let pillion = start(server.clone().args([RESUME, "--adopt-slot"])).await?;
    until_confirmed(&database, insert(&database, 8..=8)).await?;
    pillion.cli("outbox audit --repair --postgres").arg(postgres.url()).succeed().await?;
    let audit = pillion.cli("outbox audit --postgres").arg(postgres.url()).succeed().await?;
    assert!(audit.contains("8 delivered"), "{audit}");

    // The choice can be taken back, and pillion does not guess at the fork that this leaves.
    now(&pillion).succeed().await?;
    scene.lose_disk(pillion).await?;
    scene.restore(&older).succeed().await?;
    let pillion = start(server.arg(RESUME)).await?;
    assert!(scene.command("restore --data-dir other").fail().await?.contains("--history"));
    assert!(now(&pillion).succeed().await?.contains("several data directories"));
    assert_keys(&pillion, EVENTS, 8).await
}

#[tokio::test]
async fn an_accidental_start_on_the_empty_volume_keeps_the_wal_for_the_restore() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let server = scene.run("data", &postgres).set(["delivery=at-least-once"]);
    let (pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    let original = now(&pillion).json().await?;
    until_confirmed(&database, insert(&database, 1..=5)).await?;
    scene.lose_disk(pillion).await?;
    let accident = start(server.clone().arg("--adopt-slot")).await?;
    until_confirmed(&database, insert(&database, 6..=9)).await?;
    now(&accident).succeed().await?;
    scene.lose_disk(accident).await?;

    assert!(scene.command("restore --data-dir data").fail().await?.contains("--history"));
    scene.restore(&original).succeed().await?;
    assert_keys(&start(server.arg(RESUME)).await?, EVENTS, 9).await
}

#[tokio::test]
async fn the_restored_copy_serves_the_new_history_until_that_has_its_own() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start_with(&["max_replication_slots=2"]).await?);
    let server = scene.run("data", &postgres);
    let (mut pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    for numbers in [1..=5, 6..=9] {
        let backup = now(&pillion).json().await?;
        until_confirmed(&database, insert(&database, numbers)).await?;
        scene.lose_disk(pillion).await?;
        scene.restore(&backup).succeed().await?;
        pillion = start(server.clone().arg(RESUME)).await?;
    }
    assert_keys(&pillion, EVENTS, 9).await
}
