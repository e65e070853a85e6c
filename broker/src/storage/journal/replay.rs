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
use crate::storage::losses;
use crate::storage::names::JOURNAL;

/// The most segments that are kept open before they are synced.
const OPEN_MAX: usize = 32;
const SEARCH_BYTES: usize = 64 << 10;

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
    let mut is_damaged = !is_obsolete && has_damaged_header(&*file, &header).map_err(failed(&path))?;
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
        is_damaged |= has_frame_after(&*file, position, generation).map_err(failed(&path))?;
        tracing::info!(bytes = position - FIRST_FRAME, "replayed the journal");
    }
    if is_damaged {
        let detail = "The journal was damaged, so small writes of the last minute before the crash may be missing.";
        losses::suspect(disk, root, None, None, detail).map_err(failed(&path))?;
    }
    drop(file);
    super::remove(disk, root).map_err(failed(&path))
}

/// Whether the first frame contradicts the header. The frame of an earlier generation differs in almost every byte.
fn has_damaged_header(file: &dyn DiskFile, header: &[u8; HEADER_BYTES]) -> io::Result<bool> {
    let mut first = [0; size_of::<u64>()];
    file.read_at(FIRST_FRAME + (FRAME_HEADER_BYTES - first.len()) as u64, &mut first)?;
    Ok(match format::generation(header) {
        Some(generation) => {
            (1..=2).contains(&generation.to_be_bytes().iter().zip(first).filter(|(a, b)| *a != b).count())
        }
        None => u64::from_be_bytes(first) != 0,
    })
}

/// Whether another frame follows the invalid one at `position`. Each is synced before the next, so no crash explains that.
fn has_frame_after(file: &dyn DiskFile, position: u64, generation: u64) -> io::Result<bool> {
    let generation = generation.to_be_bytes();
    let mut buffer = vec![0; SEARCH_BYTES + generation.len()];
    for start in (position + FRAME_HEADER_BYTES as u64..file.length()?).step_by(SEARCH_BYTES) {
        let read = file.read_at(start, &mut buffer)?;
        let bytes = &buffer[..read];
        if bytes.contains(&generation[0]) && bytes.windows(generation.len()).any(|window| window == generation) {
            return Ok(true);
        }
    }
    Ok(false)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::SimulatedDisk;
    use crate::storage::journal::{Frame, JournalFile};

    #[test]
    fn damage_before_the_last_frame_is_a_loss_and_a_torn_or_reset_journal_is_not() {
        let last_frame = FIRST_FRAME + FRAME_HEADER_BYTES as u64;
        let damaged = [0, 9, FIRST_FRAME, FIRST_FRAME + 5, FIRST_FRAME + 9].map(|byte| (Some(byte), 1));
        for (byte, count) in damaged.into_iter().chain([(Some(last_frame), 0), (None, 0)]) {
            let (disk, root) = (SimulatedDisk::new(), Path::new("/data"));
            disk.create_directory(root).unwrap();
            let mut journal = JournalFile::create(&disk, root, 64 << 10).unwrap();
            (0..2).for_each(|_| journal.append(&mut Frame::default()).unwrap());
            byte.map_or_else(|| journal.reset(), |byte| disk.flip_bit(root.join(JOURNAL), byte, 0)).unwrap();
            replay(&disk, root, false, |_, _| None).unwrap();
            assert_eq!(losses::read_on(&disk, root).unwrap().len(), count, "byte {byte:?}");
        }
    }
}
