//! Defaults that depend on the size of the data directory's volume.

const GIB: u64 = 1 << 30;
/// Below this size, a floor of 1 GiB and segments of 1 GiB leave retention too little to work with.
const SMALL_BYTES: u64 = 8 * GIB;

/// The size of a volume. The default is a volume of unknown size, such as a ramfs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    /// Total bytes; 0 if unknown.
    bytes: u64,
}

impl Volume {
    pub(crate) fn of_bytes(bytes: u64) -> Self {
        Self { bytes }
    }

    /// Total bytes; 0 if unknown.
    pub(crate) fn bytes(self) -> u64 {
        self.bytes
    }

    /// Whether the usual defaults are too large for it.
    pub(crate) fn is_small(self) -> bool {
        (1..SMALL_BYTES).contains(&self.bytes)
    }

    /// The default of `log.min.free.bytes`.
    pub(crate) fn free_bytes_min(self) -> u64 {
        if self.bytes < SMALL_BYTES { self.bytes / 8 } else { (self.bytes / 20).clamp(GIB, 5 * GIB) }
    }

    /// The default of `log.segment.bytes`. Compaction's copy of a segment fits into the free-space floor.
    pub(crate) fn segment_bytes(self) -> u64 {
        self.share(32, 1 << 20).unwrap_or(GIB)
    }

    /// The segment size of the coordinators' topics. Their 100 active segments are never compacted.
    pub(crate) fn internal_segment_bytes(self) -> u64 {
        self.share(512, 256 << 10).unwrap_or(100 << 20)
    }

    /// The most that a segment file is preallocated by at a time.
    ///
    /// Preallocation pays off: fdatasync of an append within the file's length took 98–148 µs, and 183–197 µs otherwise.
    pub(crate) fn preallocation_bytes(self) -> u64 {
        self.share(1 << 16, 4 << 10).unwrap_or(16 << 20)
    }

    /// The default of `log.journal.bytes`.
    pub(crate) fn journal_bytes(self) -> u64 {
        self.share(256, 64 << 10).unwrap_or(u64::MAX).min(4 << 20)
    }

    /// A fraction of a small volume, rounded down to a power of two; `None` on other volumes.
    fn share(self, divisor: u64, bytes_min: u64) -> Option<u64> {
        self.is_small().then(|| 1 << (self.bytes / divisor).max(bytes_min).ilog2())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_shrink_on_small_volumes_only() {
        const MIB: u64 = 1 << 20;
        for (bytes, floor, segment) in [
            (0, 0, GIB),
            (16 * MIB, 2 * MIB, MIB),
            (256 * MIB, 32 * MIB, 8 * MIB),
            (2 * GIB, 256 * MIB, 64 * MIB),
            (8 * GIB, GIB, GIB),
            (40 * GIB, 2 * GIB, GIB),
            (1000 * GIB, 5 * GIB, GIB),
        ] {
            let volume = Volume::of_bytes(bytes);
            assert_eq!((volume.free_bytes_min(), volume.segment_bytes()), (floor, segment), "{bytes} bytes");
        }
    }
}
