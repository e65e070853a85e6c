//! A topic's records, `pillion log verify`, and copies of directories.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running};

/// Every committed record of a topic, in this form.
pub(crate) async fn read(broker: &Running, topic: &str, format: &str) -> Result<Vec<String>> {
    let consume =
        broker.cli("consume --exit-at-end --read-committed").args([topic, "--format", &format!("%p {format}")]);
    let printed = consume.succeed().await?;
    let records: Option<Vec<_>> = printed.lines().map(|line| line.split_once(' ')).collect();
    let mut records = records.context("a line without its partition")?;
    // Partitions come in any order. The sort is stable: a wrong order within one still shows.
    records.sort_by_key(|(partition, _)| *partition);
    Ok(records.into_iter().map(|(_, record)| record.to_owned()).collect())
}

/// Whether `pillion log verify` finds a directory sound, and what it says.
pub(crate) async fn verify(data: &Path) -> Result<(bool, String)> {
    let (code, stdout, stderr) = Pillion::new("log verify").arg(data).output().await?;
    Ok((code == 0, stdout + &stderr))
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
