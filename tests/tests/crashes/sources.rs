//! Rows that do not come from the stream: those of a snapshot, and those of a polled table. The connector is killed
//! around and in the middle of their Kafka transactions.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::proxy::{END_TXN, Fault, PRODUCE, Trap};
use tokio_postgres::Client;

use crate::scene::Scene;

/// With what polling may go by: a time and a number given at the insert, the transaction's id.
const TABLE: &str = "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text,
        payload jsonb, created_at timestamptz DEFAULT clock_timestamp(), place bigserial,
        xid xid8 DEFAULT pg_current_xact_id());
    CREATE INDEX ON outbox (xid)";

/// Some 20 MB, more than the connector keeps in memory and than a Kafka transaction holds.
const ROWS_BEFORE: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    SELECT gen_random_uuid(), 'order', 'before-' || n % 7, 'OrderPlaced',
        jsonb_build_object('number', n, 'pad', repeat('x', 480))
    FROM generate_series(1, 30000) AS n";

/// The connector splits a transaction that is not committed after 5 s.
const LONGER_THAN_ONE_TRANSACTION: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_a_snapshot_come_once_though_the_connector_is_killed_at_every_step_of_it() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    client.batch_execute(TABLE).await?;
    client.batch_execute(ROWS_BEFORE).await?;
    let mut scene = Scene::over(postgres, &["snapshot=initial"]).await?;
    // The first commit says which rows are the snapshot's: it never arrives, and then its answer never does.
    let trap = scene.broker.proxy.trap(END_TXN, 1, Fault::Hold);
    scene.broker.proxy.set_open(true);
    killed_at(&mut scene, &trap).await?;
    let trap = scene.broker.proxy.trap(END_TXN, 1, Fault::LoseAnswer);
    scene.restart_connector()?;
    killed_at(&mut scene, &trap).await?;
    assert_eq!(scene.reader.ledger.count(), 0, "no row was committed yet");
    // The slot is there, and its rows are on their way.
    let trap = scene.broker.proxy.trap(PRODUCE, 3, Fault::Hold);
    scene.restart_connector()?;
    killed_at(&mut scene, &trap).await?;
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary";
    assert_eq!(client.query_one(slots, &[]).await?.get::<_, i64>(0), 1, "{}", scene.connector.log());
    // The rows take so long that they are committed in parts, of which the first was committed when nobody heard of it.
    let held = scene.broker.proxy.trap(PRODUCE, 3, Fault::Hold);
    // With its default buffer the connector can read all rows before the held request stops it, and then never splits.
    scene.restart_connector_with(&["max.bytes.in.flight=1048576", "max.row.bytes=65536"])?;
    scene.until_sprung(&held).await?;
    tokio::time::sleep(LONGER_THAN_ONE_TRANSACTION).await;
    let trap = scene.broker.proxy.trap(END_TXN, 1, Fault::LoseAnswer);
    held.release();
    killed_at(&mut scene, &trap).await?;
    scene.reader.read_for(Duration::from_millis(500)).await?;
    let committed = scene.reader.ledger.count();
    ensure!((1..30_000).contains(&committed), "{committed} rows of the snapshot are committed: not a part of it");

    scene.restart_connector()?;
    scene.events_arrive(30_000).await?;
    scene.kill_connector().await?;
    scene.restart_connector()?;
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_polled_by_time_come_once_though_late_commits_and_kills_cross() -> Result<()> {
    polled(&["source.mode=polling", "poll.interval.ms=20", "snapshot=initial", "polling.column=created_at"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_polled_by_id_come_once_though_late_commits_and_kills_cross() -> Result<()> {
    polled(&[
        "source.mode=polling",
        "poll.interval.ms=20",
        "snapshot=initial",
        "polling.column=place",
        "polling.transaction.column=xid",
    ])
    .await
}

/// Transactions that began first commit last, over kills of the connector at a commit, of the broker and of Postgres.
async fn polled(settings: &[&'static str]) -> Result<()> {
    let postgres = Server::start().await?;
    postgres.connect().await?.batch_execute(TABLE).await?;
    let mut scene = Scene::over(postgres, settings).await?;
    // Before it is written down what was seen first, and when nobody heard that it is.
    for fault in [Fault::Hold, Fault::LoseAnswer] {
        let trap = scene.broker.proxy.trap(END_TXN, 1, fault);
        scene.broker.proxy.set_open(true);
        killed_at(&mut scene, &trap).await?;
        scene.restart_connector()?;
    }
    scene.events_arrive(50).await?;
    for round in 1..=4 {
        let late = late_row(&scene.postgres, round).await?;
        scene.events_arrive(100).await?;
        let fault = if round % 2 == 0 { Fault::Hold } else { Fault::LoseAnswer };
        let trap = scene.broker.proxy.trap(END_TXN, 2, fault);
        killed_at(&mut scene, &trap).await?;
        scene.restart_connector()?;
        late.batch_execute("COMMIT").await?;
        scene.events_arrive(50).await?;
    }
    scene.broker.kill().await?;
    scene.writers.more(50).await?;
    scene.broker.restart().await?;
    scene.events_arrive(50).await?;
    scene.postgres.kill()?;
    scene.postgres.restart().await?;
    scene.events_arrive(50).await?;
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary";
    let slots: i64 = scene.postgres.connect().await?.query_one(slots, &[]).await?.get(0);
    assert_eq!(slots, 0, "polling leaves nothing behind in the server");
    scene.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_a_polled_table_removes_what_is_published_and_nothing_else() -> Result<()> {
    let postgres = Server::start().await?;
    postgres.connect().await?.batch_execute(TABLE).await?;
    let settings = &["source.mode=polling", "poll.interval.ms=20", "snapshot=initial"];
    let mut scene = Scene::over(postgres, settings).await?;
    scene.broker.proxy.set_open(true);
    scene.events_arrive(100).await?;
    let late = late_row(&scene.postgres, 1).await?;
    scene.pause_writers().await?;
    let published = scene.reader.ledger.count();
    scene.kill_connector().await?;

    let client = scene.postgres.connect().await?;
    late.batch_execute("COMMIT").await?;
    Rows::of("order").key("after").numbered(1..=10).insert(&client).await?;
    // Published and changed since: published again as polling has it, so not to be removed before.
    client.batch_execute("UPDATE outbox SET type = 'Changed' WHERE aggregateid = 'key-0' AND type = 'Last'").await?;
    let removed = format!("public.outbox: {} rows deleted\n", published - 1);
    assert_eq!(prune(&scene).await?, removed);
    let left = "SELECT count(*) FROM outbox";
    assert_eq!(client.query_one(left, &[]).await?.get::<_, i64>(0), 12);
    client.batch_execute("DELETE FROM outbox WHERE type = 'Changed'").await?;

    scene.restart_connector()?;
    scene.events_arrive(11).await?;
    wait_for("the rest to be removed", || async {
        prune(&scene).await?;
        Ok((client.query_one(left, &[]).await?.get::<_, i64>(0) == 0).then_some(()))
    })
    .await
    .with_context(|| scene.connector.log())?;
    assert_eq!(scene.reader.ledger.count(), published + 11);
    Ok(())
}

/// What `pillion outbox prune` says of everything that is older than now.
async fn prune(scene: &Scene) -> Result<String> {
    let prune = Pillion::new("outbox prune --older-than 0s --set source.mode=polling");
    prune.args(["--postgres", &scene.postgres.url(), "--bootstrap", &scene.broker.address()]).succeed().await
}

/// A transaction that has written its row, whose id, time and number are those of now, and is open.
async fn late_row(postgres: &Server, number: u32) -> Result<Client> {
    let client = postgres.connect().await?;
    client.batch_execute("BEGIN").await?;
    Rows::of("order").key("late").numbered(number..=number).insert(&client).await?;
    Ok(client)
}

/// SIGKILL of the connector once the trap has sprung.
async fn killed_at(scene: &mut Scene, trap: &Trap) -> Result<()> {
    scene.until_sprung(trap).await?;
    scene.kill_connector().await
}
