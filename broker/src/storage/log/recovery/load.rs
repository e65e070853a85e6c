//! Taking segments in, one after the other.

use std::io;

use pillion_wire::records::BatchHeader;

use super::super::LogConfig;
use super::super::dirty::{DirtyFiles, FileName};
use super::super::epochs::LeaderEpochs;
use super::super::files::LogFiles;
use super::super::format::offset_index::OffsetIndexEntry;
use super::super::format::time_index::TimeIndexEntry;
use super::super::format::transaction_index;
use super::super::index_file::IndexFile;
use super::super::scan::BatchScanner;
use super::super::segment::Segment;
use super::cut_off::keep_cut_off;
use super::damage::{damaged, end_of_batches, is_zero, missing, quarantine};
use super::loss;
use crate::storage::disk::FileKind;

/// What of a log is believed.
pub(super) struct Trust {
    /// The last stop was clean.
    pub(super) everything: bool,
    /// Everything below this offset is on disk with its indexes.
    pub(super) below: i64,
    /// Nothing from this offset on is the log's.
    pub(super) end: i64,
    /// Below this offset compaction may have left some out.
    pub(super) may_miss_below: i64,
    /// Below this offset a replica may have copied gaps into a segment.
    pub(super) may_skip_below: i64,
    /// Nothing was ever left out, as far as is known: a closed segment reaches to the next one.
    pub(super) is_gapless: bool,
    /// Transaction indexes are worth looking for.
    pub(super) has_aborted: bool,
    /// Base offsets of what earlier starts put aside, ascending.
    pub(super) quarantined: Vec<i64>,
}

impl Trust {
    /// The offset below which a scan from the position `start` adds no index entries.
    ///
    /// Resuming trusts that both indexes are on disk below the recovery point: there none of them grows alone, and made
    /// anew the offset index goes first and comes last.
    fn indexed_to(&self, start: u64) -> i64 {
        match start {
            0 => i64::MIN,
            _ if self.everything => i64::MAX,
            _ => self.below,
        }
    }
}

/// The segments found in a directory.
pub(super) struct Loaded {
    pub(super) segments: Vec<Segment>,
    pub(super) next_offset: i64,
    /// The bytes whose checksums had to be verified.
    pub(super) bytes_verified: u64,
    /// Whether bytes other than zeroes were removed from the end.
    pub(super) was_truncated: bool,
    /// The leader epoch of the batch that ends at `next_offset`, if it was read.
    pub(super) last_epoch: Option<i32>,
}

/// Loads a log's segments. Only here can the end of a log move back.
pub(super) struct SegmentLoader<'a> {
    files: &'a LogFiles,
    config: &'a LogConfig,
    epochs: &'a mut LeaderEpochs,
    dirty: &'a mut DirtyFiles,
    segments: Vec<Segment>,
    next_offset: i64,
    /// The base offset of the segment after the one that is being loaded.
    next_base: Option<i64>,
    bytes_verified: u64,
    was_truncated: bool,
    /// The end offset and the leader epoch of the last batch that was read.
    last_batch: Option<(i64, i32)>,
}

impl<'a> SegmentLoader<'a> {
    /// A loader for a log whose first segment begins at `first_offset`.
    pub(super) fn new(
        files: &'a LogFiles,
        config: &'a LogConfig,
        epochs: &'a mut LeaderEpochs,
        dirty: &'a mut DirtyFiles,
        first_offset: i64,
    ) -> Self {
        Self {
            files,
            config,
            epochs,
            dirty,
            segments: Vec::new(),
            next_offset: first_offset,
            next_base: None,
            bytes_verified: 0,
            was_truncated: false,
            last_batch: None,
        }
    }

    /// Loads the segments with these base offsets, as far as they continue the log.
    pub(super) fn load(mut self, bases: &[i64], trust: &Trust, now_ms: i64) -> io::Result<Loaded> {
        self.load_segments(bases, trust, now_ms)?;
        let Self { segments, next_offset, bytes_verified, was_truncated, last_batch, .. } = self;
        let last_epoch = last_batch.filter(|(end, _)| *end == next_offset).map(|(_, epoch)| epoch);
        Ok(Loaded { segments, next_offset, bytes_verified, was_truncated, last_epoch })
    }

