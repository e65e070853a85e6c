//! Records against recordings of Debezium: the differential scripts on this test's own servers.

use anyhow::Result;
use pillion_test_kit::{Pillion, program, succeed, tool};
use pillion_test_postgres::Server;

#[tokio::test]
async fn captured_changes_equal_debeziums_apart_from_the_listed_differences() -> Result<()> {
    let settings = ["max_replication_slots=40", "max_wal_senders=40", "max_connections=200", "fsync=off"];
    let server = Server::start_with(&settings).await?;
    let broker = Pillion::server("broker").set(["log.durability=async", "num.partitions=1"]).start().await?;

    let mut script = tool("python3");
    script.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/capture/run.py")]).arg(program::path("pillion")?);
    succeed(script.args(["--postgres", &server.url(), "--bootstrap", broker.address()])).await.map(drop)
}

#[tokio::test]
async fn an_outboxs_records_equal_debeziums_under_each_converter() -> Result<()> {
    let settings = ["max_replication_slots=60", "max_wal_senders=60", "max_connections=200", "fsync=off"];
    let server = Server::start_with(&settings).await?;
    let broker = Pillion::server("broker").set(["log.durability=async", "num.partitions=1"]).start().await?;

    let mut script = tool("python3");
    script.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/debezium/converters.py")]).arg(program::path("pillion")?);
    succeed(script.args(["--postgres", &server.url(), "--bootstrap", broker.address()])).await.map(drop)
}
