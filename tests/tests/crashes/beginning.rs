//! The connector's first minute: killed, and Postgres with it, from the making of the slot until the first progress
//! record. From the slot on, every row comes once, and nobody has to decide anything.

use std::time::Duration;

use anyhow::{Context, Result};
use pillion_test_postgres::Server;
use pillion_tests::proxy::{END_TXN, Fault, PRODUCE};
use pillion_tests::waiting::wait_for;

use crate::scene::Scene;

#[tokio::test(flavor = "multi_thread")]
async fn killed_from_the_making_of_the_slot_to_the_first_commit_it_begins_by_itself() -> Result<()> {
    let postgres = Server::start().await?;
    // Making a slot waits for whoever writes: this one is killed meanwhile.
    let client = postgres.connect().await?;
    client.batch_execute("BEGIN; CREATE TABLE of_another_service ()").await?;
    let mut scene = Scene::before(postgres).await?;
    wait_for("the slot's making to wait", || async {
        let waits = "SELECT 1 FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted";
        Ok(client.query_opt(waits, &[]).await?.map(drop))
    })
    .await
    .with_context(|| scene.connector.log())?;
    scene.kill_connector().await?;
    client.batch_execute("COMMIT").await?;

    // The slot is there, and no broker yet to write anything to.
    scene.restart_connector()?;
    crate::scene::wait_for_slot(&scene.postgres).await.with_context(|| scene.connector.log())?;
    scene.resume_writers();
    scene.writers.more(50).await?;
    scene.kill_connector().await?;
    scene.postgres.kill()?;
    scene.postgres.restart().await?;
    scene.writers.more(50).await?;

    // The broker is there: killed at the first record, at the first commit, and when nobody heard of that.
    scene.broker.proxy.set_open(true);
    for (api, fault) in [(PRODUCE, Fault::Hold), (END_TXN, Fault::Hold), (END_TXN, Fault::LoseAnswer)] {
        let trap = scene.broker.proxy.trap(api, 1, fault);
        scene.restart_connector()?;
        scene.until_sprung(&trap).await?;
        scene.kill_connector().await?;
        scene.reader.read_for(Duration::from_millis(200)).await?;
        let committed = scene.reader.ledger.count();
        assert!(fault == Fault::LoseAnswer || committed == 0, "{committed} rows were committed");
    }
    scene.restart_connector()?;
    scene.end().await
}