    fn load_segments(&mut self, bases: &[i64], trust: &Trust, now_ms: i64) -> io::Result<()> {
        // Where empty segments begin behind a hole: how many precede them, and where those end.
        let mut hole = None;
        for (place, base) in bases.iter().copied().enumerate() {
            let next = bases.get(place + 1).copied();
            self.next_base = next;
            // Where the recovery point is the next segment's begin, it may be older than the roll: this one's end must
            // be found.
            let is_trusted = trust.everything || next.is_some_and(|next| next < trust.below);
            match next {
                Some(next) if is_trusted => self.load_sealed(base, next, trust, now_ms)?,
                _ => {
                    let (before, count) = (self.next_offset, self.segments.len());
                    let is_whole = self.load_scanned(base, trust, now_ms)?;
                    let end = self.next_offset;
                    hole = if end > base { None } else { hole.or((base > before).then_some((count, before))) };
                    let goes_on = next.is_none_or(|next| next == end || is_whole && Self::follows(next, end, trust));
                    if !goes_on || self.next_offset >= trust.end {
                        // What is missing below the recovery point is told of: nothing is touched then.
                        if self.next_offset >= trust.below {
                            self.was_truncated |= next.is_some();
                            if end < trust.end {
                                loss::record_segments(self.files, &bases[place + 1..], end)?;
                            }
                            quarantine(self.files, &bases[place + 1..], &trust.quarantined)?;
                        }
                        break;
                    }
                    if next.is_some() {
                        self.seal_last()?;
                    }
                }
            }
        }
        match hole.filter(|(_, end)| !trust.everything && *end >= trust.below) {
            Some((count, end)) => self.drop_behind(count, end, &trust.quarantined),
            None => Ok(()),
        }
    }

    /// Takes out the segments behind the first `count`: there is no batch in them, and they do not begin at `end`.
    fn drop_behind(&mut self, count: usize, end: i64, earlier: &[i64]) -> io::Result<()> {
        let bases: Vec<_> = self.segments.drain(count..).map(|segment| segment.base_offset).collect();
        bases.iter().for_each(|base| self.dirty.forget(*base));
        self.next_offset = end;
        if let Some(active) = self.segments.last_mut() {
            active.offsets.unseal();
            active.times.unseal();
        }
        quarantine(self.files, &bases, earlier)
    }

