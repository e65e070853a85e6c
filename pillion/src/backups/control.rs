//! The socket in the data directory through which `pillion backup now` reaches the broker.
//!
//! Whoever may use the directory may request a backup, so it needs no setting and no login. The request is one
//! byte, which is 1 for `--start-over`, and the response is one JSON line for each [`Update`].

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use pillion_backup::Progress;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

const SOCKET: &str = "backup.sock";
/// The longest path of a socket on any supported system.
const PATH_BYTES_MAX: usize = 103;
const CLIENTS_MAX: usize = 8;
/// The broker repeats its last update at this interval.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A completed backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Taken {
    pub(crate) history: String,
    pub(crate) number: u64,
    pub(crate) time_ms: i64,
    pub(crate) bytes: u64,
    pub(crate) uploaded_bytes: u64,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Update {
    Progress(u64, u64),
    Done(Taken),
    Failed(String),
}

/// The occasion of a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Periodic,
    Manual,
    /// A manual one that accepts the loss of the earlier backups.
    StartOver,
    /// At a clean stop, after the connectors have stopped.
    Last,
}

pub(super) struct Request {
    pub(super) kind: Kind,
    pub(super) updates: watch::Sender<Update>,
}

/// Binds or connects. On Linux, a long path is shortened through a descriptor of the directory.
fn at_socket<T>(directory: &Path, open: fn(PathBuf) -> io::Result<T>) -> io::Result<T> {
    let path = directory.join(SOCKET);
    if path.as_os_str().len() <= PATH_BYTES_MAX || cfg!(not(target_os = "linux")) {
        return open(path);
    }
    let directory = File::open(directory)?;
    open(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into())
}

/// Accepts requests. The caller holds the directory's lock, so an existing socket is a killed process's.
pub(super) fn listen(directory: &Path, tasks: &mut JoinSet<()>) -> (mpsc::Sender<Request>, mpsc::Receiver<Request>) {
    let (requests, receiver) = mpsc::channel(CLIENTS_MAX);
    let _ = std::fs::remove_file(directory.join(SOCKET));
    match at_socket(directory, UnixListener::bind) {
        Ok(listener) => drop(tasks.spawn(accept(listener, SocketFile(directory.join(SOCKET)), requests.clone()))),
        Err(error) => tracing::warn!(%error, "cannot create {SOCKET}, so `pillion backup now` is not available"),
    }
    (requests, receiver)
}

struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

async fn accept(listener: UnixListener, _file: SocketFile, requests: mpsc::Sender<Request>) {
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                Ok((client, _)) => drop(clients.spawn(respond(client, requests.clone()))),
                Err(_) => tokio::time::sleep(HEARTBEAT).await,
            },
            Some(_) = clients.join_next() => {}
        }
    }
}

async fn respond(mut client: UnixStream, requests: mpsc::Sender<Request>) -> Result<()> {
    let (request, mut updates) = watch::channel(Update::Progress(0, 0));
    let starts_over = timeout(SILENCE_MAX, client.read_u8()).await?? == 1;
    requests.send(Request { kind: if starts_over { Kind::StartOver } else { Kind::Manual }, updates: request }).await?;
    loop {
        // This fails once the last update has been sent.
        timeout(HEARTBEAT, updates.changed()).await.unwrap_or(Ok(()))?;
        let line = serde_json::to_string(&*updates.borrow_and_update())? + "\n";
        timeout(SILENCE_MAX, client.write_all(line.as_bytes())).await??;
    }
}

/// Asks the broker of this data directory for a backup, and waits for it.
pub(crate) async fn request(directory: &Path, starts_over: bool, progress: Progress<'_>) -> Result<Taken> {
    let socket = match at_socket(directory, std::os::unix::net::UnixStream::connect) {
        Ok(socket) => socket,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            bail!("{} belongs to another user; run this command as the broker's user", directory.display())
        }
        Err(_) if super::restored::Restored::read(directory)?.is_some() => bail!(super::restored::ON_HOLD),
        Err(_) => bail!(
            "no broker with backup.url is running in {}; run this command on the broker's machine, with its --config or \
             --data-dir",
            directory.display()
        ),
    };
    io::Write::write_all(&mut &socket, &[starts_over.into()])?;
    socket.set_nonblocking(true)?;
    let mut lines = BufReader::new(UnixStream::from_std(socket)?).lines();
    loop {
        let line = timeout(SILENCE_MAX, lines.next_line()).await.ok().context("the broker does not respond")??;
        match serde_json::from_str(&line.context("the broker stopped before the backup was complete")?)? {
            Update::Progress(done, total) => progress(done, total),
            Update::Done(taken) => return Ok(taken),
            Update::Failed(error) => bail!(error),
        }
    }
}
