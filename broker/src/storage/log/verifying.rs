//! Verifying the batches of a log that is in service, and replacing damaged ones by another replica's.
//!
//! Invariant: a patch moves no batch and changes no offset, so the indexes and the journal stay valid, and a crash during
//! it leaves the range no more damaged than it was.

#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use pillion_wire::records::{BatchHeader, HEADER_BYTES};

use super::chain::Link;
use super::checkpoint::LEADER_EPOCHS;
use super::epochs::LeaderEpochs;
use super::files::LogFiles;
use super::format::offset_index::OffsetIndexEntry;
use super::scan::{BatchScanner, has_valid_offsets};
use super::segment::Segment;
use super::{Log, LogError, LogView, ReadFrom};
use crate::storage::disk::{DiskFile, FileKind, residency};

/// The place from which a log is verified next.
#[derive(Clone, Copy)]
pub(crate) struct Cursor {
    pub(crate) offset: i64,
    /// The batch before `offset`, which saves a lookup if it is still there.
    previous: Option<Link>,
}

impl Cursor {
    pub(crate) fn at(offset: i64) -> Self {
        Self { offset, previous: None }
    }
}

/// A damaged place in a segment's files.
pub(crate) struct Damage {
    /// The offset after the last intact batch.
    pub(crate) offset: i64,
    pub(crate) path: PathBuf,
    pub(crate) position: u64,
}

/// The result of [`OpenSegment::verify`].
pub(crate) struct Verified {
    /// The positions of the intact batches from the cursor on.
    pub(crate) intact: Range<u64>,
    pub(crate) damage: Option<Damage>,
    pub(crate) next: Cursor,
    pub(crate) bytes_read: u64,
}

/// One segment as it was at some moment. It can be used without holding the log, but not during a truncation.
pub(crate) struct SegmentSnapshot {
    files: LogFiles,
    segment: Segment,
    generation: u64,
    log_start_offset: i64,
    /// The offset after the segment's last one.
    end_offset: i64,
    epochs: LeaderEpochs,
}

/// A snapshot with its own descriptor, so that a scan displaces no file from the pool and no reader's read-ahead.
pub(crate) struct OpenSegment<'a> {
    snapshot: &'a SegmentSnapshot,
    file: io::Result<Arc<dyn DiskFile>>,
}

impl Log {
    /// The segment that holds `offset`, or the log start if that is later; `None` at the log's end.
    pub(crate) fn segment_snapshot(&self, offset: i64) -> Option<SegmentSnapshot> {
        let offset = Some(offset.max(self.log_start_offset())).filter(|offset| *offset < self.next_offset())?;
        let index = self.segments.index_of(offset);
        let mut epochs = LeaderEpochs::default();
        epochs.extend(&self.epochs);
        Some(SegmentSnapshot {
            files: self.files.clone(),
            segment: self.segments.get(index)?.clone(),
            generation: self.segments.generation(),
            log_start_offset: self.log_start_offset(),
            end_offset: self.segments.get(index + 1).map_or(self.next_offset(), |next| next.base_offset),
            epochs,
        })
    }

    /// Removes the file of leader epochs, so that the next opening takes them from the batches.
    pub(crate) fn remove_saved_epochs(&self) -> io::Result<()> {
        self.files.disk().remove(&self.files.path_of(LEADER_EPOCHS))
    }
}

impl SegmentSnapshot {
    /// Whether the segment has been neither deleted nor compacted since.
    pub(crate) fn is_current(&self, log: &Log) -> bool {
        self.generation == log.segments.generation() && log.segments.has_base(self.segment.base_offset)
    }

