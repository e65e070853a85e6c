//! A request that holds a whole transaction, and allows the broker to commit it.
//!
//! The broker need not use that permission, because the producer sends EndTxn in any case.

use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::ProduceResponse;

use super::transactional::Addition;
use crate::coordinator::transactions::condition::{BatchPosition, Condition};
use crate::coordinator::transactions::event::ConditionalCommit;
use crate::metadata::catalogue::Topic;
use crate::partition::Partition;
use crate::state::BrokerState;

/// Collects the positions of the request's batches.
pub(super) struct WholeTransaction {
    transactional_id: Arc<str>,
    commit: ConditionalCommit,
}

impl WholeTransaction {
    /// Returns `None` if the transaction is already open, because the request may then repeat only a part of it. Call this
    /// before the partitions are added.
    pub(super) fn opened_by(broker: &BrokerState, addition: &Addition) -> Option<Self> {
        let shard = broker.transactions.shard(&addition.transactional_id).ok()?;
        let is_idle = shard.ask(|core, _| core.is_idle(&addition.transactional_id)) == Ok(true);
        if !is_idle {
            return None;
        }
        let condition = Condition { leader_epoch: broker.partitions.leader_epoch, batches: Vec::new() };
        Some(Self {
            transactional_id: Arc::clone(&addition.transactional_id),
            commit: ConditionalCommit { producer: addition.producer, partitions: Vec::new(), condition },
        })
    }

    /// Adds a batch. Returns `None` if the log has a later epoch than the broker, as after the loss of catalogue records,
    /// because the epoch would then not identify the batch.
    pub(super) fn with_batch(mut self, topic: &Topic, partition: &Partition, last_offset: i64) -> Option<Self> {
        if partition.latest_epoch() > self.commit.condition.leader_epoch {
            return None;
        }
        let partition = partition.index();
        self.commit.partitions.push((Arc::clone(&topic.name), partition));
        self.commit.condition.batches.push(BatchPosition { topic_id: topic.id, partition, last_offset });
        Some(self)
    }

    /// Asks the coordinator for a conditional commit, unless a batch was refused. Returns whether it has decided one.
    pub(super) fn commit(mut self, broker: &BrokerState, response: &ProduceResponse) -> bool {
        let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        if results.any(|result| result.error_code != ErrorCode::None.code()) {
            return false;
        }
        self.commit.partitions.sort_unstable();
        let shard = broker.transactions.shard(&self.transactional_id);
        shard.is_ok_and(|shard| shard.commit_conditionally(&self.transactional_id, self.commit))
    }
}
