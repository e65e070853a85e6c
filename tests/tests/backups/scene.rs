//! A folder for data directories, and a destination for their backups.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::Server;
use serde_json::Value;
use tempfile::TempDir;
use tokio_postgres::Client;

pub(crate) const EVENTS: &str = "outbox.event.order";
pub(crate) const RESUME: &str = "--resume-after-restore";

pub(crate) struct Scene {
    folder: TempDir,
    pub(crate) url: String,
    pub(crate) variables: Vec<(&'static str, &'static str)>,
}

impl Scene {
    pub(crate) fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        Ok(Self { url: format!("file://{}/store", folder.path().display()), folder, variables: Vec::new() })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn configure(&self, command: Pillion) -> Pillion {
        command.env_clear().envs(self.variables.clone()).envs([("PILLION_BACKUP_URL", &self.url)])
    }

    pub(crate) fn command(&self, line: &str) -> Pillion {
        self.configure(Pillion::new(line)).current_dir(self.folder.path())
    }

    pub(crate) fn broker(&self, directory: &str) -> Pillion {
        self.configure(Pillion::server("broker")).data(self.path(directory))
    }

    /// `pillion run` with an outbox connector that does not recover by itself, so that backups copy its slot.
    pub(crate) fn run(&self, directory: &str, postgres: &Server) -> Pillion {
        self.configure(Pillion::server("run --auto-init --postgres").arg(postgres.url()).halting())
            .data(self.path(directory))
    }

    /// Restores the newest backup of this one's history into `data`.
    pub(crate) fn restore(&self, backup: &Value) -> Pillion {
        self.command("restore --data-dir data --history").arg(backup["history"].as_str().unwrap())
    }

    /// Kills the broker, and deletes its directory.
    pub(crate) async fn lose_disk(&self, mut broker: Running) -> Result<()> {
        broker.kill().await?;
        Ok(std::fs::remove_dir_all(broker.data())?)
    }

    /// The `chunks` or `manifests` of a backup's history, by name.
    pub(crate) fn objects(&self, backup: &Value, kind: &str) -> Vec<PathBuf> {
        files(&self.path("store").join(backup["history"].as_str().unwrap()).join(kind))
    }
}

pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

/// Starts a server, and waits for the backup that it takes first.
pub(crate) async fn start(server: Pillion) -> Result<Running> {
    let running = server.start().await?;
    running.log_with("backup is complete").await?;
    running.until_ready().await?;
    Ok(running)
}

pub(crate) fn now(broker: &Running) -> Pillion {
    Pillion::new("backup now --json --data-dir").arg(broker.data())
}

pub(crate) fn lines(numbers: RangeInclusive<u32>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

/// Lines of 1,025 bytes, which compress to about half.
pub(crate) fn random_lines(count: usize) -> String {
    (0..count).map(|_| (0..32).map(|_| format!("{:032x}", rand::random::<u128>())).collect::<String>() + "\n").collect()
}

pub(crate) async fn produce(broker: &Running, lines: &str) -> Result<()> {
    broker.cli("produce numbers").input(lines).succeed().await.map(drop)
}

pub(crate) async fn consume(broker: &Running, topic: &str) -> Result<String> {
    broker.cli("consume --read-committed --exit-at-end").arg(topic).succeed().await
}

/// Waits for the key `last`, and requires exactly the keys from 1 to it, in order.
pub(crate) async fn assert_keys(broker: &Running, topic: &str, last: u32) -> Result<()> {
    let read = || async {
        let (_, keys, _) = broker.cli(r"consume --read-committed --exit-at-end -f %k\n").arg(topic).output().await?;
        let keys = keys.replace(|character: char| !character.is_ascii_digit() && character != '\n', "");
        Ok(keys.ends_with(&format!("\n{last}\n")).then_some(keys))
    };
    assert_eq!(wait_for(topic, read).await.with_context(|| broker.log())?, lines(1..=last), "{topic}");
    Ok(())
}

pub(crate) async fn insert(database: &Client, numbers: RangeInclusive<u32>) -> Result<()> {
    pillion_test_kit::postgres::Rows::of("order").key_sql("n").numbered(numbers).insert(database).await
}

/// Waits until a query returns true.
pub(crate) async fn until(database: &Client, query: &str) -> Result<()> {
    wait_for(query, || async { Ok(database.query_one(query, &[]).await?.get::<_, Option<bool>>(0).filter(|it| *it)) })
        .await
        .map(drop)
}

/// Waits until the connectors' slots have passed every row so far, so that only a copy can return those rows.
pub(crate) async fn until_confirmed(database: &Client, write: impl Future<Output = Result<()>>) -> Result<()> {
    let lsn: String = database.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
    write.await?;
    until(database, &format!("SELECT bool_and(confirmed_flush_lsn > '{lsn}') FROM pg_replication_slots WHERE active"))
        .await
}

pub(crate) async fn copies(database: &Client) -> Result<Vec<String>> {
    let query = "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name LIKE '%backup%' ORDER BY 1";
    Ok(database.query(query, &[]).await?.iter().map(|row| row.get(0)).collect())
}
