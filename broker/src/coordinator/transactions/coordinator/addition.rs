//! Adds partitions to a transaction on behalf of a request that writes to them (KIP-890).

use std::sync::Arc;

use pillion_wire::ErrorCode;
use tokio::sync::oneshot;

use super::super::action::Answer;
use super::super::event::{AddPartitions, ProducerIdentity, Protocol, TopicPartition};
use super::{HostedShard, TransactionCoordinator};
use crate::coordinator::runtime::Incarnation;

/// An addition that the coordinator has been asked for.
pub(crate) struct PendingAddition {
    shard: Arc<HostedShard>,
    incarnation: Incarnation,
    transactional_id: Arc<str>,
    answer: oneshot::Receiver<Result<Answer, ErrorCode>>,
}

impl TransactionCoordinator {
    /// Starts to add partitions to the transaction of a producer whose transactions have an epoch each.
    ///
    /// # Errors
    /// As [`TransactionCoordinator::shard`].
    pub(crate) fn begin_add(
        &self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        partitions: Vec<TopicPartition>,
    ) -> Result<PendingAddition, ErrorCode> {
        let shard = Arc::clone(self.shard(transactional_id)?);
        let (incarnation, (sender, answer)) = (shard.incarnation(), oneshot::channel());
        let add = |waiter| AddPartitions { waiter, producer, protocol: Protocol::EpochBump, partitions };
        let reply = move |outcome| {
            let _ = sender.send(outcome);
        };
        shard.add_partitions(transactional_id, add, Box::new(reply));
        Ok(PendingAddition { shard, incarnation, transactional_id: Arc::clone(transactional_id), answer })
    }

    /// As [`TransactionCoordinator::begin_add`], and waits until the addition is durable.
    ///
    /// # Errors
    /// As [`PendingAddition::durable`].
    pub(crate) async fn add(
        &self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), ErrorCode> {
        self.begin_add(transactional_id, producer, partitions)?.durable().await
    }
}

impl PendingAddition {
    /// The outcome, if the addition is already durable or refused. It is returned once.
    pub(crate) fn outcome(&mut self) -> Option<Result<(), ErrorCode>> {
        self.answer.try_recv().ok().map(outcome)
    }

    /// If records may be appended before the addition is durable: the offset that the shard's high watermark must reach
    /// before they are acknowledged. The addition is then in the shard's log, and only a failed sync can still lose it.
    pub(crate) fn written_end(&self) -> Option<i64> {
        self.shard.written_end(self.incarnation, |core| core.may_append_early(&self.transactional_id))
    }

    /// Waits until the addition is durable.
    ///
    /// # Errors
    /// As [`TransactionShard::add_partitions`](super::TransactionShard::add_partitions), or why the shard does not serve.
    pub(crate) async fn durable(self) -> Result<(), ErrorCode> {
        self.answer.await.map_or(Err(ErrorCode::CoordinatorNotAvailable), outcome)
    }
}

fn outcome(answer: Result<Answer, ErrorCode>) -> Result<(), ErrorCode> {
    match answer? {
        Answer::Added => Ok(()),
        Answer::Refused(error) => Err(error),
        Answer::Producer(_) | Answer::NeedsProducerId => Err(ErrorCode::CoordinatorNotAvailable),
    }
}
