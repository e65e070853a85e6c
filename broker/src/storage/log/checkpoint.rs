//! Making a log durable: syncs, and the index entries, producers and leader epochs that move its recovery point.

use std::io::{self, IoSlice};

use super::dirty::{Dirty, FileName};
use super::format::{leader_epoch_checkpoint, partition_metadata};
use super::{Log, LogError, RecoveryPoint};
use crate::storage::disk::{Disk, FileKind};

/// The file with leader epochs.
pub(super) const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";
/// The file with the topic's id.
const PARTITION_METADATA: &str = "partition.metadata";
/// With more producers, a snapshot of all their recent batches could be too large to read.
const RETRYING_PRODUCERS_MAX: usize = 50_000;

impl Log {
    /// The work that makes all appends so far durable. The caller syncs it without holding the log, then calls
    /// [`Log::synced`].
    pub(crate) fn dirty(&self) -> Dirty {
        self.dirty.to_sync(self.recovery_point.pending(), self.next_offset())
    }

    /// Records that the result of [`Log::dirty`] was synced.
    pub(crate) fn synced(&mut self, covered: &Dirty) {
        self.dirty.synced(covered);
        self.producers.durable_end_moved(covered.end);
        if let Some(offset) = covered.recovery_point.filter(|offset| self.epochs.is_saved_up_to(*offset)) {
            self.recovery_point.confirm(offset);
        }
    }

    /// Syncs everything; for logs whose owner may block.
    pub(crate) fn sync(&mut self) -> Result<(), LogError> {
        let dirty = self.dirty();
        dirty.sync(self.files.disk()).map_err(|source| self.failed(source))?;
        self.synced(&dirty);
        Ok(())
    }

    /// Whether a sync is all that the recovery point waits for.
    pub(crate) fn awaits_sync(&self) -> bool {
        self.recovery_point.pending().is_some_and(|pending| self.epochs.is_saved_up_to(pending))
    }

    /// Whether a closed segment waits for a sync; its files are open until then.
    pub(crate) fn has_unsynced_roll(&self) -> bool {
        self.dirty.has_segment_before(self.segments.last().map_or(0, |active| active.base_offset))
    }

    /// Bytes that a start would have to look at.
    pub(crate) fn bytes_unchecked(&self) -> u64 {
        self.recovery_point.bytes_since()
    }

    /// Writes index entries and producers, so that the recovery point moves to the log's end with the next sync.
    ///
    /// # Errors
    /// [`LogError::Io`]; the recovery point then stays where it is.
    pub(crate) fn prepare_checkpoint(&mut self) -> Result<(), LogError> {
        if self.segments.is_empty() {
            return Ok(());
        }
        self.flush_indexes().map_err(|source| self.failed(source))?;
        self.write_snapshot().map_err(|source| self.failed(source))?;
        self.recovery_point.prepare(self.next_offset());
        Ok(())
    }

    /// Whether the recovery point would move if leader epochs were written down.
    pub(crate) fn waits_for_epochs(&self) -> bool {
        self.recovery_point.pending().is_some_and(|pending| !self.epochs.is_saved_up_to(pending))
    }

    /// The leader epochs to write down, when some are not; the caller replaces the file without holding the log, then
    /// calls [`Log::epochs_saved`].
    pub(crate) fn unsaved_epochs(&self) -> Option<UnsavedEpochs> {
        self.epochs.unsaved().map(|epochs| UnsavedEpochs {
            path: self.files.path_of(LEADER_EPOCHS),
            content: leader_epoch_checkpoint::encode(epochs),
            latest: self.epochs.latest(),
        })
    }

    /// Takes note that leader epochs are on disk.
    pub(crate) fn epochs_saved(&mut self, saved: &UnsavedEpochs) {
        self.epochs.saved(saved.latest);
    }

