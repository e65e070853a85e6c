//! Counts records by reading their batches.
//!
//! A difference of offsets is not a number of records: transaction markers, aborted records and records that compaction
//! removed have offsets too. Kafka's protocol has no request for a count, so these functions fetch. Each call makes a
//! bounded number of fetches, keeps one response at a time, and never waits for new records.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::records::{BatchHeader, RecordStream, StreamLimits};

use crate::admin::{Admin, AdminError};
use crate::batches::{BatchReader, FetchSettings, PARTITION_BYTES, PartitionBatches};
use crate::client::ClientShared;
use crate::consumer::IsolationLevel;
use crate::error::ClientError;
use crate::offsets::Offset;

/// The default number of fetches for one partition. Each requests 256 KiB.
const FETCHES_MAX: usize = 64;
/// A longer range is assumed to contain a record, and is not read.
const CAUGHT_UP_OFFSETS_MAX: i64 = 100_000;
/// The first fetch for a partition's lag requests this much. A transaction marker has 78 bytes.
const PROBE_BYTES: i32 = 4 << 10;
/// The least and the most offsets in one step of a backward search.
const WINDOW: Range<i64> = 64..65_536;

/// Counts the records in ranges of offsets, on any Kafka cluster. It needs permission to read the topic.
pub struct RecordCounter {
    client: Arc<ClientShared>,
    reader: BatchReader,
    memory_bytes: usize,
    fetches_max: usize,
}

/// A number of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordCount {
    /// The number, or an upper bound of it.
    pub records: u64,
    /// False if some offsets were not read, and were counted as one record each.
    pub is_exact: bool,
}

/// The start of a partition's last records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TailStart {
    /// The offset to read from.
    pub offset: i64,
    /// False if some offsets were not read. Fewer records than requested may then follow `offset`.
    pub is_exact: bool,
}

/// The offsets in a range that hold records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordOffsets {
    /// Runs of consecutive offsets, in ascending order.
    pub runs: Vec<Range<i64>>,
    /// The range was read up to this offset. It is before the range's end at an open transaction (`read_committed`),
    /// after the last permitted fetch, and at a compacted batch that is too large to decode.
    pub next_offset: i64,
}

impl RecordOffsets {
    /// Whether `offset` holds a record.
    #[must_use]
    pub fn contains(&self, offset: i64) -> bool {
        self.runs.get(self.runs.partition_point(|run| run.end <= offset)).is_some_and(|run| run.contains(&offset))
    }

    fn count(&self) -> i64 {
        self.runs.iter().map(|run| run.end - run.start).sum()
    }

    fn push(&mut self, run: Range<i64>) {
        match self.runs.last_mut() {
            _ if run.is_empty() => {}
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.runs.push(run),
        }
    }
}

impl RecordCounter {
    pub(crate) fn new(client: Arc<ClientShared>, memory_bytes: usize) -> Self {
        Self { reader: BatchReader::new(client.clone(), memory_bytes), client, memory_bytes, fetches_max: FETCHES_MAX }
    }

    /// Sets the most fetches of one call, 64 by default. Each requests 256 KiB of a partition.
    #[must_use]
    pub fn with_fetches_max(self, fetches_max: usize) -> Self {
        Self { fetches_max, ..self }
    }

    /// The partitions whose range holds only transaction markers and aborted records, so that their lag is 0.
    ///
    /// Each range goes from the committed offset, or the log start offset if that is greater, to the high watermark.
    /// A partition with an open transaction in its range, or with a range that is too long to read, is not returned.
    ///
    /// # Errors
    /// As [`BatchReader::fetch`].
    pub async fn caught_up(&self, topic: &str, ranges: &[(i32, Range<i64>)]) -> Result<Vec<i32>, ClientError> {
        let (empty, mut pending): (Vec<_>, Vec<_>) = ranges.iter().cloned().partition(|(_, range)| range.is_empty());
        let mut caught_up: Vec<i32> = empty.into_iter().map(|(partition, _)| partition).collect();
        pending.retain(|(_, range)| range.end.saturating_sub(range.start) <= CAUGHT_UP_OFFSETS_MAX);
        pending.sort_by_key(|(_, range)| range.end - range.start);
        let mut partition_bytes = PROBE_BYTES;
        // One fetch covers the partitions of one leader.
        for _ in 0..self.fetches_max.saturating_add(self.client.metadata.cluster().brokers.len()) {
            let Some(&(first, _)) = pending.first() else { break };
            let positions: Vec<_> = pending.iter().map(|(partition, range)| (*partition, range.start)).collect();
            let settings = FetchSettings::immediate(IsolationLevel::ReadCommitted, partition_bytes);
            for fetched in self.reader.fetch_with(topic, &positions, settings).await? {
                let Some(index) = pending.iter().position(|(partition, _)| *partition == fetched.partition) else {
                    continue;
                };
                let (partition, range) = pending.remove(index);
                let mut found = RecordOffsets { runs: Vec::new(), next_offset: range.start };
                let is_decoded = self.add(&fetched, range.end, &mut found);
                // Only the first partition of a request is certain to get a batch.
                let is_stuck = partition == first && found.next_offset == range.start;
                if !is_decoded || !found.runs.is_empty() || is_stuck || fetched.stable_offset < range.end {
                    continue;
                }
                match found.next_offset >= range.end {
                    true => caught_up.push(partition),
                    false => pending.push((partition, found.next_offset..range.end)),
                }
            }
            partition_bytes = (partition_bytes * 4).min(PARTITION_BYTES);
        }
        caught_up.sort_unstable();
        Ok(caught_up)
    }

