//! One round of cleaning: the latest offset of every key in the dirty section, then all segments filtered by it.
//!
//! The caller plans ([`super::plan`]), opens the segments, and gives each group's output a file of its own. A round
//! takes in as many keys as its [`KeyMap`] holds; when that is not all of the dirty section, what lies behind
//! [`Cleaner::end_offset`] stays as it is, and the next round begins there. Invariant: a record is removed only when
//! it is of an aborted transaction, has no key, has a later record of its key below the end offset, or is a tombstone
//! past its delete horizon that no batch kept whole depends on.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;

use pillion_wire::records::{BatchHeader, FieldLimits, RecordStream, RecordSummary, StreamLimits};

use super::CompactionError;
use super::batches::{Batch, Batches, SealedSegment};
use super::filter::{BatchDecision, BatchFilter, FilterError, Filtered};
use super::key_map::{KeyHash, KeyMap};
use super::transactions::{CleanedTransactions, Marker};
use crate::storage::decompression::DecompressionPool;
use crate::storage::log::format::transaction_index::AbortedTransaction;

/// What a log knows of a producer, whose last batch must outlive its records: sequences and epochs are found in it. As in
/// a producer snapshot: a marker that raised the epoch (KIP-890) has made the producer one without data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastRecord {
    /// Offset of the last data record of this epoch; `None` when there is only a marker of it.
    pub(crate) last_data_offset: Option<i64>,
    /// The producer's epoch.
    pub(crate) producer_epoch: i16,
}