    /// Opens the file, which is the snapshot's if that is still current afterwards. Blocks.
    pub(crate) fn open(&self) -> OpenSegment<'_> {
        let file = self.files.disk().open_existing(&self.path());
        file.iter().for_each(|file| residency::disable_read_ahead(&**file));
        OpenSegment { snapshot: self, file }
    }

    fn path(&self) -> PathBuf {
        self.files.path(self.segment.base_offset, FileKind::Log)
    }

    /// The epochs of deleted records are forgotten, and batches that Kafka converted from an older format have none.
    fn has_expected_epoch(&self, header: &BatchHeader) -> bool {
        header.base_offset < self.log_start_offset
            || [self.epochs.at(header.base_offset), -1].contains(&header.leader_epoch)
    }

    fn header_at(&self, file: &dyn DiskFile, position: u64) -> Option<BatchHeader> {
        self.segment.header_at(&self.files, file, position, ReadFrom::Disk).ok()
    }

    /// The position and base offset of a batch at or before the cursor. A wrong index entry is ignored.
    fn start(&self, file: &dyn DiskFile, cursor: Cursor) -> (u64, i64) {
        let base = self.segment.base_offset;
        if let Some(link) = cursor.previous.filter(|link| self.header_at(file, link.position) == Some(link.header)) {
            return (link.end(), link.header.next_offset());
        }
        let indexed = || {
            let last_offset = |entry: OffsetIndexEntry| base + i64::from(entry.relative_offset);
            let is_before = |entry| last_offset(entry) < cursor.offset;
            let entry = self.segment.offsets.last_where(&self.files, base, ReadFrom::Disk, is_before).ok()??;
            let header = self.header_at(file, entry.position.into())?;
            let is_valid = (base..=last_offset(entry)).contains(&header.last_offset());
            is_valid.then_some((entry.position.into(), header.base_offset))
        };
        (cursor.offset > base).then(indexed).flatten().unwrap_or((0, base))
    }

    /// The offset at which the index leads past a damaged position.
    fn offset_after(&self, position: u64) -> Option<i64> {
        let (base, is_before) = (self.segment.base_offset, |it: OffsetIndexEntry| u64::from(it.position) <= position);
        let entry = self.segment.offsets.first_not(&self.files, base, ReadFrom::Disk, is_before).ok()??;
        Some(self.end_offset.min(base + i64::from(entry.relative_offset) + 1))
    }

    /// Verifies batches until `bytes_max` are intact. Returns the position and the expected offset of a damaged one.
    fn walk(
        &self,
        file: &Arc<dyn DiskFile>,
        verified: &mut Verified,
        bytes_max: u64,
        checks_epochs: bool,
    ) -> io::Result<Option<(u64, i64)>> {
        let ((start, mut expected), first_offset) = (self.start(&**file, verified.next), verified.next.offset);
        let mut scanner = BatchScanner::in_background(Arc::clone(file), start, self.segment.size);
        let mut skipped = None;
        while scanner.position() < self.segment.size && expected < self.end_offset {
            if verified.intact.end - verified.intact.start >= bytes_max {
                return Ok(None);
            }
            let position = scanner.position();
            let batch = self.next_batch(&mut scanner, expected, first_offset, checks_epochs);
            verified.bytes_read = scanner.bytes_read();
            let header = match batch {
                Ok(Some(header)) => header,
                Err(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(error),
                // The length of a batch that was only skipped may have led here.
                _ => {
                    let cause = skipped.filter(|link: &Link| !link.has_valid_checksum(file).unwrap_or(false));
                    return Ok(Some(cause.map_or((position, expected), |it| (it.position, it.header.base_offset))));
                }
            };
            let link = Link { position, header, is_contiguous: header.base_offset == expected };
            expected = header.next_offset();
            skipped = (expected <= first_offset).then_some(link);
            if skipped.is_none() {
                let first = if verified.intact.is_empty() { position } else { verified.intact.start };
                (verified.intact, verified.next) =
                    (first..link.end(), Cursor { offset: expected, previous: Some(link) });
            }
        }
        verified.next = Cursor::at(self.end_offset);
        Ok(None)
    }

    /// The next batch, unless it is damaged. Of one that ends before `first_offset`, only the framing is checked.
    fn next_batch(
        &self,
        scanner: &mut BatchScanner,
        expected: i64,
        first_offset: i64,
        checks_epochs: bool,
    ) -> io::Result<Option<BatchHeader>> {
        let is_in_range = |it: &BatchHeader| it.base_offset >= expected && it.next_offset() <= self.end_offset;
        let Some(header) = scanner.header()?.filter(is_in_range) else { return Ok(None) };
        let is_intact = match header.next_offset() <= first_offset {
            true => scanner.next_header()?.is_some(),
            false => scanner.next_verified()?.is_some() && (!checks_epochs || self.has_expected_epoch(&header)),
        };
        // Any log may have been compacted once. A base offset that is too high differs from a gap by overlapping the next.
        let overlaps = header.base_offset > expected
            && scanner.header()?.is_some_and(|next| next.base_offset < header.next_offset());
        Ok((is_intact && !overlaps).then_some(header))
    }

    fn transaction_index_damage(&self) -> Option<Damage> {
        let (base, view) = (self.segment.base_offset, LogView::of(self.files.clone(), vec![self.segment.clone()], 0));
        let error = view.aborted(i64::MAX, i64::MAX).err().filter(LogError::is_damage)?;
        let position = if let LogError::Damaged { position, .. } = error { position } else { 0 };
        Some(Damage { offset: base, path: self.files.path(base, FileKind::TransactionIndex), position })
    }

    /// The part of another replica's `batches` that belongs at the damaged place.
    fn fitting<'a>(&self, file: &dyn DiskFile, damage: &Damage, batches: &'a [u8]) -> Option<&'a [u8]> {
        let (mut stored, mut end, mut expected) = ([0; HEADER_BYTES], 0, damage.offset);
        // An unreadable header identifies no batch.
        let _ = file.read_at(damage.position, &mut stored);
        loop {
            let (start, header) = (end, BatchHeader::verify(&batches[end..]).ok().filter(has_valid_offsets)?);
            if header.base_offset < expected || header.next_offset() > self.end_offset {
                return None;
            }
            // Two replicas have the same batch at an offset only if it has the same epoch.
            if !self.has_expected_epoch(&header) {
                return None;
            }
            (end, expected) = (start + header.size(), header.next_offset());
            // The base offset and the checksum identify one batch, also among others that were compacted away here.
            if stored[..8] == header.base_offset.to_be_bytes() && stored[17..21] == header.checksum.to_be_bytes() {
                return (damage.position + header.size() as u64 <= self.segment.size).then(|| &batches[start..end]);
            }
            // Otherwise all batches so far must end exactly where the next stored one begins.
            let position = damage.position + end as u64;
            let next_stored = match position == self.segment.size {
                true => Some(self.end_offset),
                false => self.header_at(file, position).map(|next| next.base_offset),
            };
            let next_sent = BatchHeader::parse(&batches[end..]).map_or(expected, |next| next.base_offset);
            if next_stored.is_some_and(|next| (expected..=next_sent).contains(&next)) {
                return Some(&batches[..end]);
            }
        }
    }
}

