//! Where a page's commands run: a folder of its own, a Postgres if the page has one, and the pillions it starts.
//!
//! Invariant: every port is a free one. Pages name the usual ones, so addresses in commands are replaced before they run, and
//! in what they print after.

use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, Result, bail, ensure};
use pillion_test_postgres::Server;
use pillion_tests::http;
use pillion_tests::program;
use pillion_tests::waiting::{PATIENCE, wait_for};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

const DATABASE: &str = "@localhost/";

/// What a command left.
pub(crate) struct Ended {
    /// None when a signal ended it.
    pub code: Option<i32>,
    /// Standard output and standard error, as they came.
    pub printed: String,
}

pub(crate) struct Stage {
    folder: TempDir,
    postgres: Option<Server>,
    /// Pillions that go on, the last one last.
    running: Vec<Serving>,
    started: usize,
}

/// A pillion that goes on; its group is killed when this is dropped.
struct Serving {
    child: Child,
    /// What the page calls its broker; empty for the usual one.
    host: String,
    /// Those of broker and console; a connector alone has no broker.
    broker: Option<String>,
    console: String,
    log: PathBuf,
}

impl Drop for Serving {
    fn drop(&mut self) {
        signal_group(&self.child, Signal::KILL);
    }
}

fn signal_group(child: &Child, signal: Signal) {
    if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        // It may have ended meanwhile.
        let _ = kill_process_group(group, signal);
    }
}

impl Stage {
    pub(crate) async fn open(page: &str) -> Result<Self> {
        let needs_postgres = ["postgresql://", "psql", "createdb"].iter().any(|word| page.contains(word));
        let postgres = if needs_postgres { Some(Server::start().await?) } else { None };
        Ok(Self { folder: tempfile::tempdir()?, postgres, running: Vec::new(), started: 0 })
    }

    /// Of the last broker that has no name of its own.
    fn usual_broker(&self) -> Option<&str> {
        let usual = self.running.iter().rev().filter(|serving| serving.host.is_empty());
        usual.filter_map(|serving| serving.broker.as_deref()).next()
    }

    /// Usual addresses and the real ones.
    fn addresses(&self) -> Vec<(String, String)> {
        let mut addresses = Vec::new();
        for serving in self.running.iter().filter(|serving| !serving.host.is_empty()) {
            addresses.extend(serving.broker.clone().map(|broker| (format!("{}:9092", serving.host), broker)));
        }
        for host in ["127.0.0.1", "localhost"] {
            if let Some(broker) = self.usual_broker() {
                addresses.push((format!("{host}:9092"), broker.to_owned()));
            }
            if let Some(serving) = self.running.last() {
                addresses.push((format!("{host}:9180"), serving.console.clone()));
            }
        }
        if let Some(port) = self.postgres.as_ref().and_then(port_of) {
            addresses.push((DATABASE.to_owned(), format!("@127.0.0.1:{port}/")));
        }
        addresses
    }

    /// A shell, or another program, in the page's folder and surroundings.
    fn command(&self, words: &[&str]) -> Result<Command> {
        let pillion = program::path("pillion")?;
        let mut paths = vec![pillion.parent().context("a program is in a folder")?.to_owned()];
        paths.extend(self.postgres.iter().map(|server| server.binaries().to_owned()));
        paths.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
        let mut command = Command::new(words[0]);
        for (variable, _) in std::env::vars_os() {
            if ["OTEL_", "PILLION_"].iter().any(|prefix| variable.to_string_lossy().starts_with(prefix)) {
                command.env_remove(&variable);
            }
        }
        // Cargo adds its build of librdkafka, which has no SCRAM, and kcat would load it.
        command.env_remove("LD_LIBRARY_PATH");
        command.args(&words[1..]).env("PATH", std::env::join_paths(paths)?).current_dir(self.folder.path());
        command.env("PILLION_LISTENERS", "PLAINTEXT://127.0.0.1:0").env("PILLION_UI_LISTEN", "127.0.0.1:0");
        command.env("XDG_CONFIG_HOME", self.folder.path());
        // Each block gets a new shell, so a fixture puts the state of the reader's shell into this file.
        command.env("BASH_ENV", self.folder.path().join(".shell"));
        if let Some(broker) = self.usual_broker() {
            command.env("PILLION_BOOTSTRAP", broker);
        }
        if let Some(port) = self.postgres.as_ref().and_then(port_of) {
            command.env("PGHOST", "127.0.0.1").env("PGPORT", port).env("PGUSER", "postgres");
        }
        command.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        Ok(command)
    }

    fn real(&self, script: &str) -> String {
        self.addresses().iter().fold(script.to_owned(), |script, (usual, real)| script.replace(usual, real))
    }

    fn usual(&self, printed: &str) -> String {
        self.addresses().iter().fold(printed.to_owned(), |printed, (usual, real)| printed.replace(real, usual))
    }

