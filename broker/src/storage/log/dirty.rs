//! What no sync has covered yet.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::storage::disk::{Disk, DiskFile, FileKind, is_out_of_descriptors};

/// A file to sync, and whether its name must be made durable too.
#[derive(Clone)]
struct DirtyFile {
    /// What it is: the same file may be open twice.
    name: FileName,
    file: Arc<dyn DiskFile>,
    /// The directory to sync, where the name is new.
    directory: Option<Arc<Path>>,
    /// Counts what was done to the file, to tell whether a sync has covered all of it.
    changes: u64,
}

/// A file of the partition, without its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileName {
    /// A file of the segment with this base offset.
    Segment(i64, FileKind),
    /// The producer snapshot of this offset.
    Snapshot(i64),
}

/// What a sync must cover before what was appended so far is durable.
#[derive(Clone)]
pub(crate) struct Dirty {
    files: Vec<DirtyFile>,
    /// The recovery point that holds after the sync.
    pub(super) recovery_point: Option<i64>,
    /// Where the log ended.
    pub(super) end: i64,
}

impl Dirty {
    /// Makes the bytes durable, then the names. Blocks.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn sync(&self, disk: &dyn Disk) -> io::Result<()> {
        self.files.iter().try_for_each(|dirty| dirty.file.sync())?;
        match (self.sync_names(disk), self.files.first()) {
            // No descriptor is left to open a directory with. That is no fault of the disk, and these files may hold them all.
            (Err(error), Some(any)) if is_out_of_descriptors(&error) => any.file.sync_file_system(),
            (synced, _) => synced,
        }
    }

    fn sync_names(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut synced: Option<&Arc<Path>> = None;
        for directory in self.files.iter().filter_map(|dirty| dirty.directory.as_ref()) {
            if synced.is_some_and(|synced| Arc::ptr_eq(synced, directory)) {
                continue;
            }
            disk.sync_directory(directory)?;
            // The partition's own directory may be new too.
            directory.parent().map_or(Ok(()), |parent| disk.sync_directory(parent))?;
            synced = Some(directory);
        }
        Ok(())
    }
}

/// The files of a log with changes that no sync has covered, oldest first.
///
/// Invariant: a file stays here, and so stays open, until a sync that began after its last change has succeeded.
/// Closing it earlier could lose its write error.
pub(crate) struct DirtyFiles {
    directory: Arc<Path>,
    files: Vec<DirtyFile>,
}

impl DirtyFiles {
    pub(super) fn new(directory: Arc<Path>) -> Self {
        Self { directory, files: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Records a change to a file. `is_new` means that its name is not durable either.
    pub(super) fn mark(&mut self, name: FileName, file: Arc<dyn DiskFile>, is_new: bool) {
        match self.files.iter_mut().find(|dirty| dirty.name == name) {
            Some(dirty) => dirty.changes += 1,
            None => {
                let directory = is_new.then(|| Arc::clone(&self.directory));
                self.files.push(DirtyFile { name, file, directory, changes: 1 });
            }
        }
    }

    /// The file called `name`, if it is the only dirty one and its name is durable.
    pub(super) fn only(&self, name: FileName) -> Option<Arc<dyn DiskFile>> {
        match &self.files[..] {
            [only] if only.name == name && only.directory.is_none() => Some(Arc::clone(&only.file)),
            _ => None,
        }
    }

    /// The work of the next sync, for a log that ends at `end`.
    pub(super) fn to_sync(&self, recovery_point: Option<i64>, end: i64) -> Dirty {
        Dirty { files: self.files.clone(), recovery_point, end }
    }

    /// Drops the files that have not changed since `covered` was taken.
    pub(super) fn synced(&mut self, covered: &Dirty) {
        self.files.retain_mut(|dirty| {
            let changes = covered.files.iter().find(|file| file.name == dirty.name).map(|file| file.changes);
            if changes.is_some() {
                dirty.directory = None;
            }
            changes != Some(dirty.changes)
        });
        if self.files.is_empty() {
            self.files = Vec::new();
        }
    }

    /// Whether a file of a segment that begins before `base` is dirty.
    pub(super) fn has_segment_before(&self, base: i64) -> bool {
        self.files.iter().any(|dirty| matches!(dirty.name, FileName::Segment(other, _) if other < base))
    }

    /// Whether a crash could still lose the name of the segment that begins at `base`.
    pub(super) fn has_unsynced_name(&self, base: i64) -> bool {
        let name = FileName::Segment(base, FileKind::Log);
        self.files.iter().any(|dirty| dirty.name == name && dirty.directory.is_some())
    }

    /// Drops the files of a segment that has left the log.
    pub(super) fn forget(&mut self, segment: i64) {
        self.files.retain(|dirty| match dirty.name {
            FileName::Segment(base, _) | FileName::Snapshot(base) => base != segment,
        });
    }
}
