//! The committed view, compared with a list of records and their fates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use pillion_trace_context::clock::now_ms;
use pillion_wire::records::{EndTransactionMarker, read_batch};
use proptest::prelude::*;

use super::scan::{Scan, Wanted};
use super::upkeep::wait_until_durable;
use super::*;
use crate::storage::log::LogError;

#[derive(Debug, Clone)]
enum Step {
    /// Producer 0 uses no transactions. Each record has a key, a timestamp and whether it is a tombstone.
    Write(i64, Vec<(u8, i64, bool)>),
    End(i64, bool),
    Compact,
    /// Retention down to these bytes, with a power cut after this many disk operations.
    Retain(i64, Option<u64>),
    Restart(u64),
    /// A power cut that removes the marker of a commit whose records a group has read. The next `End` writes it again.
    LoseMarker(i64, u64),
    /// A client asks for the `read_uncommitted` end, and waits for the open transactions.
    AskForEnd,
    /// DeleteRecords removes this many offsets of the committed records.
    Delete(i64),
}

fn step() -> impl Strategy<Value = Step> {
    let records = prop::collection::vec((0..4_u8, 1..40_i64, prop::bool::weighted(0.4)), 1..4);
    prop_oneof![
        8 => (0..3_i64, records).prop_map(|(producer, records)| Step::Write(producer, records)),
        8 => (1..3_i64, any::<bool>()).prop_map(|(producer, commit)| Step::End(producer, commit)),
        3 => Just(Step::Compact),
        2 => (prop_oneof![Just(0), 0..900_i64], prop::option::of(0..45_u64)).prop_map(|(bytes, cut)| Step::Retain(bytes, cut)),
        2 => any::<u64>().prop_map(Step::Restart),
        2 => (1..3_i64, any::<u64>()).prop_map(|(producer, seed)| Step::LoseMarker(producer, seed)),
        3 => Just(Step::AskForEnd),
        1 => (1..4_i64).prop_map(Step::Delete),
    ]
}

struct Run {
    disk: SimulatedDisk,
    partition: Arc<Partition>,
    config: LogConfig,
    checkpoint: PartitionCheckpoint,
    now_ms: i64,
    sequences: [i32; 3],
    /// The model: timestamps by offset, for the committed records and for each open transaction.
    committed: BTreeMap<i64, i64>,
    open: BTreeMap<i64, BTreeMap<i64, i64>>,
    /// The open transactions that are committed, but have lost their markers.
    unmarked: BTreeSet<i64>,
    /// The high watermark at the arrival of each request for the end.
    arrivals: Vec<i64>,
}

impl Run {
    fn new(segment_bytes: u64, compact: bool) -> Self {
        let config = LogConfig {
            has_committed_view: true,
            segment_bytes,
            compact,
            segment_ms: i64::MAX,
            retention_ms: -1,
            delete_retention_ms: 0,
            file_delete_delay_ms: 0,
            min_cleanable_dirty_ratio: 0.0,
            index_interval_bytes: 200,
            ..config()
        };
        let disk = SimulatedDisk::new();
        let partition = partition_with(&disk, Durability::Sync, config);
        let checkpoint = partition.checkpoint();
        let now_ms = now_ms();
        Self {
            disk,
            partition,
            config,
            checkpoint,
            now_ms,
            sequences: [0; 3],
            committed: [].into(),
            open: [].into(),
            unmarked: [].into(),
            arrivals: Vec::new(),
        }
    }

