//! Finds the batches of a partition that a share fetch may acquire or the committed view shows, from their headers alone.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use pillion_wire::records::{BatchHeader, HEADER_BYTES};

use super::reading::ATTEMPTS_MAX;
use super::{Isolation, Partition};
use crate::storage::log::{LogError, LogSlice, ReadFrom};

/// After a batch smaller than this, the headers in [`READ_BYTES`] are read at once.
const SMALL_BATCH_BYTES: usize = 2 << 10;
const READ_BYTES: usize = 16 << 10;
/// The most batches, and the most bytes from the disk, in one scan.
const BATCHES_MAX: usize = 4_096;
const COLD_BYTES: usize = 1 << 20;

/// What to scan for.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    /// The offsets to cover, if the partition has them.
    pub(crate) offsets: Range<i64>,
    /// The most bytes, apart from the first batch.
    pub(crate) bytes_max: usize,
    pub(crate) isolation: Isolation,
}

/// A record batch of the topic, by its offsets `first..=last`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    pub(crate) first: i64,
    pub(crate) last: i64,
    /// False for a control batch, an empty batch, and an aborted one that the reader must not see.
    pub(crate) is_deliverable: bool,
}

/// Consecutive whole batches of one segment.
pub(crate) struct Scan {
    /// The log has nothing between this offset and the first batch.
    pub(crate) from: i64,
    pub(crate) batches: Vec<Batch>,
    /// Their headers; empty if `slice` is `None`.
    headers: Vec<BatchHeader>,
    /// The position in `slice` after each batch.
    ends: Vec<usize>,
    slice: Option<LogSlice>,
}

impl Scan {
    /// Scans a partition; `None` if it has nothing at the wanted offsets yet.
    ///
    /// # Errors
    /// [`LogError::NotCached`] if `source` is memory and the disk is needed, and the log's other errors.
    pub(crate) fn of(partition: &Partition, wanted: &Wanted, source: ReadFrom) -> Result<Option<Self>, LogError> {
        match wanted.isolation {
            Isolation::ReadCommitted => Self::of_committed(partition, wanted, source),
            Isolation::ReadUncommitted => Self::read(partition, wanted, source),
        }
    }

    /// As [`Scan::of`], but the batches of aborted and open transactions are not deliverable under either isolation level.
    pub(super) fn of_committed(
        partition: &Partition,
        wanted: &Wanted,
        source: ReadFrom,
    ) -> Result<Option<Self>, LogError> {
        let generation = || partition.state.lock().log.segments().generation();
        for _ in 0..ATTEMPTS_MAX {
            let before = generation();
            let Some(mut scan) = Self::read(partition, wanted, source)? else { return Ok(None) };
            scan.exclude_uncommitted(partition, source)?;
            // Compaction removes aborted batches with their index entries, so both must be read from the same files.
            if generation() == before {
                return Ok(Some(scan));
            }
        }
        Err(partition.read_error(io::Error::other("compaction keeps replacing the segment")))
    }

    fn read(partition: &Partition, wanted: &Wanted, source: ReadFrom) -> Result<Option<Self>, LogError> {
        let (from, end) = (wanted.offsets.start, readable_end(partition, wanted.isolation));
        if from >= end {
            return Ok(None);
        }
        let bytes_max = if source == ReadFrom::Disk { wanted.bytes_max.min(COLD_BYTES) } else { wanted.bytes_max };
        let Some(slice) = partition.read(from, bytes_max, source, wanted.isolation)? else {
            // Compaction has removed everything up to the end.
            let batches = vec![Batch { first: from, last: end - 1, is_deliverable: false }];
            return Ok(Some(Self { from, batches, headers: Vec::new(), ends: vec![0], slice: None }));
        };
        let headers = read_headers(&slice, &wanted.offsets, source).map_err(|error| partition.read_error(error))?;
        let ends: Vec<usize> = headers
            .iter()
            .scan(0, |end, header| {
                *end += header.size();
                Some(*end)
            })
            .collect();
        let batch = |header: &BatchHeader| {
            let is_deliverable = !header.is_control() && header.record_count > 0;
            Batch { first: header.base_offset, last: header.last_offset(), is_deliverable }
        };
        Ok(Some(Self { from, batches: headers.iter().map(batch).collect(), headers, ends, slice: Some(slice) }))
    }

