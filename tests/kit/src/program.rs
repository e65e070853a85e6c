//! The workspace's programs as child processes, killed when dropped.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::process::Process;
use crate::waiting::{PATIENCE, wait_for};

/// The lines of a program's output that can be searched.
const LINES_KEPT: usize = 5_000;
/// The lines that a failure shows.
const LINES_SHOWN: usize = 200;

const BUILD_ADVICE: &str = "run `.ci/cargo-debug build --all-targets` first";

/// A running program.
pub struct Program {
    name: String,
    child: Child,
    first_line: String,
    log: Arc<Mutex<Vec<String>>>,
    /// Those who read what it says, to the end.
    listeners: Vec<JoinHandle<()>>,
}

/// The directory of the profile that `executable` was built with, such as `target/debug`.
fn profile_directory(executable: &Path) -> Option<&Path> {
    let directory = executable.parent()?;
    match directory.file_name()?.to_str() {
        // Cargo builds a test in `build/PACKAGE/HASH/out`.
        Some("out") => directory.ancestors().nth(4),
        Some("examples") => directory.parent(),
        _ => Some(directory),
    }
}

/// Returns the path of a program that was built with the caller's profile. `make test` builds the programs first.
///
/// # Errors
/// When it has not been built, or is older than one of its sources.
pub fn path(name: &str) -> Result<PathBuf> {
    let own = std::env::current_exe()?;
    let program = profile_directory(&own).context("this program is not in Cargo's target directory")?.join(name);
    ensure!(program.is_file(), "{} is not built: {BUILD_ADVICE}", program.display());
    // Under nextest every test is a process, which would check again. The test script has just built everything.
    if ["NEXTEST_RUN_ID", "TEST_PROGRAMS_BUILT"].iter().all(|name| std::env::var_os(name).is_some()) {
        return Ok(program);
    }
    // Checked once, so that editing a file does not fail a run that has begun.
    static CURRENT: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    let mut current = CURRENT.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if !current.contains(&program) {
        ensure_is_current(&program)?;
        current.push(program.clone());
    }
    Ok(program)
}

/// Compares a program with the sources that Cargo lists beside it, in the form `program: source source`.
fn ensure_is_current(program: &Path) -> Result<()> {
    let list = std::fs::read_to_string(program.with_extension("d"));
    let list = list.with_context(|| format!("the sources of {} are unknown: {BUILD_ADVICE}", program.display()))?;
    let built = program.metadata()?.modified()?;
    let sources = list.split_once(": ").map_or("", |(_, sources)| sources).replace("\\ ", "\0");
    for source in sources.split_whitespace().map(|source| source.replace('\0', " ")) {
        let is_newer = std::fs::metadata(&source).and_then(|file| file.modified()).is_ok_and(|changed| changed > built);
        ensure!(!is_newer, "{} is older than {source}: {BUILD_ADVICE}", program.display());
    }
    Ok(())
}

/// Returns a command for any program. It inherits no `PILLION_*` or `OTEL_*` variable, and is killed when dropped.
pub fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (variable, _) in std::env::vars_os() {
        let name = variable.to_string_lossy();
        if name.starts_with("OTEL_") || name.starts_with("PILLION_") {
            command.env_remove(&variable);
        }
    }
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Returns the [`tool`] for one of the workspace's programs.
///
/// # Errors
/// As [`path`].
pub fn command(name: &str) -> Result<Command> {
    Ok(tool(path(name)?))
}

/// Runs a command that must succeed, without a deadline, and returns its standard output.
pub async fn succeed(command: &mut Command) -> Result<String> {
    let name = format!("{:?} {:?}", command.as_std().get_program(), command.as_std().get_args().collect::<Vec<_>>());
    let output = command.output().await.with_context(|| format!("cannot run {name}"))?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{name} ended with {}:\n{stdout}{stderr}", output.status);
    Ok(stdout.into_owned())
}

impl Program {
    /// Starts a program and waits for its first line of output.
    ///
    /// # Errors
    /// When it ends before, with what it said.
    pub async fn start(name: &str, mut command: Command) -> Result<Self> {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let log = Arc::new(Mutex::new(Vec::new()));
        let errors = keep(child.stderr.take().context("standard error is piped")?, Arc::clone(&log));
        let mut stdout = BufReader::new(child.stdout.take().context("standard output is piped")?);
        let mut first_line = String::new();
        let read = timeout(PATIENCE, stdout.read_line(&mut first_line)).await;
        let first_line = first_line.trim().to_owned();
        let mut program = Self { name: name.to_owned(), child, first_line, log, listeners: vec![errors] };
        program.listeners.push(keep(stdout, Arc::clone(&program.log)));
        if matches!(read, Ok(Ok(0))) {
            // The cause is in the rest of its log.
            program.ended().await?;
        }
        ensure!(matches!(read, Ok(Ok(1..))), "{name} did not start:\n{}", program.log());
        Ok(program)
    }

