//! Disk space set aside for a full disk, and the record of failed writes that readiness follows.
//!
//! Starting and deleting both write before they free anything. The reserve is released in small steps, because whatever
//! filled the disk takes all that the broker does not use at once.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::partition::Signal;
use crate::storage::disk::{Disk, DiskFile, is_out_of_space};
use crate::storage::names::RECOVERY_POINTS;

const RESERVE: &str = ".reserve";
const PROBE: &str = ".probe";
/// The reserve's size, not counting the room for a second copy of the largest checkpoint file.
const RESERVE_BYTES: u64 = 1 << 20;
const STEP_BYTES: u64 = 32 << 10;
/// The size of the test write that ends a failure.
const PROBE_BYTES: u64 = 256 << 10;

/// How much of the reserve a write may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// Producers' records, compaction's copies and the journal.
    Nothing,
    /// The coordinators' records, so that consumer groups keep working.
    Half,
    /// The catalogue, checkpoints, indexes and snapshots, which starting and deleting need.
    All,
}

/// The reserve file of a data directory, and the last failed write in it.
pub(crate) struct Reserve {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    maintenance: Arc<Signal>,
    /// Held while the file's length changes.
    resizing: Mutex<()>,
    /// Whether `failure` is set; read by every append.
    has_failed: AtomicBool,
    failure: Mutex<Option<WriteFailure>>,
}

/// A write that failed, with no successful test write since.
#[derive(Debug, Clone)]
pub(crate) struct WriteFailure {
    pub(crate) is_out_of_space: bool,
    pub(crate) message: String,
}

impl Reserve {
    pub(crate) fn new(disk: Arc<dyn Disk>, root: &Path, maintenance: Arc<Signal>) -> Self {
        let (resizing, has_failed, failure) = Default::default();
        Self { disk, root: root.to_owned(), maintenance, resizing, has_failed, failure }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(crate) fn failure(&self) -> Option<WriteFailure> {
        self.failure.lock().clone()
    }

    /// The free bytes needed to recover from a full disk; 0 unless a write has found it full.
    pub(super) fn bytes_needed(&self) -> u64 {
        let is_full = self.has_failed() && self.failure.lock().as_ref().is_some_and(|failure| failure.is_out_of_space);
        if is_full { self.missing_bytes().unwrap_or(0) + PROBE_BYTES } else { 0 }
    }

    pub(super) fn wake_maintenance(&self) {
        self.maintenance.resources_low();
    }

    /// Runs a write, and repeats it with more of the reserve released while the disk is full.
    pub(super) fn write<T>(&self, claim: Claim, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match write().inspect_err(|error| self.record(error)) {
                Err(error) if is_out_of_space(&error) && self.release(claim).unwrap_or(false) => {}
                result => return result,
            }
        }
    }

    /// Records a failed write. Errors that concern one name or the process, not the disk, are ignored.
    pub(super) fn record(&self, error: &io::Error) {
        use io::ErrorKind::{AlreadyExists, DirectoryNotEmpty, NotFound};
        if matches!(error.kind(), NotFound | AlreadyExists | DirectoryNotEmpty)
            || crate::storage::disk::is_out_of_descriptors(error)
        {
            return;
        }
        let mut failure = self.failure.lock();
        *failure = Some(WriteFailure { is_out_of_space: is_out_of_space(error), message: error.to_string() });
        if !self.has_failed.swap(true, Ordering::Relaxed) {
            drop(failure);
            tracing::error!(%error, directory = %self.root.display(), "a write failed: the broker is not ready until the disk accepts writes");
            self.wake_maintenance();
        }
    }

    /// Releases one step; false if the claim allows no more.
    fn release(&self, claim: Claim) -> io::Result<bool> {
        let kept = match claim {
            Claim::Nothing => return Ok(false),
            Claim::Half => self.full_bytes()? - RESERVE_BYTES / 2,
            Claim::All => 0,
        };
        let _resizing = self.resizing.lock();
        let file = self.disk.open_existing(&self.root.join(RESERVE))?;
        let length = file.length()?;
        if length <= kept {
            return Ok(false);
        }
        file.truncate(length.saturating_sub(STEP_BYTES))?;
        // Journaling file systems reuse freed blocks only after a commit.
        file.sync().map(|()| true)
    }

    /// Brings the reserve to its full size, if the disk has room for that. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) fn refill(&self) -> io::Result<()> {
        let _resizing = self.resizing.lock();
        let missing = self.missing_bytes()?;
        if missing == 0 || !self.has_room_for(missing) {
            return Ok(());
        }
        let (file, bytes) = (self.disk.open(&self.root.join(RESERVE))?, self.full_bytes()?);
        file.grow(bytes)?;
        // Without fallocate, growing does nothing.
        write_zeroes(&*file, file.length()?, bytes)
    }

    /// Clears the failure if a test write succeeds: an unready broker gets no produce request that could show it. Blocks.
    pub(crate) fn probe(&self) {
        if !self.has_failed() || !self.has_room_for(self.bytes_needed()) {
            return;
        }
        let path = self.root.join(PROBE);
        let written = self.refill().and_then(|()| {
            let file = self.disk.open(&path)?;
            write_zeroes(&*file, 0, PROBE_BYTES)?;
            file.sync()
        });
        if let Err(error) = written.and(self.disk.remove(&path)) {
            return self.record(&error);
        }
        let mut failure = self.failure.lock();
        *failure = None;
        self.has_failed.store(false, Ordering::Relaxed);
        drop(failure);
        tracing::info!("the disk accepts writes again");
    }

    fn has_room_for(&self, bytes: u64) -> bool {
        !self.disk.space(&self.root).is_ok_and(|space| space.total > 0 && space.free < bytes)
    }

    fn full_bytes(&self) -> io::Result<u64> {
        let checkpoint = self.disk.length_of(&self.root.join(RECOVERY_POINTS))?.unwrap_or(0);
        Ok(RESERVE_BYTES + checkpoint / STEP_BYTES * STEP_BYTES)
    }

    fn missing_bytes(&self) -> io::Result<u64> {
        Ok(self.full_bytes()?.saturating_sub(self.disk.length_of(&self.root.join(RESERVE))?.unwrap_or(0)))
    }
}

fn write_zeroes(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<()> {
    let zeroes = vec![0; STEP_BYTES as usize];
    (from..to).step_by(zeroes.len()).try_for_each(|position| {
        file.write_at(position, &mut [IoSlice::new(&zeroes[..(to - position).min(STEP_BYTES) as usize])])
    })
}
