//! Checks the condition of a conditional commit against the partitions.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::super::action::ConditionCheck;
use super::super::condition::{BatchPosition, Evidence};
use super::HostedShard;
use crate::coordinator::runtime::Incarnation;
use crate::metadata::catalogue::Topics;
use crate::partition::{AppendError, Partition};

/// A check that waits for the syncs of its batches.
struct RunningCheck {
    shard: Arc<HostedShard>,
    incarnation: Incarnation,
    check: ConditionCheck,
    /// The evidence of the batches that have reported so far.
    evidence: Mutex<Vec<Evidence>>,
    /// The partitions and last offsets of the batches that can no longer be checked.
    unverified: Mutex<Vec<(Arc<Partition>, i64)>>,
}

/// Reports the state of the batches to `shard`, if it is still the same `incarnation`.
pub(super) fn check(topics: &Topics, shard: &Arc<HostedShard>, incarnation: Incarnation, check: ConditionCheck) {
    let running = Arc::new(RunningCheck {
        shard: Arc::clone(shard),
        incarnation,
        check,
        evidence: Mutex::default(),
        unverified: Mutex::default(),
    });
    let topics = topics.snapshot();
    for batch in &running.check.condition.batches {
        match topics.by_id(&batch.topic_id).and_then(|topic| topic.partition(batch.partition)) {
            Some(partition) => running.examine(partition, batch),
            None => running.report(Evidence::Durable),
        }
    }
}

impl RunningCheck {
    fn examine(self: &Arc<Self>, partition: &Arc<Partition>, batch: &BatchPosition) {
        let ConditionCheck { producer, condition, .. } = &self.check;
        match partition.has_lost(batch.last_offset, condition.leader_epoch) {
            None => self.report_closed(partition),
            Some(true) => {
                tracing::info!(
                    transactional_id = %self.check.transactional_id, topic = %partition.topic(), partition = partition.index(),
                    offset = batch.last_offset, "a batch of the last transaction before the crash is missing"
                );
                self.report(Evidence::Lost);
            }
            // An abort marker cannot have raised the epoch, because a durable abort would have replaced the condition.
            Some(false) if partition.producer_epoch(producer.id) >= Some(producer.epoch) => {
                self.report(Evidence::Committed);
            }
            // The check has the markers' epoch, which is one above that of the batches.
            Some(false)
                if !partition.has_trace_of(batch.last_offset, producer.id, producer.epoch.saturating_sub(1)) =>
            {
                self.unverified.lock().push((Arc::clone(partition), batch.last_offset));
                self.report(Evidence::Durable);
            }
            Some(false) => {
                let running = Arc::clone(self);
                let awaited = Arc::clone(partition);
                let report = move |result: Result<(), AppendError>| match result {
                    Ok(()) => running.report(Evidence::Durable),
                    Err(_) => running.report_closed(&awaited),
                };
                partition.when_durable(batch.last_offset + 1, Box::new(report));
            }
        }
    }

    fn report_closed(&self, partition: &Partition) {
        if partition.is_deleted() {
            return self.report(Evidence::Durable);
        }
        tracing::warn!(
            transactional_id = %self.check.transactional_id, topic = %partition.topic(), partition = partition.index(),
            "cannot complete a transaction while this partition is offline. Check the disk, then restart the broker"
        );
        self.report(Evidence::Unknown);
    }

    /// Records a loss for each batch whose offset was deleted while an offline partition delayed the recovery. Either a
    /// crash lost the batch, or it was committed and its producer has expired. An abort could therefore revoke an
    /// acknowledged commit. This blocks the calling thread, but only in such a recovery.
    fn record_possible_losses(&self) -> io::Result<()> {
        for (partition, offset) in self.unverified.lock().iter() {
            partition.report_unverified_commit(&self.check.transactional_id, *offset)?;
        }
        Ok(())
    }

    fn report(&self, evidence: Evidence) {
        let mut reported = self.evidence.lock();
        reported.push(evidence);
        if reported.len() < self.check.condition.batches.len() {
            return;
        }
        let mut decisive = reported.iter().copied().fold(evidence, Evidence::max);
        drop(reported);
        if decisive == Evidence::Durable
            && let Err(error) = self.record_possible_losses()
        {
            tracing::warn!(
                transactional_id = %self.check.transactional_id, %error,
                "cannot record a possible loss, so the transaction stays undecided for now"
            );
            decisive = Evidence::Unknown;
        }
        self.shard.tell_incarnation(self.incarnation, |core, now, actions| {
            core.condition_checked(&self.check, decisive, now, actions);
        });
    }
}
