//! The disk as the running broker uses it: failed writes are recorded, and essential ones draw on the reserve.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use super::reserve::{Claim, Reserve};
use crate::storage::disk::{Disk, DiskFile, Entry, MappedFile, Space};
use crate::storage::names::is_internal;
use crate::storage::names::partition_of;

/// A disk whose writes go through a [`Reserve`].
pub(crate) struct GuardedDisk(pub(crate) Arc<Reserve>);

struct GuardedFile {
    file: Arc<dyn DiskFile>,
    reserve: Arc<Reserve>,
    claim: Claim,
}

/// How much of the reserve a file may use.
fn claim_of(path: &Path) -> Claim {
    let topic = || partition_of(path.parent()?.file_name()?.to_str()?).map(|(topic, _)| topic);
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("cleaned" | "quarantined" | "journal") => Claim::Nothing,
        Some("log") => match topic() {
            Some(topic) if is_internal(topic) => Claim::Half,
            Some(_) => Claim::Nothing,
            // The catalogue.
            None => Claim::All,
        },
        _ => Claim::All,
    }
}

impl GuardedDisk {
    fn guard(&self, path: &Path, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(GuardedFile { file, reserve: Arc::clone(&self.0), claim: claim_of(path) })
    }
}

impl Disk for GuardedDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        // Deleting an active segment first creates an empty one.
        Ok(self.guard(path, self.0.write(Claim::All, || self.0.disk().open(path))?))
    }

    fn open_existing(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.guard(path, self.0.disk().open_existing(path)?))
    }

    fn length_of(&self, path: &Path) -> io::Result<Option<u64>> {
        self.0.disk().length_of(path)
    }

    fn set_modified(&self, path: &Path, time: SystemTime) -> io::Result<()> {
        self.0.disk().set_modified(path, time)
    }

    fn modified(&self, path: &Path) -> io::Result<Option<SystemTime>> {
        self.0.disk().modified(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.0.write(Claim::Half, || self.0.disk().create_directory(path))
    }

    fn create_private_directory(&self, path: &Path) -> io::Result<()> {
        self.0.disk().create_private_directory(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<Entry>> {
        self.0.disk().list(directory)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.write(Claim::All, || self.0.disk().rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.write(Claim::All, || self.0.disk().remove(path))
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.0.write(Claim::Nothing, || self.0.disk().sync_directory(directory))
    }

    fn sync_all(&self, path: &Path) -> io::Result<()> {
        self.0.write(Claim::Nothing, || self.0.disk().sync_all(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.disk().space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.0.disk().lock(path)
    }

    fn read_small(&self, path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
        self.0.disk().read_small(path, limit)
    }

    fn replace_small(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.0.write(Claim::All, || self.0.disk().replace_small(path, content))
    }

    fn replace_private(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.0.write(Claim::All, || self.0.disk().replace_private(path, content))
    }
}

impl DiskFile for GuardedFile {
    fn write_at(&self, offset: u64, parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        if self.claim == Claim::Nothing {
            return self.file.write_at(offset, parts).inspect_err(|error| self.reserve.record(error));
        }
        // A write consumes its slices, and this one may be repeated.
        self.reserve.write(self.claim, || self.file.write_at(offset, &mut parts.to_vec()))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_cached_at(offset, buffer)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync().inspect_err(|error| self.reserve.record(error))
    }

    fn sync_file_system(&self) -> io::Result<()> {
        self.file.sync_file_system()
    }

    fn grow(&self, length: u64) -> io::Result<()> {
        // Preallocation is optional, and would take what the reserve has released.
        if self.reserve.has_failed() { Ok(()) } else { self.file.grow(length) }
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.reserve.write(self.claim, || self.file.truncate(length))
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn map(&self, length: usize) -> io::Result<MappedFile> {
        self.file.map(length)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}
