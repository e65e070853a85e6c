//! A throw-away Postgres of a test's own, with logical replication on. Stopped and removed when dropped.
//!
//! Postgres refuses to run as root, so for root it runs as the user `postgres`, or `nobody` where there is none; its
//! folder lies under the system's folder for temporary files, which every user may search.

mod pgbouncer;
mod port;
mod programs;
mod standby;
mod successor;
mod template;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use tokio_postgres::{Client, NoTls};

pub use pgbouncer::PgBouncer;
pub use port::HeldPort;
use programs::{as_user, find_binaries, find_version, readable_directory, run, service_user};

pub use successor::start_upgradable;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A running server.
pub struct Server {
    binaries: PathBuf,
    user: Option<String>,
    folder: tempfile::TempDir,
    port: HeldPort,
    settings: Vec<String>,
    process: Child,
}

impl Server {
    /// Makes a cluster and starts it.
    pub async fn start() -> Result<Server> {
        Self::start_with(&[]).await
    }

    /// The same with more settings, as `shared_buffers=128MB`, which it keeps over a restart.
    pub async fn start_with(settings: &[&str]) -> Result<Server> {
        Self::create(find_binaries()?, settings).await
    }

    /// Like [`Server::start_with`], on the given major version. `make test-needs` provides 15, 18 and 19.
    pub async fn start_version(major: u32, settings: &[&str]) -> Result<Server> {
        Self::create(find_version(major)?, settings).await
    }

    async fn create(binaries: PathBuf, settings: &[&str]) -> Result<Server> {
        let settings: Vec<String> = settings.iter().map(|&setting| setting.to_owned()).collect();
        let user = service_user()?;
        let folder = readable_directory("pillion-test-postgres-")?;
        let data = folder.path().join("data");
        template::create_cluster(&binaries, user.as_deref(), &data)?;
        let port = HeldPort::any()?;
        let process = launch(&binaries, user.as_deref(), &data, port.address().port(), &settings).await?;
        Ok(Server { binaries, user, folder, port, settings, process })
    }

    /// Where it answers, for the superuser.
    pub fn url(&self) -> String {
        format!("postgresql://postgres@{}/postgres", self.port.address())
    }

    /// A connection.
    pub async fn connect(&self) -> Result<Client> {
        self.connect_to("postgres").await
    }

    /// A superuser's connection to the given database.
    pub async fn connect_to(&self, database: &str) -> Result<Client> {
        connect(self.port(), database).await
    }

    /// The port on 127.0.0.1, which stays the same across restarts.
    pub fn port(&self) -> u16 {
        self.port.address().port()
    }

    /// The server log since the cluster was created.
    pub fn log(&self) -> String {
        let log = std::fs::read(self.folder.path().join("server.log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// The folder of its programs, which holds the clients too, unless the version was fetched.
    pub fn binaries(&self) -> &Path {
        &self.binaries
    }

    /// Its data directory, to do to it what happens to databases while it is down.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The id of its first process.
    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// SIGKILL: nothing is flushed, nobody is told.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill()?;
        self.process.wait()?;
        Ok(())
    }

    /// SIGSTOP to all of its processes: connections stay, nobody answers. Linux only.
    pub fn pause(&self) -> Result<()> {
        self.signal_all("-STOP")
    }

    /// The end of [`Server::pause`].
    pub fn go_on(&self) -> Result<()> {
        self.signal_all("-CONT")
    }

    fn signal_all(&self, signal: &str) -> Result<()> {
        let id = self.process.id();
        // The first process goes first: no child is made behind our back, and it is the last to miss one.
        run(Command::new("kill").args([signal, &id.to_string()]))?;
        let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
        for child in children.split_whitespace() {
            // It may have ended meanwhile.
            let _ = Command::new("kill").args([signal, child]).stderr(Stdio::null()).status();
        }
        Ok(())
    }

    /// A fast shutdown: sessions are ended, a checkpoint is written. One that takes too long is killed.
    pub async fn stop(&mut self) -> Result<()> {
        self.shut_down("-INT").await
    }

    /// An immediate shutdown: no checkpoint is written, and the next start runs crash recovery.
    pub async fn stop_immediately(&mut self) -> Result<()> {
        self.shut_down("-QUIT").await
    }

    async fn shut_down(&mut self, signal: &str) -> Result<()> {
        let id = self.process.id().to_string();
        run(Command::new("kill").args([signal, &id]))?;
        let deadline = Instant::now() + START_TIMEOUT;
        while self.process.try_wait()?.is_none() {
            if Instant::now() > deadline {
                return self.kill();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Starts it again on the same port.
    pub async fn restart(&mut self) -> Result<()> {
        let data = self.folder.path().join("data");
        // A killed server's children may hold its shared memory for a moment more.
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match launch(&self.binaries, self.user.as_deref(), &data, self.port.address().port(), &self.settings).await
            {
                Ok(process) => {
                    self.process = process;
                    return Ok(());
                }
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The id of a process that has been waited for may belong to another one by now.
        if matches!(self.process.try_wait(), Ok(Some(_))) {
            return;
        }
        // SIGQUIT, an immediate shutdown: the children go too. Without its `kill`, the folder stays.
        let id = self.process.id().to_string();
        let _ = Command::new("kill").args(["-QUIT", &id]).stderr(Stdio::null()).status();
        let _ = self.process.wait();
    }
}

async fn launch(binaries: &Path, user: Option<&str>, data: &Path, port: u16, settings: &[String]) -> Result<Child> {
    let deadline = Instant::now() + START_TIMEOUT;
    let log = std::fs::File::options().create(true).append(true).open(data.with_file_name("server.log"))?;
    let mut command = as_user(user, &binaries.join("postgres"));
    command.arg("-D").arg(data);
    for setting in [
        "listen_addresses=127.0.0.1",
        &format!("port={port}"),
        "unix_socket_directories=",
        "wal_level=logical",
        "track_commit_timestamp=on",
        "max_wal_senders=10",
        "max_replication_slots=10",
        "shared_buffers=16MB",
    ] {
        command.args(["-c", setting]);
    }
    for setting in settings {
        command.args(["-c", setting]);
    }
    let mut process = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
    while process.try_wait()?.is_none() {
        if connect(port, "postgres").await.is_ok() {
            return Ok(process);
        }
        if Instant::now() > deadline {
            process.kill()?;
            process.wait()?;
            bail!("Postgres did not answer in time");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let log = std::fs::read_to_string(data.with_file_name("server.log")).unwrap_or_default();
    bail!("Postgres did not start: {log}")
}

async fn connect(port: u16, database: &str) -> Result<Client> {
    let mut config = tokio_postgres::Config::new();
    let (client, connection) =
        config.host("127.0.0.1").port(port).user("postgres").dbname(database).connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}
