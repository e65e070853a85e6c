//! POSIX replacements for the functions of `linux.rs`. They are as durable, and slower.

use std::fs::{self, File};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The most that one call copies to a socket. What the socket does not take is read again.
const COPY_BYTES_MAX: usize = 128 << 10;

/// The levels of directories that are synced: a data directory holds partitions, which hold only files.
const DEPTH_MAX: u8 = 1;

/// There is no way to ask the page cache, so this reads whatever it takes. A cold read delays other connections.
pub(crate) fn read_cached_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// The kernel's own read-ahead has to do.
pub(crate) fn read_ahead(_: BorrowedFd<'_>, _: u64, _: u64) {}

/// Does nothing: it is only a hint.
pub(crate) fn disable_read_ahead(_: BorrowedFd<'_>) {}

/// Does nothing: the range stays cached.
pub(crate) fn evict(_: BorrowedFd<'_>, _: u64, _: u64) {}

/// Files grow as they are written.
pub(crate) fn preallocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Ok(())
}

/// Syncs the files and names of a data directory, one by one.
pub(crate) fn sync_tree(directory: &Path) -> io::Result<()> {
    sync_entries(directory, DEPTH_MAX)?;
    // A parent that may not be read was not created by this process.
    File::open(directory.join("..")).map_or(Ok(()), |parent| rustix::fs::fsync(parent).map_err(io::Error::from))?;
    // On macOS only this call flushes the drive's cache. That is slow, so it is done once.
    File::open(directory)?.sync_all()
}

fn sync_entries(directory: &Path, depth: u8) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // Closing any descriptor of the lock file would release the process's record lock on it.
        if path.ends_with(".lock") || path.ends_with("lost+found") {
            continue;
        }
        // A partition's directory may be a symbolic link, so links are followed.
        let synced = fs::metadata(&path).and_then(|found| match (found.is_dir(), found.is_file()) {
            (true, _) if depth > 0 => sync_entries(&path, depth - 1),
            (_, true) => Ok(rustix::fs::fsync(File::open(&path)?)?),
            _ => Ok(()),
        });
        // A file that was deleted meanwhile needs no sync.
        synced.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(rustix::fs::fsync(File::open(directory)?)?)
}

/// POSIX `sync` may return before the data is written, so this fails instead.
pub(crate) fn sync_file_system(_: &File) -> io::Result<()> {
    Err(io::Error::other("too many files are open to sync a directory; raise the limit (ulimit -n)"))
}

/// Copies up to `length` bytes of `file` to a non-blocking socket, and returns how many. 0 means the end of the file.
pub(crate) fn send_file(socket: BorrowedFd<'_>, file: BorrowedFd<'_>, offset: u64, length: usize) -> io::Result<usize> {
    let mut buffer = vec![0; length.min(COPY_BYTES_MAX)];
    let read = rustix::io::pread(file, &mut buffer[..], offset)?;
    Ok(rustix::io::write(socket, &buffer[..read])?)
}
