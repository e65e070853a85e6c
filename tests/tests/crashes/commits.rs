//! The connector is killed, or cut off, around the end of a Kafka transaction.

use anyhow::Result;
use pillion_tests::ledger::Breach;
use pillion_tests::proxy::{END_TXN, Fault, PRODUCE, Proxy};
use pillion_tests::waiting::{PATIENCE, wait_for};

use crate::scene::{Scene, connector};

#[tokio::test(flavor = "multi_thread")]
async fn killed_before_end_txn_its_transaction_is_published_by_the_next() -> Result<()> {
    let mut scene = Scene::set().await?;
    for _ in 0..2 {
        scene.hold_open_transaction().await?;
        scene.kill_connector().await?;
        scene.restart_connector()?;
        scene.events_arrive(50).await?;
    }
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_with_the_answer_to_end_txn_lost_nothing_is_published_again() -> Result<()> {
    let mut scene = Scene::set().await?;
    for _ in 0..2 {
        let trap = scene.broker.proxy.trap(END_TXN, 3, Fault::LoseAnswer);
        scene.until_sprung(&trap).await?;
        scene.kill_connector().await?;
        scene.restart_connector()?;
        scene.events_arrive(50).await?;
    }
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_lost_with_the_answer_to_end_txn_does_no_harm() -> Result<()> {
    let mut scene = Scene::set().await?;
    for fault in [Fault::LoseAnswer, Fault::Hold, Fault::LoseAnswer] {
        let trap = scene.broker.proxy.trap(END_TXN, 2, fault);
        scene.until_sprung(&trap).await?;
        scene.broker.proxy.cut();
        scene.events_arrive(50).await?;
    }
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_between_commit_and_confirmation_nothing_is_published_again() -> Result<()> {
    let mut scene = Scene::set().await?;
    // From now on Postgres hears nothing of the connector, and goes on sending.
    let postgres = scene.postgres.url();
    let address = postgres.split(['@', '/']).find(|part| part.starts_with("127.")).unwrap().to_owned();
    let proxy = Proxy::raw(address.parse()?).await?;
    scene.connector.terminate().await?;
    let behind = postgres.replace(&address, &proxy.address().to_string());
    scene.connector = connector(&behind, &scene.bootstrap(), &[])?;
    // What still comes may be of the one before, and so may the slot's being active.
    wait_for("its session", || async { Ok(scene.connector.log().contains("replication started").then_some(())) })
        .await?;
    scene.events_arrive(200).await?;

    proxy.hold_requests(true);
    // A status may be on its way, but none that speaks of what is written from here on.
    let end = "SELECT (pg_current_wal_lsn() - '0/0')::bigint, (SELECT count(*) FROM outbox)";
    let end = scene.postgres.connect().await?.query_one(end, &[]).await?;
    let (before, rows) = (end.get::<_, i64>(0).cast_unsigned(), usize::try_from(end.get::<_, i64>(1))?);
    scene.events_arrive(rows + 200 - scene.reader.ledger.count()).await?;
    assert!(scene.confirmed().await? <= before, "Postgres must not have heard of what was published");
    scene.kill_connector().await?;
    proxy.cut();
    scene.restart_connector()?;
    wait_for("the slot to be confirmed again", || async { Ok((scene.confirmed().await? > before).then_some(())) })
        .await?;
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn at_least_once_a_kill_repeats_rows_and_loses_none() -> Result<()> {
    let mut scene = Scene::set().await?;
    scene.connector.terminate().await?;
    for fault in [Fault::Hold, Fault::LoseAnswer] {
        let trap = scene.broker.proxy.trap(PRODUCE, 20, fault);
        scene.restart_connector_with(&["delivery=at-least-once"])?;
        scene.until_sprung(&trap).await?;
        scene.kill_connector().await?;
    }
    scene.restart_connector_with(&["delivery=at-least-once"])?;
    scene.writers.more(100).await?;
    let rows = scene.writers.stop().await?;
    scene.reader.read_all(&rows, PATIENCE).await?;
    let breaches = scene.reader.ledger.audit(&rows);
    assert!(breaches.iter().all(|breach| matches!(breach, Breach::Repeated(_))), "{breaches:?}");
    Ok(())
}