    fn exclude_uncommitted(&mut self, partition: &Partition, source: ReadFrom) -> Result<(), LogError> {
        if !self.headers.iter().any(|header| header.is_transactional() && !header.is_control()) {
            return Ok(());
        }
        let end = self.next_offset();
        // The open transactions are listed first, so that one which is aborted meanwhile is in at least one of the lists.
        let state = partition.readable()?;
        let open = state.log.producers().open_transactions().take_while(|open| open.first_offset < end);
        let mut last_offsets = BTreeMap::from_iter(open.map(|open| ((open.producer_id, open.first_offset), i64::MAX)));
        drop(state);
        if partition.tells_of_aborted(self.from) {
            if source == ReadFrom::Memory {
                return Err(LogError::NotCached);
            }
            let aborted = partition.aborted_transactions(self.from, self.bytes(), end)?;
            last_offsets.extend(aborted.iter().map(|one| ((one.producer_id, one.first_offset), one.last_offset)));
        }
        if last_offsets.is_empty() {
            return Ok(());
        }
        for (header, batch) in
            self.headers.iter().zip(&mut self.batches).filter(|(header, _)| header.is_transactional())
        {
            let latest = last_offsets.range((header.producer_id, 0)..=(header.producer_id, batch.last)).next_back();
            batch.is_deliverable &= latest.is_none_or(|(_, last_offset)| *last_offset < batch.first);
        }
        Ok(())
    }

    /// The deliverable batches that begin below offset `end`, each with its bytes in [`Scan::whole`].
    pub(crate) fn visible_below(&self, end: i64) -> impl Iterator<Item = (&BatchHeader, Range<usize>)> {
        let batches = self.batches.iter().zip(self.headers.iter().zip(&self.ends));
        let visible = batches.filter(move |(batch, _)| batch.is_deliverable && batch.first < end);
        visible.map(|(_, (header, after))| (header, after - header.size()..*after))
    }

    /// The bytes that were scanned.
    pub(crate) fn whole(&self) -> Option<&LogSlice> {
        self.slice.as_ref()
    }

    /// The offset at which the next scan continues.
    pub(crate) fn next_offset(&self) -> i64 {
        self.batches.last().map_or(self.from, |batch| batch.last.max(self.from)) + 1
    }

    pub(crate) fn bytes(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// The batches that contain the offsets `first..=last`.
    pub(crate) fn slice(&self, first: i64, last: i64) -> Option<LogSlice> {
        let index = |offset| self.batches.partition_point(|batch| batch.last < offset);
        let start = index(first).checked_sub(1).map_or(0, |before| self.ends[before]);
        let (slice, end) = (self.slice.as_ref()?, self.ends.get(index(last))?);
        Some(LogSlice { position: slice.position + start as u64, length: end - start, ..slice.clone() })
    }
}

/// Whether `offsets` hold more than transaction markers and aborted records. An open transaction and an unreadable batch
/// count as records. Blocks.
pub(crate) fn has_records(partition: &Partition, offsets: Range<i64>) -> bool {
    let mut wanted = Wanted { offsets, bytes_max: COLD_BYTES, isolation: Isolation::ReadCommitted };
    while !wanted.offsets.is_empty() {
        let Ok(Some(Scan { batches, .. })) = Scan::of(partition, &wanted, ReadFrom::Disk) else { return true };
        if batches.iter().any(|batch| batch.is_deliverable && batch.first < wanted.offsets.end) {
            return true;
        }
        wanted.offsets.start = batches.iter().fold(wanted.offsets.start, |last, batch| last.max(batch.last)) + 1;
    }
    false
}

/// The offset below which a group may read.
pub(crate) fn readable_end(partition: &Partition, isolation: Isolation) -> i64 {
    let offsets = partition.offsets();
    match isolation {
        Isolation::ReadUncommitted => offsets.high_watermark,
        Isolation::ReadCommitted => offsets.last_stable_offset,
    }
}

/// The headers of the slice's whole batches, until they cover `offsets` and have as many records.
fn read_headers(slice: &LogSlice, offsets: &Range<i64>, source: ReadFrom) -> io::Result<Vec<BatchHeader>> {
    let (mut headers, mut records) = (Vec::<BatchHeader>::new(), 0);
    let (mut buffer, mut buffered_at, mut position) = (Vec::new(), 0, 0);
    while position + HEADER_BYTES <= slice.length && headers.len() < BATCHES_MAX {
        if position + HEADER_BYTES > buffered_at + buffer.len() {
            // A marker's size says nothing about the next batch.
            let mut recent = headers.iter().rev().take(2);
            let is_small = !headers.is_empty() && recent.all(|header| header.size() < SMALL_BATCH_BYTES);
            buffer.resize(if is_small { READ_BYTES.min(slice.length - position) } else { HEADER_BYTES }, 0);
            let at = slice.position + position as u64;
            let read = match source {
                ReadFrom::Memory => slice.file.read_cached_at(at, &mut buffer)?,
                ReadFrom::Disk => slice.file.read_at(at, &mut buffer)?,
            };
            if read < HEADER_BYTES && source == ReadFrom::Memory {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            buffer.truncate(read);
            buffered_at = position;
        }
        let header = BatchHeader::parse(&buffer[position - buffered_at..]).map_err(io::Error::other)?;
        position += header.size();
        if position > slice.length {
            break;
        }
        headers.push(header);
        records += i64::from(header.record_count);
        if header.next_offset() >= offsets.end && records >= offsets.end - offsets.start {
            break;
        }
    }
    if headers.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(headers) }
}
