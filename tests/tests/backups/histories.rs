//! Several brokers at one destination.

use anyhow::Result;
use pillion_test_kit::{Pillion, succeed, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};

use crate::scene::{EVENTS, RESUME, Scene, assert_keys, consume, copies, insert, now, produce, start, until_confirmed};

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

#[tokio::test]
async fn commands_follow_one_line_whose_ancestors_expire_unless_they_are_of_version_1() -> Result<()> {
    let scene = crate::format::version_1().await?;
    let (released, mut backups) = (scene.command("backup list --json").json().await?[0].clone(), Vec::new());
    let before = ["manifests", "chunks"].map(|kind| scene.objects(&released, kind));
    for directory in ["first", "second"] {
        scene.command("restore --data-dir").arg(directory).succeed().await?;
        // The archive's connector is no longer needed.
        let path = scene.path(directory).join("restored.json");
        let mut mark: serde_json::Value = serde_json::from_slice(&std::fs::read(&path)?)?;
        mark["slots"] = serde_json::json!([]);
        std::fs::write(path, mark.to_string())?;
        let mut broker = start(scene.broker(directory).arg(RESUME)).await?;
        produce(&broker, directory).await?;
        backups.push(now(&broker).json().await?);
        broker.kill().await?;
    }
    assert!(backups[1]["warnings"].to_string().contains("its connector is not in this process"));
    let parent = backups[0]["history"].as_str().unwrap();
    let (code, _, warning) = scene.command(&format!("backup verify --at @{}", backups[0]["timeMs"])).output().await?;
    assert!(code == 0 && warning.contains(&format!("{parent} is superseded")), "{warning}");

    let mut broker = start(scene.broker("second").set(["backup.interval.ms=200", "backup.retention.ms=1000"])).await?;
    wait_for("expiry", || async { Ok((!scene.path("store").join(parent).exists()).then_some(())) }).await?;
    broker.kill().await?;
    assert_eq!(["manifests", "chunks"].map(|kind| scene.objects(&released, kind)), before);
    scene.command("restore --data-dir third").succeed().await?;
    assert!(consume(&scene.broker("third").start().await?, "numbers").await?.ends_with("first\nsecond\n"));
    Ok(())
}