    /// Writes leader epochs down where some are not, for logs whose owner may block: the recovery point waits for them.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn save_epochs(&mut self) -> Result<(), LogError> {
        let Some(unsaved) = self.unsaved_epochs() else { return Ok(()) };
        unsaved.save(self.files.disk()).map_err(|source| self.failed(source))?;
        self.epochs_saved(&unsaved);
        self.sync()
    }

    /// Writes everything down and syncs, for logs whose owner may block: after it a start finds nothing to recover.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn close(&mut self) -> Result<(), LogError> {
        if self.prepare_close(false)? { self.sync() } else { Ok(()) }
    }

    /// Whether a start would not find everything written down.
    pub(crate) fn is_unsaved(&self) -> bool {
        let is_saved = self.recovery_point.synced() == self.next_offset() && self.dirty.is_empty() && self.is_trimmed();
        !self.segments.is_empty() && (!is_saved || self.epochs.unsaved().is_some())
    }

    /// Writes everything down and cuts what the active file was grown ahead: after the next sync a start finds
    /// nothing to recover. False when there is nothing to sync. `whole` says that the caller syncs the disk as a whole.
    /// Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn prepare_close(&mut self, whole: bool) -> Result<bool, LogError> {
        if !self.is_unsaved() {
            return Ok(false);
        }
        let files = self.files.clone();
        let failed = |source| LogError::Io { path: files.directory().to_owned(), source };
        if let Some(segment) = self.segments.active_mut() {
            let base = segment.base_offset;
            segment.complete(&files).map_err(failed)?;
            for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
                let file = files.open_existing(base, kind).map_err(failed)?;
                self.dirty.mark(FileName::Segment(base, kind), file, true);
            }
        }
        self.write_snapshot().map_err(failed)?;
        if let Some(unsaved) = self.unsaved_epochs() {
            let saved = if whole { unsaved.save_unsynced(files.disk()) } else { unsaved.save(files.disk()) };
            saved.map_err(failed)?;
            self.epochs_saved(&unsaved);
        }
        self.recovery_point.prepare(self.next_offset());
        Ok(true)
    }

    /// Writes everything down that a start needs, so that the recovery point is the log's end with the caller's sync of
    /// the whole disk.
    pub(super) fn check_in(&mut self) -> io::Result<()> {
        if self.segments.is_empty() {
            return Ok(());
        }
        self.flush_indexes()?;
        self.write_snapshot()?;
        if let Some(unsaved) = self.unsaved_epochs() {
            unsaved.save_unsynced(self.files.disk())?;
            self.epochs_saved(&unsaved);
        }
        self.recovery_point = RecoveryPoint::recovered(self.next_offset(), self.recovery_point.checkpointed(), 0);
        Ok(())
    }

    /// Closes what is open of a log whose files are about to go. Views of it hold no longer: another log may have its
    /// directory next.
    pub(crate) fn forget_files(&mut self) {
        self.segments.close_files();
    }

    /// Writes the topic's id into the partition's directory, for Kafka's tools and for a way back to Kafka; the
    /// catalogue is what this broker goes by, so the file need not be synced. A log of no topic, the catalogue's own,
    /// has none: an id of zeroes is not one.
    pub(super) fn write_metadata(&self) -> io::Result<()> {
        if self.topic_id.is_nil() {
            return Ok(());
        }
        let content = partition_metadata::encode(self.topic_id);
        let path = self.files.path_of(PARTITION_METADATA);
        // A crash may have left as many zeroes.
        let found = self.files.disk().read_small(&path, content.len()).unwrap_or_default();
        if found.as_deref() == Some(content.as_bytes()) {
            return Ok(());
        }
        let file = self.files.disk().open(&path)?;
        file.truncate(0)?;
        file.write_at(0, &mut [IoSlice::new(content.as_bytes())])
    }

    fn is_trimmed(&self) -> bool {
        self.segments.last().is_none_or(|segment| segment.grown == segment.size)
    }

    /// Writes a snapshot of the producers as of the log's end.
    pub(super) fn write_snapshot(&mut self) -> io::Result<()> {
        let checkpointed = self.recovery_point.checkpointed();
        let entries = || match self.snapshots_retries && self.producers.len() <= RETRYING_PRODUCERS_MAX {
            true => self.producers.snapshot_with_retries(),
            false => self.producers.snapshot(),
        };
        self.snapshots.write(&self.files, &self.segments, entries, &mut self.dirty, checkpointed)
    }
}

/// Leader epochs to be written down.
pub(crate) struct UnsavedEpochs {
    path: std::path::PathBuf,
    content: String,
    latest: i32,
}

impl UnsavedEpochs {
    /// Replaces the file durably. Blocks.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        disk.replace_small(&self.path, self.content.as_bytes())
    }

    /// Replaces the file, durable with the caller's next sync of the whole disk. A crash before that may leave an empty
    /// one, and the epochs are then found in the batches.
    fn save_unsynced(&self, disk: &dyn Disk) -> io::Result<()> {
        let aside = self.path.with_extension("tmp");
        disk.remove(&aside)?;
        disk.open(&aside)?.write_at(0, &mut [IoSlice::new(self.content.as_bytes())])?;
        disk.rename(&aside, &self.path)
    }
}
