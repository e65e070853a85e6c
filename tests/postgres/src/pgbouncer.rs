//! A PgBouncer in transaction mode in front of a test's server. It is stopped when dropped.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::programs::{as_user, find_pgbouncer, give_to, readable_directory};
use crate::{HeldPort, START_TIMEOUT, Server, connect};

const CONFIGURATION: &str = "pgbouncer.ini";

/// A running PgBouncer. It serves every database and role of its server without a password.
pub struct PgBouncer {
    directory: TempDir,
    port: HeldPort,
    process: Child,
}

impl PgBouncer {
    /// Starts one and waits until it accepts connections.
    pub async fn start(server: &Server) -> Result<PgBouncer> {
        let program = find_pgbouncer()?;
        let (directory, port) = (readable_directory("pillion-test-pgbouncer-")?, HeldPort::any()?);
        configure(directory.path(), &port, server)?;
        let log = File::create(directory.path().join("pgbouncer.log"))?;
        let mut command = as_user(server.user.as_deref(), &program);
        command.arg(directory.path().join(CONFIGURATION));
        let process = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let mut pooler = PgBouncer { directory, port, process };
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = connect(pooler.port(), "postgres").await {
            let is_starting = pooler.process.try_wait()?.is_none() && Instant::now() < deadline;
            ensure!(is_starting, "PgBouncer did not start: {error:#}\n{}", pooler.log());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(pooler)
    }

    /// The superuser's URL for the database `postgres`.
    pub fn url(&self) -> String {
        format!("postgresql://postgres@{}/postgres", self.port.address())
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port.address().port()
    }

    /// Sends later transactions to another server, as after a switchover. Clients stay connected, but are refused for a
    /// moment if PgBouncer has just failed to log in to the old server.
    pub async fn redirect_to(&self, server: &Server) -> Result<()> {
        configure(self.directory.path(), &self.port, server)?;
        Ok(connect(self.port(), "pgbouncer").await?.batch_execute("RELOAD").await?)
    }

    /// The log since the start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("pgbouncer.log")).unwrap_or_default()
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Round robin over several server connections exposes clients that rely on session state.
fn configure(directory: &Path, port: &HeldPort, server: &Server) -> Result<()> {
    let users = directory.join("users.txt");
    fs::write(&users, "\"postgres\" \"\"\n")?;
    let configuration = format!(
        "[databases]
* = host=127.0.0.1 port={} auth_user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {}
unix_socket_dir =
auth_type = trust
auth_file = {}
admin_users = postgres
pool_mode = transaction
min_pool_size = 2
server_round_robin = 1
server_login_retry = 0.1
",
        server.port(),
        port.address().port(),
        users.display()
    );
    fs::write(directory.join(CONFIGURATION), configuration)?;
    give_to(server.user.as_deref(), directory)
}
