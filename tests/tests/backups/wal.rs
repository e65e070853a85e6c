//! The WAL that backups retain.

use anyhow::Result;
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::Server;

use crate::scene::{EVENTS, RESUME, Scene, assert_keys, copies, insert, now, start, until_confirmed};

const COMPLETE: &str = r#"pillion_backup_wal_complete{connector="default"}"#;

#[tokio::test]
async fn it_is_released_at_its_bound_while_backups_fail_and_when_they_are_turned_off() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let server = scene.run("data", &postgres).set(["backup.interval.ms=300", "backup.slot.max.bytes=4000000"]);
    let (mut pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    let until_complete = async |value| {
        wait_for(COMPLETE, || async { Ok((pillion.metric(COMPLETE).await.ok() == Some(value)).then_some(())) }).await
    };
    until_complete(1.0).await?;
    let doctor = scene.command("doctor -b").args([pillion.address(), "--postgres", &postgres.url()]).succeed().await?;
    assert!(doctor.contains("pillion_backup_") && doctor.contains("the newest backup"), "{doctor}");

    pillion.terminate().await?;
    let mut failing = server.clone().set(["backup.url=/nonexistent/volume/backups"]).start().await?;
    failing.log_with("that its volume is mounted").await?;
    assert_ne!(copies(&database).await?.len(), 0);
    database
        .batch_execute(
            "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 100000)) FROM generate_series(1, 50)",
        )
        .await?;
    // The connector's slot releases WAL once it has confirmed a checkpoint's record of running transactions.
    wait_for("the copy to be dropped", || async {
        database.batch_execute("CHECKPOINT").await?;
        until_confirmed(&database, insert(&database, 1..=1)).await?;
        Ok(copies(&database).await?.is_empty().then_some(()))
    })
    .await?;
    failing.log_with("more than backup.slot.max.bytes").await?;
    wait_for("the metric", || async { Ok((failing.metric(COMPLETE).await? == 0.0).then_some(())) }).await?;
    failing.terminate().await?;

    let mut unbounded = start(scene.run("data", &postgres)).await?;
    now(&unbounded).succeed().await?;
    unbounded.terminate().await?;
    assert_eq!(copies(&database).await?.len(), 1);
    server.set(["backup.url="]).start().await?.log_with("backups no longer retain WAL").await?;
    assert_eq!(copies(&database).await?, [""; 0]);
    Ok(())
}

#[tokio::test]
async fn the_earlier_copy_serves_a_backup_that_finds_no_free_slot() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start_with(&["max_replication_slots=2"]).await?);
    let server = scene.run("data", &postgres);
    let (pillion, database) = (start(server.clone()).await?, postgres.connect().await?);
    now(&pillion).succeed().await?;
    until_confirmed(&database, insert(&database, 1..=5)).await?;
    let taken = now(&pillion).json().await?;
    assert!(taken["warnings"][0].as_str().unwrap().contains("max_replication_slots"), "{taken}");
    until_confirmed(&database, insert(&database, 6..=9)).await?;
    scene.lose_disk(pillion).await?;
    scene.command("restore --data-dir data").succeed().await?;
    assert_keys(&server.arg(RESUME).start().await?, EVENTS, 9).await
}

#[tokio::test]
async fn a_listing_that_omits_the_newest_backup_does_not_drop_its_copy() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let (pillion, database) = (start(scene.run("data", &postgres)).await?, postgres.connect().await?);
    let backup = now(&pillion).json().await?;
    let (copy, manifest) = (copies(&database).await?.remove(0), scene.objects(&backup, "manifests").pop().unwrap());
    let chunks = scene.objects(&backup, "chunks")[0].parent().unwrap().to_owned();
    // The next backup must fail, or it would replace the copy.
    std::fs::remove_dir_all(&chunks)?;
    std::fs::rename(manifest, chunks)?;
    now(&pillion).fail().await?;
    assert!(copies(&database).await?.contains(&copy));
    Ok(())
}

#[tokio::test]
async fn a_vanished_copy_is_replaced_and_a_separate_connector_bounds_it() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let (mut pillion, database) = (start(scene.run("data", &postgres)).await?, postgres.connect().await?);
    let until_copies = async |count| {
        wait_for("copies", || async { Ok((copies(&database).await?.len() == count).then_some(())) }).await
    };
    now(&pillion).succeed().await?;
    database.execute("SELECT pg_drop_replication_slot($1)", &[&copies(&database).await?[0]]).await?;
    until_copies(1).await?;
    pillion.terminate().await?;
    let broker = start(scene.broker("data")).await?;
    let _connector =
        Pillion::connector(&postgres.url(), broker.address()).envs([("PILLION_BACKUP_SLOT_MAX_BYTES", "0")]).spawn()?;
    until_copies(0).await
}

#[tokio::test]
async fn a_periodic_backup_names_the_connectors_that_it_does_not_cover() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let pillion = start(scene.run("data", &postgres).set(["backup.slot.max.bytes=0"])).await?;
    scene.lose_disk(pillion).await?;
    for command in ["backup verify", "restore --data-dir data"] {
        let (_, _, warnings) = scene.command(command).output().await?;
        assert!(warnings.contains("does not cover the later events of connector default"), "{warnings}");
    }
    Ok(())
}
