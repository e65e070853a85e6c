//! The object that a running broker keeps changing, so that an empty node does not replace it.
//!
//! A reader watches for a change, so no two clocks are compared.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::destination::Destination;
use crate::error::{BackupError, Result};
use crate::store::Store;

const KEY: &str = "heartbeat";
const BYTES_MAX: u64 = 4096;
const BEATS_PER_TIMEOUT: u32 = 6;
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// One process's sign of life.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    version: u32,
    /// The machine's name, for messages.
    pub host: String,
    /// A random number that identifies the process.
    pub writer: u64,
    time_ms: i64,
    timeout_ms: u64,
}

impl Heartbeat {
    /// The heartbeat of a process that backs up at `interval`.
    pub fn new(host: String, writer: u64, interval: Duration) -> Self {
        let timeout_ms = (2 * interval).clamp(TIMEOUT_MIN, TIMEOUT_MAX).as_millis() as u64;
        Self { version: 1, host, writer, time_ms: 0, timeout_ms }
    }

    /// The silence after which its writer counts as lost.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// The time between two writes.
    pub fn interval(&self) -> Duration {
        self.timeout() / BEATS_PER_TIMEOUT
    }

    /// `None` if it is missing or damaged.
    pub async fn read(store: &Store) -> Result<Option<Self>> {
        match store.get(KEY, BYTES_MAX).await {
            Err(BackupError::Missing { .. }) => Ok(None),
            read => Ok(serde_json::from_slice(&read?).ok()),
        }
    }

    /// Writes nothing to an empty directory, which may be the mount point of a missing volume.
    pub async fn write(&self, store: &Store) -> Result<()> {
        if matches!(store.destination(), Destination::Directory(_)) && store.folders().await?.is_empty() {
            return Ok(());
        }
        let content = serde_json::to_vec(&Self { time_ms: crate::now_ms(), ..self.clone() });
        store.put(KEY, content.map_err(std::io::Error::from)?).await
    }
}
