//! The segments that hold a range of a log, for a backup.

use std::path::PathBuf;

use super::{Log, LogPosition};
use crate::storage::disk::FileKind;

/// A log's start and end at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogRange {
    pub(crate) start: i64,
    pub(crate) end: LogPosition,
}

/// The first `bytes` of a segment.
pub(crate) struct SegmentPrefix {
    pub(crate) base_offset: i64,
    pub(crate) bytes: u64,
    pub(crate) identity: u64,
}

impl Log {
    pub(crate) fn range(&self) -> LogRange {
        LogRange { start: self.log_start_offset(), end: self.end() }
    }

    /// The segments of `range`, which must all still exist. An empty range has none.
    pub(crate) fn segments_in(&self, range: LogRange) -> impl Iterator<Item = SegmentPrefix> {
        let LogRange { start, end } = range;
        let count = if start < end.offset { self.segments.index_of(end.offset) + 1 } else { 0 };
        (self.segments.index_of(start)..count).map(move |index| {
            let segment = &self.segments[index];
            let bytes = match segment.base_offset {
                base if base == end.offset => 0,
                _ if index + 1 == count => end.position,
                _ => segment.size,
            };
            SegmentPrefix { base_offset: segment.base_offset, bytes, identity: segment.identity }
        })
    }

    /// The time from which `retention.ms` deletes the oldest records of `range`.
    pub(crate) fn expiry_of(&self, range: LogRange) -> Option<i64> {
        let start = range.start.max(self.expired_end);
        let expires = self.config.delete && self.config.retention_ms >= 0 && start < range.end.offset;
        let mut segments = self.segments.iter().skip(self.segments.index_of(start));
        let oldest = segments.find(|segment| segment.max_timestamp >= 0).filter(|_| expires)?;
        Some(self.segments.retention_start_ms(oldest, &self.config)?.saturating_add(self.config.retention_ms))
    }

    /// The path of a listed segment, unless retention or compaction has removed it.
    pub(crate) fn segment_path(&self, base_offset: i64, identity: u64) -> Option<PathBuf> {
        let segment = self.segments.get(self.segments.index_of(base_offset))?;
        (segment.identity == identity).then(|| self.files.path(base_offset, FileKind::Log))
    }

    /// Whether compaction has begun to replace segments.
    pub(crate) fn is_swapping(&self) -> bool {
        self.segments.iter().any(|segment| self.compaction.is_swapping(segment.base_offset))
    }
}
