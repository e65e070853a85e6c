//! Transactions that are open in a partition and unknown to the coordinator (KIP-664 calls them hanging), aborted at a start.
//!
//! No marker would ever come, and readers of committed records would stand before them for good. A power cut leaves one when
//! it keeps unacknowledged records but not their partition's addition (invariant 14), and Kafka's directory may bring some along.
//!
//! Earlier releases acknowledged a transaction in a producer's last epoch without writing its markers. It ends as the
//! coordinator's log says. If compaction has removed the outcome, it is aborted with a warning, because a commit is never guessed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::TransactionCoordinator;
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::transactions::event::ProducerIdentity;
use crate::metadata::catalogue::Topics;
use crate::partition::Partition;

/// A transaction that a partition has records of, and no marker.
struct Open {
    partition: Arc<Partition>,
    producer: ProducerIdentity,
    first_offset: i64,
    last_offset: i64,
}

impl Open {
    /// Those of all partitions.
    fn all(topics: &Topics) -> Vec<Open> {
        let topics = topics.snapshot().sorted();
        topics.iter().flat_map(|topic| &topic.partitions).flat_map(Open::of).collect()
    }

    fn of(partition: &Arc<Partition>) -> impl Iterator<Item = Open> {
        partition.producers().into_iter().filter(|entry| entry.current_transaction_first_offset >= 0).map(|entry| {
            Open {
                partition: Arc::clone(partition),
                producer: ProducerIdentity { id: entry.producer_id, epoch: entry.producer_epoch },
                first_offset: entry.current_transaction_first_offset,
                last_offset: match entry.last_offset {
                    ..0 => partition.offsets().log_end_offset - 1,
                    last_offset => last_offset,
                },
            }
        })
    }
}

impl TransactionCoordinator {
    /// Aborts what no shard knows; nothing while a shard does not serve, for it may be that one's.
    pub(super) fn abort_hanging(&self) {
        // Before the shards are asked: they know of a transaction before a partition does.
        let open = Open::all(&self.writer.topics);
        let (mut known, mut outcomes) = (BTreeMap::new(), BTreeMap::new());
        for shard in self.shards() {
            let read = shard.ask(|core, _| {
                known.extend(core.awaiting_markers());
                outcomes.extend(core.final_outcomes());
            });
            if read.is_err() {
                return;
            }
        }
        for one in open {
            let (topic, partition) = (one.partition.topic(), one.partition.index());
            // The marker of an earlier transaction would be turned away for its epoch.
            let epoch = known.get(&(one.producer.id, (Arc::clone(topic), partition)));
            let is_known = epoch.is_some_and(|epoch| *epoch >= one.producer.epoch);
            // Looked at behind the shards: one that they have ended meanwhile has its marker by now.
            if !is_known && Open::of(&one.partition).any(|now| now.first_offset == one.first_offset) {
                let Open { producer, first_offset, .. } = one;
                let outcome =
                    if producer.epoch == i16::MAX { outcomes.get(&producer.id).copied() } else { Some(false) };
                if let Some(commit) = outcome {
                    let what = match commit {
                        true => "writing the missing marker of a committed transaction",
                        false => "aborting a hanging transaction that is unknown to the coordinator",
                    };
                    tracing::warn!(%topic, partition, producer_id = producer.id, first_offset, "{what}");
                } else {
                    self.warn_of_unknown_outcome(&one);
                }
                let commit = outcome == Some(true);
                if let Err(error) = self.writer.end_unknown(&one.partition, producer, commit) {
                    tracing::warn!(%topic, partition, %error, "cannot end the hanging transaction; it stays open until the broker restarts");
                }
            }
        }
    }

    fn warn_of_unknown_outcome(&self, open: &Open) {
        let Open { producer, first_offset, last_offset, .. } = *open;
        let (topic, partition) = (open.partition.topic(), open.partition.index());
        let id = self.shards().find_map(|shard| shard.ask(|core, _| core.id_of_producer(producer.id)).ok()?);
        let remedy = if &**topic == OFFSETS_TOPIC {
            "These records are offset commits, so their group may consume the transaction's input again".to_owned()
        } else {
            let end = last_offset + 1;
            format!(
                "read_committed consumers will skip them. Read them with `pillion consume {topic} --partition {partition} \
                 --from {first_offset} --to {end}`, which also prints other producers' records in that range, and produce \
                 those again that were committed. Reading them needs transaction.visibility=all"
            )
        };
        tracing::warn!(
            transactional_id = id.as_deref().unwrap_or("(no longer stored)"),
            producer_id = producer.id, %topic, partition, first_offset, last_offset,
            "aborting a transaction whose outcome is no longer stored. An earlier release may have acknowledged a commit of \
             its records without writing the marker. {remedy}"
        );
    }
}