    fn apply(&mut self, step: Step) {
        self.now_ms += 60_000;
        match step {
            Step::Write(producer, records) => self.write(producer, &records),
            Step::End(producer, commit) => {
                let commit = self.unmarked.remove(&producer) || commit;
                // As in Kafka, a producer whose records have expired may be forgotten, and a new marker then resets its sequence.
                if !self.partition.has_producer(producer) {
                    self.sequences[producer as usize] = 0;
                }
                let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
                wait_until_durable(
                    &self.partition,
                    self.partition.end_transaction(producer, 0, marker, false).unwrap(),
                );
                let records = self.open.remove(&producer).unwrap_or_default();
                if commit {
                    self.committed.extend(records);
                }
            }
            Step::Compact if self.config.compact => self.compact(),
            Step::Compact => {}
            Step::Retain(bytes, cut) => self.retain(bytes, cut),
            Step::Restart(seed) => self.restart(seed),
            Step::LoseMarker(producer, seed) => {
                self.unmarked.insert(producer);
                self.restart(seed);
            }
            Step::AskForEnd => self.arrivals.push(self.partition.offsets().high_watermark),
            Step::Delete(_) if self.config.compact => {}
            Step::Delete(count) => self.delete(count),
        }
    }

    fn delete(&mut self, count: i64) {
        let start = (self.partition.offsets().log_start_offset + count).min(self.end_below(self.stable()));
        self.partition.plan_start(start).unwrap();
        self.partition.end_plan(true);
        self.committed.retain(|offset, _| *offset >= start);
        self.write_checkpoint();
    }

    fn write(&mut self, id: i64, records: &[(u8, i64, bool)]) {
        let mut builder = BatchBuilder::new(Compression::None);
        for &(key, timestamp, is_tombstone) in records {
            let value = (!is_tombstone).then(|| Bytes::from_static(b"value"));
            builder.push(&Record { key: Some(vec![key].into()), value, timestamp, ..Record::default() });
        }
        let producer = BatchProducer { id, epoch: 0, base_sequence: self.sequences[id as usize], transactional: true };
        self.sequences[id as usize] += records.len() as i32;
        let batch = builder.build((id > 0).then_some(producer)).unwrap();
        let appended = self.partition.append(&batch, BatchHeader::verify(&batch).unwrap()).unwrap();
        wait_until_durable(&self.partition, appended.next_offset);
        let fate = if id == 0 { &mut self.committed } else { self.open.entry(id).or_default() };
        fate.extend((appended.base_offset..).zip(records.iter().map(|record| record.1)));
    }

    fn write_checkpoint(&mut self) {
        self.partition.write_checkpoint().unwrap();
        wait_until_idle(&self.partition);
        self.checkpoint = self.partition.checkpoint();
        self.partition.checkpoint_written(&self.checkpoint);
    }

    /// Other tests check which records compaction keeps, so the model takes that from the real log.
    fn compact(&mut self) {
        self.partition.expect_compaction();
        self.write_checkpoint();
        self.partition
            .compact(1 << 12, crate::partition::CompactionHold::NONE, self.now_ms, &AtomicBool::new(false))
            .unwrap();
        let PartitionOffsets { log_start_offset, log_end_offset, .. } = self.partition.offsets();
        let offsets = log_start_offset..log_end_offset;
        let mut wanted = Wanted { offsets, bytes_max: 4096, isolation: Isolation::ReadUncommitted };
        let mut stored = BTreeSet::new();
        while let Some(scan) = Scan::of(&self.partition, &wanted, ReadFrom::Disk).unwrap() {
            stored.extend(offsets_in(&scan, i64::MAX));
            wanted.offsets.start = scan.next_offset();
        }
        self.committed.retain(|offset, _| stored.contains(offset));
    }

    fn retain(&mut self, retention_bytes: i64, cut: Option<u64>) {
        let resting = self.end_below(i64::MAX);
        self.partition.configure(Arc::new(LogConfig { retention_bytes, ..self.config }));
        let start = self.partition.expiring(crate::partition::NO_HOLD, self.now_ms).end;
        assert!(start <= resting || !self.open.is_empty(), "a consumer at {resting} is out of range");
        self.partition.apply_retention(start);
        self.committed.retain(|offset, _| *offset >= start);
        self.write_checkpoint();
        if self.partition.state.lock().log.segments().len() == 1 {
            // This round only rolls the active segment.
            self.partition.remove_segments(self.now_ms).unwrap();
            self.write_checkpoint();
        }
        if let Some(cut) = cut {
            self.disk.cut_power_at(self.disk.operations() + cut);
            let _ = self.partition.remove_segments(self.now_ms);
            self.restart(cut);
        } else {
            self.partition.remove_segments(self.now_ms).unwrap();
        }
        assert_eq!(self.partition.offsets().log_start_offset, start);
    }

