//! The catalogue of a replica set member: a leader's writes wait for their commit, and a follower applies the committed
//! prefix of its copy.
//!
//! Invariants: applied offset ≤ high watermark ≤ synced offset. A leader writes only while its whole log is applied, so
//! it writes nothing after a write whose outcome is unknown. Compaction stays below the applied offset.

mod changes;
mod copying;

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::applied::{Applied, join_replica_set, restoring};
use super::error::NotCommitted;
use super::store::{self, Change, Entries, Store};
use super::{CATALOGUE_ID, Catalogue, CatalogueError, Counters, TOPIC_PREFIX, TopicRecord, record};
use crate::partition::{Followers, LeaderPhase, ReplicaLog, ReplicationHub};
use crate::storage::disk::OpenFiles;

/// A member's role in one term.
pub(crate) enum CatalogueRole {
    Follower,
    /// A write that is not committed within `commit_timeout` fails, and cancels `end_term`.
    Leader {
        epoch: i32,
        commit_timeout: Duration,
        end_term: CancellationToken,
    },
}

pub(super) struct CatalogueReplica {
    store: Arc<Store>,
    hub: Arc<ReplicationHub>,
    role: CatalogueRole,
    /// Locked after the log.
    progress: Mutex<Progress>,
    /// Notified when the high watermark moves or the term ends.
    moved: Condvar,
    /// Whether the log has records that are not in effect.
    unapplied: watch::Sender<bool>,
    /// Whether a high watermark that a leader sent in this term has taken effect.
    caught_up: watch::Sender<bool>,
    /// The topics that a new leader has in service although its log deletes them.
    deleted_in_tail: HashSet<Uuid>,
}

struct Progress {
    /// The offset below which the log is in effect; `None` while an [`Applied::Snapshot`] is.
    applied: Option<i64>,
    high_watermark: i64,
    /// Whether a follower has adopted a leader's high watermark in this term.
    has_adopted: bool,
    /// Whether records that were in effect have been truncated in this term, and the new copy is not in effect yet.
    has_gone_back: bool,
    synced: i64,
    followers: Followers,
}

impl Catalogue {
    /// Opens a member's catalogue for one term, with the entries that were in effect before. A leader records its epoch.
    /// Blocks.
    ///
    /// # Errors
    /// As [`Catalogue::open`], and if the leader's epoch is below one that the log has.
    pub(crate) fn open_replica(
        files: &Arc<OpenFiles>,
        data: &Path,
        clean: bool,
        hub: Arc<ReplicationHub>,
        role: CatalogueRole,
    ) -> Result<Self, CatalogueError> {
        let store = Arc::new(Store::open(files, data, clean)?);
        if !clean {
            // The last batch may be only in the page cache.
            store.disk.sync_all(data).map_err(|source| store.failed(source))?;
        }
        store.log()?.forget_lost_epochs()?;
        let mut applied = Applied::load(&store)?.map_or_else(|| join_replica_set(&store), Ok)?;
        let entries = applied.entries(&store)?;
        let (mut next_producer_id, mut deleted_in_tail) = (None, HashSet::new());
        if let CatalogueRole::Leader { epoch, .. } = role {
            let logged = store.replay(i64::MAX)?;
            next_producer_id = begin_epoch(&store, epoch, &logged, &mut applied, &entries)?;
            if !matches!(applied, Applied::Prefix(offset) if offset == store.end_offset()) {
                deleted_in_tail = deleted_topics(&entries, &logged)?;
            }
        }
        *store.entries.lock() = entries;
        let (applied, synced) =
            (if let Applied::Prefix(offset) = applied { Some(offset) } else { None }, store.end_offset());
        let progress = Progress {
            applied,
            high_watermark: applied.unwrap_or(0),
            has_adopted: false,
            has_gone_back: false,
            synced,
            followers: Followers::default(),
        };
        let replica = CatalogueReplica {
            store: Arc::clone(&store),
            hub,
            role,
            progress: Mutex::new(progress),
            moved: Condvar::new(),
            unapplied: watch::Sender::new(applied != Some(synced)),
            caught_up: watch::Sender::new(false),
            deleted_in_tail,
        };
        Ok(Self::new(store, next_producer_id, Some(Arc::new(replica))))
    }

    /// Its log as a replica; `None` on a single node.
    pub(crate) fn replica_log(&self) -> Option<Arc<dyn ReplicaLog>> {
        Some(Arc::clone(self.replica.as_ref()?) as _)
    }

    /// Whether the log has records that have not taken effect yet. It is always false on a single node.
    pub(crate) fn unapplied(&self) -> watch::Receiver<bool> {
        self.replica.as_ref().map_or_else(|| watch::channel(false).1, |replica| replica.unapplied.subscribe())
    }

    /// Becomes true once a follower has applied all that its leader had committed at some time in this term, and once a
    /// leader has applied the log that it inherited. It is always true on a single node.
    pub(crate) fn caught_up(&self) -> watch::Receiver<bool> {
        self.replica.as_ref().map_or_else(|| watch::channel(true).1, |replica| replica.caught_up.subscribe())
    }

