//! The `pillion` binary as a command and as a server.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use pillion_test_postgres::HeldPort;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::OnceCell;

use crate::http::{self, Answer};
use crate::program::{self, Program};
use crate::waiting::{PATIENCE, wait_for};

/// The exit code (-1 after a signal), standard output and standard error of a command.
pub type Output = (i32, String, String);

/// A command line of `pillion`. It inherits no `PILLION_*` or `OTEL_*` variable.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Pillion {
    binary: Option<PathBuf>,
    arguments: Vec<OsString>,
    variables: Vec<(OsString, OsString)>,
    clears_environment: bool,
    directory: Option<PathBuf>,
    input: Vec<u8>,
    is_server: bool,
    bootstrap: Option<String>,
    listen: Option<String>,
    data: Option<PathBuf>,
}

/// Shorthand for [`Pillion::output`] with only these arguments.
pub async fn output(arguments: &[&str]) -> Result<Output> {
    Pillion::default().args(arguments).output().await
}

impl Pillion {
    /// Exactly this command line, which is split at whitespace. Pass paths with [`Pillion::arg`].
    pub fn new(line: &str) -> Self {
        Self::default().args(line.split_whitespace())
    }

    /// A `broker` or `run` command line with its own loopback ports and a temporary data directory. It ignores how full
    /// the machine's disk is, and its listener needs no login unless the settings say so.
    pub fn server(line: &str) -> Self {
        // The defaults come first, so that the caller's settings take precedence.
        let (command, flags) = line.split_once(' ').unwrap_or((line, ""));
        let server = Self { is_server: true, ..Self::new(command) };
        server.set(["ui.listen=127.0.0.1:0", "log.min.free.bytes=0"]).args(flags.split_whitespace())
    }

    /// `pillion cdc` from a database URL to a broker, with its console on a free port.
    pub fn connector(postgres: &str, bootstrap: &str) -> Self {
        Self::new("cdc").args(["--postgres", postgres, "--bootstrap", bootstrap]).set(["ui.listen=127.0.0.1:0"])
    }

    /// Appends one argument.
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Self {
        self.args([argument])
    }

    /// Appends arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    /// Appends `key=value` settings. A later one takes precedence.
    pub fn set(self, settings: impl IntoIterator<Item: Display>) -> Self {
        self.args(settings.into_iter().map(|setting| format!("--set={setting}")))
    }

    /// Makes a connector end its process at a gap or another failure, instead of recovering or retrying. Settings that are
    /// appended later take precedence.
    pub fn halting(self) -> Self {
        self.set(["on.gap=stop", "on.failure=stop"])
    }

    /// Sets environment variables.
    pub fn envs(mut self, variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>) -> Self {
        self.variables.extend(variables.into_iter().map(|(name, value)| (name.as_ref().into(), value.as_ref().into())));
        self
    }

    /// Inherits no variable at all.
    pub fn env_clear(self) -> Self {
        Self { clears_environment: true, ..self }
    }

    /// Sets the working directory.
    pub fn current_dir(self, directory: impl AsRef<Path>) -> Self {
        Self { directory: Some(directory.as_ref().to_owned()), ..self }
    }

    /// Sets the standard input of [`Pillion::output`].
    pub fn input(self, input: impl AsRef<[u8]>) -> Self {
        Self { input: input.as_ref().to_owned(), ..self }
    }

    /// Runs this binary instead of the one that was built with the caller.
    pub fn binary(self, path: impl AsRef<Path>) -> Self {
        Self { binary: Some(path.as_ref().to_owned()), ..self }
    }

    /// Gives a server an address that the caller holds.
    pub fn listen(self, address: impl Display) -> Self {
        Self { listen: Some(address.to_string()), ..self }
    }

    /// Gives a server a data directory that outlives it.
    pub fn data(self, directory: impl AsRef<Path>) -> Self {
        Self { data: Some(directory.as_ref().to_owned()), ..self }
    }

    /// Returns the command, for a caller that handles the pipes itself. A server needs [`Pillion::data`] for this.
    pub fn command(&self) -> Result<Command> {
        let mut command = program::tool(self.binary.clone().map_or_else(|| program::path("pillion"), Ok)?);
        if self.clears_environment {
            command.env_clear();
        }
        command.args(&self.arguments).envs(self.variables.iter().cloned());
        command.args(self.bootstrap.iter().flat_map(|address| ["--bootstrap", address]));
        if self.is_server {
            let address = self.listen.as_deref().unwrap_or("127.0.0.1:0");
            let name = if address.contains("://") { "" } else { "PLAINTEXT://" };
            command.args(["--listen", &format!("{name}{address}")]);
            command.arg("--data-dir").arg(self.data.as_ref().context("the server has no data directory")?);
        }
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        Ok(command)
    }