    fn restart(&mut self, seed: u64) {
        let end = self.partition.offsets().log_end_offset;
        self.partition.shared.scheduler.stop();
        self.disk.crash(seed);
        let PartitionCheckpoint { recovery_point, log_start_offset, cleaned_to } = self.checkpoint;
        let log_start_offset = log_start_offset.unwrap_or(0);
        let opening = Opening { clean: false, recovery_point, is_known: true, log_start_offset, cleaned_to, now_ms: 0 };
        self.partition = opened_partition(&self.disk, Durability::Sync, self.config, LogMemory::default(), opening);
        assert_eq!(self.partition.offsets().log_end_offset, end);
        // Only a snapshot remembers that an open transaction began in a deleted segment, and a crash may discard that.
        let log = &self.partition.state.lock().log;
        let start = log.log_start_offset();
        for (id, records) in &mut self.open {
            if !log.producers().open_transactions().any(|open| open.producer_id == *id && open.first_offset < start) {
                records.retain(|offset, _| *offset >= start);
            }
        }
    }

    fn end_below(&self, bound: i64) -> i64 {
        let last = self.committed.range(..bound).next_back();
        last.map_or(0, |(offset, _)| offset + 1).max(self.partition.offsets().log_start_offset)
    }

    /// The offset of the first undecided record.
    fn stable(&self) -> i64 {
        self.open.values().flat_map(BTreeMap::keys).copied().min().unwrap_or(i64::MAX)
    }

    /// A waiting request gets its end exactly when nothing before its arrival is undecided. No group is sent back to a record.
    fn check_undecided(&self) {
        let partition = &self.partition;
        // Records that have expired cannot become visible, whatever their outcome.
        let decided = self.stable().max(partition.offsets().log_start_offset);
        for &arrival in &self.arrivals {
            assert_eq!(partition.is_decided_below(arrival), decided >= arrival, "a request at {arrival}");
            if decided >= arrival {
                let end = as_handlers_do(|source| partition.visible_end(source));
                assert!(end >= self.end_below(arrival), "the end for a request at {arrival}");
            }
        }
        let unmarked = self.unmarked.iter().filter_map(|producer| self.open.get(producer)).flat_map(BTreeMap::keys);
        for position in self.committed.keys().chain(unmarked).map(|offset| offset + 1) {
            assert_eq!(as_handlers_do(|source| partition.visible_position(position, source)), position);
        }
    }

    fn check(&self, bytes_max: usize, timestamp: i64) {
        self.check_undecided();
        let partition = &self.partition;
        let start = partition.offsets().log_start_offset;
        let stable = self.stable();
        for (isolation, bound) in [(Isolation::ReadCommitted, stable), (Isolation::ReadUncommitted, i64::MAX)] {
            let end = as_handlers_do(|source| partition.listed_end(isolation, source));
            assert_eq!(end, self.end_below(bound), "the end for {isolation:?}");
            let records = || self.committed.range(start..end);
            let first_at = |least: i64| records().find(|(_, time)| **time >= least).map(|(offset, _)| *offset);
            let found = partition.first_visible_at_or_after(timestamp, isolation).unwrap();
            assert_eq!(found.map(|found| found.offset), first_at(timestamp), "at time {timestamp}");
            let found = partition.visible_with_max_timestamp(isolation).unwrap();
            assert_eq!(found.map(|found| found.offset), records().map(|(_, time)| *time).max().and_then(first_at));
        }
        let end = self.end_below(stable);
        let mut received = Vec::new();
        let mut position = start;
        while position < end {
            let scan = as_handlers_do(|source| partition.scan_visible(position..end, bytes_max, source));
            let scan = scan.expect("the end can be reached");
            received.extend(offsets_in(&scan, end).into_iter().filter(|offset| *offset >= start));
            position = scan.visible_below(end).last().unwrap().0.next_offset();
        }
        assert_eq!(received, Vec::from_iter(self.committed.range(start..end).map(|(offset, _)| *offset)));
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.partition.shared.scheduler.stop();
    }
}

