//! Deletes expired manifests, and the chunks that no manifest names.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use pillion_trace_context::clock::now_ms;

use crate::chunk::ChunkId;
use crate::error::Result;
use crate::history::{Entry, History};
use crate::store::{Listed, Store};

const HOUR: Duration = Duration::from_secs(3600);
const HOUR_MS: i64 = HOUR.as_millis() as i64;
/// The least age at which the chunks of an unfinished backup are deleted.
const GRACE_MIN: Duration = Duration::from_secs(60);
/// The most chunks that one sweep deletes.
const DELETIONS_MAX: usize = 32_768;

/// The backups to delete. After an hour, only the manual ones and the first of each hour are kept. The last one before
/// the retention period stays, so every time in that period has a backup, also after a long outage.
fn expired(backups: &[Entry], retention: Duration, now_ms: i64) -> Vec<Entry> {
    let (mut hour, cutoff_ms) = (None, now_ms - retention.as_millis() as i64);
    let is_expired = |pair: &&[Entry]| {
        let (entry, next) = (&pair[0], &pair[1]);
        let is_first = hour.replace(entry.time_ms / HOUR_MS) != hour;
        let is_kept = is_first || entry.is_manual || next.time_ms - entry.time_ms > HOUR_MS;
        next.time_ms <= cutoff_ms || now_ms - entry.time_ms > HOUR_MS && !is_kept
    };
    backups.windows(2).filter(is_expired).map(|pair| pair[0].clone()).collect()
}

/// Deletes the expired manifests, and returns whether there were any.
pub(crate) async fn expire(store: &Store, history: &mut History, retention: Duration) -> Result<bool> {
    let expired = expired(&history.backups, retention, now_ms());
    let Some(newest) = history.backups.last().filter(|_| !expired.is_empty()) else { return Ok(false) };
    // The older backups may be the only valid ones.
    newest.manifest(store).await?;
    for entry in &expired {
        store.delete(&entry.key()).await?;
        tracing::info!(history = entry.history, number = entry.number, "backup has expired");
    }
    history.backups.retain(|entry| expired.binary_search(entry).is_err());
    Ok(true)
}

/// Expires the histories that `own` continues, except those that release 0.2.0 began. A history's last backup expires
/// like any other: once a later backup is older than `retention`.
pub async fn expire_ancestors(store: &Store, all: &[History], own: &str, retention: Duration) -> Result<()> {
    let Some(own) = all.iter().find(|it| it.id == own) else { return Ok(()) };
    let cutoff_ms = now_ms() - retention.as_millis() as i64;
    for mut ancestor in Vec::from_iter(all.iter().filter(|it| own.continues(it) && it.ancestors.is_some()).cloned()) {
        let later = Vec::from_iter(all.iter().filter(|it| it.continues(&ancestor)).filter_map(|it| it.backups.first()));
        let Some(successor) = later.into_iter().rfind(|first| first.time_ms <= cutoff_ms) else {
            if expire(store, &mut ancestor, retention).await? {
                sweep(store, &ancestor, retention, std::iter::empty()).await?;
            }
            continue;
        };
        successor.manifest(store).await?;
        // The manifests go last, because nothing finds a history without them.
        let backups = std::mem::take(&mut ancestor.backups);
        ancestor.modified_ms = i64::MAX;
        if sweep(store, &ancestor, retention, std::iter::empty()).await? {
            for entry in backups {
                store.delete(&entry.key()).await?;
            }
            store.remove_directory(&ancestor.id).await?;
            tracing::info!(history = ancestor.id, "backup history has expired");
        }
    }
    Ok(())
}

/// A Bloom filter of 2 MiB. A false positive only delays a deletion, because each sweep uses other bytes of the ids.
struct Referenced {
    bits: Vec<u8>,
    offset: usize,
}

impl Referenced {
    fn bit(&self, id: &ChunkId) -> (usize, u8) {
        let index = id.0[self.offset..][..3].iter().fold(0, |index, byte| index << 8 | usize::from(*byte));
        (index / 8, 1 << (index % 8))
    }

    fn insert(&mut self, id: &ChunkId) {
        let (index, mask) = self.bit(id);
        self.bits[index] |= mask;
    }

    fn may_contain(&self, id: &ChunkId) -> bool {
        let (index, mask) = self.bit(id);
        self.bits[index] & mask != 0
    }
}

/// Deletes the chunks that are neither in a manifest nor in `in_use`, and returns whether it has deleted all of them.
/// It deletes nothing if a manifest is unreadable.
pub(crate) async fn sweep(
    store: &Store,
    history: &History,
    retention: Duration,
    in_use: impl Iterator<Item = &ChunkId>,
) -> Result<bool> {
    let mut referenced = Referenced { bits: vec![0; 2 << 20], offset: now_ms() as usize % 29 };
    in_use.for_each(|id| referenced.insert(id));
    for entry in &history.backups {
        for chunk in entry.manifest(store).await?.chunks() {
            referenced.insert(&chunk?.0);
        }
    }
    // A later chunk may belong to a backup that a replica set's next leader is taking.
    let limit_ms = history.modified_ms.max(now_ms() - HOUR.min(retention.max(GRACE_MIN)).as_millis() as i64);
    let (chunks, mut unused) = (format!("{}/chunks", history.id), Vec::new());
    let collect = |object: Listed| {
        if object.modified_ms < limit_ms && unused.len() < DELETIONS_MAX {
            unused.extend(ChunkId::try_from(&*object.name).ok().filter(|id| !referenced.may_contain(id)));
        }
    };
    store.list(&chunks, collect).await?;
    let is_complete = unused.len() < DELETIONS_MAX;
    let delete = |id: ChunkId| async move { store.delete(&id.key(&history.id)).await };
    stream::iter(unused).map(Ok).try_for_each_concurrent(16, delete).await?;
    store.remove_partial_files(&chunks, HOUR).await?;
    store.remove_partial_files(&format!("{}/manifests", history.id), HOUR).await?;
    Ok(is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_backups_are_thinned_and_expire_but_the_newest_stays() {
        let (mut backups, day) = (Vec::new(), 24 * HOUR);
        for number in 0..=576 {
            let time_ms = number as i64 * 300_000;
            backups.push(Entry { history: String::new(), number, time_ms, is_manual: matches!(number, 5 | 401) });
            let expired = expired(&backups, day, time_ms);
            backups.retain(|entry| !expired.contains(entry));
        }
        let mut expected: Vec<u64> = (288..564).step_by(12).chain([401]).chain(564..=576).collect();
        expected.sort();
        assert_eq!(backups.iter().map(|entry| entry.number).collect::<Vec<_>>(), expected);
        assert_eq!(expired(&backups, day, 1000 * HOUR_MS), backups[..backups.len() - 1]);
        assert_eq!(expired(&backups, day, 0), []);
        // The last backup before an outage survives the first one after it.
        backups.last_mut().unwrap().time_ms = 1000 * HOUR_MS;
        assert_eq!(expired(&backups, day, 1000 * HOUR_MS), backups[..backups.len() - 2]);
    }
}
