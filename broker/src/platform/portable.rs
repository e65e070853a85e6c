//! POSIX replacements for the functions of `linux.rs`. They are as durable, and slower.

use std::fs::{self, File};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;

/// The most that one call copies to a socket. What the socket does not take is read again.
const COPY_BYTES_MAX: usize = 128 << 10;

/// There is no way to ask the page cache, so every read goes to a blocking thread.
pub(crate) fn read_cached_at(_: &File, _: u64, _: &mut [u8]) -> io::Result<usize> {
    Err(io::ErrorKind::WouldBlock.into())
}

/// The kernel's own read-ahead has to do.
pub(crate) fn read_ahead(_: BorrowedFd<'_>, _: u64, _: u64) {}

/// Files grow as they are written.
pub(crate) fn preallocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Ok(())
}

/// Syncs every file and directory below `directory`, and its own name.
pub(crate) fn sync_tree(directory: &Path) -> io::Result<()> {
    sync_entries(directory)?;
    // A parent that may not be read was not created by this process.
    File::open(directory.join("..")).map_or(Ok(()), |parent| parent.sync_all())
}

fn sync_entries(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        // Closing any descriptor of the lock file would release the process's record lock on it.
        if name == ".lock" || name == "lost+found" {
            continue;
        }
        let synced = match (kind.is_dir(), kind.is_file()) {
            (true, _) => sync_entries(&entry.path()),
            (_, true) => File::open(entry.path()).and_then(|file| file.sync_all()),
            _ => Ok(()),
        };
        // A file that was deleted meanwhile needs no sync.
        synced.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    File::open(directory)?.sync_all()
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
