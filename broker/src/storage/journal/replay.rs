//! Copies the journal's entries back into their segments at start.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use super::format::{self, Entry, FIRST_FRAME, FRAME_HEADER_BYTES, HEADER_BYTES};
use crate::storage::data_directory::DataDirectoryError;
use crate::storage::disk::{Disk, DiskFile, is_out_of_space};
use crate::storage::log::format::names::log_file;
use crate::storage::names::JOURNAL;

/// The most segments that are kept open before they are synced.
const OPEN_MAX: usize = 32;

/// Restores and syncs the segments that the journal has entries for, then removes it. Does nothing without a journal.
///
/// `directory_of` returns a partition's directory, or `None` if its topic was deleted. `is_obsolete` means that the
/// segments are complete and Kafka may have changed them since the journal was written, so it is only removed.
///
/// # Errors
/// [`DataDirectoryError::Io`]. The journal stays, and replaying it again is harmless.
pub(crate) fn replay(
    disk: &dyn Disk,
    root: &Path,
    is_obsolete: bool,
    directory_of: impl Fn(Uuid, i32) -> Option<PathBuf>,
) -> Result<(), DataDirectoryError> {
    let path = root.join(JOURNAL);
    let file = match disk.open_existing(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.map_err(failed(&path))?,
    };
    let mut header = [0; HEADER_BYTES];
    file.read_at(0, &mut header).map_err(failed(&path))?;
    if let Some(generation) = format::generation(&header).filter(|_| !is_obsolete) {
        let mut segments = RestoredSegments { disk, open: HashMap::new() };
        let (mut position, mut frame) = (FIRST_FRAME, Vec::new());
        while read_frame(&*file, position, generation, &mut frame).map_err(failed(&path))? {
            let Some(entries) = format::entries(&frame) else { break };
            for entry in entries {
                if let Some(directory) = directory_of(entry.topic_id, entry.partition) {
                    segments.restore(&directory.join(log_file(entry.segment)), &entry)?;
                }
            }
            position += frame.len() as u64;
        }
        segments.sync()?;
        tracing::info!(bytes = position - FIRST_FRAME, "replayed the journal");
    }
    drop(file);
    super::remove(disk, root).map_err(failed(&path))
}

/// Reads the frame at `position`; false if there is none.
fn read_frame(file: &dyn DiskFile, position: u64, generation: u64, frame: &mut Vec<u8>) -> io::Result<bool> {
    let mut header = [0; FRAME_HEADER_BYTES];
    file.read_at(position, &mut header)?;
    let Some(size) = format::frame_size(&header, generation) else { return Ok(false) };
    frame.resize(size, 0);
    Ok(file.read_at(position, frame)? == size)
}

/// The segments that were written and are not synced yet.
struct RestoredSegments<'a> {
    disk: &'a dyn Disk,
    open: HashMap<PathBuf, Arc<dyn DiskFile>>,
}

impl RestoredSegments<'_> {
    fn restore(&mut self, path: &Path, entry: &Entry<'_>) -> Result<(), DataDirectoryError> {
        if !self.open.contains_key(path) {
            if self.open.len() == OPEN_MAX {
                self.sync()?;
            }
            match self.disk.open_existing(path) {
                // A segment's name is durable before it is journaled, so this one was deleted.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                opened => self.open.insert(path.to_owned(), opened.map_err(failed(path))?),
            };
        }
        let file = &self.open[path];
        // Equal bytes are written too: after a failed sync they may be only in the page cache.
        match file.write_at(entry.position, &mut [IoSlice::new(entry.bytes)]) {
            // A copy-on-write file system needs space even to overwrite.
            Err(error) if is_out_of_space(&error) && holds(&**file, entry) => Ok(()),
            written => written.map_err(failed(path)),
        }
    }

    fn sync(&mut self) -> Result<(), DataDirectoryError> {
        self.open.drain().try_for_each(|(path, file)| file.sync().map_err(failed(&path)))
    }
}

fn holds(file: &dyn DiskFile, entry: &Entry<'_>) -> bool {
    let mut found = vec![0; entry.bytes.len()];
    file.read_at(entry.position, &mut found).is_ok_and(|read| found[..read] == *entry.bytes)
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> DataDirectoryError {
    move |error| {
        let message = format!(
            "the journal cannot be replayed: {error}. Acknowledged records may exist only in {JOURNAL}, so keep that \
             file. Repair the disk or free space, then start again"
        );
        DataDirectoryError::Io { path: path.to_owned(), source: io::Error::new(error.kind(), message) }
    }
}