    /// Takes a segment in that was closed and synced: its file and its indexes are as they should be, or the indexes
    /// are made again, unless the file is damaged: what is behind the damage was acknowledged.
    fn load_sealed(&mut self, base: i64, next: i64, trust: &Trust, now_ms: i64) -> io::Result<()> {
        let length = self.files.length(base, FileKind::Log)?.unwrap_or(0);
        let mut segment = Segment::empty(base, now_ms);
        (segment.size, segment.grown) = (length, length);
        let offsets = IndexFile::load(self.files, base)?;
        let times = IndexFile::<TimeIndexEntry>::load(self.files, base)?;
        // The first batch has no entry: zeroes at the end are what an index was grown ahead by.
        let fits = |entry: OffsetIndexEntry| {
            i64::from(entry.relative_offset) < next - base && (1..length).contains(&u64::from(entry.position))
        };
        let is_grown = |times: &IndexFile<TimeIndexEntry>| {
            times.len() > 1 && times.last().is_some_and(|last| (last.timestamp, last.relative_offset) == (0, 0))
        };
        match (offsets, times) {
            (Some(offsets), Some(times)) if offsets.last().is_none_or(fits) && !is_grown(&times) => {
                if let Some(last) = times.last() {
                    segment.max_timestamp = last.timestamp;
                    segment.max_timestamp_offset = base + i64::from(last.relative_offset);
                }
                if !trust.everything || trust.is_gapless || self.config.delete {
                    // Where a sync failed before the crash, a cut of the zeroes behind the last batch may have been lost.
                    let indexed = offsets.last().map_or(0, |last| u64::from(last.position));
                    let file = segment.file(self.files)?;
                    match end_of_batches(&file, base, indexed, length) {
                        Ok(tail) if trust.is_gapless && tail.end < next => return Err(missing(base, tail.end, next)),
                        // Retention would take the segment for older than it is.
                        Ok(tail) if tail.max_timestamp > segment.max_timestamp.max(-1) => {
                            return self.index_again(base, next, length, trust, now_ms);
                        }
                        Ok(tail)
                            if tail.max_timestamp != segment.max_timestamp
                                && !self.has_valid_time(&segment, &offsets, &times) =>
                        {
                            return self.index_again(base, next, length, trust, now_ms);
                        }
                        Ok(tail) if !trust.everything => segment.size = tail.position,
                        Ok(_) => {}
                        // Either may be wrong, the index or the segment: making the index again tells which.
                        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                            return self.index_again(base, next, length, trust, now_ms);
                        }
                        Err(error) => return Err(error),
                    }
                    segment.trim(self.files)?;
                }
                (segment.offsets, segment.times) = (offsets, times);
                segment.aborted = self.aborted_entries(base, trust)?;
                segment.mark_sealed();
                self.segments.push(segment);
            }
            _ => return self.index_again(base, next, length, trust, now_ms),
        }
        self.next_offset = next;
        Ok(())
    }

    /// Whether the last entry of a time index matches its batch. Retention takes the segment's age from that entry.
    fn has_valid_time(
        &self,
        segment: &Segment,
        offsets: &IndexFile<OffsetIndexEntry>,
        times: &IndexFile<TimeIndexEntry>,
    ) -> bool {
        let mut indexed = segment.clone();
        indexed.offsets = offsets.clone();
        times.last().is_none_or(|last| indexed.position_of_time(self.files, last).is_ok_and(|found| found.is_some()))
    }

    /// Takes a closed segment in by its batches, and makes its indexes again.
    fn index_again(&mut self, base: i64, next: i64, length: u64, trust: &Trust, now_ms: i64) -> io::Result<()> {
        tracing::info!(directory = %self.files.directory().display(), segment = base, "rebuilding a segment's indexes");
        let everything = Trust {
            everything: true,
            below: i64::MAX,
            end: i64::MAX,
            may_miss_below: i64::MAX,
            may_skip_below: i64::MAX,
            is_gapless: false,
            has_aborted: trust.has_aborted,
            quarantined: Vec::new(),
        };
        self.next_offset = base;
        let end = end_of_batches(&self.files.open_existing(base, FileKind::Log)?, base, 0, length)?.end;
        if trust.is_gapless && end < next {
            return Err(missing(base, end, next));
        }
        self.scan_into(self.without_indexes(base, now_ms)?, 0, &everything)?;
        self.seal_last()?;
        self.next_offset = next;
        Ok(())
    }

    /// Takes a segment in whose end must be found; false when bytes behind its end were cut off.
    fn load_scanned(&mut self, base: i64, trust: &Trust, now_ms: i64) -> io::Result<bool> {
        let below = if trust.everything { i64::MAX } else { trust.below };
        let (segment, start) = match self.resume(base, below, now_ms)? {
            Some(resumed) => resumed,
            None => (self.without_indexes(base, now_ms)?, 0),
        };
        self.next_offset = self.next_offset.max(base);
        self.scan_into(segment, start, trust)
    }

    /// The segment up to its last index entry below `below`, and that entry's position; `None` when the indexes are
    /// not to be used.
    fn resume(&mut self, base: i64, below: i64, now_ms: i64) -> io::Result<Option<(Segment, u64)>> {
        let files = self.files;
        let length = files.open_existing(base, FileKind::Log)?.length()?;
        let (Some(mut offsets), Some(mut times)) =
            (IndexFile::<OffsetIndexEntry>::load_begun(files, base)?, IndexFile::load_begun(files, base)?)
        else {
            return Ok(None);
        };
        let follows = |previous: Option<OffsetIndexEntry>, entry: OffsetIndexEntry| {
            let (offset, position) = previous.map_or((0, 0), |previous| (previous.relative_offset, previous.position));
            entry.relative_offset > offset && entry.position > position && u64::from(entry.position) < length
        };
        let relative = below.saturating_sub(base);
        let kept = offsets.sound_entries(files, base, |previous, entry| {
            follows(previous, entry) && i64::from(entry.relative_offset) < relative
        })?;
        offsets.truncate(files, base, kept)?;
        let mut whole = Segment::empty(base, now_ms);
        whole.size = length;
        let Some(last) = offsets.last() else {
            // A small segment, as a clean stop left it, also where a crash came later: ten thousand of them are not
            // written to and synced at every start. Zeroes are what a crash leaves of an entry.
            let is_durable = |entry: TimeIndexEntry| entry.timestamp > 0 && i64::from(entry.relative_offset) < relative;
            let is_believed = below == i64::MAX || times.last().is_some_and(is_durable);
            let is_complete =
                is_believed && u64::from(times.len()) <= length.min(1) && self.has_valid_time(&whole, &offsets, &times);
            let mut segment = Segment::empty(base, now_ms);
            segment.resume(offsets, times, 0, -1);
            return Ok(is_complete.then_some((segment, 0)));
        };
        let kept = times.sound_entries(files, base, |previous: Option<TimeIndexEntry>, entry| {
            previous.is_none_or(|previous| previous.timestamp < entry.timestamp)
                && i64::from(entry.relative_offset) < relative
        })?;
        times.truncate(files, base, kept)?;
        let mut segment = Segment::empty(base, now_ms);
        let mut scanner = BatchScanner::new(segment.file(files)?, u64::from(last.position), length);
        let stands = scanner
            .next_header()?
            .is_some_and(|(_, header)| header.last_offset() - base == i64::from(last.relative_offset));
        if !stands || !self.has_valid_time(&whole, &offsets, &times) {
            return Ok(None);
        }
        let first = BatchScanner::new(segment.file(files)?, 0, length).next_header()?;
        let first_timestamp = first.map_or(-1, |(_, header)| header.max_timestamp);
        segment.resume(offsets, times, u64::from(last.position), first_timestamp);
        Ok(Some((segment, u64::from(last.position))))
    }

    /// A segment whose indexes are made anew.
    fn without_indexes(&self, base: i64, now_ms: i64) -> io::Result<Segment> {
        let mut segment = Segment::empty(base, now_ms);
        segment.offsets.clear(self.files, base)?;
        segment.times.clear(self.files, base)?;
        Ok(segment)
    }

    /// Takes the batches from `start` on in, as far as they are whole and the log's; false when bytes behind them
    /// were cut off.
    fn scan_into(&mut self, mut segment: Segment, start: u64, trust: &Trust) -> io::Result<bool> {
        let (base, file) = (segment.base_offset, segment.file(self.files)?);
        let length = file.length()?;
        let indexed_to = trust.indexed_to(start);
        segment.grown = length;
        let (mut least, mut last_gap) = (base, None);
        let mut scanner = BatchScanner::new(file, start, length);
        loop {
            let at = scanner.position();
            let next = if trust.everything { scanner.next_header()? } else { scanner.next_verified()? };
            let next = next.filter(|(_, header)| at == start && start > 0 || !self.overlaps_next(header, least));
            let Some((_, header)) = next.filter(|(_, header)| {
                let is_first = at == start && start > 0;
                // A base offset is outside the checksum. One that leaves the compacted range by a gap is damaged.
                let follows = header.base_offset == least
                    || header.base_offset > least
                        && header.base_offset <= trust.may_miss_below.max(trust.may_skip_below);
                (is_first || follows) && header.base_offset < trust.end
            }) else {
                segment.size = at;
                break;
            };
            let is_indexed = header.base_offset < indexed_to;
            if segment.note(&header, if is_indexed { u32::MAX } else { self.config.index_interval_bytes }) {
                segment.times.flush(self.files, base)?;
                segment.offsets.flush(self.files, base)?;
            }
            self.epochs.note(header.leader_epoch, header.base_offset);
            last_gap = (header.base_offset > least && (at > start || start == 0)).then_some(least);
            least = header.next_offset();
            (self.next_offset, self.last_batch) = (least, Some((least, header.leader_epoch)));
        }
        let cut = length - segment.size;
        if cut > 0 {
            // Behind damage in what was durable there is more of that: nothing but zeroes is cut there.
            let is_durable = trust.everything || last_gap.unwrap_or(self.next_offset) < trust.below;
            let is_zero = is_zero(&segment.file(self.files)?, segment.size, length)?;
            if is_durable && !is_zero {
                return Err(damaged(base, segment.size));
            }
            // What a file was grown by before a crash is what the next batches need. Cutting it off only to grow it again
            // took ten thousand logs seconds on a busy disk that discards what is freed.
            let is_grown = is_zero && !trust.everything && cut <= self.config.grow_ahead_bytes;
            // What a failed sync left in doubt is no evidence of anything.
            if !is_zero && self.next_offset < trust.end {
                self.was_truncated = true;
                let file = segment.file(self.files)?;
                loss::record_cut(self.files, &file, segment.size, self.next_offset)?;
                keep_cut_off(self.files, &file, segment.size, length, self.next_offset, &trust.quarantined)?;
            }
            if !is_grown {
                tracing::info!(
                    directory = %self.files.directory().display(), log_end_offset = self.next_offset,
                    dropped_bytes = cut, "truncated the log after its last complete batch"
                );
                segment.trim(self.files)?;
            }
        }
        if start == 0 && base < trust.below {
            self.save_indexes(&mut segment)?;
        }
        if !trust.everything {
            self.bytes_verified += segment.size - start;
        }
        segment.aborted = self.aborted_entries(base, trust)?;
        self.segments.push(segment);
        Ok(cut == 0)
    }

    /// Makes indexes durable that were made again, the time index first.
    fn save_indexes(&self, segment: &mut Segment) -> io::Result<()> {
        let base = segment.base_offset;
        segment.times.flush_durably(self.files, base)?;
        if segment.offsets.last().is_some() && segment.times.last().is_some() {
            // Also what was written before, or found in the page cache.
            self.files.open_existing(base, FileKind::TimeIndex)?.sync()?;
            self.files.disk().sync_directory(self.files.directory())?;
        }
        segment.offsets.flush_durably(self.files, base)
    }

    /// Whether a batch skips offsets after `least` and reaches into the next segment, which no compaction explains.
    fn overlaps_next(&self, header: &BatchHeader, least: i64) -> bool {
        header.base_offset > least && self.next_base.is_some_and(|next| header.last_offset() >= next)
    }

    /// Whether a batch at `offset` continues a log that ends at `end`.
    fn follows(offset: i64, end: i64, trust: &Trust) -> bool {
        offset == end || offset > end && end < trust.may_miss_below
    }

    fn seal_last(&mut self) -> io::Result<()> {
        let Some(segment) = self.segments.last_mut() else { return Ok(()) };
        segment.complete(self.files)?;
        segment.mark_sealed();
        let base = segment.base_offset;
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            let file = self.files.open_existing(base, kind)?;
            self.dirty.mark(FileName::Segment(base, kind), file, true);
        }
        Ok(())
    }

    /// Whole entries in a segment's transaction index.
    fn aborted_entries(&self, base: i64, trust: &Trust) -> io::Result<u32> {
        if !trust.has_aborted {
            return Ok(0);
        }
        let length = self.files.length(base, FileKind::TransactionIndex)?.unwrap_or(0);
        Ok(u32::try_from(length / transaction_index::ENTRY_BYTES as u64).unwrap_or(u32::MAX))
    }
}
