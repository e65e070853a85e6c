//! A replica set that has lost all its volumes.

use anyhow::Result;
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::{HeldPort, Server};

use crate::scene::{Scene, now, produce, start};

#[tokio::test]
async fn it_names_the_restore_and_an_election_needs_consent() -> Result<()> {
    let scene = Scene::new()?;
    let postgres = Server::start().await?;
    let ports = [HeldPort::any()?, HeldPort::any()?];
    let member = |id: usize| {
        let identity = [format!("node.id={id}"), format!("cluster.listener={}", ports[id].address())];
        scene.broker(&id.to_string()).args(["--cluster", &postgres.url()]).set(identity)
    };
    let cluster = |line: &str| Pillion::new(&format!("cluster {line} --cluster {}", postgres.url()));
    let leader = start(member(0)).await?;
    let follower = member(1).start().await?;
    follower.until_ready().await?;
    produce(&leader, "1\n").await?;
    now(&leader).succeed().await?;
    scene.lose_disk(follower).await?;
    scene.lose_disk(leader).await?;

    let members = [member(0).start().await?, member(1).start().await?];
    let log = members[0].log_with("run `pillion restore`").await?;
    assert!(!log.contains("cluster elect"), "{log}");
    wait_for("the advice", || async {
        let reports =
            [cluster("status").output().await?.1, members[0].get("/api/overview").await?.body["problems"].to_string()];
        Ok(reports.iter().all(|report| report.contains("pillion restore")).then_some(()))
    })
    .await?;
    assert!(cluster("elect 0 --unclean").fail().await?.contains("add --yes"));
    cluster("elect 0 --unclean --yes").succeed().await.map(drop)
}