/// How a round is done.
#[derive(Debug, Clone)]
pub(crate) struct RoundSettings {
    /// The time, in milliseconds since 1970.
    pub(crate) now_ms: i64,
    /// `delete.retention.ms`.
    pub(crate) delete_retention_ms: i64,
    /// First offset of the dirty section.
    pub(crate) first_dirty_offset: i64,
    /// Offset behind the dirty section: the base offset of the first segment that must not be cleaned.
    pub(crate) bound: i64,
    /// `log.cleaner.dedupe.buffer.size`: what the key map may take, in bytes.
    pub(crate) dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.buffer.size`: what is read at a time, in bytes.
    pub(crate) chunk_bytes: usize,
    /// What a batch may decompress to, in bytes.
    pub(crate) decompressed_bytes_max: usize,
    /// The memory for batches and codecs.
    pub(crate) pool: DecompressionPool,
    /// The offset from which tombstones stay, because a reader needs them or an earlier round kept a batch whole.
    pub(crate) tombstones_held_from: i64,
}

/// What a round asks of the log, and tells its owner.
pub(crate) trait RoundContext {
    /// Aborted transactions with records or markers in the offsets `start..end`, also those whose marker is behind.
    fn aborted_transactions(&self, start: i64, end: i64) -> Result<Vec<AbortedTransaction>, CompactionError>;

    /// Told how many bytes are about to be read; may wait, to keep within `log.cleaner.io.max.bytes.per.second`.
    /// `false` ends the cleaning, as when the topic is deleted or the broker stops.
    fn progress(&mut self, bytes: usize) -> bool;
}

/// What a cleaning did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CleanerStatistics {
    /// Bytes read in the second pass.
    pub(crate) bytes_read: u64,
    /// Bytes written.
    pub(crate) bytes_written: u64,
    /// Records removed from batches that were looked into.
    pub(crate) records_removed: u64,
    /// Of them, records without a key, which a compacted log should not have.
    pub(crate) records_without_key: u64,
    /// Batches of aborted transactions removed.
    pub(crate) batches_aborted: u64,
    /// The offset after the last batch that was too large to clean and was kept whole.
    pub(crate) kept_whole_until: Option<i64>,
}

/// The second pass of a round.
pub(crate) struct Cleaner<'a> {
    settings: RoundSettings,
    last_records: &'a HashMap<i64, LastRecord>,
    keys: KeyMap,
    filter: BatchFilter,
    end_offset: i64,
    transactions: CleanedTransactions,
    statistics: CleanerStatistics,
}

impl<'a> Cleaner<'a> {
    /// The first pass: reads the dirty ones of `segments`, all below the bound and in order, into a key map.
    ///
    /// # Errors
    /// [`CompactionError`]; nothing was written.
    pub(crate) fn map_keys(
        settings: RoundSettings,
        segments: &[SealedSegment],
        last_records: &'a HashMap<i64, LastRecord>,
        context: &mut dyn RoundContext,
    ) -> Result<Self, CompactionError> {
        let mut keys = KeyMap::new(settings.dedupe_buffer_bytes, rand::random());
        let mut transactions = CleanedTransactions::default();
        transactions.add_aborted(context.aborted_transactions(settings.first_dirty_offset, settings.bound)?);
        let filter = BatchFilter {
            delete_horizon_ms: settings.now_ms.saturating_add(settings.delete_retention_ms),
            decompressed_bytes_max: settings.decompressed_bytes_max,
            hasher: keys.hasher(),
            pool: settings.pool.clone(),
        };
        let mut end_offset = settings.bound;
        let dirty = segments.iter().filter(|segment| segment.end_offset > settings.first_dirty_offset);
        'segments: for segment in dirty {
            let mut batches = Batches::new(segment, settings.chunk_bytes, &settings.pool);
            while let Some(batch) = batches.next(&mut |bytes| context.progress(bytes))? {
                if batch.header.last_offset() < settings.first_dirty_offset || batch.header.is_control() {
                    continue;
                }
                if transactions.data_batch(&batch.header) {
                    continue;
                }
                match map_batch(&mut keys, &filter, &batch, settings.first_dirty_offset) {
                    Ok(Some(full_at)) => {
                        end_offset = full_at;
                        break 'segments;
                    }
                    Ok(None) => {}
                    // The second pass meets the same limit, and keeps the batch whole.
                    Err(error) => too_large_only(error, segment, &batch)?,
                }
            }
        }
        let transactions = CleanedTransactions::default();
        Ok(Self {
            settings,
            last_records,
            keys,
            filter,
            end_offset,
            transactions,
            statistics: CleanerStatistics::default(),
        })
    }

    /// Offset behind what this round cleans; the first dirty offset of the next.
    pub(crate) fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// What was done so far.
    pub(crate) fn statistics(&self) -> CleanerStatistics {
        self.statistics
    }

    /// The second pass over one group of segments: gives `append` every batch that is left, in order, in one or more
    /// pieces. Groups come in order from the log's first segment to the one that holds the end offset, each once.
    /// Answers the entries of the new segment's transaction index.
    ///
    /// # Errors
    /// [`CompactionError`]; what was appended is to be thrown away and the round with it.
    pub(crate) fn clean_group(
        &mut self,
        group: &[SealedSegment],
        context: &mut dyn RoundContext,
        append: &mut dyn FnMut(&[u8], &BatchHeader) -> io::Result<()>,
    ) -> Result<Vec<AbortedTransaction>, CompactionError> {
        let mut size = 0;
        for segment in group {
            let aborted = context.aborted_transactions(segment.base_offset, segment.end_offset)?;
            self.transactions.add_aborted(aborted);
            let mut batches = Batches::new(segment, self.settings.chunk_bytes, &self.settings.pool);
            while let Some(mut batch) = batches.next(&mut |bytes| context.progress(bytes))? {
                self.statistics.bytes_read += batch.header.size() as u64;
                match self.filter(&mut batch) {
                    Ok(true) => {}
                    Ok(false) => continue,
                    Err(error) => {
                        too_large_only(error, segment, &batch)?;
                        self.statistics.kept_whole_until = Some(batch.header.next_offset());
                        let held_from = &mut self.settings.tombstones_held_from;
                        *held_from = self.settings.first_dirty_offset.min(*held_from);
                    }
                }
                // Delete horizons make batches a little larger, and Kafka's positions in a segment are int32.
                size += batch.header.size() as u64;
                if size > i32::MAX as u64 {
                    return Err(CompactionError::SegmentTooLarge { base_offset: group[0].base_offset });
                }
                batches
                    .copy(&batch, &mut |bytes| context.progress(bytes), &mut |bytes| append(bytes, &batch.header))?;
                self.statistics.bytes_written += batch.header.size() as u64;
            }
        }
        Ok(self.transactions.take_retained())
    }

    /// Replaces a batch with what is left of it; `false` if nothing is. An error leaves it as it was.
    fn filter(&mut self, batch: &mut Batch) -> Result<bool, FilterError> {
        let header = &batch.header;
        let decision = self.decide(batch)?;
        if !header.is_control() && !decision.discard_records && header.base_offset >= self.end_offset {
            return Ok(true);
        }
        let expired = header.delete_horizon_ms().is_some_and(|horizon| horizon <= self.settings.now_ms);
        let held_from = self.settings.tombstones_held_from;
        let (mut removed, mut without_key) = (0, 0);
        let retain = |record: &RecordSummary, key: Option<KeyHash>| {
            if header.is_control() || record.offset >= self.end_offset {
                return true;
            }
            let superseded = key.is_none_or(|key| self.keys.get(key).is_some_and(|latest| latest > record.offset));
            let retained = !superseded && (record.value_bytes.is_some() || !expired || record.offset >= held_from);
            without_key += u64::from(key.is_none());
            removed += u64::from(!retained);
            retained
        };
        let filtered = self.filter.filter(header, batch.bytes.as_ref(), decision, retain)?;
        self.statistics.records_removed += removed;
        self.statistics.records_without_key += without_key;
        if let Filtered::Rewritten(bytes) = &filtered {
            batch.header = BatchHeader::parse(bytes).map_err(FilterError::Corrupt)?;
            batch.bytes = Some(bytes.clone());
        }
        Ok(filtered != Filtered::Dropped)
    }

    /// What becomes of a batch as a whole.
    fn decide(&mut self, batch: &Batch) -> Result<BatchDecision, FilterError> {
        let header = &batch.header;
        let expired = header.delete_horizon_ms().is_some_and(|horizon| horizon <= self.settings.now_ms);
        let (discard_records, marker_expires) = if header.is_control() {
            let marker = read_marker(batch)?;
            let spent = self.transactions.control_batch(header, marker);
            (spent && expired, spent)
        } else {
            let aborted = self.transactions.data_batch(header);
            self.statistics.batches_aborted += u64::from(aborted);
            (aborted, false)
        };
        let last_of_producer = self.last_records.get(&header.producer_id).filter(|_| header.producer_id >= 0);
        let last_of_producer = last_of_producer.is_some_and(|last| match last.last_data_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.producer_epoch,
        });
        // The last batch of all that is cleaned stays too: the log's readers find in it where the cleaned part ends.
        let keep_when_empty = last_of_producer || header.next_offset() == self.settings.bound;
        Ok(BatchDecision { discard_records, keep_when_empty, marker_expires })
    }
}

/// Puts the keys of a batch into the map; answers the offset of the first record that found no room.
fn map_batch(
    keys: &mut KeyMap,
    filter: &BatchFilter,
    batch: &Batch,
    first_dirty_offset: i64,
) -> Result<Option<i64>, FilterError> {
    let mut full_at = None;
    filter.each_record(&batch.header, batch.bytes.as_ref(), |record, key| {
        if record.offset >= first_dirty_offset && key.is_some_and(|key| keys.put(key, record.offset).is_err()) {
            full_at = Some(record.offset);
        }
        full_at.is_none()
    })?;
    Ok(full_at)
}

/// Returns every failure as the round's error, except that the batch is too large.
fn too_large_only(error: FilterError, segment: &SealedSegment, batch: &Batch) -> Result<(), CompactionError> {
    match error {
        FilterError::TooLarge => Ok(()),
        FilterError::Busy(busy) => Err(busy.into()),
        FilterError::Corrupt(source) => {
            Err(CompactionError::Damaged { path: segment.path.clone(), position: batch.position, source })
        }
    }
}

/// No broker compresses a control batch, so reading one needs no memory.
fn read_marker(batch: &Batch) -> Result<Marker, FilterError> {
    let bytes = batch.bytes.as_ref().ok_or(FilterError::TooLarge)?;
    let mut records = RecordStream::new(&batch.header, bytes, StreamLimits::with_memory(0))?;
    let first = records.next_record(FieldLimits::new(4, 0))?;
    Ok(first.map_or(Marker::Removed, |first| Marker::of(first.record.key.as_deref())))
}
