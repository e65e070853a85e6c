//! The cleaner: compacts the logs that are due one at a time, beginning with the largest share of uncompacted bytes.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pillion_trace_context::clock::now_ms;

use super::holds::Candidate;
use super::{Signal, holds};
use crate::config::{Layer, setting};
use crate::metadata::catalogue::Topic;
use crate::partition::{CompactionHold, NO_HOLD, Partition};
use crate::state::BrokerState;
use crate::storage::log::compaction::{CompactionError, plan};

/// `log.cleaner.backoff.ms` may be 0, which would keep a core busy with looking.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// A partition whose cleaning failed. Its log is whole, and only grows.
struct Failed {
    partition: Weak<Partition>,
    /// The disk refused, which may pass; damage does not, unless it is healed.
    is_tried_again: bool,
}

/// Compacts until the thread is to end.
pub(super) fn run(broker: &Arc<BrokerState>, signal: &Signal) {
    let backoff = || broker.settings.in_force().config().log.cleaner_backoff.max(BACKOFF_MIN);
    let mut failed: Vec<Failed> = Vec::new();
    let mut healed = 0;
    while signal.wait_until(Instant::now() + backoff()) {
        let has_healed = std::mem::replace(&mut healed, broker.metrics.damage.healed.get()) != healed;
        failed.retain(|one| !one.is_tried_again && !has_healed && one.partition.strong_count() > 0);
        let buffer_bytes = key_map_bytes(broker);
        compact_catalogue(broker, buffer_bytes);
        while compact_due(broker, signal, buffer_bytes, &mut failed) {}
    }
}

fn compact_catalogue(broker: &BrokerState, buffer_bytes: usize) {
    // A cut begins under this lock too.
    let _changes = broker.hold_changes();
    if broker.partitions.cuts.held().is_none()
        && let Err(error) = broker.catalogue.compact(buffer_bytes)
    {
        tracing::warn!(%error, "cannot compact the catalogue");
    }
}

/// Runs one round on every partition that is due, and returns whether there may be more to do at once.
fn compact_due(broker: &BrokerState, signal: &Signal, buffer_bytes: usize, failed: &mut Vec<Failed>) -> bool {
    let due = due(broker, failed);
    if due.is_empty() {
        return false;
    }
    // Only what the next start will trust is compacted, and it must know that there may be holes.
    due.iter().for_each(|(partition, _)| partition.expect_compaction());
    if let Err(error) = broker.write_checkpoints() {
        tracing::warn!(%error, "cannot write the checkpoint files, so no logs are compacted");
        return false;
    }
    let mut progressed = false;
    for (partition, hold) in due {
        let outcome = partition.compact(buffer_bytes, hold, now_ms(), signal.stopping());
        if signal.stopping().load(std::sync::atomic::Ordering::Relaxed) {
            return false;
        }
        match outcome {
            Ok(compacted) => progressed |= compacted,
            // Its topic was deleted, or old segments were while they were compacted.
            Err(CompactionError::Stopped) => progressed = true,
            Err(error) => {
                let is_tried_again = matches!(
                    error,
                    CompactionError::Read { .. } | CompactionError::Write { .. } | CompactionError::Busy(_)
                );
                let until = if is_tried_again { "the next round" } else { "the broker is restarted" };
                tracing::error!(
                    topic = %partition.topic(), partition = partition.index(), %error,
                    source = ?std::error::Error::source(&error), "compaction of this log failed and is suspended until {until}"
                );
                failed.push(Failed { partition: Arc::downgrade(&partition), is_tried_again });
            }
        }
    }
    progressed
}

/// `log.cleaner.dedupe.buffer.size`, whose default is lowered to its share of the memory budget.
fn key_map_bytes(broker: &BrokerState) -> usize {
    let settings = broker.settings.in_force();
    let bytes = settings.config().log.cleaner_dedupe_buffer_bytes;
    let is_explicit = setting("log.cleaner.dedupe.buffer.size").is_some_and(|setting| {
        [Layer::ThisBroker, Layer::EveryBroker, Layer::Start]
            .into_iter()
            .any(|layer| settings.said(layer, setting).is_some())
    });
    if is_explicit { bytes } else { bytes.min(broker.partitions.decompression.key_map_bytes()) }
}

/// The partitions that are due although their readers hold a part of them, those that need it most first.
fn due(broker: &BrokerState, failed: &[Failed]) -> Vec<(Arc<Partition>, CompactionHold)> {
    let now_ms = now_ms();
    let failed: HashSet<_> = failed.iter().map(|one| one.partition.as_ptr()).collect();
    let topics = broker.topics.snapshot();
    let mut dirty = Vec::new();
    for topic in topics.all().filter(|topic| topic.config.is_compacted()) {
        let partitions = topic.partitions.iter().filter(|partition| !failed.contains(&Arc::as_ptr(partition)));
        dirty.extend(partitions.filter(|it| it.cleanable(NO_HOLD, now_ms).is_some()).map(|it| (topic, it)));
    }
    let holds = find_holds(broker, &dirty);
    let due = dirty.into_iter().zip(holds).filter_map(|((_, partition), hold)| {
        Some(((Arc::clone(partition), hold), partition.cleanable(hold.records_from, now_ms)?))
    });
    plan::filthiest_first(due)
}

/// The hold of each partition. Blocks.
fn find_holds(broker: &BrokerState, dirty: &[(&Arc<Topic>, &Arc<Partition>)]) -> Vec<CompactionHold> {
    let has_readers = |topic: &Topic| broker.config.log.waits_for_readers && !topic.name.starts_with("__");
    let is_led = |partition: &Partition| partition.leaders_cleaned_offset().is_none();
    let led = dirty.iter().filter(|(topic, partition)| has_readers(topic) && is_led(partition));
    let candidates =
        Vec::from_iter(led.map(|(_, partition)| Candidate { partition, end: partition.offsets().last_stable_offset }));
    let found = holds::find(broker, &candidates, None).unwrap_or_else(|_| vec![0; candidates.len()]);
    // Records that arrive from now on are unread.
    let found = candidates.iter().zip(found).map(|(it, hold)| (std::ptr::from_ref(it.partition), hold.min(it.end)));
    let found: HashMap<_, _> = found.collect();

    let hold_of = |(topic, partition): &(&Arc<Topic>, &Arc<Partition>)| {
        if !has_readers(topic) {
            return CompactionHold::NONE;
        }
        let offset = found.get(&Arc::as_ptr(partition)).copied().or(partition.leaders_cleaned_offset()).unwrap_or(0);
        let records_from = if holds::compaction_waits(broker, topic) { offset } else { NO_HOLD };
        CompactionHold { records_from, tombstones_from: offset }
    };
    dirty.iter().map(hold_of).collect()
}
