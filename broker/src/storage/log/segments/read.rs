//! Reading: which bytes of which file answer a fetch.
//!
//! What is in memory is found while the log is held. A reader who waits for the disk takes a [`LogView`] along, lets
//! the log go, and looks in that: appends do not wait for cold reads.

use std::io;
use std::sync::Arc;

use pillion_wire::records::{RecordStream, StreamLimits};

use super::Segments;
use crate::storage::decompression::DecompressionPool;
use crate::storage::disk::{DiskFile, FileKind};
use crate::storage::log::chain::UncheckedSlice;
use crate::storage::log::files::LogFiles;
use crate::storage::log::scan::read_whole;
use crate::storage::log::segment::Segment;
use crate::storage::log::{LogError, LogPosition};

/// Segments that a view takes along.
const VIEWED_MAX: usize = 4;

/// Whether a reader may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    /// Only what is in memory; [`LogError::NotCached`] otherwise.
    Memory,
    /// Whatever it takes.
    Disk,
}

/// Bytes of batches in one segment file; they stay as they are.
#[derive(Clone)]
pub(crate) struct LogSlice {
    /// The segment's file.
    pub(crate) file: Arc<dyn DiskFile>,
    /// First byte.
    pub(crate) position: u64,
    /// Bytes.
    pub(crate) length: usize,
}

/// Some segments of a log as they were when the view was taken.
pub(crate) struct LogView {
    pub(super) files: LogFiles,
    pub(super) segments: Vec<Segment>,
    /// Where to go on when nothing is found in these.
    next: Option<i64>,
    /// The offset after these segments' last one.
    end_offset: i64,
    /// The generation of the segments when the view was taken.
    generation: u64,
}

/// What a view holds at an offset.
pub(crate) enum Viewed {
    /// These bytes.
    Found(LogSlice),
    /// Nothing below the end.
    Nothing,
    /// Nothing in the segments viewed: go on at this offset with another view.
    GoOn(i64),
}

impl Segments {
    /// Batches from the one that holds `offset` on, below `end`: at most `bytes_max`, but always the first whole.
    /// The last batch may be cut, as Kafka's is. `None` when there is nothing below `end` from `offset` on.
    ///
    /// # Errors
    /// [`LogError::OffsetOutOfRange`] outside [log start, log end], [`LogError::NotCached`], [`LogError::Io`],
    /// [`LogError::Damaged`].
    pub(crate) fn read(
        &self,
        offset: i64,
        end: LogPosition,
        bytes_max: usize,
        from: ReadFrom,
    ) -> Result<Option<LogSlice>, LogError> {
        self.locate(offset, end, bytes_max, from)?.map(|slice| slice.check(from)).transpose()
    }

    /// As [`Segments::read`], for a caller that releases the log before it checks the slice.
    ///
    /// # Errors
    /// As [`Segments::read`].
    pub(crate) fn locate(
        &self,
        offset: i64,
        end: LogPosition,
        bytes_max: usize,
        from: ReadFrom,
    ) -> Result<Option<UncheckedSlice>, LogError> {
        self.check_range(offset)?;
        let end = end.where_a_segment_begins(self.has_base(end.offset));
        locate(&self.files, (&self.segments[self.index_of(offset)..], self.next_offset), offset, end, bytes_max, from)
    }

    /// The segments from the one that may hold `offset` on, to look in without holding the log.
    ///
    /// # Errors
    /// [`LogError::OffsetOutOfRange`].
    pub(crate) fn view(&self, offset: i64) -> Result<LogView, LogError> {
        self.check_range(offset)?;
        let first = self.index_of(offset);
        let behind = self.segments.len().min(first + VIEWED_MAX);
        let segments = self.segments[first..behind].to_vec();
        Ok(LogView {
            files: self.files.clone(),
            segments,
            next: self.segments.get(behind).map(|next| next.base_offset),
            end_offset: self.segments.get(behind).map_or(self.next_offset, |next| next.base_offset),
            generation: self.generation,
        })
    }

    /// Whether `offset` is in a segment before the active one.
    pub(crate) fn is_in_closed_segment(&self, offset: i64) -> bool {
        self.index_of(offset) + 1 < self.segments.len()
    }

    /// Where the batch that holds `offset`, or the first one behind it, begins.
    ///
    /// # Errors
    /// As [`Segments::read`].
    pub(crate) fn position_of(&self, offset: i64, from: ReadFrom) -> Result<LogPosition, LogError> {
        let found = position_of(&self.files, &self.segments[self.index_of(offset)..], offset, from)?;
        Ok(found.unwrap_or_else(|| self.end()))
    }

    /// Whether a reader may stand at `offset`: from the log's start to its end, both included.
    ///
    /// # Errors
    /// [`LogError::OffsetOutOfRange`].
    pub(crate) fn check_range(&self, offset: i64) -> Result<(), LogError> {
        if (self.log_start_offset..=self.next_offset).contains(&offset) {
            return Ok(());
        }
        let (log_start_offset, next_offset) = (self.log_start_offset, self.next_offset);
        Err(LogError::OffsetOutOfRange { offset, log_start_offset, next_offset })
    }
}

