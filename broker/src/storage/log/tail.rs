//! The last bytes of a log, which a copy in the journal can make durable in place of a sync.

use std::sync::Arc;

use uuid::Uuid;

use super::dirty::FileName;
use super::{Log, LogPosition};
use crate::storage::disk::{DiskFile, FileKind};

/// Whole batches at the end of the active segment.
pub(crate) struct LogTail {
    pub(crate) topic_id: Uuid,
    /// The segment's base offset.
    pub(crate) segment: i64,
    pub(crate) position: u64,
    pub(crate) length: u32,
    pub(crate) file: Arc<dyn DiskFile>,
}

impl Log {
    /// The bytes after `durable`, if there are any and they are all that a sync would have to cover.
    pub(crate) fn tail_after(&self, durable: LogPosition) -> Option<LogTail> {
        let end = self.end();
        if end.segment != durable.segment || end.position <= durable.position || self.awaits_sync() {
            return None;
        }
        Some(LogTail {
            topic_id: self.topic_id,
            segment: end.segment,
            position: durable.position,
            length: u32::try_from(end.position - durable.position).ok()?,
            file: self.dirty.only(FileName::Segment(end.segment, FileKind::Log))?,
        })
    }

    /// Records that the journal has made everything below `offset` durable. The segment still needs a sync, and the
    /// recovery point waits for that.
    pub(crate) fn journaled(&mut self, offset: i64) {
        self.producers.durable_end_moved(offset);
    }
}
