//! Verifies all stored batches in the background, and reports the damaged ones.
//!
//! A pass alternates between the ends of the logs and their older batches. It takes the older ones in a random order and
//! from a random offset, so that every batch gets its turn although a restart or a new term begins a new pass.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use crate::metadata::catalogue::CATALOGUE_ID;
use crate::partition::LogKey;
use crate::state::BrokerState;
use crate::storage::log::{Cursor, OpenSegment, ReadFrom, Verified};
use crate::storage::names::KAFKA_EPOCHS;

const BYTES_PER_SECOND: u64 = 16 << 20;
/// The bytes that are read between two pauses, and the size of a log's end.
const STEP_BYTES: u64 = 1 << 20;
/// The least that a read counts as, because small ones cost a seek each.
const READ_BYTES_MIN: u64 = 16 << 10;
/// A start or a failover gets the disk to itself for this long.
const FIRST_PASS_DELAY: Duration = Duration::from_millis(500);
/// The pause after a pass is this multiple of its duration, within the bounds.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The bytes that are checked at a suspected place. They include those that a pass skips after damage.
const RECHECK_BYTES: u64 = 64 << 10;

/// The logs of one `BrokerState`, the catalogue's included.
#[derive(Clone)]
pub(in crate::server) struct Verifier {
    pub(in crate::server) broker: Arc<BrokerState>,
    tasks: TaskTracker,
    checks_epochs: Arc<OnceLock<bool>>,
}

/// A damaged place that was just confirmed.
pub(in crate::server) struct Finding {
    pub(in crate::server) log: LogKey,
    pub(in crate::server) offset: i64,
    /// The time since it was first confirmed.
    pub(in crate::server) age: Duration,
}

/// The ranges that a pass has yet to verify, last first.
#[derive(Default)]
struct Sweep {
    ranges: Vec<(LogKey, Range<i64>)>,
    /// The progress in the last range.
    cursor: Option<Cursor>,
}

impl Verifier {
    pub(in crate::server) fn new(broker: Arc<BrokerState>, tasks: TaskTracker) -> Self {
        Self { broker, tasks, checks_epochs: Arc::default() }
    }

