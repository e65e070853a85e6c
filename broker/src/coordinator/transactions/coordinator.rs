//! The transaction coordinator of this node: the ids' shards, hosted in the partitions of `__transaction_state`.
//!
//! It leads all of them. How a shard is hosted is in `hosting`; `markers` writes what ends transactions.

mod addition;
mod conditions;
mod hanging;
mod hosting;
mod markers;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Once};

use pillion_wire::ErrorCode;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::action::{Answer, Effect};
use super::condition::Recovery;
use super::event::{AddPartitions, ConditionalCommit, End, Init, ProducerIdentity, TopicPartition};
use super::limits::TransactionLimits;
use super::shard::TransactionShard;
use crate::coordinator::groups::coordinator::GroupCoordinator;
use crate::coordinator::runtime::{Hosted, Incarnation, Reply, Shards};
use crate::metadata::catalogue::{Topic, Topics};
use crate::partition::{AppendError, Hurry, Partition};
pub(crate) use addition::PendingAddition;
use markers::MarkerWriter;

/// The topic that holds transactional ids.
pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The shard of one partition of `__transaction_state`.
pub(crate) type HostedShard = Hosted<TransactionShard>;

/// Coordinates every transaction of the cluster, which is this node's.
#[derive(Clone)]
pub(crate) struct TransactionCoordinator {
    writer: Arc<MarkerWriter>,
    shards: Arc<Shards<TransactionShard>>,
    /// Complete once the shards are read and what hangs is aborted.
    taking_over: Arc<Once>,
}

impl TransactionCoordinator {
    /// A coordinator without shards. Its markers go into `topics`, and `groups` hears of those that concern offsets.
    /// `coordinator_epoch` is the markers' proof against coordinators from before a restart.
    pub(crate) fn new(
        limits: TransactionLimits,
        topics: Arc<Topics>,
        groups: Arc<GroupCoordinator>,
        coordinator_epoch: i32,
    ) -> Self {
        let writer = Arc::new(MarkerWriter::new(topics, groups, coordinator_epoch));
        let writing = Arc::clone(&writer);
        let outside = move |shard: &Arc<HostedShard>, incarnation, effect: Effect| match effect {
            Effect::WriteMarkers(markers) => writing.write(shard, incarnation, markers, Hurry::Now),
            Effect::AppendMarkers(markers) => writing.write(shard, incarnation, markers, Hurry::WithNext),
            Effect::Sync(partitions) => writing.sync(&partitions),
            Effect::CheckCondition(check) => conditions::check(&writing.topics, shard, incarnation, check),
        };
        Self { writer, shards: Arc::new(Shards::new(limits, Arc::new(outside))), taking_over: Arc::new(Once::new()) }
    }

    /// As [`Shards::lead`]; then transactions that no shard knows are aborted.
    pub(crate) fn lead(&self, partitions: &[Arc<Partition>]) {
        self.taking_over.call_once(|| {
            self.shards.lead(partitions);
            self.abort_hanging();
        });
    }

    /// Whether the topic has been taken over.
    pub(crate) fn is_leading(&self) -> bool {
        self.shards.is_leading()
    }

