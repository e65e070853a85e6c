//! Finding offsets by timestamp, down to the record inside its batch.

use std::io;

use bytes::Bytes;
use pillion_wire::records::{BatchHeader, Compression, RecordStream, RecordsError, StreamError, StreamLimits};

use super::Segments;
use crate::config::MemoryBudget;
use crate::storage::decompression::DecompressionPool;
use crate::storage::disk::FileKind;
use crate::storage::log::scan::read_whole;
use crate::storage::log::segment::Segment;
use crate::storage::log::{LogError, LogView};

/// An offset and the timestamp of the record there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimestampedOffset {
    /// The record's offset.
    pub(crate) offset: i64,
    /// Its timestamp, milliseconds since 1970.
    pub(crate) timestamp: i64,
}

impl Segments {
    /// The segment with the first record of at least `timestamp`, to look in without holding the log; two where all
    /// such records of the first one may be before `from` or the log's start.
    pub(crate) fn view_timestamp(&self, timestamp: i64, from: i64) -> LogView {
        let segments = self.segments[self.index_of(from.max(self.log_start_offset))..].iter();
        let segments = segments.filter(|segment| segment.max_timestamp >= timestamp).take(2);
        LogView::of(self.files.clone(), segments.cloned().collect(), self.generation)
    }

    /// The largest timestamp; `None` when no record has one.
    pub(crate) fn max_timestamp(&self) -> Option<i64> {
        self.segments.iter().map(|segment| segment.max_timestamp).max().filter(|timestamp| *timestamp >= 0)
    }
}

impl LogView {
    /// As [`LogView::first_at_or_after_within`], without a memory limit.
    #[cfg(test)]
    pub(crate) fn first_at_or_after(
        &self,
        timestamp: i64,
        start_offset: i64,
        end_offset: i64,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        self.first_at_or_after_within(&DecompressionPool::default(), timestamp, start_offset, end_offset)
    }

    /// The first record in [`start_offset`, `end_offset`) with a timestamp of at least `timestamp`. May wait for the
    /// disk and for `pool`. A batch that is too large to read within the pool is represented by its first offset.
    ///
    /// # Errors
    /// [`LogError::Io`], also when the pool stays in use, and [`LogError::Damaged`].
    pub(crate) fn first_at_or_after_within(
        &self,
        pool: &DecompressionPool,
        timestamp: i64,
        start_offset: i64,
        end_offset: i64,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        for segment in &self.segments {
            if let Some(found) = self.first_in(pool, segment, timestamp, start_offset)? {
                return Ok(Some(found).filter(|found| found.offset < end_offset));
            }
        }
        Ok(None)
    }

    fn first_in(
        &self,
        pool: &DecompressionPool,
        segment: &Segment,
        timestamp: i64,
        start_offset: i64,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        let path = self.files.path(segment.base_offset, FileKind::Log);
        let failed = |source| LogError::Io { path: path.clone(), source };
        let file = segment.file(&self.files).map_err(failed)?;
        let mut least_offset = start_offset;
        let (header, found) = loop {
            let wanted =
                |max_timestamp: i64, last_offset: i64| max_timestamp >= timestamp && last_offset >= least_offset;
            let found = segment.find_timestamp(&self.files, timestamp, wanted)?;
            let Some((position, header)) = found else { return Ok(None) };
            // The codec's needs are known only after the read, so a compressed batch takes the whole pool.
            let is_plain = matches!(header.compression(), Ok(Compression::None));
            let memory = pool.reserve_in_turn(if is_plain { header.size() } else { usize::MAX });
            let _memory = memory.map_err(|busy| failed(io::Error::new(io::ErrorKind::TimedOut, busy)))?;
            let Some(room) = pool.capacity().checked_sub(header.size()) else { break (header, too_large(pool)) };
            let batch = read_whole(&*file, &path, position, header.size())?;
            let found = match first_record(&Bytes::from(batch), room, timestamp, start_offset) {
                Ok(found) => found,
                Err(StreamError::Memory { .. } | StreamError::Records(RecordsError::TooLarge(_))) => {
                    break (header, too_large(pool));
                }
                Err(_) => return Err(LogError::Damaged { path: path.clone(), position }),
            };
            if found.is_some() || header.base_offset >= start_offset {
                break (header, found);
            }
            // The log starts inside this batch, behind the records asked for.
            least_offset = header.next_offset();
        };
        // A batch with lying timestamps is answered by its first offset: consumers skip, they do not miss.
        let first = TimestampedOffset { offset: header.base_offset.max(start_offset), timestamp: header.max_timestamp };
        Ok(Some(found.unwrap_or(first)))
    }
}

fn too_large(pool: &DecompressionPool) -> Option<TimestampedOffset> {
    if pool.should_warn() {
        let key = MemoryBudget::KEY;
        tracing::warn!(
            "a search by timestamp returned the first offset of a batch that is too large to read; raise {key}"
        );
    }
    None
}

/// The batch's first record from `start_offset` on with a timestamp of at least `timestamp`.
fn first_record(
    batch: &Bytes,
    memory_bytes: usize,
    timestamp: i64,
    start_offset: i64,
) -> Result<Option<TimestampedOffset>, StreamError> {
    let mut records = RecordStream::new(&BatchHeader::verify(batch)?, batch, StreamLimits::with_memory(memory_bytes))?;
    while let Some(record) = records.next_summary()? {
        if record.timestamp >= timestamp && record.offset >= start_offset {
            return Ok(Some(TimestampedOffset { offset: record.offset, timestamp: record.timestamp }));
        }
    }
    Ok(None)
}
