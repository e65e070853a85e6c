//! Table capture against a recording of Debezium: `tests/capture/run.py` on this test's own servers.

use anyhow::{Result, ensure};
use pillion_test_postgres::Server;
use pillion_tests::program::{self, Program};
use tokio::process::Command;

#[tokio::test]
async fn captured_changes_equal_debeziums_apart_from_the_listed_differences() -> Result<()> {
    let settings = ["max_replication_slots=40", "max_wal_senders=40", "max_connections=200", "fsync=off"];
    let (server, directory) = (Server::start_with(&settings).await?, tempfile::tempdir()?);
    let mut broker = program::command("pillion")?;
    broker.args(["broker", "--listen", "127.0.0.1:0", "--data-dir"]).arg(directory.path());
    broker.args(
        ["log.durability=async", "log.min.free.bytes=0", "ui.listen=none", "num.partitions=1"]
            .map(|setting| format!("--set={setting}")),
    );
    let broker = Program::start("the broker", broker).await?;

    let mut script = Command::new("python3");
    script.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/capture/run.py")]).arg(program::path("pillion")?);
    let output = script.args(["--postgres", &server.url(), "--bootstrap", broker.first_line()]).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
