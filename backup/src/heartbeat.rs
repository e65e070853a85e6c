//! The object that a running broker keeps changing, so that an empty node does not replace it.
//!
//! A reader watches for a change, so no two clocks are compared. In a directory, the object is `heartbeat`. A bucket may
//! limit the versions of a key, so there it moves to a new key below `heartbeats/` after a few writes.

use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::destination::Destination;
use crate::error::{BackupError, Result};
use crate::history::Entry;
use crate::store::Store;

const KEY: &str = "heartbeat";
const FOLDER: &str = "heartbeats";
const WRITES_PER_KEY: u64 = 8;
/// There are more only if the destination refuses deletes. The latest ones are then enough.
const KEYS_MAX: usize = 16;
const BYTES_MAX: u64 = 4096;
const BEATS_PER_TIMEOUT: u32 = 6;
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// A key can vanish between a listing and its read only when its writer moves on, which takes several seconds.
const LISTINGS_MAX: usize = 3;

/// One process's sign of life.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    version: u32,
    /// The machine's name, for messages.
    pub host: String,
    /// A random number that identifies the process.
    pub writer: u64,
    /// The time of the write by the writer's clock, in milliseconds since 1970.
    pub time_ms: i64,
    timeout_ms: u64,
    /// The history and the number of the complete last backup, once the writer has stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released_after: Option<(String, u64)>,
    /// Releases 0.4.0 and 0.5.0 stored such an object in a bucket. It stands for no writer.
    #[serde(default, skip_serializing)]
    is_placeholder: bool,
}

impl Heartbeat {
    /// The heartbeat of a process that backs up at `interval`.
    pub fn new(host: String, writer: u64, interval: Duration) -> Self {
        let timeout_ms = (2 * interval).clamp(TIMEOUT_MIN, TIMEOUT_MAX).as_millis() as u64;
        Self { version: 1, host, writer, time_ms: 0, timeout_ms, released_after: None, is_placeholder: false }
    }

    /// The silence after which its writer counts as lost.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// The time between two writes.
    pub fn interval(&self) -> Duration {
        self.timeout() / BEATS_PER_TIMEOUT
    }

    /// Whether its writer has stopped, and this backup has everything that the writer had acknowledged.
    pub fn is_released_after(&self, backup: &Entry) -> bool {
        self.released_after
            .as_ref()
            .is_some_and(|(history, number)| *history == backup.history && *number == backup.number)
    }

    /// The destination's heartbeats in a stable order, without damaged ones.
    pub async fn read_all(store: &Store) -> Result<Vec<Self>> {
        for _ in 0..LISTINGS_MAX {
            let rotating = rotating_keys(store).await?;
            if let Some(all) = Self::read_listed(store, &rotating).await? {
                return Ok(all);
            }
        }
        Err(store.failure("read", FOLDER, "the heartbeats keep changing".to_owned()))
    }

    /// Returns `None` if one of the `rotating` keys is gone. Its writer is alive then, and has a key that is not listed.
    async fn read_listed(store: &Store, rotating: &[String]) -> Result<Option<Vec<Self>>> {
        let mut all: Vec<Self> = Vec::new();
        for key in std::iter::once(KEY).chain(rotating.iter().map(String::as_str)) {
            match store.get(key, BYTES_MAX).await {
                Err(BackupError::Missing { .. }) if key == KEY => {}
                Err(BackupError::Missing { .. }) => return Ok(None),
                content => all.extend(serde_json::from_slice(&content?).ok()),
            }
        }
        all.retain(|heartbeat| !heartbeat.is_placeholder);
        Ok(Some(all))
    }

    async fn write(&self, store: &Store, key: &str) -> Result<()> {
        let content = serde_json::to_vec(&Self { time_ms: now_ms(), ..self.clone() });
        store.put(key, content.map_err(std::io::Error::from)?).await
    }
}

/// Writes one process's heartbeat. Clones share their state.
#[derive(Clone)]
pub struct HeartbeatWriter {
    heartbeat: Heartbeat,
    store: Store,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// It includes failed writes, which may have created a version.
    writes: u64,
    /// The last key that was written.
    key: Option<String>,
    is_released: bool,
}

impl HeartbeatWriter {
    /// Sends no request.
    pub fn new(heartbeat: Heartbeat, store: Store) -> Self {
        Self { heartbeat, store, state: Arc::default() }
    }

    /// The heartbeat that it writes.
    pub fn heartbeat(&self) -> &Heartbeat {
        &self.heartbeat
    }

    /// Changes the heartbeat, unless it has been released.
    pub async fn beat(&self) -> Result<()> {
        self.write(&self.heartbeat).await
    }