impl LogView {
    pub(in crate::storage::log) fn of(files: LogFiles, segments: Vec<Segment>, generation: u64) -> Self {
        Self { files, segments, next: None, end_offset: i64::MAX, generation }
    }

    /// Whether the names of the segments viewed still stand for what they did: what was found holds only then.
    pub(crate) fn is_current(&self, segments: &Segments) -> bool {
        self.generation == segments.generation
    }

    /// As [`Segments::read`], in the segments viewed. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`]; of the kind [`io::ErrorKind::NotFound`] when the segment was deleted meanwhile.
    pub(crate) fn read(&self, offset: i64, end: LogPosition, bytes_max: usize) -> Result<Viewed, LogError> {
        let mut bases = self.segments.iter().map(|segment| segment.base_offset).chain(self.next);
        let end = end.where_a_segment_begins(bases.any(|base| base == end.offset));
        let segments = (&self.segments[..], self.end_offset);
        match (locate(&self.files, segments, offset, end, bytes_max, ReadFrom::Disk)?, self.next) {
            (Some(slice), _) => Ok(Viewed::Found(slice.check(ReadFrom::Disk)?)),
            (None, Some(next)) if next <= end.segment => Ok(Viewed::GoOn(next)),
            (None, _) => Ok(Viewed::Nothing),
        }
    }

    /// Where the batch that holds `offset`, or the first one behind it, begins, if it is in these segments. May wait
    /// for the disk.
    ///
    /// # Errors
    /// As [`LogView::read`].
    pub(crate) fn position_of(&self, offset: i64) -> Result<Option<LogPosition>, LogError> {
        position_of(&self.files, &self.segments, offset, ReadFrom::Disk)
    }

    /// The offset after the last record of the batch at `base_offset`, which must be in the first segment. It is `None` if
    /// that batch is gone or cannot be decoded within `pool`. Blocks.
    ///
    /// # Errors
    /// As [`LogView::read`].
    pub(crate) fn records_end(&self, pool: &DecompressionPool, base_offset: i64) -> Result<Option<i64>, LogError> {
        let Some(segment) = self.segments.first() else { return Ok(None) };
        let found = segment.find(&self.files, base_offset, ReadFrom::Disk)?;
        let Some((position, header)) = found.filter(|(_, header)| header.base_offset == base_offset) else {
            return Ok(None);
        };
        let Some(room) = pool.capacity().checked_sub(header.size()) else { return Ok(None) };
        let Ok(_memory) = pool.reserve_in_turn(usize::MAX) else { return Ok(None) };
        let path = self.files.path(segment.base_offset, FileKind::Log);
        let file = segment.file(&self.files).map_err(|source| LogError::Io { path: path.clone(), source })?;
        let batch = read_whole(&*file, &path, position, header.size())?.into();
        let decode = || {
            let mut records = RecordStream::new(&header, &batch, StreamLimits::with_memory(room)).ok()?;
            let mut end = None;
            while let Some(record) = records.next_summary().ok()? {
                end = Some(record.offset + 1);
            }
            end
        };
        Ok(decode())
    }
}

impl LogError {
    /// Whether a file was deleted while it was looked for.
    pub(crate) fn is_missing_file(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

impl LogPosition {
    /// The same place, told by the segment that begins there, if one does: compaction changes how long the one before
    /// is.
    fn where_a_segment_begins(self, begins: bool) -> Self {
        if begins { Self { segment: self.offset, position: 0, ..self } } else { self }
    }
}

/// Finds the slice in `segments`, which end before `end_offset`.
fn locate(
    files: &LogFiles,
    (segments, end_offset): (&[Segment], i64),
    offset: i64,
    end: LogPosition,
    bytes_max: usize,
    from: ReadFrom,
) -> Result<Option<UncheckedSlice>, LogError> {
    if offset >= end.offset {
        return Ok(None);
    }
    for (place, segment) in segments.iter().enumerate() {
        if segment.base_offset > end.segment {
            break;
        }
        let Some(first) = segment.locate(files, offset, from)? else { continue };
        let (position, header) = (first.position, first.header);
        let limit = if segment.base_offset == end.segment { end.position } else { segment.size };
        let Some(available) = limit.checked_sub(position).filter(|available| *available > 0) else { break };
        let length = available.min(bytes_max.max(header.size()) as u64) as usize;
        let file = segment.file(files).map_err(|source| LogError::Io { path: files.directory().to_owned(), source })?;
        let end_offset = segments.get(place + 1).map_or(end_offset, |next| next.base_offset);
        return Ok(Some(UncheckedSlice::new(files, segment, end_offset, first, LogSlice { file, position, length })));
    }
    Ok(None)
}

fn position_of(
    files: &LogFiles,
    segments: &[Segment],
    offset: i64,
    from: ReadFrom,
) -> Result<Option<LogPosition>, LogError> {
    for segment in segments {
        if let Some((position, header)) = segment.find(files, offset, from)? {
            let offset = header.base_offset.max(offset);
            return Ok(Some(LogPosition { offset, segment: segment.base_offset, position }));
        }
    }
    Ok(None)
}
