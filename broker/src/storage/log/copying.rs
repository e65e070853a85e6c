//! Appending the batches of another replica as they are, with the gaps that its compaction has left.
//!
//! Recovery ends a log at the first gap above its recovery point. A member of a replica set therefore records in
//! [`CLEANED_OFFSET`] how far there may be gaps, before it copies or creates any. A copied gap lies within a segment,
//! because a segment begins where the previous one ends, so a lost end of a segment is still detected.

use std::io;

use pillion_wire::records::{BatchHeader, HEADER_BYTES, RecordsError, STAMPED_BYTES, read_marker};
use thiserror::Error;

use super::files::LogFiles;
use super::scan::has_valid_offsets;
use super::{Log, LogError, ReadFrom};

/// The file that holds a [`CleanedOffset`].
pub(crate) const CLEANED_OFFSET: &str = "replica-cleaned-offset";
/// An empty file in the directory of a replica that could not be read. The log is then replaced by a new copy.
pub(super) const DAMAGED: &str = "replica-damaged";

/// Why the leader's bytes were refused.
#[derive(Debug, Error)]
pub(crate) enum CopyError {
    #[error("the leader sent a corrupt batch at offset {offset}. Run `pillion log verify` on the leader")]
    Corrupt {
        offset: i64,
        #[source]
        source: RecordsError,
    },
    #[error("the leader sent offset {offset} in epoch {epoch}, which does not continue the log at offset {expected}")]
    OutOfOrder { offset: i64, epoch: i32, expected: i64 },
}

/// A verified batch that continues a log.
pub(crate) struct CopiedBatch<'a> {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: &'a [u8],
    /// Whether the gap before it is wider than one segment's offsets may be.
    pub(crate) is_distant: bool,
}

/// The whole batches in a leader's response. It ends after the first error.
pub(crate) struct CopiedBatches<'a> {
    bytes: &'a [u8],
    next_offset: i64,
    epoch: i32,
    allows_gaps: bool,
}

impl<'a> Iterator for CopiedBatches<'a> {
    type Item = Result<CopiedBatch<'a>, CopyError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (bytes, expected) = (std::mem::take(&mut self.bytes), self.next_offset);
        let header = match BatchHeader::verify(bytes) {
            Ok(header) => header,
            Err(_) if bytes.len() < HEADER_BYTES => return None,
            Err(RecordsError::Truncated { .. }) => return None,
            Err(source) => return Some(Err(CopyError::Corrupt { offset: expected, source })),
        };
        // Neither of these is covered by the checksum.
        let (offset, epoch) = (header.base_offset, header.leader_epoch);
        let follows = offset == expected || offset > expected && self.allows_gaps;
        if !follows || epoch < self.epoch || !has_valid_offsets(&header) {
            return Some(Err(CopyError::OutOfOrder { offset, epoch, expected }));
        }
        let (bytes, rest) = bytes.split_at(header.size());
        (self.bytes, self.next_offset, self.epoch) = (rest, header.next_offset(), epoch);
        Some(Ok(CopiedBatch { header, bytes, is_distant: header.last_offset() - expected > i64::from(i32::MAX) }))
    }
}

/// How far compaction, here or on a leader, may have removed records from a replica. Both are 0 on a single node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CleanedOffset {
    /// There may be gaps within segments below this offset.
    pub(super) within_segments: i64,
    /// The log is synced up to this offset, so a gap between segments below it is no loss.
    pub(super) between_segments: i64,
}

impl CleanedOffset {
    pub(super) fn load(files: &LogFiles) -> io::Result<Self> {
        let content = files.disk().read_small(&files.path_of(CLEANED_OFFSET), 64)?.unwrap_or_default();
        let parsed = std::str::from_utf8(&content).ok().and_then(|text| {
            let (within, between) = text.trim().split_once(' ')?;
            Some(Self { within_segments: within.parse().ok()?, between_segments: between.parse().ok()? })
        });
        parsed.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("{CLEANED_OFFSET} is damaged")))
    }
}

/// A [`CleanedOffset`] that can be written without holding the log. Only one may be written at a time.
pub(crate) struct UnsavedCleanedOffset {
    files: LogFiles,
    offset: CleanedOffset,
}

impl UnsavedCleanedOffset {
    /// Replaces the file durably. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) fn save(&self) -> io::Result<()> {
        let content = format!("{} {}\n", self.offset.within_segments, self.offset.between_segments);
        self.files.disk().replace_small(&self.files.path_of(CLEANED_OFFSET), content.as_bytes())
    }
}

impl Log {
    /// The offset below which compaction may have removed records.
    pub(crate) fn cleaned_offset(&self) -> i64 {
        self.cleaned
            .within_segments
            .max(self.compaction.cleaned_to().filter(|offset| *offset <= self.next_offset()).unwrap_or(0))
    }