fn wait_until_idle(partition: &Partition) {
    let began = Instant::now();
    while partition.state.lock().log.awaits_sync() {
        assert!(began.elapsed() < LONG, "the checkpoint is not synced");
        std::thread::yield_now();
    }
    partition.state.lock().log.sync().unwrap();
}

fn as_handlers_do<T>(read: impl Fn(ReadFrom) -> Result<T, LogError>) -> T {
    match read(ReadFrom::Memory) {
        Err(LogError::NotCached) => read(ReadFrom::Disk).unwrap(),
        result => result.unwrap(),
    }
}

fn offsets_in(scan: &Scan, end: i64) -> Vec<i64> {
    let records = scan.visible_below(end).flat_map(|(_, range)| {
        let slice = scan.whole().unwrap();
        let mut bytes = vec![0; range.len()];
        slice.file.read_at(slice.position + range.start as u64, &mut bytes).unwrap();
        read_batch(&bytes.into()).unwrap().1
    });
    records.map(|record| record.offset).collect()
}

proptest! {
    #[test]
    fn the_view_has_exactly_the_committed_records_of_any_history(
        segment_bytes in 100..900_u64,
        compacts in any::<bool>(),
        // Not every step is checked, so that the cached end is sometimes several steps old.
        steps in prop::collection::vec((step(), prop::option::of((1..600_usize, 0..45_i64))), 1..60),
    ) {
        let mut run = Run::new(segment_bytes, compacts);
        for (step, check) in steps {
            run.apply(step);
            if let Some((bytes_max, timestamp)) = check {
                run.check(bytes_max, timestamp);
            }
        }
        run.check(4096, 0);
    }
}

#[test]
fn a_power_cut_at_any_step_of_trimming_shows_no_aborted_record() {
    let mut outcomes = BTreeSet::new();
    for cut in 0..60 {
        let mut run = Run::new(4096, false);
        for commit in [true, false] {
            run.write(1, &[(0, 1, false)]);
            run.apply(Step::End(1, commit));
        }
        run.retain(0, Some(cut));
        let has_original = run.disk.length_of("/data/t-0/00000000000000000000.log".as_ref()).unwrap().is_some();
        outcomes.insert(has_original);
        run.write(0, &[(0, 1, false)]);
        run.check(4096, 0);
    }
    assert_eq!(outcomes.len(), 2, "the cuts cover the replacement");
}

#[test]
fn the_end_follows_the_last_record_when_a_tombstone_has_expired() {
    let mut run = Run::new(100, true);
    run.write(1, &[(0, 1, false), (1, 1, true)]);
    run.apply(Step::End(1, true));
    for _ in 0..4 {
        run.apply(Step::End(1, false));
        run.apply(Step::Compact);
        run.check(4096, 0);
    }
    assert_eq!(run.partition.visible_end(ReadFrom::Disk).unwrap(), 1);
}

#[test]
fn the_largest_timestamp_is_found_among_the_records_that_remain_of_a_batch() {
    let mut run = Run::new(4096, false);
    run.write(0, &[(0, 30, false), (1, 7, false), (2, 9, false), (3, 9, false)]);
    run.delete(1);
    run.check(4096, 0);
    let found = run.partition.with_max_timestamp(Isolation::ReadUncommitted).unwrap().unwrap();
    assert_eq!((found.offset, found.timestamp), (2, 9));
}