    /// Whether requests are refused until the shards are read and hanging transactions are aborted.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.is_leading() && !self.taking_over.is_completed()
    }

    /// The shard of a transactional id.
    ///
    /// # Errors
    /// NOT_COORDINATOR while there is no topic: a client then looks for the coordinator, which makes it.
    /// COORDINATOR_LOAD_IN_PROGRESS until what hangs is aborted: a new transaction would commit it along with its own.
    pub(crate) fn shard(&self, transactional_id: &str) -> Result<&Arc<HostedShard>, ErrorCode> {
        let shard = self.shards.of(transactional_id)?;
        if self.taking_over.is_completed() { Ok(shard) } else { Err(ErrorCode::CoordinatorLoadInProgress) }
    }

    /// Aborts a transaction of an earlier epoch that `producer` has open in `partition`, which the coordinator has just
    /// verified for it. Otherwise the new transaction would commit those records too. The start aborts such
    /// transactions, but it cannot while a shard is offline or the disk is full.
    ///
    /// # Errors
    /// [`AppendError`] if the marker cannot be written.
    pub(crate) fn abort_earlier(
        &self,
        partition: &Arc<Partition>,
        producer: ProducerIdentity,
    ) -> Result<(), AppendError> {
        match partition.open_transaction_epoch(producer.id).filter(|epoch| *epoch < producer.epoch) {
            Some(epoch) => match self.writer.end_unknown(partition, ProducerIdentity { epoch, ..producer }, false) {
                // Another request was quicker.
                Err(AppendError::Marker(_)) => Ok(()),
                aborted => aborted,
            },
            None => Ok(()),
        }
    }

    /// As [`TransactionShard::recovery`], for all shards. The coordinator must have been started.
    pub(crate) fn recovery(&self) -> Recovery {
        let of_shard = |shard: &Arc<HostedShard>| match shard.ask(|core, _| core.recovery()) {
            Ok(recovery) => recovery,
            Err(ErrorCode::CoordinatorLoadInProgress) if shard.is_in_first_load() => Recovery::Running,
            Err(_) => Recovery::Blocked,
        };
        self.shards().map(of_shard).max().unwrap_or(Recovery::Complete)
    }

    /// All shards.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Arc<HostedShard>> {
        self.shards.all()
    }

    /// As [`Shards::start`].
    pub(crate) fn start(&self, topic: Option<Arc<Topic>>, tasks: &TaskTracker, stop: CancellationToken) {
        self.shards.start(None, tasks, stop);
        if let Some(topic) = topic {
            self.shards.host(&topic.partitions);
            let coordinator = self.clone();
            tasks.spawn_blocking(move || coordinator.lead(&topic.partitions));
        }
    }

    /// As [`Shards::stop`].
    pub(crate) fn stop(&self) {
        self.shards.stop();
    }
}

impl HostedShard {
    /// InitProducerId; `init` makes the event for a waiter.
    pub(crate) fn init(
        self: &Arc<Self>,
        transactional_id: &Arc<str>,
        init: impl FnOnce(crate::coordinator::runtime::WaiterId) -> Init,
        reply: Reply<Answer>,
    ) {
        self.request(reply, |core, waiter, now, actions| core.init(transactional_id, init(waiter), now, actions));
    }

    /// AddPartitionsToTxn; as [`HostedShard::init`].
    pub(crate) fn add_partitions(
        self: &Arc<Self>,
        transactional_id: &Arc<str>,
        add: impl FnOnce(crate::coordinator::runtime::WaiterId) -> AddPartitions,
        reply: Reply<Answer>,
    ) {
        self.request(reply, |core, waiter, now, actions| {
            core.add_partitions(transactional_id, add(waiter), now, actions);
        });
    }

    /// EndTxn; as [`HostedShard::init`].
    pub(crate) fn end(
        self: &Arc<Self>,
        transactional_id: &Arc<str>,
        end: impl FnOnce(crate::coordinator::runtime::WaiterId) -> End,
        reply: Reply<Answer>,
    ) {
        self.request(reply, |core, waiter, now, actions| core.end(transactional_id, &end(waiter), now, actions));
    }

    /// Whether a shard that is loading has met no failure so far.
    fn is_in_first_load(&self) -> bool {
        self.incarnation() == Incarnation::default() && !self.partition().is_closed()
    }

    /// As [`TransactionShard::commit_conditionally`].
    pub(crate) fn commit_conditionally(
        self: &Arc<Self>,
        transactional_id: &Arc<str>,
        commit: ConditionalCommit,
    ) -> bool {
        let mut is_decided = false;
        self.tell(|core, now, actions| is_decided = core.commit_conditionally(transactional_id, commit, now, actions));
        is_decided
    }

    /// As [`TransactionShard::verify`].
    ///
    /// # Errors
    /// As there; or why the shard does not serve.
    pub(crate) fn verify(
        &self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        partition: &TopicPartition,
    ) -> Result<(), ErrorCode> {
        self.ask(|core, _| core.verify(transactional_id, producer, partition))?
    }
}
