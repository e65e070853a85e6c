//! The operating system's files.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, IoSlice, Read, Seek, SeekFrom};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::{Disk, DiskFile, Entry, MappedFile, Space};
use crate::platform;

/// Files as the operating system has them.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile(open_or_create(path)?)))
    }

    fn open_existing(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile(OpenOptions::new().read(true).write(true).open(path)?)))
    }

    fn length_of(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(metadata.is_file().then_some(metadata.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn set_modified(&self, path: &Path, time: SystemTime) -> io::Result<()> {
        fs::File::open(path)?.set_modified(time)
    }

    fn modified(&self, path: &Path) -> io::Result<Option<SystemTime>> {
        fs::metadata(path)?.modified().map(Some)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(inherited_mode(path)).create(path)
    }

    fn create_private_directory(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<Entry>> {
        let entries = match fs::read_dir(directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        entries
            .map(|entry| {
                let entry = entry?;
                Ok(Entry {
                    path: entry.path(),
                    name: entry.file_name().to_string_lossy().into_owned(),
                    is_directory: entry.file_type()?.is_dir(),
                })
            })
            .collect()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = match fs::symlink_metadata(path) {
            Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
            Ok(_) => fs::remove_file(path),
            Err(error) => Err(error),
        };
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        File::open(directory)?.sync_all()
    }

    fn sync_all(&self, path: &Path) -> io::Result<()> {
        platform::sync_tree(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let status = rustix::fs::statvfs(path)?;
        Ok(Space { free: status.f_bavail * status.f_frsize, total: status.f_blocks * status.f_frsize })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        // Only its owner may change a directory. In another user's, the new files are still closed.
        if let Some(Err(error)) = path.parent().map(close_to_others) {
            tracing::debug!(%error, "the data directory keeps its permissions");
        }
        // The two kinds of lock are taken on different files, because they conflict on NFS, macOS and the BSDs.
        //
        // The flock on the directory excludes a second broker in this process. It comes first: a record lock belongs to
        // the process, which loses it when it closes any descriptor of the file.
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = File::open(parent.unwrap_or(Path::new(".")))?;
        // Other errors mean that this file system cannot lock directories. The record lock still excludes processes.
        if rustix::fs::flock(&directory, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        // Kafka takes this record lock too, and NFS enforces it across hosts.
        let file = open_or_create(path)?;
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Box::new((file, directory))),
            Err(Errno::ACCESS) => Err(io::ErrorKind::WouldBlock.into()),
            Err(error) => Err(error.into()),
        }
    }

    fn read_small(&self, path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        // Most are a few bytes, of ten thousand partitions at start: one read then tells where they end.
        let mut first = [0; 512];
        let read = file.read_at(&mut first, 0)?;
        let mut content = first[..read].to_vec();
        if read == first.len() {
            (&file).seek(SeekFrom::Start(read as u64))?;
            file.take((limit as u64 + 1).saturating_sub(read as u64)).read_to_end(&mut content)?;
        }
        if content.len() > limit {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the file is larger than {limit} bytes")));
        }
        Ok(Some(content))
    }

    fn replace_private(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let aside = path.with_added_extension("tmp");
        self.remove(&aside)?;
        let file = OpenOptions::new().write(true).create_new(true).mode(OWNER_ONLY & 0o666).open(&aside)?;
        file.write_all_at(content, 0)?;
        file.sync_data()?;
        self.rename(&aside, path)?;
        path.parent().map_or(Ok(()), |directory| self.sync_directory(directory))
    }
}

const OWNER_ONLY: u32 = 0o700;

const OWNER_AND_GROUP: u32 = 0o770;
const STICKY: u32 = 0o1000;

/// Takes all permissions on a directory from other users, which also protects the files that it has already. A directory
/// that is meant for everyone, such as `/tmp`, keeps them.
fn close_to_others(directory: &Path) -> io::Result<()> {
    let mode = fs::metadata(directory)?.mode();
    if mode & 0o007 == 0 || mode & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(mode & 0o7770))
}

/// The permissions of a new entry, before the umask. The group gets no more than the directory gives it, and others get none.
fn inherited_mode(path: &Path) -> u32 {
    let parent = path.parent().and_then(|parent| fs::metadata(parent).ok());
    parent.map_or(OWNER_AND_GROUP, |parent| (parent.mode() & OWNER_AND_GROUP) | OWNER_ONLY)
}

fn open_or_create(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(inherited_mode(path) & 0o666).open(path)
}

/// Whether an operation failed because the disk or the user's quota is full.
pub(crate) fn is_out_of_space(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = pillion_trace_context::causes::chain(error);
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref::<io::Error>().map(io::Error::kind));
    kinds.any(|kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}

/// Whether something could not be opened because the process, or the machine, has too much open.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

#[derive(Debug)]
struct RealFile(File);

impl DiskFile for RealFile {
    fn write_at(&self, mut offset: u64, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        IoSlice::advance_slices(&mut parts, 0);
        while !parts.is_empty() {
            match rustix::io::pwritev(&self.0, parts, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    offset += written as u64;
                    IoSlice::advance_slices(&mut parts, written);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len();
        while !buffer.is_empty() {
            match self.0.read_at(buffer, offset) {
                Ok(0) => break,
                Ok(read) => {
                    offset += read as u64;
                    buffer = &mut buffer[read..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(wanted - buffer.len())
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        platform::read_cached_at(&self.0, offset, buffer)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_file_system(&self) -> io::Result<()> {
        platform::sync_file_system(&self.0)
    }

    fn grow(&self, length: u64) -> io::Result<()> {
        // Only what is new: the kernel walks every extent of the range.
        let from = self.length()?;
        if length <= from {
            return Ok(());
        }
        platform::preallocate(&self.0, from, length - from)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn map(&self, length: usize) -> io::Result<MappedFile> {
        MappedFile::map(&self.0, length)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}
