//! The records that a replica set's member has discarded, kept for an operator in case they were committed.
//!
//! Each entry is a directory named `TIME.BYTES.LOG`, so that the bound needs only a listing. The oldest entries go first.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;

use super::disk::{Disk, DiskFile};
use super::names::name_with;

const DIRECTORY: &str = "pillion-discarded";
const BYTES_MAX: u64 = 1 << 30;
/// The entries take at most this fraction of the volume, and half of its free space.
const VOLUME_FRACTION: u64 = 20;
const ENTRIES_MAX: usize = 2_000;
const CHUNK_BYTES: u64 = 256 << 10;

/// Logs are truncated in parallel, and must not count on the same room.
static MAKING_ROOM: Mutex<()> = Mutex::new(());

/// The end of a log that is about to be truncated.
pub(crate) struct DiscardedTail {
    /// The log's directory.
    pub(crate) directory: PathBuf,
    pub(crate) offset: i64,
    pub(crate) parts: Vec<(Arc<dyn DiskFile>, Range<u64>)>,
}

impl DiscardedTail {
    /// Copies the batches durably, as far as the bound allows. A failure is only logged, because the member must be able to
    /// rejoin. Blocks.
    pub(crate) fn keep(&self, disk: &dyn Disk) {
        let bytes = self.parts.iter().map(|(_, range)| range.end - range.start).sum();
        if bytes > 0 {
            report(&self.directory, bytes, self.copy(disk, bytes));
        }
    }

    fn copy(&self, disk: &dyn Disk, bytes: u64) -> io::Result<(PathBuf, u64)> {
        let (entry, allowed) = reserve(disk, &self.directory, bytes)?;
        let copy = disk.open(&entry.join(format!("{:020}.log", self.offset)))?;
        let (mut written, mut buffer) = (0, Vec::new());
        for (file, range) in &self.parts {
            for position in range.clone().step_by(CHUNK_BYTES as usize) {
                buffer.resize((range.end - position).min(CHUNK_BYTES).min(allowed - written) as usize, 0);
                let read = file.read_at(position, &mut buffer)?;
                if read > 0 {
                    copy.write_at(written, &mut [IoSlice::new(&buffer[..read])])?;
                }
                written += read as u64;
            }
        }
        copy.sync()?;
        sync_names(disk, &entry).map(|()| (entry, written))
    }
}

/// Moves the newest segments of a closed log aside, as far as the bound allows. The caller removes the rest. Blocks.
pub(crate) fn keep_segments(disk: &dyn Disk, directory: &Path) {
    let mut segments = disk.list(directory).unwrap_or_default();
    segments.retain(|entry| entry.name.ends_with(".log") || entry.name.ends_with(".log.quarantined"));
    segments.sort_by(|one, other| other.name.cmp(&one.name));
    let length = |path| disk.length_of(path).ok().flatten().unwrap_or(0);
    let bytes = segments.iter().map(|segment| length(&segment.path)).sum();
    let move_newest = || {
        let ((entry, allowed), mut moved) = (reserve(disk, directory, bytes)?, 0);
        for segment in &segments {
            let (kept, path) = (length(&segment.path).min(allowed - moved), entry.join(&segment.name));
            if kept > 0 {
                disk.rename(&segment.path, &path)?;
                disk.open_existing(&path)?.truncate(kept)?;
            }
            moved += kept;
        }
        sync_names(disk, &entry).map(|()| (entry, moved))
    };
    if bytes > 0 {
        report(directory, bytes, move_newest());
    }
}

/// Creates an entry for up to `bytes` of the log in `directory`, and returns it with the bytes that it may hold.
fn reserve(disk: &dyn Disk, directory: &Path, bytes: u64) -> io::Result<(PathBuf, u64)> {
    let _making_room = MAKING_ROOM.lock();
    let (all, log) = (directory.with_file_name(DIRECTORY), directory.file_name().unwrap_or_default().to_string_lossy());
    let size_of = |name: &str| name.split('.').nth(1)?.parse::<u64>().ok();
    let listed = disk.list(&all)?.into_iter();
    let mut entries: Vec<_> = listed.filter_map(|entry| Some((size_of(&entry.name)?, entry.path))).collect();
    entries.sort_by(|(_, one), (_, other)| other.cmp(one));
    let mut held: u64 = entries.iter().map(|(bytes, _)| bytes).sum();
    let space = disk.space(directory).ok().filter(|space| space.total > 0);
    let limit = space.map_or(BYTES_MAX, |it| BYTES_MAX.min(it.total / VOLUME_FRACTION).min((it.free + held) / 2));
    let allowed = bytes.min(limit);
    while (held + allowed > limit || entries.len() >= ENTRIES_MAX)
        && let Some((bytes, oldest)) = entries.pop()
    {
        tracing::warn!(path = %oldest.display(), "removing the oldest discarded records, to stay within the limit");
        disk.remove(&oldest)?;
        held -= bytes;
    }
    let entry = all.join(name_with(&format!("{}.{allowed}.{log}", now_ms()), ""));
    disk.create_directory(&entry).map(|()| (entry, allowed))
}

/// Syncs an entry, the directory of all entries, and the data directory.
fn sync_names(disk: &dyn Disk, entry: &Path) -> io::Result<()> {
    entry.ancestors().take(3).try_for_each(|directory| disk.sync_directory(directory))
}

fn report(directory: &Path, bytes: u64, kept: io::Result<(PathBuf, u64)>) {
    let log = directory.display();
    match kept {
        Ok((path, kept_bytes)) => tracing::warn!(
            %log, bytes, kept_bytes, path = %path.display(),
            "discarding records in favour of another member's log. `pillion log dump` shows the copy that is kept"
        ),
        Err(error) => tracing::error!(%log, bytes, %error, "cannot keep a copy of the records that are discarded"),
    }
}
