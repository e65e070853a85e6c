//! The read-model example follows a captured table.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Program, Running, wait_for};
use pillion_test_postgres::Server;
use serde_json::Value;
use tokio::process::Command;
use tokio_postgres::Client;

const TABLE: &str = "
    CREATE TABLE customers (id int PRIMARY KEY, name text NOT NULL, biography text);
    ALTER TABLE customers ALTER biography SET STORAGE EXTERNAL;
    INSERT INTO customers SELECT id, 'first', repeat('long ', 600) || id FROM generate_series(1, 9) AS id";
const READ_DOCUMENTS: &str = "
import sqlite3, sys
rows = sqlite3.connect(sys.argv[1]).execute(\"SELECT document FROM rows ORDER BY json_extract(document, '$.id')\")
print('[' + ','.join(document for (document,) in rows) + ']')";

fn script() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/read-model/run.sh")
}

fn start_example(broker: &Running, database: &Path) -> Result<Program> {
    let mut command = Command::new(script());
    command.args([broker.address(), "pillion.public.customers"]).arg(database).kill_on_drop(true);
    Program::start_silent("the read model", command)
}

/// Waits until the read model has exactly the rows of the table.
async fn wait_until_equal(client: &Client, database: &Path, programs: [&Program; 2]) -> Result<()> {
    let rows = client.query_one("SELECT json_agg(customers ORDER BY id)::text FROM customers", &[]).await?;
    let expected: Value = serde_json::from_str(rows.get(0))?;
    let equal = wait_for("the read model to equal the table", || async {
        let output = Command::new("python3").args(["-c", READ_DOCUMENTS]).arg(database).output().await?;
        Ok(serde_json::from_slice::<Value>(&output.stdout).ok().filter(|found| *found == expected).map(drop))
    });
    equal.await.with_context(|| programs.map(Program::log).join("\n"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads confluent-kafka: make test-all"]
async fn the_read_model_example_follows_a_table_through_a_kill_and_a_truncate() -> Result<()> {
    // The first run installs the client, which must not count against the waits below.
    let errors = String::from_utf8(Command::new(script()).output().await?.stderr)?;
    ensure!(errors.contains("Usage: read_model.py"), "{errors}");
    let (postgres, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
    let client = postgres.connect().await?;
    client.batch_execute(TABLE).await?;
    let capture = Pillion::connector(&postgres.url(), broker.address())
        .arg("--auto-init")
        .args(["--table=public.customers", "--capture=tables"])
        .set(["skipped.operations=none", "topic.creation.default.partitions=3"])
        .spawn()?;
    let folder = tempfile::tempdir()?;
    let database = folder.path().join("model.db");
    let mut example = start_example(&broker, &database)?;
    wait_until_equal(&client, &database, [&capture, &example]).await?;

    // The update leaves the biography unavailable.
    let changes = "UPDATE customers SET name = 'second' WHERE id < 5; DELETE FROM customers WHERE id = 9;
                   INSERT INTO customers VALUES (10, 'new', NULL)";
    client.batch_execute(changes).await?;
    wait_until_equal(&client, &database, [&capture, &example]).await?;

    example.kill().await?;
    let changes = "TRUNCATE customers; INSERT INTO customers SELECT id, 'third' FROM generate_series(6, 20) AS id;
                   UPDATE customers SET id = 21 WHERE id = 6";
    client.batch_execute(changes).await?;
    let example = start_example(&broker, &database)?;
    wait_until_equal(&client, &database, [&capture, &example]).await
}