    /// Runs passes, which leave what they find to [`Verifier::next_finding`].
    pub(in crate::server) async fn scan(self) {
        sleep(FIRST_PASS_DELAY).await;
        loop {
            let began = Instant::now();
            let mut sweeps = self.run_blocking(Self::plan).await;
            while sweeps.iter().any(|sweep| !sweep.ranges.is_empty()) {
                let step = move |verifier: &Self| (sweeps[0].step(verifier), sweeps);
                let bytes;
                (bytes, sweeps) = self.run_blocking(step).await;
                sweeps.reverse();
                pace(bytes).await;
            }
            drop(sweeps);
            sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Checks suspected and damaged places as they become due, until one is damaged.
    pub(in crate::server) async fn next_finding(&self) -> Finding {
        let register = &self.broker.partitions.metrics.damage;
        loop {
            let (log, offset) = register.due().await;
            let verified = self.run_blocking(move |verifier| verifier.recheck(log, offset)).await;
            let (bytes, damage) = verified.map_or((0, None), |verified| (verified.bytes_read, verified.damage));
            pace(bytes).await;
            if damage.as_ref().is_none_or(|damage| damage.offset != offset) {
                register.clear(log, offset);
            }
            let Some((age, damage)) = damage.and_then(|it| Some((register.confirm(log, it.offset)?, it))) else {
                continue;
            };
            if age.is_zero() {
                let fix = match self.broker.partitions.replication {
                    Some(_) => "It is copied again as soon as another member has it intact",
                    None => "Restore the partition from a backup, or delete its records up to the damage",
                };
                tracing::error!(
                    path = %damage.path.display(), position = damage.position, offset = damage.offset,
                    "stored data is damaged. Check the disk. {fix}"
                );
            }
            return Finding { log, offset: damage.offset, age };
        }
    }

    /// Runs `work` on a blocking thread that the end of the term waits for.
    pub(in crate::server) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let verifier = self.clone();
        // The task fails only when the runtime shuts down.
        let Ok(result) = self.tasks.spawn_blocking(move || work(&verifier)).await else {
            return std::future::pending().await;
        };
        result
    }

    /// Runs `work` on the segment that holds `offset`; `None` if there is none, or the log is offline. Blocks.
    pub(in crate::server) fn with_segment<T>(
        &self,
        (topic_id, index): LogKey,
        offset: i64,
        work: impl Fn(&OpenSegment<'_>) -> T,
    ) -> Option<T> {
        if (topic_id, index) == (CATALOGUE_ID, 0) {
            return self.broker.catalogue.with_log(|log| Some(work(&log.segment_snapshot(offset)?.open())))?;
        }
        self.broker.topics.snapshot().by_id(&topic_id)?.partition(index)?.with_segment(offset, work)
    }

    fn verify(&self, log: LogKey, cursor: Cursor, bytes_max: u64) -> Option<Verified> {
        // Kafka resumes a log in its own last epoch, which may be lower. Members cannot copy such a log.
        let checks_epochs = *self.checks_epochs.get_or_init(|| {
            let (shared, kafka) = (&self.broker.partitions, self.broker.data_directory().join("__cluster_metadata-0"));
            let restored = shared.disk().length_of(&kafka.with_file_name(KAFKA_EPOCHS));
            shared.replication.is_some()
                || matches!(restored, Ok(None)) && shared.disk().list(&kafka).is_ok_and(|entries| entries.is_empty())
        });
        self.with_segment(log, cursor.offset, |segment| segment.verify(cursor, bytes_max, checks_epochs))
    }

    fn recheck(&self, log: LogKey, offset: i64) -> Option<Verified> {
        let verified = self.verify(log, Cursor::at(offset), RECHECK_BYTES)?;
        // A read that fails although its batches are intact, such as that of an index, needs a new copy of the log.
        if let (None, Some(replica)) = (&verified.damage, self.broker.replica_log(log.0, log.1))
            && self.broker.partitions.replication.is_some()
            && let Err(error) = replica.read_for_follower(offset, 1, ReadFrom::Disk)
        {
            replica.read_failed(&error);
        }
        Some(verified)
    }

    /// Divides the logs into their ends and their older batches.
    fn plan(&self) -> [Sweep; 2] {
        let (mut ends, mut older, topics) = (Sweep::default(), Sweep::default(), self.broker.topics.snapshot());
        for (topic, partition) in topics.all().flat_map(|it| it.partitions.iter().map(move |one| (it, one))) {
            let (log, offsets) = ((topic.id, partition.index()), partition.offsets());
            let (start, end) = (offsets.log_start_offset, offsets.log_end_offset);
            let older_share = 1.0 - STEP_BYTES as f64 / partition.size().max(STEP_BYTES) as f64;
            let recent = (start + ((end - start) as f64 * older_share) as i64).min(end);
            let split = rand::random_range(start..=recent);
            ends.add(log, recent..end);
            older.add(log, start..split);
            older.add(log, split..recent);
        }
        ends.ranges.shuffle(&mut rand::rng());
        older.ranges.shuffle(&mut rand::rng());
        ends.add((CATALOGUE_ID, 0), 0..self.broker.catalogue.end_offset());
        [ends, older]
    }
}

impl Sweep {
    fn add(&mut self, log: LogKey, offsets: Range<i64>) {
        self.ranges.extend((!offsets.is_empty()).then_some((log, offsets)));
    }

    /// Verifies about [`STEP_BYTES`], and returns how many it was. Blocks.
    fn step(&mut self, verifier: &Verifier) -> u64 {
        let mut bytes = 0;
        while let Some((log, offsets)) = self.ranges.last().filter(|_| bytes < STEP_BYTES) {
            let verified = verifier.verify(*log, self.cursor.unwrap_or(Cursor::at(offsets.start)), STEP_BYTES - bytes);
            bytes += verified.as_ref().map_or(0, |verified| verified.bytes_read).max(READ_BYTES_MIN);
            if let Some(damage) = verified.as_ref().and_then(|verified| verified.damage.as_ref()) {
                verifier.broker.partitions.metrics.damage.suspect(*log, damage.offset);
            }
            self.cursor = verified.map(|verified| verified.next).filter(|next| next.offset < offsets.end);
            if self.cursor.is_none() {
                self.ranges.pop();
            }
        }
        bytes
    }
}

/// Waits for as long as these bytes take at the rate limit.
pub(in crate::server) async fn pace(bytes: u64) {
    sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)).await;
}