    /// The offsets in `range` at which a consumer with this isolation level gets a record.
    ///
    /// # Errors
    /// As [`BatchReader::fetch`].
    pub async fn offsets(
        &self,
        topic: &str,
        partition: i32,
        range: Range<i64>,
        isolation: IsolationLevel,
    ) -> Result<RecordOffsets, ClientError> {
        self.scan((topic, partition), range, isolation, &mut self.fetches_max.clone()).await
    }

    /// Counts the committed records of a small topic, such as a dead-letter topic. All partitions share the fetches.
    ///
    /// # Errors
    /// As [`Admin::list_offsets`] and [`BatchReader::fetch`].
    pub async fn count_topic(&self, topic: &str) -> Result<RecordCount, AdminError> {
        let admin = Admin::new(self.client.clone());
        let starts = admin.list_offsets(topic, Offset::Earliest).await?;
        let ends = admin.list_stable_offsets(topic).await?;
        let mut fetches = self.fetches_max.saturating_add(ends.len());
        let mut count = RecordCount { records: 0, is_exact: true };
        for (start, end) in starts.iter().zip(&ends) {
            let range = start.offset.unwrap_or(0)..end.offset.unwrap_or(0);
            let last = range.end;
            let found = self.scan((topic, end.partition), range, IsolationLevel::ReadCommitted, &mut fetches).await?;
            let unread = (last - found.next_offset).max(0);
            count.records += (found.count() + unread).unsigned_abs();
            count.is_exact &= unread == 0;
        }
        Ok(count)
    }

    /// The offset at which the last `count` records of `range` begin, or the range's start if it has fewer.
    ///
    /// The range ends at the high watermark, or at the last stable offset for [`IsolationLevel::ReadCommitted`].
    ///
    /// # Errors
    /// As [`BatchReader::fetch`].
    pub async fn tail_start(
        &self,
        topic: &str,
        partition: i32,
        range: Range<i64>,
        count: u64,
        isolation: IsolationLevel,
    ) -> Result<TailStart, ClientError> {
        let (mut missing, mut end) = (i64::try_from(count).unwrap_or(i64::MAX), range.end);
        let (mut window, mut fetches) = (1, self.fetches_max);
        while missing > 0 {
            if end - range.start <= missing {
                return Ok(TailStart { offset: range.start, is_exact: true });
            }
            // The first step allows for one marker. Later ones grow, to cross long runs of aborted records.
            let start = (end - missing.saturating_add(window).min(WINDOW.end)).max(range.start);
            let found = self.scan((topic, partition), start..end, isolation, &mut fetches).await?;
            if found.next_offset < end {
                return Ok(TailStart { offset: end - missing, is_exact: false });
            }
            for run in found.runs.iter().rev() {
                if run.end - run.start >= missing {
                    return Ok(TailStart { offset: run.end - missing, is_exact: true });
                }
                missing -= run.end - run.start;
            }
            (end, window) = (start, (window * 4).clamp(WINDOW.start, WINDOW.end));
        }
        Ok(TailStart { offset: end, is_exact: true })
    }

    /// Reads a range as far as the remaining `fetches` allow.
    async fn scan(
        &self,
        (topic, partition): (&str, i32),
        range: Range<i64>,
        isolation: IsolationLevel,
        fetches: &mut usize,
    ) -> Result<RecordOffsets, ClientError> {
        let mut found = RecordOffsets { runs: Vec::new(), next_offset: range.start };
        let settings = FetchSettings::immediate(isolation, PARTITION_BYTES);
        while found.next_offset < range.end && *fetches > 0 {
            *fetches -= 1;
            let offset = found.next_offset;
            let response = self.reader.fetch_with(topic, &[(partition, offset)], settings).await?;
            let is_decoded = response.first().is_some_and(|fetched| self.add(fetched, range.end, &mut found));
            if !is_decoded || found.next_offset == offset {
                break;
            }
        }
        Ok(found)
    }

    /// Adds the records from `found.next_offset` up to `end`. Returns false at a batch that cannot be decoded.
    fn add(&self, fetched: &PartitionBatches, end: i64, found: &mut RecordOffsets) -> bool {
        let whole = fetched.batches.iter().filter_map(|batch| Some((BatchHeader::parse(batch).ok()?, Some(batch))));
        for (header, batch) in whole.chain(fetched.oversized.map(|header| (header, None))) {
            let wanted = header.base_offset.max(found.next_offset)..header.next_offset().min(end);
            if wanted.is_empty() || header.record_count == 0 {
                continue;
            }
            found.next_offset = wanted.start;
            // Only compaction leaves gaps inside a batch.
            if i64::from(header.record_count) == i64::from(header.last_offset_delta) + 1 {
                found.push(wanted.clone());
            } else {
                let Some(offsets) = batch.and_then(|batch| self.decode(&header, batch, &wanted)) else { return false };
                offsets.into_iter().for_each(|offset| found.push(offset..offset + 1));
            }
            found.next_offset = wanted.end;
        }
        found.next_offset = found.next_offset.max(fetched.next_offset.min(end));
        true
    }

    /// The offsets of a compacted batch's records within `wanted`.
    fn decode(&self, header: &BatchHeader, batch: &Bytes, wanted: &Range<i64>) -> Option<Vec<i64>> {
        let mut records = RecordStream::new(header, batch, StreamLimits::with_memory(self.memory_bytes)).ok()?;
        let mut offsets = Vec::new();
        while let Some(record) = records.next_summary().ok()? {
            if offsets.len() >= WINDOW.end as usize {
                return None;
            }
            offsets.extend(Some(record.offset).filter(|offset| wanted.contains(offset)));
        }
        Some(offsets)
    }
}

impl std::fmt::Debug for RecordCounter {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("RecordCounter").field("fetches_max", &self.fetches_max).finish_non_exhaustive()
    }
}