    /// Lets a node that starts from now on restore this backup without a wait.
    pub async fn release(&self, history: String, number: u64) -> Result<()> {
        self.write(&Heartbeat { released_after: Some((history, number)), ..self.heartbeat.clone() }).await
    }

    /// A request that hangs must not hold up the next one for so long that the writer counts as lost.
    async fn write(&self, heartbeat: &Heartbeat) -> Result<()> {
        let mut state = self.state.lock().await;
        if state.is_released {
            return Ok(());
        }
        state.is_released = heartbeat.released_after.is_some();
        let writing = async {
            match self.store.destination() {
                // An empty directory may be the mount point of a missing volume.
                Destination::Directory(_) if self.store.folders().await?.is_empty() => Ok(()),
                Destination::Directory(_) => heartbeat.write(&self.store, KEY).await,
                Destination::S3 { .. } => self.write_to_bucket(heartbeat, &mut state).await,
            }
        };
        let written = tokio::time::timeout(heartbeat.timeout() / 2, writing).await;
        written.map_err(|_| self.store.failure("write", KEY, "the destination is too slow".to_owned()))?
    }

    async fn write_to_bucket(&self, heartbeat: &Heartbeat, state: &mut State) -> Result<()> {
        let key = format!("{FOLDER}/{:016x}-{}", heartbeat.writer, state.writes / WRITES_PER_KEY);
        state.writes += 1;
        heartbeat.write(&self.store, &key).await?;
        // The first write deletes nothing, so that two nodes which claim the backups at once see each other.
        let has_moved = state.key.replace(key.clone()).is_some_and(|previous| previous != key);
        if has_moved || state.is_released {
            for other in rotating_keys(&self.store).await?.into_iter().filter(|other| *other != key) {
                // The expiry of backups reports a destination that refuses deletes.
                let _ = self.store.delete(&other).await;
            }
            // A release that did not rotate its key has left its last heartbeat there.
            if self.store.get(KEY, BYTES_MAX).await.is_ok() {
                let _ = self.store.delete(KEY).await;
            }
        }
        Ok(())
    }
}

async fn rotating_keys(store: &Store) -> Result<Vec<String>> {
    let mut latest = std::collections::BTreeSet::new();
    let listing = store.list(FOLDER, |object| {
        latest.insert((object.modified_ms, object.name));
        if latest.len() > KEYS_MAX {
            latest.pop_first();
        }
    });
    listing.await?;
    Ok(latest.into_iter().map(|(_, name)| format!("{FOLDER}/{name}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(id: u64, store: &Store) -> HeartbeatWriter {
        HeartbeatWriter::new(Heartbeat::new(String::new(), id, TIMEOUT_MAX), store.clone())
    }

    #[tokio::test]
    async fn a_bucket_gets_few_versions_of_each_key_and_keeps_no_old_key() -> Result<()> {
        let store = Store::in_memory();
        writer(1, &store).beat().await?;
        let successor = writer(2, &store);
        let mut versions = std::collections::BTreeMap::<_, u32>::new();
        for _ in 0..100 {
            successor.beat().await?;
            for key in rotating_keys(&store).await? {
                *versions.entry(key).or_default() += 1;
            }
        }
        assert!(versions.values().all(|count| *count <= 10), "{versions:?}");
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { writer: 2, .. }]));
        Ok(())
    }

    #[tokio::test]
    async fn a_stored_placeholder_is_no_writer_and_a_stored_heartbeat_lasts_until_it_is_replaced() -> Result<()> {
        let store = Store::in_memory();
        let placeholder =
            r#"{"version":1,"host":"","writer":7,"timeMs":1,"timeoutMs":3153600000000,"isPlaceholder":true}"#;
        store.put(KEY, placeholder.into()).await?;
        assert_eq!(Heartbeat::read_all(&store).await?, []);

        store.put(KEY, r#"{"version":1,"host":"old","writer":7,"timeMs":1,"timeoutMs":60000}"#.into()).await?;
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { writer: 7, .. }]));
        let writer = writer(1, &store);
        writer.release("history".to_owned(), 3).await?;
        writer.beat().await?;
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { released_after: Some((_, 3)), .. }]));
        Ok(())
    }

    #[tokio::test]
    async fn a_writer_that_moves_during_a_read_is_not_missed() -> Result<()> {
        let store = Store::in_memory();
        let writer = writer(1, &store);
        writer.beat().await?;
        let outdated = rotating_keys(&store).await?;
        for _ in 0..WRITES_PER_KEY {
            writer.beat().await?;
        }
        assert_eq!(Heartbeat::read_listed(&store, &outdated).await?, None);
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { writer: 1, .. }]));
        Ok(())
    }
}
