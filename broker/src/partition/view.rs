//! The committed view (`transaction.visibility=committed`): the partition as if it had been written without transactions.
//!
//! A batch is *visible* if it has records that are committed or non-transactional. Markers, aborted batches and the empty
//! batches that compaction keeps are *hidden*. The view is derived from the log when a client needs it, so it has no stored
//! state that a restart, a failover or a restore could make wrong.

use std::ops::Range;

use pillion_wire::records::BatchHeader;

use super::reading::newest_up_to;
use super::scan::{Scan, Wanted};
use super::{Isolation, Partition, State};
use crate::storage::log::{LogError, ReadFrom, TimestampedOffset};

/// The bytes that one step of a search covers.
const STEP_BYTES: usize = 128 << 10;
/// A search that needs more steps must run on a blocking thread.
const INLINE_STEPS_MAX: usize = 3;
/// How often a search starts again because retention has deleted the offsets that it was reading.
const ATTEMPTS_MAX: usize = 8;

/// The end of the name of each topic in which Kafka Streams keeps a store's state.
const CHANGELOG_SUFFIX: &str = "-changelog";

/// The results of earlier searches.
#[derive(Default)]
pub(super) struct ViewCache {
    /// The offsets from the visible end to the last stable offset for which it was found.
    tail: Range<i64>,
    /// The generation of the segments at that time. Compaction can remove the last record, if it is a tombstone.
    generation: u64,
    /// The last long range of hidden batches that a fetch has crossed. A hidden batch never becomes visible.
    skipped: Range<i64>,
}

impl Partition {
    /// Whether the partition is kept and measured for clients of the committed view.
    pub(crate) fn has_view(&self) -> bool {
        !self.internal && self.state.lock().log.config().has_committed_view
    }

    /// Whether every client reads the real log, even on a broker with the committed view.
    ///
    /// That includes the changelogs of Kafka Streams. Its members keep their transactions open during a rebalance, while the
    /// group's leader asks for the changelogs' ends. A wait for those transactions would last until they time out.
    pub(crate) fn is_exempt_from_view(&self) -> bool {
        self.internal || self.topic.ends_with(CHANGELOG_SUFFIX) && self.state.lock().log.config().has_changelog_settings
    }

    /// Whether the outcome of every record below `offset` is known.
    pub(crate) fn is_decided_below(&self, offset: i64) -> bool {
        self.state.lock().last_stable_offset() >= offset
    }

    /// The offset after the last visible record below the last stable offset, and at least the log's start.
    ///
    /// # Errors
    /// [`LogError::NotCached`] if `source` is memory and the disk is needed, and the log's other errors.
    pub(crate) fn visible_end(&self, source: ReadFrom) -> Result<i64, LogError> {
        repeat_if_deleted(|| {
            let mut state = self.readable()?;
            let known = state.known_tail();
            let stable = state.last_stable_offset();
            let generation = state.view.generation;
            drop(state);
            if known.end >= stable {
                return Ok(known.start);
            }
            let end = self.end_within(known.end..stable, source)?.unwrap_or(known.start);
            let cache = &mut self.state.lock().view;
            if cache.generation == generation && cache.tail.end < stable {
                cache.tail = end..stable;
            }
            Ok(end)
        })
    }

    /// As [`Partition::visible_end`], but committed records after an open transaction count too.
    ///
    /// # Errors
    /// As [`Partition::visible_end`].
    pub(crate) fn committed_end(&self, source: ReadFrom) -> Result<i64, LogError> {
        let beyond_stable = repeat_if_deleted(|| {
            let state = self.readable()?;
            let unstable = state.last_stable_offset()..state.high_watermark.offset;
            let known = state.log.committed_end().filter(|end| *end <= unstable.end);
            drop(state);
            if known.is_some() { Ok(known) } else { self.end_within(unstable, source) }
        })?;
        beyond_stable.map_or_else(|| self.visible_end(source), Ok)
    }

