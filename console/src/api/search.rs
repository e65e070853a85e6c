//! A search's state: the ranges left to read, and the records that it will return, already truncated and serialized.
//!
//! A search for the latest records reads each partition backwards in growing windows, until a window reaches records
//! older than all that it keeps. So it finds the newest records first, also when a bound ends it early.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Instant;

use axum::response::Response;
use pillion_client::batches::{PartitionBatches, RecordSummary};
use serde_json::json;

use super::error::ApiError;
use super::payload::Preview;
use super::rows::{Rows, respond};
use super::scan::{Scanner, Walked, response_bytes};
use crate::memory::FIX;

/// Records and bytes that a search reads at most.
const RECORDS_MAX: usize = 100_000;
const BYTES_MAX: usize = 64 << 20;
/// Ranges of offsets that a response lists as too large.
const TOO_LARGE_MAX: usize = 100;

/// Orders records: the timestamp, the partition and the offset.
type RecordKey = (i64, i32, i64);

/// A partition's part of a search.
#[derive(Debug)]
pub(super) struct Range {
    partition: i32,
    /// The partition's first offset.
    first: i64,
    /// The number of records that reading backwards may still visit. Markers and aborted records do not count.
    quota: i64,
    /// The number of records visited in the window.
    visited: i64,
    /// The offsets that are being read, and the next of them.
    window: std::ops::Range<i64>,
    position: i64,
    /// The first record in the window.
    oldest: Option<RecordKey>,
    /// The offset at which to continue forwards.
    next: i64,
    /// How often it has been served. The least served range is fetched first.
    turns: usize,
}

impl Range {
    /// Reads `window`, then backwards until it has visited `quota` records.
    pub(super) fn new(partition: i32, first: i64, quota: i64, window: std::ops::Range<i64>) -> Self {
        let position = window.start;
        Self { partition, first, quota, visited: 0, window, position, oldest: None, next: position, turns: 0 }
    }

    fn is_done(&self) -> bool {
        self.position >= self.window.end
    }

    fn advance_to(&mut self, offset: i64) {
        self.position = self.position.max(offset.min(self.window.end));
        self.next = self.next.max(self.position);
    }

    fn can_step_back(&self) -> bool {
        self.visited < self.quota && self.window.start > self.first
    }

    /// Continues before the window, with twice as many offsets or as many as the rest of the quota is likely to span.
    fn step_back(&mut self) {
        self.quota -= self.visited;
        let before = self.window.end - self.window.start;
        let likely = self.quota.saturating_mul(before).checked_div(self.visited).unwrap_or(i64::MAX);
        let length = before.saturating_mul(2).min(likely);
        self.window = self.window.start.saturating_sub(length).max(self.first)..self.window.start;
        (self.position, self.oldest, self.visited) = (self.window.start, None, 0);
    }
}

/// The records found so far.
#[derive(Debug)]
struct Results {
    records: BTreeMap<RecordKey, Box<str>>,
    limit: usize,
    bytes: usize,
    bytes_max: usize,
    /// Whether the newest are kept, rather than the first that are found.
    keeps_newest: bool,
    /// The newest match that is not kept. Older ones are not kept either, so that the results have no gaps.
    dropped: Option<RecordKey>,
    /// By partition, the highest offset of a match that is not kept.
    dropped_offsets: BTreeMap<i32, i64>,
    /// Whether a partition's lowest offset is dropped first, whatever its timestamp. Otherwise a record with an early
    /// timestamp could be dropped from every page, and the search would never get past it.
    is_resumed: bool,
    /// Whether `bytes_max` rather than `limit` has left out a record.
    is_out_of_memory: bool,
    scanned: usize,
    scanned_bytes: usize,
}

impl Results {
    /// Adds a match; breaks if it is left for the next search.
    fn add(&mut self, key: RecordKey, record: &RecordSummary, preview: Preview) -> ControlFlow<()> {
        let is_wanted =
            if self.is_resumed { Some(&key.2) > self.dropped_offsets.get(&key.1) } else { self.would_keep(key) };
        if self.keeps_newest && !is_wanted {
            self.note_dropped(key);
            return ControlFlow::Continue(());
        }
        let json = preview.into_json(key.1, record).to_string().into_boxed_str();
        if !self.keeps_newest && !self.records.is_empty() && self.bytes + json.len() > self.bytes_max {
            self.is_out_of_memory = true;
            return ControlFlow::Break(());
        }
        self.bytes += json.len();
        self.records.insert(key, json);
        while self.records.len() > self.limit || (self.records.len() > 1 && self.bytes > self.bytes_max) {
            self.is_out_of_memory = self.records.len() <= self.limit;
            let Some(mut oldest) = self.records.keys().next().copied() else { break };
            if self.is_resumed {
                let of_partition = self.records.keys().filter(|key| key.1 == oldest.1);
                oldest = of_partition.min_by_key(|key| key.2).copied().unwrap_or(oldest);
            }
            self.bytes -= self.records.remove(&oldest).map_or(0, |json| json.len());
            self.note_dropped(oldest);
        }
        ControlFlow::Continue(())
    }