    /// Whether a gated leader will delete this topic once its log is committed. Followers may have deleted it already.
    pub(crate) fn is_deleted_in_tail(&self, topic_id: Uuid) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.deleted_in_tail.contains(&topic_id))
    }

    /// Waits until the log that a new leader has opened is committed. Blocks.
    ///
    /// # Errors
    /// The term has ended, or must end.
    pub(crate) fn await_inherited_log(&self) -> Result<(), CatalogueError> {
        self.replica.as_ref().map_or(Ok(()), |replica| replica.await_commit(self.end_offset()))
    }
}

/// Appends the first batch of a leader's epoch, and returns the next producer id. A member that was elected, uncleanly,
/// while it copied the log again also appends the `entries` of its snapshot, because the log may lack them.
fn begin_epoch(
    store: &Store,
    epoch: i32,
    logged: &Entries,
    applied: &mut Applied,
    entries: &Entries,
) -> Result<Option<i64>, CatalogueError> {
    let counters = Counters::of(logged)?.max(Counters::of(entries)?);
    let latest = counters.leader_epoch.max(store.log()?.latest_epoch());
    if epoch < latest {
        return Err(store.failed(io::Error::other(format!(
            "it has records of leader epoch {latest}, but the membership record has epoch {epoch}. The record was restored \
             or created again: run `pillion cluster repair`"
        ))));
    }
    let (counters, is_snapshot) = (counters.in_epoch(epoch), matches!(applied, Applied::Snapshot(_)));
    let mut changes = counters.changes()?;
    if is_snapshot {
        changes.extend(restoring(logged, entries));
    }
    store.set_leader_epoch(epoch);
    store.append_and_sync(&changes)?;
    if is_snapshot {
        *applied = Applied::Prefix(store.end_offset());
        applied.save(store)?;
    }
    Ok(counters.next_producer_id)
}

/// The ids of the topics in `before` that are not in `after`.
fn deleted_topics(before: &Entries, after: &Entries) -> Result<HashSet<Uuid>, CatalogueError> {
    let id = |value| Ok::<_, CatalogueError>(record::read::<TopicRecord>(value)?.map(|topic| topic.topic_id));
    let mut deleted = HashSet::new();
    for (key, _) in store::differences(before, after).filter(|(key, _)| key.starts_with(TOPIC_PREFIX)) {
        let remaining = id(after.get(&key))?;
        deleted.extend(id(before.get(&key))?.filter(|id| Some(*id) != remaining));
    }
    Ok(deleted)
}

impl CatalogueReplica {
    pub(super) fn check_leads(&self) -> Result<(), CatalogueError> {
        let progress = self.progress.lock();
        let leads = self.commits() && progress.applied == Some(progress.synced);
        if leads { Ok(()) } else { Err(self.refusal(NotCommitted::NotLeader)) }
    }

    /// Appends changes, and waits until they are committed and recorded as applied. The caller holds `writing`. Blocks.
    pub(super) fn commit(&self, changes: &[Change]) -> Result<(), CatalogueError> {
        self.check_leads()?;
        let offsets = self.store.append(changes)?;
        // The followers' syncs overlap with this one.
        self.hub.log_changed((CATALOGUE_ID, 0), true);
        self.store.sync(offsets.start).inspect_err(|_| self.fail())?;
        self.progress.lock().synced = offsets.end;
        self.await_commit(offsets.end)?;
        Applied::Prefix(offsets.end).save(&self.store).inspect_err(|_| self.fail())?;
        self.progress.lock().applied = Some(offsets.end);
        Ok(())
    }

    fn await_commit(&self, end: i64) -> Result<(), CatalogueError> {
        let CatalogueRole::Leader { commit_timeout, end_term, .. } = &self.role else {
            return Err(self.refusal(NotCommitted::NotLeader));
        };
        let mut progress = self.progress.lock();
        self.advance(&mut progress);
        let is_pending =
            |progress: &mut Progress| progress.high_watermark < end && self.hub.phase() != LeaderPhase::Ended;
        if self.moved.wait_while_for(&mut progress, is_pending, *commit_timeout).timed_out() {
            tracing::warn!("the followers did not acknowledge a catalogue change in time, so this leader's term ends");
        }
        if progress.high_watermark >= end {
            return Ok(());
        }
        end_term.cancel();
        Err(self.refusal(NotCommitted::OutcomeUnknown))
    }

    /// Moves a leader's high watermark to what it and all awaited followers have synced.
    fn advance(&self, progress: &mut Progress) {
        let replicated = progress.synced.min(progress.followers.replicated(&self.hub));
        if replicated > progress.high_watermark && self.commits() {
            progress.high_watermark = replicated;
            self.hub.log_changed((CATALOGUE_ID, 0), true);
        }
        self.moved.notify_all();
    }

    fn commits(&self) -> bool {
        matches!(self.hub.phase(), LeaderPhase::Serving | LeaderPhase::Draining)
    }

    /// The offset below which the log may be compacted.
    pub(super) fn cleanable_below(&self) -> i64 {
        let progress = self.progress.lock();
        progress.applied.unwrap_or(0).min(progress.followers.cleanable_below(&self.hub))
    }

    /// Takes the log offline for the rest of the term.
    fn fail(&self) {
        self.store.go_offline();
        self.hub.report_failed_log();
        if let CatalogueRole::Leader { end_term, .. } = &self.role {
            end_term.cancel();
        }
    }

    fn refusal(&self, reason: NotCommitted) -> CatalogueError {
        self.store.failed(io::Error::other(reason))
    }
}