    /// The offset that is reported for a group's commit. One in the hidden batches at the log's end is lowered, because
    /// sarama resets a position that is beyond the end, and other tools would show a negative lag.
    ///
    /// An offset after undecided records stays. The group may have read them before a power cut removed their marker.
    ///
    /// # Errors
    /// As [`Partition::visible_end`].
    pub(crate) fn visible_position(&self, offset: i64, source: ReadFrom) -> Result<i64, LogError> {
        if offset <= 0 || !self.is_decided_below(offset) {
            return Ok(offset);
        }
        Ok(offset.min(self.visible_end(source)?))
    }

    /// Scans forward until a scan has a visible batch in `offsets`, which must be stable. That batch is whole even if it
    /// exceeds `bytes_max`.
    ///
    /// # Errors
    /// As [`Partition::visible_end`].
    pub(crate) fn scan_visible(
        &self,
        offsets: Range<i64>,
        bytes_max: usize,
        source: ReadFrom,
    ) -> Result<Option<Scan>, LogError> {
        let skipped = self.state.lock().view.skipped.clone();
        let mut from = if skipped.contains(&offsets.start) { skipped.end } else { offsets.start };
        let mut steps = Steps::new(source);
        while from < offsets.end {
            let bytes_max = if steps.taken == 0 { bytes_max } else { bytes_max.max(STEP_BYTES) };
            let Some(scan) = steps.scan(self, from..offsets.end, bytes_max)? else { break };
            if scan.visible_below(offsets.end).next().is_some() {
                return Ok(Some(scan));
            }
            from = scan.next_offset().min(offsets.end);
            if steps.taken > INLINE_STEPS_MAX {
                self.state.lock().view.skipped = offsets.start..from;
            }
        }
        Ok(None)
    }

    /// The first visible record with a timestamp of at least `timestamp`. Blocks.
    ///
    /// # Errors
    /// [`LogError`].
    pub(crate) fn first_visible_at_or_after(
        &self,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        repeat_if_deleted(|| {
            let end = self.listed_end(isolation, ReadFrom::Disk)?;
            let Some(first) = self.first_at_or_after(timestamp, isolation)? else { return Ok(None) };
            let is_late = |header: &BatchHeader| header.max_timestamp >= timestamp;
            match Steps::new(ReadFrom::Disk).find(self, first.offset..end, is_late)? {
                Some(header) if header.base_offset <= first.offset => Ok(Some(first)),
                Some(header) => self.first_from(header.base_offset, timestamp, isolation),
                None => Ok(None),
            }
        })
    }

    /// The first visible record with the largest timestamp. Blocks.
    ///
    /// # Errors
    /// [`LogError`].
    pub(crate) fn visible_with_max_timestamp(
        &self,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        repeat_if_deleted(|| {
            let end = self.listed_end(isolation, ReadFrom::Disk)?;
            let Some(last) = self.last_visible(self.offsets().log_start_offset..end, ReadFrom::Disk)? else {
                return Ok(None);
            };
            // The time index also covers markers, so it can only exclude the batches that are older than the last one.
            let mut largest = last.max_timestamp.max(0);
            if let Some(first) = self.first_at_or_after(largest, isolation)? {
                Steps::new(ReadFrom::Disk).find(self, first.offset..end, |header| {
                    largest = largest.max(header.max_timestamp);
                    false
                })?;
            }
            newest_up_to(largest, |timestamp| self.first_visible_at_or_after(timestamp, isolation))
        })
    }

    /// The end for a client that does not wait for open transactions.
    ///
    /// # Errors
    /// As [`Partition::visible_end`].
    pub(crate) fn listed_end(&self, isolation: Isolation, source: ReadFrom) -> Result<i64, LogError> {
        match isolation {
            Isolation::ReadCommitted => self.visible_end(source),
            Isolation::ReadUncommitted => self.committed_end(source),
        }
    }