    /// Starts a program that says nothing on its output.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_silent(name: &str, mut command: Command) -> Result<Self> {
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let log = Arc::new(Mutex::new(Vec::new()));
        let errors = keep(child.stderr.take().context("standard error is piped")?, Arc::clone(&log));
        Ok(Self { name: name.to_owned(), child, first_line: String::new(), log, listeners: vec![errors] })
    }

    /// Its process's id; `None` once it has ended.
    #[must_use]
    pub fn process_id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Its first line: the address it is bound to.
    #[must_use]
    pub fn first_line(&self) -> &str {
        &self.first_line
    }

    /// The end of what it logged.
    #[must_use]
    pub fn log(&self) -> String {
        self.last_lines(LINES_SHOWN)
    }

    /// All of the log that is kept, which is far more than [`Program::log`] shows.
    #[must_use]
    pub fn long_log(&self) -> String {
        self.last_lines(LINES_KEPT)
    }

    /// Waits until the log contains `words`, and returns it. This searches far more lines than [`Program::log`] shows.
    ///
    /// # Errors
    /// When they do not come.
    pub async fn log_with(&self, words: &str) -> Result<String> {
        let found = || async { Ok(Some(self.long_log()).filter(|log| log.contains(words))) };
        wait_for(words, found).await.with_context(|| self.log())
    }

    fn last_lines(&self, count: usize) -> String {
        self.log.lock().map(|lines| lines[lines.len().saturating_sub(count)..].join("\n")).unwrap_or_default()
    }

    /// Sends it a signal: SIGSTOP and SIGCONT, to hold it and let it go on.
    ///
    /// # Errors
    /// When it has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let id = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        kill_process(id.with_context(|| format!("{} has ended already", self.name))?, signal)?;
        Ok(())
    }

    /// Bytes of its memory that are in use. Linux only.
    ///
    /// # Errors
    /// When it has ended.
    pub fn resident_bytes(&self) -> Result<u64> {
        Process::new(self.child.id().with_context(|| format!("{} has ended", self.name))?).resident_bytes()
    }

    /// Ends it as a power cut would: SIGKILL.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub async fn kill(&mut self) -> Result<()> {
        self.child.kill().await.with_context(|| format!("cannot kill {}", self.name))
    }

    /// Whether it has ended.
    ///
    /// # Errors
    /// When the operating system does not say.
    pub fn has_ended(&mut self) -> Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// Waits until it ends by itself; its log is whole then.
    ///
    /// # Errors
    /// When it does not.
    pub async fn ended(&mut self) -> Result<ExitStatus> {
        let status = timeout(PATIENCE, self.child.wait()).await;
        let status = status.with_context(|| format!("{} does not end:\n{}", self.name, self.log()))??;
        for listener in self.listeners.drain(..) {
            timeout(PATIENCE, listener).await.with_context(|| format!("the output of {} stays open", self.name))??;
        }
        Ok(status)
    }

    /// Asks it to end, by SIGTERM, and waits until its log is complete.
    ///
    /// # Errors
    /// When it does not end, or not with exit code 0.
    pub async fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.ended().await?;
        ensure!(status.success(), "{} ended with {status}:\n{}", self.name, self.log());
        Ok(())
    }
}

/// Reads lines to the end, so that the program never blocks, and keeps the last ones.
fn keep(stream: impl AsyncRead + Unpin + Send + 'static, log: Arc<Mutex<Vec<String>>>) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut lines = BufReader::new(stream).split(b'\n');
        while let Ok(Some(line)) = lines.next_segment().await {
            let Ok(mut log) = log.lock() else { return };
            if log.len() == LINES_KEPT {
                log.remove(0);
            }
            log.push(String::from_utf8_lossy(&line).into_owned());
        }
    })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::{Duration, SystemTime};

    #[test]
    fn a_program_that_is_older_than_a_source_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (program, source) = (folder.path().join("program"), folder.path().join("a source.rs"));
        let source_file = File::create(&source).unwrap();
        fs::write(&program, "").unwrap();
        let escaped = source.display().to_string().replace(' ', "\\ ");
        fs::write(program.with_extension("d"), format!("{}: removed.rs {escaped}\n", program.display())).unwrap();
        super::ensure_is_current(&program).unwrap();
        source_file.set_modified(SystemTime::now() + Duration::from_secs(5)).unwrap();
        let error = super::ensure_is_current(&program).unwrap_err().to_string();
        assert!(error.contains("is older than") && error.contains("a source.rs"), "{error}");
    }
}
