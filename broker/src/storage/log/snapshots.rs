//! A log's producer snapshot files.

use std::io::{self, IoSlice};

use super::dirty::{DirtyFiles, FileName};
use super::files::LogFiles;
use super::format::{names, producer_snapshot};
use super::{ProducerSnapshotEntry, ProducerStates, Segments};

/// The largest snapshot that is read: a hundred thousand producers.
const FILE_BYTES_MAX: usize = 16 << 20;

/// The snapshots on disk. A snapshot has a checksum, so nothing has to wait for its sync.
///
/// Invariant: a snapshot is removed only when a later one exists below the checkpointed recovery point, and never while
/// a segment begins at its offset.
#[derive(Debug, Default)]
pub(super) struct ProducerSnapshots {
    latest: Option<i64>,
    superseded: Vec<i64>,
}

impl ProducerSnapshots {
    /// Restores the newest valid one of the `found` snapshots at or before `at`, and removes those that are of no use.
    pub(super) fn load(
        files: &LogFiles,
        segments: &Segments,
        found: &[i64],
        at: i64,
    ) -> io::Result<(Self, ProducerStates)> {
        // A later snapshot may describe batches that a crash lost. An earlier one misses batches that were deleted.
        let first = segments.first().map_or(segments.next_offset(), |segment| segment.base_offset);
        let usable = first..=at.min(segments.next_offset());
        let (mut latest, mut entries) = (None, Vec::new());
        for offset in found.iter().rev().copied() {
            let path = files.path_of(&names::snapshot_file(offset));
            if usable.contains(&offset) {
                let content = files.disk().read_small(&path, FILE_BYTES_MAX)?;
                if let Some(Ok(decoded)) = content.map(|content| producer_snapshot::decode(&content)) {
                    (latest, entries) = (Some(offset), decoded);
                    break;
                }
                tracing::info!(path = %path.display(), "ignoring an incomplete producer snapshot");
            }
            files.disk().remove(&path)?;
        }
        let mut others = found.iter().filter(|offset| Some(**offset) != latest);
        others.try_for_each(|offset| remove(files, segments, *offset))?;
        Ok((Self { latest, superseded: Vec::new() }, ProducerStates::restore(entries)))
    }

    /// The offset of the newest snapshot.
    pub(super) fn latest(&self) -> Option<i64> {
        self.latest
    }

    /// Writes the producers' `entries` as of the log's end, and removes the older snapshots below `checkpointed`.
    pub(super) fn write(
        &mut self,
        files: &LogFiles,
        segments: &Segments,
        entries: impl FnOnce() -> Vec<ProducerSnapshotEntry>,
        dirty: &mut DirtyFiles,
        checkpointed: i64,
    ) -> io::Result<()> {
        let offset = segments.next_offset();
        if self.latest == Some(offset) {
            return Ok(());
        }
        let file = files.disk().open(&files.path_of(&names::snapshot_file(offset)))?;
        let content = producer_snapshot::encode(&entries());
        file.truncate(0)?;
        file.write_at(0, &mut [IoSlice::new(&content)])?;
        dirty.mark(FileName::Snapshot(offset), file, true);
        self.superseded.extend(self.latest.replace(offset));
        while let Some(index) = self.superseded.iter().position(|old| *old < checkpointed) {
            remove(files, segments, self.superseded[index])?;
            self.superseded.swap_remove(index);
        }
        Ok(())
    }
}

/// Removes a snapshot, unless a segment begins at its offset.
fn remove(files: &LogFiles, segments: &Segments, offset: i64) -> io::Result<()> {
    if segments.has_base(offset) {
        return Ok(());
    }
    files.disk().remove(&files.path_of(&names::snapshot_file(offset)))
}