    /// Runs the command to its end. It gets twice [`PATIENCE`], so that its own timeouts expire first.
    ///
    /// `run` and `cdc` get `on.failure=stop`, because they would otherwise retry a failed connector and never end.
    pub async fn output(&self) -> Result<Output> {
        let mut command = self.command()?;
        if self.arguments.first().is_some_and(|name| name == "run" || name == "cdc") {
            command.env("PILLION_ON_FAILURE", "stop");
        }
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut stdin = child.stdin.take().context("standard input is piped")?;
        // The command may end before it has read everything.
        let write = async move { drop(stdin.write_all(&self.input).await) };
        let ended = tokio::time::timeout(PATIENCE * 2, async { tokio::join!(write, child.wait_with_output()).1 });
        let output = ended.await.with_context(|| format!("{} does not end", self.name()))??;
        Ok((output.status.code().unwrap_or(-1), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
    }

    /// Runs a command that must exit with 0, and returns its standard output.
    pub async fn succeed(&self) -> Result<String> {
        let (code, stdout, stderr) = self.output().await?;
        ensure!(code == 0, "{} exited with {code}:\n{stdout}{stderr}", self.name());
        Ok(stdout)
    }

    /// Runs a command that must exit with 1, and returns its standard error.
    pub async fn fail(&self) -> Result<String> {
        let (code, stdout, stderr) = self.output().await?;
        ensure!(code == 1, "{} exited with {code}:\n{stdout}{stderr}", self.name());
        Ok(stderr)
    }

    /// Runs a command that must exit with 0, and parses its standard output.
    pub async fn json(&self) -> Result<Value> {
        let stdout = self.succeed().await?;
        serde_json::from_str(&stdout).context(stdout)
    }

    /// Starts the command in the background, and discards its standard output.
    pub fn spawn(&self) -> Result<Program> {
        Program::start_silent(&self.name(), self.command()?)
    }

    /// Starts the command and waits for its first line, which is a broker's address.
    pub async fn start(mut self) -> Result<Running> {
        let port = (self.is_server && self.listen.is_none()).then(HeldPort::any).transpose()?;
        let data = (self.is_server && self.data.is_none()).then(tempfile::tempdir).transpose()?;
        self.listen = self.listen.or(port.as_ref().map(|port| port.address().to_string()));
        self.data = self.data.or(data.as_ref().map(|data| data.path().to_owned()));
        let program = Program::start(&self.name(), self.command()?).await?;
        Ok(Running { program, console: OnceCell::new(), command: self, _port: port, _data: data })
    }

    fn name(&self) -> String {
        format!("`pillion {}`", self.arguments.join(OsStr::new(" ")).display())
    }
}

/// A started broker, which is killed when dropped. It dereferences to its [`Program`] for logs, signals and exits.
pub struct Running {
    program: Program,
    console: OnceCell<String>,
    command: Pillion,
    _port: Option<HeldPort>,
    _data: Option<TempDir>,
}

impl Running {
    /// Returns the broker's `host:port`.
    pub fn address(&self) -> &str {
        self.program.first_line()
    }

    /// Returns the web console's `host:port`.
    pub async fn console(&self) -> Result<&str> {
        Ok(self.console.get_or_try_init(|| logged_address(&self.program, "console on ")).await?)
    }

    /// Returns the data directory of a [`Pillion::server`].
    pub fn data(&self) -> &Path {
        self.command.data.as_deref().expect("only the data directory of Pillion::server is known")
    }

    /// Starts a [`Pillion::server`] again after its end, with the same address, data and settings.
    pub async fn restart(&mut self) -> Result<()> {
        self.program = Program::start(&self.command.name(), self.command.command()?).await?;
        self.console.take();
        Ok(())
    }

    /// Returns a client command line, such as `topic list`, for this broker. It uses a project's local credential.
    pub fn cli(&self, line: &str) -> Pillion {
        let data = self.project_data().filter(|_| self.local_login().is_some());
        Pillion {
            variables: Vec::from_iter(data.map(|directory| ("PILLION_DATA_DIR".into(), directory.into()))),
            binary: self.command.binary.clone(),
            bootstrap: Some(self.address().to_owned()),
            ..Pillion::new(line)
        }
    }

    /// Sends a GET request to the web console, with the local credential if the broker runs in a project's folder.
    pub async fn get(&self, path: &str) -> Result<Answer> {
        let login = self.local_login().map(|login| {
            let [user, password] = ["username", "password"].map(|key| login[key].as_str().unwrap_or_default());
            format!("authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
        });
        http::send(self.console().await?, "GET", path, login.as_deref().as_slice(), "").await
    }

    /// The data directory of a command that runs in a project's folder.
    fn project_data(&self) -> Option<PathBuf> {
        let mut arguments = self.command.arguments.iter().skip_while(|argument| *argument != "--data-dir");
        Some(self.command.directory.as_ref()?.join(arguments.nth(1).map_or(OsStr::new("pillion-data"), |name| name)))
    }

    fn local_login(&self) -> Option<Value> {
        serde_json::from_slice(&std::fs::read(self.project_data()?.join("local-login.json")).ok()?).ok()
    }

    /// Returns the value of a series, written with its labels as in `/metrics`.
    pub async fn metric(&self, series: &str) -> Result<f64> {
        let metrics = self.get("/metrics").await?.text;
        let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("{series} is not in\n{metrics}"))?.parse()?)
    }

    /// Waits until `/readyz` succeeds.
    pub async fn until_ready(&self) -> Result<()> {
        let is_ready = || async { Ok((self.get("/readyz").await?.status == 200).then_some(())) };
        wait_for("readiness", is_ready).await.with_context(|| self.log())
    }
}

impl Deref for Running {
    type Target = Program;

    fn deref(&self) -> &Program {
        &self.program
    }
}

impl DerefMut for Running {
    fn deref_mut(&mut self) -> &mut Program {
        &mut self.program
    }
}

/// Waits for `words` in a program's log, and returns the `ip:port` of the URL that follows them.
pub async fn logged_address(program: &Program, words: &str) -> Result<String> {
    let log = program.log_with(words).await?;
    let (_, address) = log.split_once(words).and_then(|(_, url)| url.split_once("://")).with_context(|| log.clone())?;
    Ok(address.chars().take_while(|character| character.is_ascii_digit() || ".:".contains(*character)).collect())
}
