//! Whether the disk has room for producers.
//!
//! Postgres' WAL may share the disk, and a broker that fills it takes the database down with it.

mod guarded_disk;
mod reserve;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub(crate) use guarded_disk::GuardedDisk;
pub(crate) use reserve::Reserve;

use crate::storage::disk::{Disk, Space};

use crate::config::Volume;

/// How long a reading of the free space is used.
const BELIEVED_FOR: Duration = Duration::from_secs(1);

/// Watches the free space of the data directory.
pub(crate) struct SpaceGuard {
    directory: PathBuf,
    /// Bytes; `None` for the volume's default.
    free_min: Option<u64>,
    reserve: Option<Arc<Reserve>>,
    started: Instant,
    /// Milliseconds since `started` at which to read the free space again.
    ask_at: AtomicU64,
    /// Bytes that may be appended before it is read again: a small volume fills up in less than a second.
    allowance: AtomicI64,
    low: AtomicBool,
    /// The start could not store its leader epoch or checkpoints. Nothing may be appended until it has.
    start_is_pending: AtomicBool,
}

impl SpaceGuard {
    /// A guard of `directory` that wants `free_min` bytes free.
    pub(crate) fn new(directory: PathBuf, free_min: Option<u64>) -> Self {
        Self {
            directory,
            free_min,
            reserve: None,
            started: Instant::now(),
            ask_at: AtomicU64::new(0),
            allowance: AtomicI64::new(0),
            low: AtomicBool::new(false),
            start_is_pending: AtomicBool::new(false),
        }
    }

    /// The same guard, which also follows the failed writes that `reserve` records.
    pub(crate) fn with_reserve(self, reserve: Arc<Reserve>) -> Self {
        Self { reserve: Some(reserve), ..self }
    }

    pub(crate) fn reserve(&self) -> Option<&Reserve> {
        self.reserve.as_deref()
    }

    /// Whether all appends, including the coordinators', must wait for the start's own writes.
    pub(crate) fn start_is_pending(&self) -> bool {
        self.start_is_pending.load(Ordering::Acquire)
    }

    pub(crate) fn set_start_pending(&self, is_pending: bool) {
        self.start_is_pending.store(is_pending, Ordering::Release);
    }

    /// Counts bytes that were appended.
    pub(super) fn consume(&self, bytes: u64) {
        self.allowance.fetch_sub(bytes as i64, Ordering::Relaxed);
    }

    /// Whether producers must be refused.
    pub(crate) fn is_low(&self, disk: &dyn Disk) -> bool {
        let now = self.started.elapsed().as_millis() as u64;
        let is_stale = now >= self.ask_at.load(Ordering::Relaxed) || self.allowance.load(Ordering::Relaxed) <= 0;
        if is_stale || self.reserve().is_some_and(Reserve::has_failed) {
            self.ask_at.store(now + BELIEVED_FOR.as_millis() as u64, Ordering::Relaxed);
            self.ask(disk);
        }
        self.low.load(Ordering::Relaxed)
    }

    /// Whether less than twice the required space is free.
    pub(crate) fn is_running_low(&self, disk: &dyn Disk) -> bool {
        self.look(disk).is_some_and(|(space, free_min)| space.free < free_min.saturating_mul(2))
    }

    /// The last result of [`SpaceGuard::is_low`]. It does not touch the disk.
    pub(crate) fn was_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// The space there is, and the bytes that must be free; `None` when the file system does not report its size.
    pub(crate) fn look(&self, disk: &dyn Disk) -> Option<(Space, u64)> {
        let space = disk.space(&self.directory).ok().filter(|space| space.total > 0)?;
        let floor = self.free_min.unwrap_or_else(|| Volume::of_bytes(space.total).free_bytes_min());
        Some((space, floor.max(self.reserve().map_or(0, Reserve::bytes_needed))))
    }

    fn ask(&self, disk: &dyn Disk) {
        let Some((space, free_min)) = self.look(disk) else {
            return self.allowance.store(i64::MAX, Ordering::Relaxed);
        };
        // Half, because preallocation takes up to as much again as was appended.
        self.allowance.store((space.free.saturating_sub(free_min) / 2) as i64, Ordering::Relaxed);
        let low = space.free < free_min;
        if self.low.swap(low, Ordering::Relaxed) != low {
            if low {
                tracing::error!(
                    free_bytes = space.free, free_bytes_min = free_min, directory = %self.directory.display(),
                    "disk nearly full: produce requests are rejected. Shorten retention, delete records, or lower log.min.free.bytes"
                );
                if let Some(reserve) = self.reserve() {
                    reserve.wake_maintenance();
                }
            } else {
                tracing::info!(free_bytes = space.free, "the disk has free space again: produce requests are accepted");
            }
        }
    }
}
