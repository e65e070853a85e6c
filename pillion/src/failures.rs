//! A file in the data directory that says why connectors and subscriptions have stopped, for doctor and status when the
//! process has exited or has no console. It exists only while there is a failure.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pillion_cdc::PostgresUrl;
use serde::{Deserialize, Serialize};

const FILE: &str = "failures.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    causes: BTreeMap<String, String>,
}

/// The recorded failure of the connector with this slot, or of the subscription with this table, and the record's age.
pub(crate) fn cause(directory: &Path, database: &PostgresUrl, object: &str) -> Option<(String, Duration)> {
    let path = directory.join(FILE);
    let mut stored: Stored = serde_json::from_str(&crate::config::read_text(&path).ok()?).ok()?;
    let cause = stored.causes.remove(&key(database, object)).filter(|_| stored.version == VERSION)?;
    Some((cause, path.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default()))
}

/// A connector or a subscription, with the failure that has paused it.
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) pause: Option<String>,
}

/// Keeps the file current. Use it only while the broker holds the directory's lock.
pub(crate) struct Recorder {
    path: PathBuf,
    written: Option<BTreeMap<String, String>>,
}

impl Recorder {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { path: directory.join(FILE), written: None }
    }

    /// `exit` is the error that ends the process.
    pub(crate) async fn record(&mut self, entries: impl Iterator<Item = Entry>, exit: Option<&anyhow::Error>) {
        let mut causes = BTreeMap::new();
        for Entry { key, pause } in entries {
            let exit = exit.map(|error| format!("stopped, because its process exited with this error: {error:#}"));
            let cause = exit.or(pause.map(|reason| format!("failed: {reason}")));
            causes.extend(cause.map(|cause| (key, pillion_trace_context::redact::text(&cause))));
        }
        if self.written.replace(causes.clone()).as_ref() == Some(&causes) {
            return;
        }
        let path = self.path.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&path, causes)).await {
            tracing::warn!(%error, "cannot update {FILE}, so `pillion doctor` may not know the cause of a failure");
        }
    }
}

fn write(path: &Path, causes: BTreeMap<String, String>) -> std::io::Result<()> {
    if causes.is_empty() {
        return if path.exists() { std::fs::remove_file(path) } else { Ok(()) };
    }
    // A reader must not take a half-written file for the absence of failures.
    let partial = path.with_extension("tmp");
    let mut file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    file.write_all(&serde_json::to_vec(&Stored { version: VERSION, causes })?)?;
    std::fs::rename(partial, path)
}

pub(crate) fn key(database: &PostgresUrl, object: &str) -> String {
    format!("{}:{}/{} {object}", database.host(), database.port(), database.database())
}