    fn note_dropped(&mut self, key: RecordKey) {
        self.dropped = self.dropped.max(Some(key));
        let offset = self.dropped_offsets.entry(key.1).or_default();
        *offset = key.2.max(*offset);
    }

    fn would_keep(&self, key: RecordKey) -> bool {
        let is_newer = self.records.first_key_value().is_none_or(|(oldest, _)| key > *oldest);
        Some(key) > self.dropped && (self.records.len() < self.limit || is_newer)
    }

    fn is_full(&self) -> bool {
        !self.keeps_newest && (self.records.len() >= self.limit || self.is_out_of_memory)
    }

    fn is_at_bound(&self) -> bool {
        self.scanned > RECORDS_MAX || self.scanned_bytes > BYTES_MAX
    }
}

/// A search in one topic.
#[derive(Debug)]
pub(super) struct Search {
    scanner: Scanner,
    ranges: Vec<Range>,
    results: Results,
    /// The partition and the first and last offset of records that are too large to read.
    too_large: Vec<(i32, i64, i64)>,
}

impl Search {
    pub(super) fn new(scanner: Scanner, ranges: Vec<Range>, limit: usize, keeps_newest: bool) -> Self {
        let results = Results {
            records: BTreeMap::new(),
            limit,
            bytes: 0,
            bytes_max: scanner.memory / 4,
            keeps_newest,
            dropped: None,
            dropped_offsets: BTreeMap::new(),
            is_resumed: false,
            is_out_of_memory: false,
            scanned: 0,
            scanned_bytes: 0,
        };
        Self { scanner, ranges, results, too_large: Vec::new() }
    }

    /// Marks a search that continues an earlier one.
    pub(super) fn set_resumed(&mut self, is_resumed: bool) {
        self.results.is_resumed = is_resumed;
    }

    /// The partitions and offsets to fetch next; none when the search has ended.
    pub(super) fn positions(&mut self) -> Vec<(i32, i64)> {
        if self.has_stopped() {
            return Vec::new();
        }
        self.ranges.sort_by_key(|range| range.turns);
        let mut left = self.ranges.iter_mut().filter(|range| !range.is_done()).peekable();
        if let Some(first) = left.peek_mut() {
            first.turns += 1;
        }
        left.map(|range| (range.partition, range.position)).collect()
    }

    fn has_stopped(&self) -> bool {
        let is_late = Instant::now() >= self.scanner.deadline;
        is_late || self.results.is_full() || self.results.is_at_bound() || self.too_large.len() >= TOO_LARGE_MAX
    }

    /// Searches a response. It blocks.
    ///
    /// # Errors
    /// If a batch is corrupt.
    pub(super) fn absorb(&mut self, response: &[PartitionBatches]) -> Result<(), ApiError> {
        let held = response_bytes(response, self.scanner.memory);
        for fetched in response {
            let Some(index) = self.ranges.iter().position(|range| range.partition == fetched.partition) else {
                continue;
            };
            if self.has_stopped() {
                break;
            }
            let before = self.ranges[index].position;
            let is_whole = self.absorb_partition(index, fetched, held)?;
            let range = &mut self.ranges[index];
            if is_whole {
                // Nothing is left before the end if the log was truncated meanwhile.
                range.advance_to(if before >= fetched.stable_offset { i64::MAX } else { fetched.next_offset });
            }
            range.turns += usize::from(range.position > before);
            let wants_older = range.oldest.is_none_or(|oldest| self.results.would_keep(oldest));
            if range.is_done() && range.can_step_back() && wants_older {
                range.step_back();
            }
        }
        Ok(())
    }