    /// The cleaned offset to save before records below `offset` are removed; then call [`Log::cleaned_offset_saved`].
    pub(crate) fn unsaved_cleaned_offset(&self, offset: i64) -> UnsavedCleanedOffset {
        let offset = CleanedOffset { within_segments: self.cleaned.within_segments.max(offset), ..self.cleaned };
        UnsavedCleanedOffset { files: self.files.clone(), offset }
    }

    pub(crate) fn cleaned_offset_saved(&mut self, saved: &UnsavedCleanedOffset) {
        self.cleaned = saved.offset;
    }

    /// Raises the cleaned offset durably, for logs whose owner may block.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn raise_cleaned_offset(&mut self, offset: i64) -> Result<(), LogError> {
        self.set_cleaned(self.unsaved_cleaned_offset(offset).offset)
    }

    /// Lowers the cleaned offset of a log that was just opened to its end, where other batches may follow.
    pub(super) fn limit_cleaned_offset(&mut self) -> Result<(), LogError> {
        let (CleanedOffset { within_segments, between_segments }, end) = (self.cleaned, self.next_offset());
        self.set_cleaned(CleanedOffset {
            within_segments: within_segments.min(end),
            between_segments: between_segments.min(end),
        })
    }

    fn set_cleaned(&mut self, offset: CleanedOffset) -> Result<(), LogError> {
        if offset != self.cleaned {
            UnsavedCleanedOffset { files: self.files.clone(), offset }.save().map_err(|source| self.failed(source))?;
            self.cleaned = offset;
        }
        Ok(())
    }

    /// The offset from which a follower copies: the log start, or the base offset of a batch whose first records were
    /// deleted. May wait for the disk.
    pub(crate) fn first_copied_offset(&self) -> i64 {
        let start = self.log_start_offset();
        let segment = self.segments.get(self.segments.index_of(start)).filter(|segment| segment.base_offset < start);
        // A read of the batch reports the error.
        let found = segment.and_then(|segment| segment.find(&self.files, start, ReadFrom::Disk).ok()?);
        found.map_or(start, |(_, header)| header.base_offset.min(start))
    }

    /// The batches in `bytes`, from a leader with this cleaned offset, for [`Log::append_copy`].
    pub(crate) fn copied_batches<'a>(&self, bytes: &'a [u8], cleaned_offset: i64) -> CopiedBatches<'a> {
        // A log that was compacted before it was replicated may have gaps above its cleaned offset.
        let allows_gaps = self.config.compact || cleaned_offset > 0;
        CopiedBatches { bytes, next_offset: self.next_offset(), epoch: self.latest_epoch(), allows_gaps }
    }

    /// Appends the next of [`Log::copied_batches`] with its offsets and epoch. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`]. If the log's end has moved or the batch is distant, the log must be opened again.
    pub(crate) fn append_copy(
        &mut self,
        batch: &CopiedBatch<'_>,
        cleaned_offset: i64,
        now_ms: i64,
    ) -> Result<(), LogError> {
        let (header, end) = (&batch.header, self.next_offset());
        if self.segments.is_empty() {
            self.begin_first_segment(now_ms)?;
        }
        if end < cleaned_offset || end < header.base_offset {
            self.raise_cleaned_offset(cleaned_offset.max(header.base_offset))?;
        }
        if batch.is_distant {
            self.sync()?;
            self.set_cleaned(CleanedOffset { between_segments: header.base_offset, ..self.cleaned })?;
            self.segments.advance_end(header.base_offset);
            self.roll(now_ms)?;
        }
        let (front, rest) = batch.bytes.split_at(STAMPED_BYTES);
        self.write_stamped(header, front, rest, now_ms)?;
        if header.is_control() {
            if let Ok(Some(marker)) = read_marker(batch.bytes) {
                self.record_end.end_transaction(header.producer_id, marker.commit);
            }
            return self.replay_marker(header, batch.bytes, 0);
        }
        if header.record_count > 0 {
            self.record_end.note(header);
        }
        self.producers.note(header);
        self.producers.touch(header.producer_id, now_ms);
        Ok(())
    }

    /// Whether a read of this replica has failed, also before it was opened.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// Records that this replica cannot be read. The file needs no sync, because the next read finds the damage again.
    pub(crate) fn mark_damaged(&mut self) {
        self.is_damaged = true;
        let _ = self.files.disk().open(&self.files.path_of(DAMAGED));
    }

    /// Saves the leader epochs of a log that was just opened, if its file lists some that a crash has lost. A follower
    /// may copy batches of an earlier epoch to their offsets.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn forget_lost_epochs(&mut self) -> Result<(), LogError> {
        if self.epochs.is_outdated() { self.save_epochs() } else { Ok(()) }
    }
}
