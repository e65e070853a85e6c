//! A broker on a directory that outlives it, the command line against it, and copies of directories.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pillion_tests::program::{self, Program};
use tokio::io::AsyncWriteExt;

/// `pillion broker`.
pub(crate) struct Broker {
    pub program: Program,
    pub address: String,
}

impl Broker {
    pub(crate) async fn start(data: &Path) -> Result<Self> {
        Self::start_with(data, &[]).await
    }

    /// The same with settings, as `num.partitions=3`.
    pub(crate) async fn start_with(data: &Path, settings: &[&str]) -> Result<Self> {
        let mut command = program::command("pillion")?;
        command.args(["broker", "--listen", "127.0.0.1:0", "--set", "ui.listen=none", "--data-dir"]).arg(data);
        for setting in settings {
            command.args(["--set", setting]);
        }
        let program = Program::start("pillion broker", command).await?;
        let address = program.first_line().to_owned();
        Ok(Self { program, address })
    }

    /// Runs a command about this broker, with this on its standard input; it must succeed. Tells what it printed.
    pub(crate) async fn pillion(&self, arguments: &[&str], input: &str) -> Result<String> {
        let (code, stdout, stderr) = pillion(&self.address, arguments, input).await?;
        ensure!(code == Some(0), "pillion {}: {code:?}\n{stdout}{stderr}", arguments.join(" "));
        Ok(stdout)
    }

    /// Every committed record of a topic, in this form.
    pub(crate) async fn read(&self, topic: &str, format: &str) -> Result<Vec<String>> {
        let arguments = ["consume", topic, "--exit-at-end", "--read-committed", "--format", &format!("%p {format}")];
        let printed = self.pillion(&arguments, "").await?;
        let records: Option<Vec<_>> = printed.lines().map(|line| line.split_once(' ')).collect();
        let mut records = records.context("a line without its partition")?;
        // Partitions come in any order. The sort is stable: a wrong order within one still shows.
        records.sort_by_key(|(partition, _)| *partition);
        Ok(records.into_iter().map(|(_, record)| record.to_owned()).collect())
    }
}

/// Runs a command, whatever comes of it: exit code, standard output, standard error.
pub(crate) async fn pillion(bootstrap: &str, arguments: &[&str], input: &str) -> Result<(Option<i32>, String, String)> {
    let mut command = program::command("pillion")?;
    command.args(arguments).env("PILLION_BOOTSTRAP", bootstrap).env("PILLION_UI_LISTEN", "none");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut stdin = child.stdin.take().context("standard input is piped")?;
    let input = input.to_owned();
    // It may end without reading it.
    tokio::spawn(async move { stdin.write_all(input.as_bytes()).await });
    let output = child.wait_with_output().await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok((output.status.code(), text(&output.stdout), text(&output.stderr)))
}

/// Whether `pillion log verify` finds a directory sound, and what it says.
pub(crate) async fn verify(data: &Path) -> Result<(bool, String)> {
    let path = data.to_str().context("a path")?;
    let (code, stdout, stderr) = pillion("", &["log", "verify", path], "").await?;
    Ok((code == Some(0), stdout + &stderr))
}

/// Copies a directory as `cp -r` does, one file after the other; what is deleted meanwhile is passed over.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    let mut entries = fs::read_dir(from)?.collect::<std::io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target)?;
            continue;
        }
        match fs::copy(entry.path(), &target) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other.map(|_| ())?,
        }
    }
    Ok(())
}

/// The checkpoint files at the top of a data directory, to a directory of their own.
pub(crate) fn copy_checkpoints(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with("-checkpoint") {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