    /// The offset after the last visible record in `offsets`, if there is one.
    pub(super) fn end_within(&self, offsets: Range<i64>, source: ReadFrom) -> Result<Option<i64>, LogError> {
        let end_of = |header: BatchHeader| {
            if i64::from(header.record_count) == header.next_offset() - header.base_offset {
                return Ok(header.next_offset());
            }
            // Compaction has removed some records, but the header keeps the last offset that the batch once had.
            if source == ReadFrom::Memory {
                return Err(LogError::NotCached);
            }
            let take = |state: &State| Ok((state.log.segments().view(header.last_offset())?, ()));
            let end = self.look(take, |view, ()| view.records_end(&self.shared.decompression, header.base_offset))?;
            Ok(end.unwrap_or(header.next_offset()).max(offsets.start))
        };
        match self.last_visible(offsets.clone(), source).and_then(|last| last.map(end_of).transpose()) {
            // Damage counts as records, so that consumers read up to it and then get the error.
            Err(error) if error.is_damage() => Ok(Some(offsets.end)),
            end => end,
        }
    }

    /// Searches backwards in growing windows, because batches can only be read forwards.
    fn last_visible(&self, mut offsets: Range<i64>, source: ReadFrom) -> Result<Option<BatchHeader>, LogError> {
        let mut steps = Steps::new(source);
        let mut window: i64 = 4;
        let mut last = None;
        while last.is_none() && !offsets.is_empty() {
            let from = offsets.start.max(offsets.end - window);
            steps.find(self, from..offsets.end, |header| {
                last = Some(*header);
                false
            })?;
            offsets.end = from;
            window = window.saturating_mul(4);
        }
        Ok(last)
    }
}

impl State {
    /// As [`crate::storage::log::Log::records_end`], which is only an upper bound after a long aborted transaction or a
    /// compaction. Consumers of the view never pass its end, so they would then seem to lag for ever.
    pub(super) fn records_end(&self) -> i64 {
        let bound = self.log.records_end();
        if bound <= self.view.tail.end { bound.min(self.view.tail.start) } else { bound }
    }

    /// The visible end and the offset up to which only hidden batches follow it, as far as that is known without a read.
    fn known_tail(&mut self) -> Range<i64> {
        let generation = self.log.segments().generation();
        if self.view.generation != generation {
            self.view = ViewCache { generation, ..ViewCache::default() };
        }
        let stable = self.last_stable_offset();
        if let Some(end) = self.log.committed_end().filter(|end| *end <= stable) {
            self.view.tail = end..stable;
        }
        let start = self.log.log_start_offset();
        self.view.tail.start.max(start)..self.view.tail.end.max(start)
    }
}

/// The scans of one search. Counting them keeps a long search off the worker threads.
struct Steps {
    source: ReadFrom,
    taken: usize,
}

impl Steps {
    fn new(source: ReadFrom) -> Self {
        Self { source, taken: 0 }
    }

    fn scan(&mut self, partition: &Partition, offsets: Range<i64>, bytes_max: usize) -> Result<Option<Scan>, LogError> {
        self.taken += 1;
        if self.source == ReadFrom::Memory && self.taken > INLINE_STEPS_MAX {
            return Err(LogError::NotCached);
        }
        let wanted = Wanted { offsets, bytes_max, isolation: Isolation::ReadUncommitted };
        Scan::of_committed(partition, &wanted, self.source)
    }

    /// The first visible batch in `offsets` for which `is_wanted` returns true.
    fn find(
        &mut self,
        partition: &Partition,
        mut offsets: Range<i64>,
        mut is_wanted: impl FnMut(&BatchHeader) -> bool,
    ) -> Result<Option<BatchHeader>, LogError> {
        while !offsets.is_empty() {
            let Some(scan) = self.scan(partition, offsets.clone(), STEP_BYTES)? else { break };
            if let Some((header, _)) = scan.visible_below(offsets.end).find(|(header, _)| is_wanted(header)) {
                return Ok(Some(*header));
            }
            offsets.start = scan.next_offset();
        }
        Ok(None)
    }
}

fn repeat_if_deleted<T>(mut search: impl FnMut() -> Result<T, LogError>) -> Result<T, LogError> {
    for _ in 1..ATTEMPTS_MAX {
        match search() {
            Err(LogError::OffsetOutOfRange { .. }) => {}
            result => return result,
        }
    }
    search()
}
