//! The object that a running broker keeps changing, so that an empty node does not replace it.
//!
//! A reader watches for a change, so no two clocks are compared. In a directory, the object is `heartbeat`. A bucket may
//! limit the versions of a key, so there it moves to a new key below `heartbeats/` after a few writes. Release 0.3.0 reads
//! only `heartbeat`, which in a bucket holds a placeholder whose timeout never passes.

use std::sync::Arc;
use std::time::Duration;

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
const PLACEHOLDER_TIMEOUT_MS: u64 = 100 * 365 * 86_400_000;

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
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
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
        let mut all = Vec::from_iter(Self::read(store, KEY).await?);
        for key in rotating_keys(store).await? {
            all.extend(Self::read(store, &key).await?);
        }
        // The key may have changed since the listing, and the placeholder still shows that there is a writer.
        if let [only @ Self { is_placeholder: true, .. }] = &mut all[..] {
            only.timeout_ms = only.timeout_ms.min(TIMEOUT_MAX.as_millis() as u64);
        } else {
            all.retain(|heartbeat| !heartbeat.is_placeholder);
        }
        Ok(all)
    }

    async fn read(store: &Store, key: &str) -> Result<Option<Self>> {
        match store.get(key, BYTES_MAX).await {
            Err(BackupError::Missing { .. }) => Ok(None),
            read => Ok(serde_json::from_slice(&read?).ok()),
        }
    }

    async fn write(&self, store: &Store, key: &str) -> Result<()> {
        let content = serde_json::to_vec(&Self { time_ms: crate::now_ms(), ..self.clone() });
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
        // Release 0.3.0 may have used up that key's versions, and then cannot claim the backups either.
        let _ = self.write_placeholder(heartbeat).await;
        // The first write deletes nothing, so that two nodes which claim the backups at once see each other.
        let has_moved = state.key.replace(key.clone()).is_some_and(|previous| previous != key);
        if has_moved || state.is_released {
            for other in rotating_keys(&self.store).await?.into_iter().filter(|other| *other != key) {
                // The expiry of backups reports a destination that refuses deletes.
                let _ = self.store.delete(&other).await;
            }
        }
        Ok(())
    }

    /// After a clean stop it gets the usual timeout, so that a return to release 0.3.0 still restores by itself.
    async fn write_placeholder(&self, heartbeat: &Heartbeat) -> Result<()> {
        let timeout_ms = if heartbeat.released_after.is_some() { heartbeat.timeout_ms } else { PLACEHOLDER_TIMEOUT_MS };
        if Heartbeat::read(&self.store, KEY).await?.is_some_and(|it| it.is_placeholder && it.timeout_ms == timeout_ms) {
            return Ok(());
        }
        // The host is the only text that release 0.3.0 shows while it waits.
        let host = "a later release; if that has stopped, run `pillion restore`".to_owned();
        Heartbeat { host, timeout_ms, is_placeholder: true, released_after: None, ..heartbeat.clone() }
            .write(&self.store, KEY)
            .await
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
        let placeholder = Heartbeat::read(&store, KEY).await?;
        let successor = writer(2, &store);
        let mut versions = std::collections::BTreeMap::<_, u32>::new();
        for _ in 0..100 {
            successor.beat().await?;
            for key in rotating_keys(&store).await? {
                *versions.entry(key).or_default() += 1;
            }
        }
        assert!(versions.values().all(|count| *count <= 10), "{versions:?}");
        assert_eq!(Heartbeat::read(&store, KEY).await?, placeholder);
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { writer: 2, .. }]));
        Ok(())
    }

    #[tokio::test]
    async fn an_older_node_is_seen_and_waits_until_a_clean_stop() -> Result<()> {
        let store = Store::in_memory();
        let older = r#"{"version":1,"host":"old","writer":7,"timeMs":1,"timeoutMs":60000}"#;
        store.put(KEY, older.into()).await?;
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { writer: 7, .. }]));
        let writer = writer(1, &store);
        writer.beat().await?;
        assert_eq!(Heartbeat::read(&store, KEY).await?.unwrap().timeout_ms, PLACEHOLDER_TIMEOUT_MS);
        writer.release("history".to_owned(), 3).await?;
        writer.beat().await?;
        assert_eq!(Heartbeat::read(&store, KEY).await?.unwrap().timeout(), TIMEOUT_MAX);
        assert!(matches!(Heartbeat::read_all(&store).await?[..], [Heartbeat { released_after: Some((_, 3)), .. }]));
        Ok(())
    }
}
