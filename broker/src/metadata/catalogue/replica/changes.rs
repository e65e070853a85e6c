//! The committed records that have not taken effect on a member.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::CatalogueReplica;
use crate::metadata::catalogue::applied::Applied;
use crate::metadata::catalogue::{Catalogue, CatalogueError, TOPIC_PREFIX, TopicRecord, record, store};

/// The net effect of those records. The log does not change while this exists.
pub(crate) struct CommittedChanges<'a> {
    replica: &'a CatalogueReplica,
    end: i64,
    changes: BTreeMap<String, Option<Bytes>>,
    /// The log was copied again, so the changes may go back in time: a topic that goes may return with the same id.
    pub(crate) is_rebuilt: bool,
    /// The leader lacks committed records, so a topic that goes may not have been deleted.
    pub(crate) has_gone_back: bool,
    _writing: MutexGuard<'a, ()>,
}

impl Catalogue {
    /// Reads the committed records that are not in effect, if there are any. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] if the log cannot be read.
    pub(crate) fn committed_changes(&self) -> Result<Option<CommittedChanges<'_>>, CatalogueError> {
        let Some(replica) = self.replica.as_deref() else { return Ok(None) };
        let _writing = self.store.writing.lock();
        let progress = replica.progress.lock();
        let (applied, end, has_gone_back) = (progress.applied, progress.high_watermark, progress.has_gone_back);
        drop(progress);
        if end <= applied.unwrap_or(0) {
            return Ok(None);
        }
        let mut changes = BTreeMap::new();
        if let Some(applied) = applied {
            self.store.read(applied..end, |change| changes.extend([change]))?;
        } else {
            let copied = self.store.replay(end)?;
            changes.extend(store::differences(&self.store.entries.lock(), &copied));
        }
        Ok(Some(CommittedChanges { replica, end, changes, is_rebuilt: applied.is_none(), has_gone_back, _writing }))
    }

    /// Updates [`Catalogue::unapplied`] and [`Catalogue::caught_up`], once the entries have taken effect everywhere.
    pub(crate) fn publish_applied(&self) {
        let Some(replica) = &self.replica else { return };
        replica.publish_unapplied();
        let progress = replica.progress.lock();
        if (progress.has_adopted || replica.hub.is_leader()) && progress.applied == Some(progress.high_watermark) {
            replica.caught_up.send_if_modified(|held| !std::mem::replace(held, true));
        }
    }
}

impl CatalogueReplica {
    pub(super) fn publish_unapplied(&self) {
        let progress = self.progress.lock();
        let is_unapplied = progress.applied != Some(progress.synced);
        self.unapplied.send_if_modified(|held| std::mem::replace(held, is_unapplied) != is_unapplied);
    }
}

impl CommittedChanges<'_> {
    /// The topics that were created, changed or, without a record, deleted.
    ///
    /// # Errors
    /// [`CatalogueError`] if a record cannot be decoded.
    pub(crate) fn topics(&self) -> Result<Vec<(String, Option<TopicRecord>)>, CatalogueError> {
        let topics = self.changes.iter().filter_map(|(key, value)| Some((key.strip_prefix(TOPIC_PREFIX)?, value)));
        topics.map(|(name, value)| Ok((name.to_owned(), record::read(value.as_ref())?))).collect()
    }

    /// Makes the changes the catalogue's entries, also for the next start, and returns their keys. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`]; the catalogue is offline then.
    pub(crate) fn apply(self) -> Result<Vec<String>, CatalogueError> {
        let Self { replica, end, changes, _writing, .. } = self;
        Applied::Prefix(end).save(&replica.store).inspect_err(|_| replica.fail())?;
        let keys = changes.keys().cloned().collect();
        store::apply(&mut replica.store.entries.lock(), changes);
        let mut progress = replica.progress.lock();
        (progress.applied, progress.has_gone_back) = (Some(end), false);
        Ok(keys)
    }
}
