//! Finds the batches of a partition that a share fetch may acquire, from their headers alone.

use std::io;
use std::ops::Range;

use pillion_wire::records::{BatchHeader, HEADER_BYTES};

use crate::coordinator::share::partition::Batch;
use crate::partition::{Isolation, Partition};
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

/// Consecutive whole batches of one segment.
pub(crate) struct Scan {
    /// The log has nothing between this offset and the first batch.
    pub(super) from: i64,
    pub(super) batches: Vec<Batch>,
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
        let (from, end) = (wanted.offsets.start, readable_end(partition, wanted.isolation));
        if from >= end {
            return Ok(None);
        }
        let bytes_max = if source == ReadFrom::Disk { wanted.bytes_max.min(COLD_BYTES) } else { wanted.bytes_max };
        let Some(slice) = partition.read(from, bytes_max, source, wanted.isolation)? else {
            // Compaction has removed everything up to the end.
            let batches = vec![Batch { first: from, last: end - 1, is_deliverable: false }];
            return Ok(Some(Self { from, batches, ends: vec![0], slice: None }));
        };
        let headers = read_headers(&slice, &wanted.offsets, source).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => LogError::NotCached,
            _ => LogError::Io { path: format!("{}-{}", partition.topic(), partition.index()).into(), source },
        })?;
        let ends: Vec<usize> = headers
            .iter()
            .scan(0, |end, header| {
                *end += header.size();
                Some(*end)
            })
            .collect();
        let has_transactions = headers.iter().any(|header| header.is_transactional() && !header.is_control());
        let mut aborted = Vec::new();
        if wanted.isolation == Isolation::ReadCommitted && has_transactions && partition.tells_of_aborted(from) {
            if source == ReadFrom::Memory {
                return Err(LogError::NotCached);
            }
            let end = headers.last().map_or(from, BatchHeader::next_offset);
            aborted = partition.aborted_transactions(from, slice.length, end)?;
        }
        let batch = |header: &BatchHeader| {
            let mut of_producer =
                aborted.iter().filter(|one| header.is_transactional() && one.producer_id == header.producer_id);
            let is_aborted = of_producer.any(|one| (one.first_offset..=one.last_offset).contains(&header.base_offset));
            let is_deliverable = !header.is_control() && header.record_count > 0 && !is_aborted;
            Batch { first: header.base_offset, last: header.last_offset(), is_deliverable }
        };
        Ok(Some(Self { from, batches: headers.iter().map(batch).collect(), ends, slice: Some(slice) }))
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
            let is_small = headers.last().is_some_and(|header| header.size() < SMALL_BATCH_BYTES);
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
