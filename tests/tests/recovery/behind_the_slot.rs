//! A broker restored from a copy that is older than the connector's slot: events are published, confirmed, and gone with
//! the disk. The connector refuses to go on without them; `pillion outbox republish` brings them back.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::until_streaming;
use pillion_test_kit::{Pillion, Program, Running, wait_for};
use pillion_test_postgres::Server;

use super::scene::{copy, read};

const TOPIC: &str = "outbox.event.order";

fn connector(postgres: &Server, broker: &Running, flags: &[&str]) -> Result<Program> {
    Pillion::connector(&postgres.url(), broker.address()).halting().args(flags).spawn()
}

fn id(number: usize) -> String {
    format!("00000000-0000-0000-0000-0000000000{number:02}")
}

async fn insert(postgres: &Server, numbers: std::ops::RangeInclusive<usize>) -> Result<()> {
    let client = postgres.connect().await?;
    for number in numbers {
        let insert = format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
             VALUES ('{}', 'order', '1', 'Placed', '{{\"number\": {number}}}')",
            id(number)
        );
        client.batch_execute(&insert).await?;
    }
    Ok(())
}

/// Waits until these are the events of the topic, in this order.
async fn expect(broker: &Running, numbers: &[usize]) -> Result<()> {
    let expected: Vec<String> = numbers.iter().map(|&number| id(number)).collect();
    let read = wait_for("the events", || async {
        let events = read(broker, TOPIC, "%h\\n").await.unwrap_or_default();
        let ids: Vec<String> = events.iter().filter_map(|headers| id_of(headers)).collect();
        Ok((ids.len() >= expected.len()).then_some(ids))
    })
    .await?;
    ensure!(read == expected, "{read:?} instead of {expected:?}");
    Ok(())
}

/// Of headers as `name=value,name=value`.
fn id_of(headers: &str) -> Option<String> {
    headers.split(',').find_map(|header| header.strip_prefix("id=")).map(str::to_owned)
}

/// The slot's position once all that is committed so far is confirmed.
async fn confirmed(postgres: &Server) -> Result<String> {
    let client = postgres.connect().await?;
    let written: String = client.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
    let is_confirmed =
        "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE confirmed_flush_lsn >= $1::text::pg_lsn";
    wait_for("the slot's confirmation", || async {
        let found = client.query_opt(is_confirmed, &[&written]).await?;
        Ok(found.map(|row| row.get(0)))
    })
    .await
}

/// Three events, a copy of the broker's directory, three more events that are confirmed; then the copy is what is left.
async fn lost(postgres: &Server, folder: &Path) -> Result<Running> {
    let client = postgres.connect().await?;
    client.batch_execute("CREATE EXTENSION pg_walinspect").await?;
    let (data, backup) = (folder.join("data"), folder.join("backup"));
    let mut broker = Pillion::server("broker").data(&data).start().await?;
    let mut relay = connector(postgres, &broker, &["--auto-init"])?;
    until_streaming(&client, 1).await.with_context(|| relay.log())?;
    insert(postgres, 1..=3).await?;
    expect(&broker, &[1, 2, 3]).await.with_context(|| relay.log())?;
    confirmed(postgres).await?;
    relay.terminate().await?;
    broker.terminate().await?;
    copy(&data, &backup)?;

    broker = Pillion::server("broker").data(&data).start().await?;
    relay = connector(postgres, &broker, &[])?;
    insert(postgres, 4..=6).await?;
    expect(&broker, &[1, 2, 3, 4, 5, 6]).await.with_context(|| relay.log())?;
    confirmed(postgres).await?;
    relay.terminate().await?;
    broker.kill().await?;
    Pillion::server("broker").data(&backup).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_only_the_lost_disk_had_are_published_again_from_the_table() -> Result<()> {
    let postgres = Server::start().await?;
    let folder = tempfile::tempdir()?;
    let broker = lost(&postgres, folder.path()).await?;
    insert(&postgres, 7..=7).await?;

    // It does not go on behind a gap, and says where the gap begins.
    let mut relay = connector(&postgres, &broker, &[])?;
    let status = relay.ended().await?;
    ensure!(status.code() == Some(1), "{status}");
    let said = relay.log();
    let position =
        said.split("published only up to ").nth(1).and_then(|rest| rest.split('.').next()).context(said.clone())?;
    ensure!(said.contains("--adopt-slot"), "{said}");
    expect(&broker, &[1, 2, 3]).await?;

    broker.cli("outbox republish").args(["--from", position, "--postgres", &postgres.url()]).succeed().await?;
    let mut relay = connector(&postgres, &broker, &["--adopt-slot"])?;
    // Those the disk had, each once; the last one is in the stream as well as in the table, so it may come again.
    let read = wait_for("all events", || async {
        let events = read(&broker, TOPIC, "%h\\n").await?;
        let ids: Vec<String> = events.iter().filter_map(|headers| id_of(headers)).collect();
        Ok((ids.iter().filter(|&one| *one == id(7)).count() == 2).then_some(ids))
    })
    .await
    .with_context(|| relay.log())?;
    let expected: Vec<String> = [1, 2, 3, 4, 5, 6, 7, 7].map(id).into();
    ensure!(read == expected, "{read:?} instead of {expected:?}");
    relay.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_can_do_without_them_goes_on_from_the_slot() -> Result<()> {
    let postgres = Server::start().await?;
    let folder = tempfile::tempdir()?;
    let mut broker = lost(&postgres, folder.path()).await?;
    // Broker and connector in one process end together, so that whoever starts them again sees it.
    broker.terminate().await?;
    let both = Pillion::server("run --postgres").arg(postgres.url()).halting().data(folder.path().join("backup"));
    let mut both = both.start().await?;
    let status = both.ended().await?;
    ensure!(status.code() == Some(1) && both.log().contains("--adopt-slot"), "{status}: {}", both.log());
    broker = Pillion::server("broker").data(folder.path().join("backup")).start().await?;
    insert(&postgres, 7..=7).await?;
    let mut relay = connector(&postgres, &broker, &["--adopt-slot"])?;
    expect(&broker, &[1, 2, 3, 7]).await.with_context(|| relay.log())?;
    relay.terminate().await?;
    // Once: the next start knows where it was.
    insert(&postgres, 8..=8).await?;
    let mut relay = connector(&postgres, &broker, &[])?;
    expect(&broker, &[1, 2, 3, 7, 8]).await.with_context(|| relay.log())?;
    relay.terminate().await
}
