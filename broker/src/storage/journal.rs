//! The journal: a redo log that makes small appends to many partitions durable with one sync.
//!
//! It holds copies of bytes that are already written to segments. A start copies them back before any log is opened,
//! so a log's recovery knows nothing of it. The file has a fixed size and is overwritten, so a sync changes no metadata.
//!
//! A frame is overwritten by the end of the next generation, so that the file keeps no copy of an expired record.
//!
//! Invariants: the journal is reset or removed only when the segments of all its entries are synced. A segment is not
//! replaced or truncated while the journal has an entry for it. The directory has at least format 2 while the file exists,
//! because an earlier release would ignore it and lose acknowledged records.

mod format;
mod replay;

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

pub(crate) use format::Frame;
pub(crate) use replay::replay;

use super::data_directory::mark_journaled;
use super::disk::{Disk, DiskFile};
use super::names::JOURNAL;

static ZEROES: [u8; 16 * 1024] = [0; 16 * 1024];

/// An open journal. After any error it must not be appended to until it has been reset.
pub(crate) struct JournalFile {
    file: Arc<dyn DiskFile>,
    capacity: u64,
    /// Tells this generation's frames from earlier ones. It is random, so that no record's value can imitate a frame.
    generation: u64,
    position: u64,
    /// The end of the previous generation's frames. No earlier generation has any left.
    stale_end: u64,
}

impl JournalFile {
    /// Creates an empty journal of `capacity` bytes, durably. The caller has replayed any earlier one.
    ///
    /// # Errors
    /// The disk's error. A partial file may remain, which [`remove`] removes.
    pub(crate) fn create(disk: &dyn Disk, root: &Path, capacity: u64) -> io::Result<Self> {
        mark_journaled(disk, root, true)?;
        let file = disk.open(&root.join(JOURNAL))?;
        for position in (0..capacity).step_by(ZEROES.len()) {
            file.write_at(position, &mut [IoSlice::new(&ZEROES)])?;
        }
        let mut journal = Self { file, capacity, generation: 0, position: 0, stale_end: 0 };
        journal.reset()?;
        disk.sync_directory(root)?;
        Ok(journal)
    }

    /// The size of the largest frame that still fits.
    pub(crate) fn room(&self) -> u64 {
        self.capacity.saturating_sub(self.position)
    }

    /// Writes and syncs a frame that fits.
    ///
    /// # Errors
    /// The disk's error. The frame may or may not be replayed then.
    pub(crate) fn append(&mut self, frame: &mut Frame) -> io::Result<()> {
        let bytes = frame.seal(self.generation);
        self.file.write_at(self.position, &mut [IoSlice::new(bytes)])?;
        self.position += bytes.len() as u64;
        self.file.sync()
    }

    /// Whether the file may have frames of the previous generation, which the next reset overwrites.
    pub(crate) fn has_stale_frames(&self) -> bool {
        self.stale_end > self.position
    }

    /// Discards all entries, durably, and overwrites what remains of the previous generation.
    ///
    /// # Errors
    /// The disk's error. The entries may or may not be replayed then.
    pub(crate) fn reset(&mut self) -> io::Result<()> {
        for start in (self.position..self.stale_end).step_by(ZEROES.len()) {
            let length = (self.stale_end - start).min(ZEROES.len() as u64) as usize;
            self.file.write_at(start, &mut [IoSlice::new(&ZEROES[..length])])?;
        }
        self.stale_end = self.position;
        (self.generation, self.position) = (rand::random(), format::FIRST_FRAME);
        self.file.write_at(0, &mut [IoSlice::new(&format::header(self.generation))])?;
        self.file.sync()
    }
}

/// Removes the journal durably, if there is one, and returns the directory to format 1.
///
/// # Errors
/// The disk's error. The entries may or may not be replayed then.
pub(crate) fn remove(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    disk.remove(&root.join(JOURNAL))?;
    disk.sync_directory(root)?;
    if let Err(error) = mark_journaled(disk, root, false) {
        tracing::warn!(%error, "cannot restore data directory format 1");
    }
    Ok(())
}