    /// Returns whether all of the partition's batches were read.
    fn absorb_partition(&mut self, index: usize, fetched: &PartitionBatches, held: usize) -> Result<bool, ApiError> {
        if let Some(header) = fetched.oversized {
            self.skip(index, header.base_offset, header.last_offset());
        }
        for batch in &fetched.batches {
            if self.has_stopped() || self.ranges[index].is_done() {
                return Ok(false);
            }
            let (range, results) = (&mut self.ranges[index], &mut self.results);
            // The results grow while the codec holds its memory.
            let used = held + results.bytes_max.min(results.bytes + results.limit * 2 * self.scanner.field_bytes_max);
            let walked = self.scanner.walk(batch, range.position, used, |record, preview, is_match| {
                if record.offset >= range.window.end {
                    range.advance_to(record.offset);
                    return ControlFlow::Break(());
                }
                let key = (record.timestamp, range.partition, record.offset);
                if is_match {
                    results.add(key, record, preview)?;
                }
                (results.scanned, results.scanned_bytes) = (results.scanned + 1, results.scanned_bytes + record.size);
                range.oldest.get_or_insert(key);
                range.visited += 1;
                range.advance_to(record.offset.saturating_add(1));
                let is_over = range.is_done() || results.is_full() || results.is_at_bound();
                if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            match walked {
                Walked::Whole => {}
                Walked::Stopped => return Ok(false),
                Walked::TooLarge { offset, last_offset } => self.skip(index, offset, last_offset),
            }
        }
        Ok(true)
    }

    /// Reports the part of these offsets that is in the window as too large, and continues after it.
    fn skip(&mut self, index: usize, offset: i64, last_offset: i64) {
        let range = &mut self.ranges[index];
        let (offset, last) = (offset.max(range.position), last_offset.min(range.window.end - 1));
        let is_adjacent = |(partition, first, before): &&mut (i32, i64, i64)| {
            *partition == range.partition && (*first == last + 1 || *before + 1 == offset)
        };
        if offset <= last {
            range.visited += last - offset + 1;
            match self.too_large.iter_mut().find(is_adjacent) {
                Some((_, first, before)) => (*first, *before) = (offset.min(*first), last.max(*before)),
                None => self.too_large.push((range.partition, offset, last)),
            }
        }
        range.advance_to(last_offset.saturating_add(1));
    }

    /// `PARTITION:OFFSET,…` for the partitions with records left: those before the offset, or forwards those from it on.
    /// A resumed search skips no match, but backwards it may repeat some.
    fn resume(&self) -> Option<String> {
        let position = |range: &Range| {
            if !self.results.keeps_newest {
                return (!range.is_done()).then_some(range.next);
            }
            let searched_from = if range.is_done() { range.window.start } else { range.window.end };
            let kept_from = self.results.dropped_offsets.get(&range.partition).map_or(0, |offset| offset + 1);
            Some(searched_from.max(kept_from)).filter(|offset| *offset > range.first)
        };
        let left = self.ranges.iter().filter_map(|range| Some(format!("{}:{}", range.partition, position(range)?)));
        Some(left.collect::<Vec<_>>().join(",")).filter(|left| !left.is_empty())
    }

    /// The response of `/api/messages`. `open_transaction` is a partition and the offset from which one hides its records.
    pub(super) fn into_response(mut self, open_transaction: Option<(i32, i64)>) -> Response {
        let (resume, seen) = (self.resume(), self.scanner.filter.take_seen());
        let Self { results, ranges, too_large, .. } = &mut self;
        let has_older = results.dropped.is_some() || ranges.iter().any(|range| range.window.start > range.first);
        let ended = if results.is_full() {
            "limit"
        } else if !ranges.iter().all(Range::is_done) {
            "bound"
        } else if results.keeps_newest && has_older {
            "tail"
        } else {
            "end"
        };
        ranges.sort_by_key(|range| range.partition);
        let next: Vec<_> = ranges.iter().map(|range| (range.partition, range.next)).collect();
        let mut members = json!({ "scanned": results.scanned, "ended": ended, "next": next, "resume": resume });
        members["undecodedKeys"] = seen.undecoded_key.into();
        members["openTransaction"] =
            open_transaction.map(|(partition, offset)| json!({ "partition": partition, "offset": offset })).into();
        let mut notes = Vec::new();
        if results.is_out_of_memory {
            notes.push(format!("Only {} records fit into the console's memory.", results.records.len()));
        }
        too_large.sort_unstable();
        let listed =
            too_large.iter().map(|(partition, first, last)| format!("{first} to {last} of partition {partition}"));
        if !too_large.is_empty() {
            let listed = listed.collect::<Vec<_>>().join(", ");
            notes.push(format!("These offsets are in batches too large to show, and were not searched: {listed}."));
        }
        if !notes.is_empty() {
            let reason = format!("{} Use the command line (see `pillion consume --help`), or {FIX}.", notes.join(" "));
            tracing::warn!("truncated a console response: {reason}");
            members["truncated"] = reason.into();
        }
        let range = |(partition, first, last): &(i32, i64, i64)| json!({ "partition": partition, "offset": first, "lastOffset": last });
        members["tooLarge"] = too_large.iter().map(range).collect();
        let mut records = Vec::from_iter(std::mem::take(&mut results.records));
        if ranges.len() == 1 {
            records.sort_unstable_by_key(|((.., offset), _)| *offset);
        }
        respond(members, [("records", Rows::new(usize::MAX).filled(records.into_iter().map(|(_, json)| json)))])
    }
}