impl OpenSegment<'_> {
    /// Verifies the batches from `cursor` on, until `bytes_max` are intact, one is damaged or the segment ends. An I/O
    /// error counts as damage. Blocks.
    pub(crate) fn verify(&self, cursor: Cursor, bytes_max: u64, checks_epochs: bool) -> Verified {
        let snapshot = self.snapshot;
        let first_offset = snapshot.log_start_offset.max(snapshot.segment.base_offset);
        let cursor = if cursor.offset <= first_offset { Cursor::at(first_offset) } else { cursor };
        let mut verified = Verified { intact: 0..0, damage: None, next: cursor, bytes_read: 0 };
        let walked = match &self.file {
            Ok(file) => snapshot.walk(file, &mut verified, bytes_max, checks_epochs),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some((0, first_offset))),
            Err(error) => Err(error.kind().into()),
        };
        match walked {
            Ok(Some((position, offset))) => {
                let next = snapshot.offset_after(position).filter(|next| *next > verified.next.offset);
                verified.next = Cursor::at(next.unwrap_or(snapshot.end_offset));
                verified.damage = Some(Damage { offset, path: snapshot.path(), position });
            }
            Ok(None) if cursor.offset == first_offset => verified.damage = snapshot.transaction_index_damage(),
            Ok(None) => {}
            // A lack of descriptors or memory says nothing about the segment, which is left to the next pass.
            Err(_) => verified.next = Cursor::at(snapshot.end_offset),
        }
        verified
    }

    /// The bytes at these positions. Blocks.
    pub(crate) fn read(&self, positions: Range<u64>) -> Option<Vec<u8>> {
        let mut bytes = vec![0; (positions.end - positions.start) as usize];
        (self.file.as_ref().ok()?.read_at(positions.start, &mut bytes).ok()? == bytes.len()).then_some(bytes)
    }

    /// Durably replaces the damage at `offset` by those of another replica's `batches` that fit there. Returns whether
    /// the place is intact because of that. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) fn patch(&self, offset: i64, batches: &[u8]) -> io::Result<bool> {
        let find = || {
            let damage = self.verify(Cursor::at(offset), 1, true).damage;
            damage.filter(|damage| damage.offset == offset && damage.path == self.snapshot.path())
        };
        let (Ok(file), Some(damage)) = (&self.file, find()) else { return Ok(false) };
        let Some(patch) = self.snapshot.fitting(&**file, &damage, batches) else { return Ok(false) };
        file.write_at(damage.position, &mut [IoSlice::new(patch)])?;
        file.sync()?;
        Ok(find().is_none())
    }
}
