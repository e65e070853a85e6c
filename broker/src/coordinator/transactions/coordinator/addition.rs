//! Adds partitions to a transaction on behalf of a request that writes to them (KIP-890), and chooses those to reserve.

use std::collections::BTreeSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use tokio::sync::oneshot;

use super::super::action::Answer;
use super::super::event::{AddPartitions, ProducerIdentity, Protocol, TopicPartition};
use super::{HostedShard, TransactionCoordinator};
use crate::coordinator::runtime::Incarnation;
use crate::storage::names::is_internal;

/// A transaction with this many topics is expected to add topics that its producer has not used yet.
const MANY_TOPICS: usize = 24;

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

    /// Reserves the partitions that a large transaction is likely to add; `reservation.rs` argues why that is safe. Call it
    /// before an addition, without a partition's lock.
    pub(crate) fn reserve_if_due(
        &self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        may_write: impl Fn(&str) -> bool,
    ) {
        let Ok(shard) = self.shard(transactional_id) else { return };
        let Ok(Some((added, allowance))) = shard.ask(|core, _| core.due_reservation(transactional_id, producer)) else {
            return;
        };
        let topics = self.writer.topics.snapshot().sorted();
        let prefix = common_prefix(&added);
        let is_similar = |name: &str| name.starts_with(&prefix) && !name.starts_with("__");
        let choose = |with_new_topics: bool| {
            let likely = topics.iter().filter(|topic| !is_internal(&topic.name)).filter(|topic| {
                added.contains(&topic.name)
                    || topic.partitions.iter().any(|partition| partition.has_producer(producer.id))
                    || with_new_topics && is_similar(&topic.name) && may_write(&topic.name)
            });
            let partitions: BTreeSet<_> = likely
                .flat_map(|topic| &topic.partitions)
                .filter(|partition| !partition.is_offline() && partition.open_transaction_epoch(producer.id).is_none())
                .map(|partition| (Arc::clone(partition.topic()), partition.index()))
                .take(allowance.saturating_add(1))
                .collect();
            // With only some of them, adding any other would write a larger record than without a reservation.
            let fits = partitions.len() <= allowance && shard.ask(|core, _| core.can_reserve(&partitions)) == Ok(true);
            fits.then_some(partitions)
        };
        let partitions = choose(added.len() >= MANY_TOPICS).or_else(|| choose(false)).unwrap_or_default();
        let _ = shard.ask(|core, _| core.reserve(transactional_id, producer, partitions));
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

/// The start that these topics' names share, apart from those for offsets and progress.
fn common_prefix(topics: &BTreeSet<Arc<str>>) -> String {
    let mut names = topics.iter().filter(|name| !name.starts_with("__"));
    let (Some(first), Some(last)) = (names.next(), names.next_back()) else { return String::new() };
    let shared: String =
        first.chars().zip(last.chars()).take_while(|(one, other)| one == other).map(|it| it.0).collect();
    shared.trim_end_matches(|it: char| it.is_ascii_digit()).to_owned()
}
