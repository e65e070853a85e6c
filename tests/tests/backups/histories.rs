//! Several brokers at one destination.

use anyhow::Result;
use pillion_test_kit::{Pillion, succeed, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};

use crate::scene::{EVENTS, RESUME, Scene, assert_keys, copies, insert, now, start, until_confirmed};

#[tokio::test]
async fn an_old_copy_of_the_directory_does_not_expire_the_originals_backups() -> Result<()> {
    let scene = Scene::new()?;
    start(scene.broker("data")).await?.terminate().await?;
    succeed(tool("cp").arg("-r").args([scene.path("data"), scene.path("clone")])).await?;
    let original = now(&start(scene.broker("data")).await?).json().await?;
    let before = ["manifests", "chunks"].map(|kind| scene.objects(&original, kind));

    let clone = start(scene.broker("clone").set(["backup.interval.ms=200", "backup.retention.ms=1000"])).await?;
    let own = now(&clone).json().await?;
    let first = scene.objects(&own, "manifests").remove(0);
    wait_for("expiry", || async { Ok((!first.exists()).then_some(())) }).await?;
    assert_eq!(["manifests", "chunks"].map(|kind| scene.objects(&original, kind)), before);
    assert!(scene.command("restore --data-dir restored").fail().await?.contains("--history"));
    Ok(())
}

#[tokio::test]
async fn a_replica_sets_leaders_share_one_history_which_restores_as_a_single_node() -> Result<()> {
    let (scene, postgres) = (Scene::new()?, Server::start().await?);
    let (database, ports) = (postgres.connect().await?, [HeldPort::any()?, HeldPort::any()?]);
    let member = |id: usize| {
        let identity = [format!("node.id={id}"), format!("cluster.listener={}", ports[id - 1].address())];
        scene.run(&id.to_string(), &postgres).args(["--cluster", &postgres.url()]).set(identity).set(["cluster.size=2"])
    };
    let first = member(1).start().await?;
    first.log_with("backup is complete").await?;
    let second = member(2).start().await?;
    second.until_ready().await?;
    until_confirmed(&database, insert(&database, 1..=5)).await?;
    let before = now(&first).json().await?;
    assert!(now(&second).fail().await?.contains("not the leader"));

    Pillion::new("cluster switchover --cluster").arg(postgres.url()).succeed().await?;
    second.log_with("backup is complete").await?;
    until_confirmed(&database, insert(&database, 6..=7)).await?;
    assert_eq!(now(&second).json().await?["history"], before["history"]);
    assert_eq!(copies(&database).await?.len(), 1);
    until_confirmed(&database, insert(&database, 8..=9)).await?;
    scene.lose_disk(first).await?;
    scene.lose_disk(second).await?;

    scene.command("restore --data-dir 1").succeed().await?;
    assert!(member(1).arg(RESUME).fail().await?.contains("without --cluster"));
    assert_keys(&start(scene.run("1", &postgres).arg(RESUME)).await?, EVENTS, 9).await
}
