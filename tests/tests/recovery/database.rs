//! A server that an earlier release's connectors cannot tell from their own, which is too large to keep.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use anyhow::{Context, Result};
use pillion_test_kit::{succeed, tool, wait_for};
use pillion_test_postgres::Server;
use serde_json::Value;

/// Starts a server with the kept system identifier, and an empty database `shop` with the kept OID.
pub(crate) async fn impersonate(kept: &Value) -> Result<Server> {
    // Autovacuum would take transaction ids, which the callers repeat.
    let mut postgres = Server::start_with(&["autovacuum=off"]).await?;
    postgres.stop().await?;
    // The identifier is the control file's first field. `pg_resetwal --force` corrects the checksum.
    let control = fs::OpenOptions::new().write(true).open(postgres.data().join("global/pg_control"))?;
    control.write_all_at(&kept["system"].as_u64().context("no system identifier")?.to_ne_bytes(), 0)?;
    let mut reset = tool(postgres.binaries().join("pg_resetwal"));
    reset.uid(control.metadata()?.uid()).current_dir(postgres.data());
    succeed(reset.args(["--force", &format!("--next-oid={}", kept["databaseOid"]), "."])).await?;
    postgres.restart().await?;
    postgres.connect().await?.batch_execute("CREATE DATABASE shop").await?;
    Ok(postgres)
}

/// Moves the WAL past a kept position, and the slot to it.
pub(crate) async fn advance_slot(postgres: &Server, slot: &str, position: &Value) -> Result<()> {
    let (client, position) = (postgres.connect_to("shop").await?, position.as_str().context("no position")?);
    let skip = "SELECT pg_current_wal_lsn() > $1::text::pg_lsn
        OR pg_logical_emit_message(false, 'skip', '') IS NULL OR pg_switch_wal() IS NULL";
    wait_for("the WAL to pass the connector's progress", || async {
        Ok(client.query_one(skip, &[&position]).await?.get::<_, bool>(0).then_some(()))
    })
    .await?;
    client.execute("SELECT pg_replication_slot_advance($1::text::name, $2::text::pg_lsn)", &[&slot, &position]).await?;
    Ok(())
}

pub(crate) fn shop_url(postgres: &Server) -> String {
    format!("postgresql://postgres@127.0.0.1:{}/shop", postgres.port())
}

pub(crate) fn read_json(folder: &Path, name: &str) -> Result<Value> {
    Ok(serde_json::from_str(&fs::read_to_string(folder.join(name))?)?)
}