    /// Runs a script to its end; `program` reads it, or a shell.
    pub(crate) async fn run(&self, script: &str, program: Option<&str>) -> Result<Ended> {
        let script = self.real(script);
        let mut command = match program {
            None => self.command(&["bash", "-euo", "pipefail", "-c", &format!("exec 2>&1\n{script}")])?,
            Some(program) => self.command(&["bash", "-c", &format!("{} 2>&1", self.real(program))])?,
        };
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut stdin = child.stdin.take().context("standard input is piped")?;
        // A shell's script is an argument: what reads standard input gets a record with a key.
        let input = if program.is_some() { script } else { "key:value\n".to_owned() };
        let mut printed = Vec::new();
        let mut stdout = child.stdout.take().context("standard output is piped")?;
        let ended = timeout(PATIENCE, async {
            // It may not read it.
            let _ = stdin.write_all(input.as_bytes()).await;
            drop(stdin);
            stdout.read_to_end(&mut printed).await?;
            child.wait().await
        })
        .await;
        signal_group(&child, Signal::KILL);
        let printed = self.usual(&String::from_utf8_lossy(&printed));
        match ended {
            Ok(status) => Ok(Ended { code: status?.code(), printed }),
            Err(_) => {
                bail!("does not end within {PATIENCE:?}: `run: goes on` or `run: until TEXT`? It printed\n{printed}")
            }
        }
    }

    /// Runs one command until it has printed `text`.
    pub(crate) async fn run_until(&self, command: &str, text: &str) -> Result<()> {
        let script = format!("exec 2>&1\n{}", self.real(command));
        let mut child = self.command(&["bash", "-c", &script])?.stdout(Stdio::piped()).spawn()?;
        let mut stdout = child.stdout.take().context("standard output is piped")?;
        let mut printed = Vec::new();
        let is_there = timeout(PATIENCE, async {
            while !String::from_utf8_lossy(&printed).contains(text) && stdout.read_buf(&mut printed).await? > 0 {}
            anyhow::Ok(())
        })
        .await;
        signal_group(&child, Signal::TERM);
        let _ = timeout(PATIENCE, child.wait()).await;
        signal_group(&child, Signal::KILL);
        let printed = String::from_utf8_lossy(&printed);
        ensure!(is_there.is_ok() && printed.contains(text), "does not print `{text}`, but\n{printed}");
        Ok(())
    }

    /// Starts a pillion that goes on, and waits until all of it is ready, or its broker alone.
    pub(crate) async fn start(&mut self, script: &str, host: &str, path: &'static str) -> Result<()> {
        let log = self.folder.path().join(format!(".serving-{}", self.started));
        self.started += 1;
        let output = std::fs::File::create(&log)?;
        let script = self.real(script);
        let has_broker = !script.contains("pillion cdc");
        let mut command = self.command(&["bash", "-c", &script])?;
        let child = command.stdout(output.try_clone()?).stderr(output).spawn()?;
        let mut serving = Serving { child, host: host.to_owned(), broker: None, console: String::new(), log };
        let found = wait_for("a console that says ready", || {
            let ended = serving.child.try_wait();
            ready(ended, serving.log.clone(), path, has_broker)
        })
        .await
        .with_context(|| std::fs::read_to_string(&serving.log).unwrap_or_default())?;
        (serving.broker, serving.console) = found;
        self.running.push(serving);
        Ok(())
    }

    /// Ends the one that was started last, by SIGTERM.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        let mut serving = self.running.pop().context("nothing runs that could be stopped")?;
        signal_group(&serving.child, Signal::TERM);
        let status = timeout(PATIENCE, serving.child.wait()).await.context("it does not end")??;
        let log = || std::fs::read_to_string(&serving.log).unwrap_or_default();
        ensure!(status.success(), "it ended with {status}:\n{}", log());
        Ok(())
    }

    /// Ends all of them.
    pub(crate) async fn close(mut self) -> Result<()> {
        while !self.running.is_empty() {
            self.stop().await?;
        }
        Ok(())
    }
}

fn port_of(server: &Server) -> Option<String> {
    server.url().rsplit_once(':').and_then(|(_, rest)| rest.split('/').next().map(str::to_owned))
}

/// The addresses of broker and console, once the console says that all of it is ready.
async fn ready(
    ended: std::io::Result<Option<ExitStatus>>,
    log: PathBuf,
    path: &str,
    has_broker: bool,
) -> Result<Option<(Option<String>, String)>> {
    let text = std::fs::read_to_string(log)?;
    ensure!(ended?.is_none(), "it ended");
    let broker = text.lines().find(|line| line.parse::<std::net::SocketAddr>().is_ok());
    // `pillion dev` prints the address instead of logging it.
    let console =
        ["console on http://", "Console     http://"].iter().find_map(|label| Some(text.split_once(label)?.1));
    let console = console.map(|rest| rest.split(|one: char| !(one.is_ascii_digit() || ".:".contains(one))).next());
    // Of a line that is still being written, nobody answers at what is there.
    let Some(Some(console)) = console else { return Ok(None) };
    let answer = http::request(console, "GET", path, &[], None).await;
    // A broker on a new volume serves `pillion recover`, but is not ready before it.
    let awaits_recovery = |text: &str| path.ends_with("part=broker") && text.contains("its data directory was empty");
    let is_ready = answer.is_ok_and(|answer| answer.status == 200 || awaits_recovery(&answer.text));
    // Its address comes last, on standard output.
    let is_whole = broker.is_some() || !has_broker;
    Ok((is_ready && is_whole).then(|| (broker.map(str::to_owned), console.to_owned())))
}
