//! Planned switches, in which the former primary keeps running. The service's only worker is then the generated Python one.
//! Nobody restarts it or cuts its connections when the address changes, so it has to leave that server by itself.

use std::path::PathBuf;

use anyhow::{Context, Result};
use pillion_test_kit::{Program, program, succeed, tool};
use pillion_tests::proxy::Proxy;
use tempfile::TempDir;

use super::events::STANDBY;
use super::{Year, releases, retention};
use crate::databases::{address, until_none, until_some};

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
const WORKER_SESSIONS: &str = "pg_stat_activity WHERE application_name = 'python worker'";

#[derive(Clone, Copy, PartialEq)]
enum ReadOnly {
    /// The server's setting changes, and the server ends its sessions. The worker reconnects to it.
    Server,
    /// The database's setting changes. The worker's open sessions can still write, so none of its writes fails.
    Database,
}

pub(super) async fn switch_server(year: &mut Year) -> Result<()> {
    switch(year, ReadOnly::Server).await
}

pub(super) async fn switch_database(year: &mut Year) -> Result<()> {
    switch(year, ReadOnly::Database).await
}

async fn switch(year: &mut Year, read_only: ReadOnly) -> Result<()> {
    let (folder, for_worker) = (tempfile::tempdir()?, Proxy::raw(address(&year.services[0].database)).await?);
    let mut worker = start_worker(&folder, &for_worker).await?;
    year.services[0].stop_workers().await?;
    let switched = async {
        year.until_caught_up().await?;
        until_some(&year.services[0].database, &format!("(SELECT FROM {WORKER_SESSIONS} HAVING count(*) >= 3) s"))
            .await?;
        move_database(year, read_only, &for_worker).await
    };
    switched.await.with_context(|| format!("the worker has logged: {}", worker.log()))?;
    releases::deploy_current(year).await?;
    worker.terminate().await?;
    until_none(&year.services[0].database, WORKER_SESSIONS).await
}

/// Pillion has reconnected to the read-only server when the address changes.
async fn move_database(year: &mut Year, read_only: ReadOnly, for_worker: &Proxy) -> Result<()> {
    let service = &mut year.services[0];
    let standby = service.database.standby("standby", &STANDBY).await?;
    service.disconnect_clients().await?;
    match read_only {
        ReadOnly::Server => {
            service.execute("ALTER SYSTEM SET default_transaction_read_only = on").await?;
            service.execute("SELECT pg_reload_conf()").await?;
        }
        ReadOnly::Database => service.execute("ALTER DATABASE postgres SET default_transaction_read_only = on").await?,
    }
    until_some(&service.database, "pg_settings WHERE name = 'default_transaction_read_only' AND setting = 'on'")
        .await?;
    if read_only == ReadOnly::Server {
        service.execute(&format!("SELECT pg_terminate_backend(pid) FROM {WORKER_SESSIONS}")).await?;
    }
    service.disconnect_pillion().await?;
    service.reconnect_pillion();
    until_some(&service.database, "pg_replication_slots WHERE active AND slot_type = 'logical'").await?;
    standby.catch_up_with(&service.database).await?;
    standby.promote().await?;
    if read_only == ReadOnly::Database {
        let reset = "BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT";
        standby.connect().await?.batch_execute(reset).await?;
    }

    retention::resume_expiry(year).await?;
    for_worker.redirect_new_connections(address(&standby));
    let _former = year.services[0].replace_database(standby);
    year.until_caught_up().await
}

async fn start_worker(folder: &TempDir, proxy: &Proxy) -> Result<Program> {
    let pillion =
        crate::variable("PILLION").map_or_else(|| program::path("pillion"), |path| Ok(PathBuf::from(path)))?;
    let mut build = tool(format!("{TESTS}/subscriptions/build_worker.sh"));
    build.arg(pillion).args(["python", &format!("{TESTS}/balances/year/worker.py")]).arg(folder.path());
    let words = succeed(&mut build).await?;
    let url =
        format!("DATABASE_URL=postgresql://service@{}/postgres?application_name=python%20worker", proxy.address());
    let mut command = tool("env");
    command.arg(url).args(words.lines());
    Program::start("worker", command).await
}
