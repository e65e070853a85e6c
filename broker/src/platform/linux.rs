//! `preadv2`, `fadvise`, `fallocate`, `syncfs` and `sendfile`.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::{Errno, ReadWriteFlags};

/// Reads from the page cache only. [`io::ErrorKind::WouldBlock`] means that the read might wait for the disk.
pub(crate) fn read_cached_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    rustix::io::preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT).map_err(nowait_error)
}

/// Some file systems (overlayfs, NFS) and sandboxes lack `RWF_NOWAIT`. There every read might wait.
fn nowait_error(error: Errno) -> io::Error {
    match error {
        Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL => io::ErrorKind::WouldBlock.into(),
        error => error.into(),
    }
}

/// Hints that a range will be read soon.
pub(crate) fn read_ahead(file: BorrowedFd<'_>, offset: u64, length: u64) {
    let _ = rustix::fs::fadvise(file, offset, NonZeroU64::new(length), Advice::WillNeed);
}

/// Hints that reads through this descriptor are not sequential.
pub(crate) fn disable_read_ahead(file: BorrowedFd<'_>) {
    let _ = rustix::fs::fadvise(file, 0, None, Advice::Random);
}

/// Drops a range from the page cache.
pub(crate) fn evict(file: BorrowedFd<'_>, offset: u64, length: u64) {
    // The kernel keeps a page that the range covers only in part.
    let page = 4096;
    let (start, end) = (offset / page * page, (offset + length).next_multiple_of(page));
    let _ = rustix::fs::fadvise(file, start, NonZeroU64::new(end - start), Advice::DontNeed);
}

/// Extends a file by a range of zeroes, if its file system can do that without writing them.
pub(crate) fn preallocate(file: &File, offset: u64, length: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), offset, length) {
        Err(Errno::OPNOTSUPP) => Ok(()),
        other => Ok(other?),
    }
}

/// Makes the files and names of a data directory durable.
pub(crate) fn sync_tree(directory: &Path) -> io::Result<()> {
    sync_file_system(&File::open(directory)?)
}

/// Makes the whole file system of `file` durable, without opening anything.
pub(crate) fn sync_file_system(file: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(file)?)
}

/// Sends up to `length` bytes of `file` to a non-blocking socket, and returns how many. 0 means the end of the file.
pub(crate) fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    mut offset: u64,
    length: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(&mut offset), length)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_nowait_every_read_would_block() {
        for errno in [Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL] {
            assert_eq!(nowait_error(errno).kind(), io::ErrorKind::WouldBlock, "{errno}");
        }
        assert_ne!(nowait_error(Errno::IO).kind(), io::ErrorKind::WouldBlock);
    }
}
