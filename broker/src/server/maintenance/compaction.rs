//! The cleaner: compacts the logs that are due one at a time, beginning with the largest share of uncompacted bytes.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pillion_trace_context::clock::now_ms;

use super::Signal;
use crate::config::{Layer, setting};
use crate::partition::Partition;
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
    due.iter().for_each(|partition| partition.expect_compaction());
    if let Err(error) = broker.write_checkpoints() {
        tracing::warn!(%error, "cannot write the checkpoint files, so no logs are compacted");
        return false;
    }
    let mut progressed = false;
    for partition in due {
        let outcome = partition.compact(buffer_bytes, now_ms(), signal.stopping());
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

/// The partitions that are due, those that need it most first.
fn due(broker: &BrokerState, failed: &[Failed]) -> Vec<Arc<Partition>> {
    let now_ms = now_ms();
    let failed: HashSet<_> = failed.iter().map(|one| one.partition.as_ptr()).collect();
    let topics = broker.topics.snapshot();
    let partitions = topics.all().filter(|topic| topic.config.is_compacted()).flat_map(|topic| &topic.partitions);
    let due = partitions
        .filter(|partition| !failed.contains(&Arc::as_ptr(partition)))
        .filter_map(|partition| Some((Arc::clone(partition), partition.cleanable(now_ms)?)));
    plan::filthiest_first(due)
}
